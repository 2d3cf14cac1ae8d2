"""Tests that the homemade service does the work for which it is timed: it solves, and writes its journal."""

import json
import subprocess
import sys
from pathlib import Path
from urllib.request import urlopen

import numpy as np
import pytest
from scipy import sparse
from scipy.sparse import linalg

SCRIPT = Path(__file__).parents[2] / "benches/peers/homemade.py"


@pytest.fixture
def url(tmp_path):
    with subprocess.Popen([sys.executable, "-B", SCRIPT, tmp_path], stdout=subprocess.PIPE, text=True) as server:
        yield server.stdout.readline().strip() + "/api/v1"
        server.kill()


def post(url, document):
    with urlopen(url, json.dumps(document).encode() + b"\n") as response:
        return json.load(response)


@pytest.mark.parametrize(("order", "diagonal"), [(50, 1.5), (50, 4), (100_000, 4)], ids=["KLU", "Jacobi", "thread"])
def test_updates_are_journaled_and_solved(url, tmp_path, order, diagonal):
    A = sparse.diags_array([-1, diagonal, -0.9], offsets=[-1, 0, 1], shape=(order, order), format="csr")
    b = np.ones(order)
    data = {"values": A.data.tolist(), "col_indices": A.indices.tolist(), "row_pointers": A.indptr.tolist()}
    name = post(f"{url}/sessions", {"matrix": {"data": data}, "vector": b.tolist()})["session_id"]

    with urlopen(f"{url}/sessions/{name}/stream?follow=0,1,2") as stream:
        stream.readline()
        for row, path in enumerate([f"sessions/{name}/costs", "swarm/costs"]):
            update = {
                "session_id": name,
                "set_costs": {"indices": [row], "values": [7]},
                "matrix_updates": [{"row": row, "col": row, "new_value": 5}],
            }
            assert post(f"{url}/{path}", update)["system_version"] == row + 1
            assert json.dumps(update).encode() in (tmp_path / "journal").read_bytes()

            b[row] = 7
            A[row, row] = 5
            frame = json.loads(stream.readline())
            assert frame["settled_version"] == row + 1
            np.testing.assert_allclose(frame["x"], linalg.spsolve(A, b)[:3], atol=1e-5)
