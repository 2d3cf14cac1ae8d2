"""The CLI and the server read files saved by SciPy and NumPy, in every format and dtype."""

import json
import subprocess

import numpy as np
import pytest
import scipy.sparse
import scipy.sparse.linalg

from helpers import find_binary

pytestmark = pytest.mark.server

FORMATS = ["csr", "csc", "coo", "dia", "bsr"]
TYPES = ["f8", "f4", ">f8", "i4", "i2", "u1", ">i8"]


def random_system(layout: str, dtype: str, rng: np.random.Generator) -> tuple[scipy.sparse.sparray, np.ndarray]:
    order = int(rng.integers(1, 12))
    entries = rng.integers(0, 3, (order, order)) * (rng.random((order, order)) < 0.4)
    dense = entries + np.diag(np.full(order, 40))
    # SciPy supports only the native byte order; NumPy supports both.
    matrix = scipy.sparse.csr_array(dense.astype(dtype.strip(">")))
    return matrix.asformat(layout), rng.integers(1, 9, order).astype(dtype)


@pytest.mark.parametrize("layout", FORMATS)
@pytest.mark.parametrize("is_compressed", [True, False])
def test_cli_reads_files_saved_by_scipy(tmp_path, layout, is_compressed):
    rng = np.random.default_rng(7)
    for dtype in TYPES:
        matrix, b = random_system(layout, dtype, rng)
        scipy.sparse.save_npz(tmp_path / "A.npz", matrix, compressed=is_compressed)
        np.save(tmp_path / "A_b.npy", b)
        subprocess.run([find_binary(), "solve", "A.npz", "-o", "x.npy"], cwd=tmp_path, check=True, capture_output=True)
        expected = np.linalg.solve(matrix.toarray().astype(float), b.astype(float))
        assert np.load(tmp_path / "x.npy") == pytest.approx(expected, abs=1e-8), dtype


@pytest.mark.parametrize("order", ["C", "F"])
def test_server_reads_npy_files_uploaded_with_curl(server, tmp_path, order):
    matrix, b = random_system("csr", "f8", np.random.default_rng(8))
    np.save(tmp_path / "A.npy", np.array(matrix.toarray(), order=order))
    np.save(tmp_path / "b.npy", b.reshape(-1, 1))
    url = server.url
    command = ["curl", "-s", f"{url}/api/v1/solve-stream", "-H", "accept: application/json"]
    command += ["-F", "matrix=@A.npy", "-F", "vector=@b.npy"]
    response = json.loads(subprocess.run(command, cwd=tmp_path, check=True, capture_output=True).stdout)
    assert response["x"] == pytest.approx(scipy.sparse.linalg.spsolve(matrix.tocsc(), b), abs=1e-8)
