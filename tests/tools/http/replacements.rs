//! Tests that SciPy reads a session's system, and writes its replacement.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::support::http::client::request;
use crate::support::http::replacements::{diagonal, open, system};
use crate::support::http::server::TestServer;

const NPZ: (&str, &str) = ("content-type", "application/x-npz");

pub(crate) fn run_python(dir: &Path, script: &str) {
    let python = concat!(env!("CARGO_MANIFEST_DIR"), "/.tools/python/bin/python");
    let script = format!("import numpy as np, scipy.sparse as sp\n{script}");
    let output = Command::new(python).args(["-c", &script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn scipy_reads_the_archive_and_put_accepts_it() {
    let server = TestServer::start();
    let dir = tempfile::tempdir().unwrap();
    let body = json!({"matrix": [[4, 1], [0, 0.1]], "vector": [1, 0.3]});
    let session = open(server.address, "", &body);
    run_python(
        dir.path(),
        "np.savez('update.npz', delta_matrix_rows=[0, 1], delta_matrix_cols=[0, 0], \
         delta_matrix_values=[1.0, 0.5])",
    );
    let additions = fs::read(dir.path().join("update.npz")).unwrap();
    assert_eq!(
        request(server.address, &format!("POST {session}/costs"), &[NPZ], &additions).status,
        200
    );

    let accept = [("accept", "application/x-npz")];
    let response = request(server.address, &format!("GET {session}/system"), &accept, b"");
    assert_eq!(response.header("weir-system-version"), Some("1"));
    let archive = response.bytes();
    fs::write(dir.path().join("system.npz"), &archive).unwrap();
    run_python(
        dir.path(),
        "A, arrays = sp.load_npz('system.npz'), np.load('system.npz')\n\
         A.check_format()\n\
         assert A.toarray().tolist() == [[5, 1], [0.5, 0.1]]\n\
         assert arrays['b'].tolist() == [1, 0.3] and int(arrays['system_version']) == 1\n\
         np.savez('short.npz', **{**arrays, 'b': [1.0]})",
    );

    let other = open(server.address, "", &diagonal(&[1.0; 5]));
    let line = format!("PUT {other}/system");
    let short = fs::read(dir.path().join("short.npz")).unwrap();
    assert_eq!(request(server.address, &line, &[NPZ], &short).status, 422);
    assert_eq!(request(server.address, &line, &[NPZ], &archive).status, 200);
    assert_eq!(system(server.address, &other), system(server.address, &session));
}
