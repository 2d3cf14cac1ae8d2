//! Tests `POST /api/v1/sessions/{id}/solve` against SciPy.

use crate::http::replacements::run_python;
use crate::support::http::client::{Response, request};
use crate::support::http::server::TestServer;

const NPZ: &str = "application/x-npz";

fn post_archive(server: &TestServer, path: &str, archive: &[u8]) -> Response {
    let headers = [("content-type", NPZ), ("accept", NPZ)];
    request(server.address, &format!("POST {path}"), &headers, archive)
}

#[test]
fn archives_in_either_order_match_scipy() {
    let server = TestServer::start();
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    run_python(
        dir,
        "
rng = np.random.default_rng(1)
sp.save_npz('A.npz', sp.random_array((200, 200), density=0.03, rng=rng, format='csr') + 2 * sp.eye_array(200))
B = rng.standard_normal((200, 19))
np.savez('c.npz', b=B)
np.savez_compressed('fortran.npz', b=np.asfortranarray(B, np.float32))
np.savez('vector.npz', b=np.arange(200))
B[3, 2] = np.nan
np.savez('nan.npz', b=B)
np.savez('unnamed.npz', B)
np.savez('cube.npz', b=np.ones((200, 2, 2)))
np.savez_compressed('huge.npz', b=np.zeros((2000, 4000), np.uint8))",
    );

    let file = |name: &str| std::fs::read(dir.join(format!("{name}.npz"))).unwrap();
    let created = request(
        server.address,
        "POST /api/v1/sessions?live=true",
        &[("content-type", NPZ)],
        &file("A"),
    );
    let path = format!("{}/solve?transposed=true", created.header("location").unwrap());

    for name in ["c", "fortran", "vector"] {
        let response = post_archive(&server, &path, &file(name));
        assert_eq!((response.status, response.header("weir-system-version")), (200, Some("0")));
        std::fs::write(dir.join(format!("{name}_x.npz")), response.bytes()).unwrap();
    }

    run_python(
        dir,
        "
A = sp.load_npz('A.npz').toarray()
for name in ['c', 'fortran', 'vector']:
    B, result = np.load(f'{name}.npz')['b'].reshape(200, -1).astype(float), np.load(f'{name}_x.npz')
    np.testing.assert_allclose(result['x'], np.linalg.solve(A.T, B), atol=1e-9, strict=True)
    assert (result['residual_norms'] <= 1e-8 * np.linalg.norm(B, axis=0)).all()
    assert result['error_bounds'].shape == result['error_bound_kinds'].shape == B.shape[1:]
    assert set(result['error_bound_kinds']) <= {b'proven', b'estimated'}
    assert result['system_version'] == 0 and not result['iterative']",
    );

    for (name, status) in [("nan", 422), ("unnamed", 422), ("cube", 422), ("huge", 413)] {
        assert_eq!(post_archive(&server, &path, &file(name)).status, status, "{name}");
    }
    assert_eq!(post_archive(&server, &path, b"PK").status, 400);
}
