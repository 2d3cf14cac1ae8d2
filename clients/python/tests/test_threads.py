"""The number of threads on which the solver runs."""

import os
import subprocess
import sys
import textwrap
from typing import Any

import pytest

import weir

PROLOGUE = """
import os, resource
import numpy as np
import weir
from scipy import sparse

line = sparse.diags_array([-1.0, 2.0, -1.0], offsets=[-1, 0, 1], shape=(18, 18))
A = sparse.kronsum(sparse.kronsum(line, line), line, format="csc")
b = np.ones(A.shape[0])
weir.config.set_cache_limit(0)

def started_threads():
    return len(os.listdir("/proc/self/task")) - 1
"""

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux lists threads in /proc")


def run(program: str, **variables: str) -> None:
    """Run `PROLOGUE` and `program` in a new process, in which only `variables` set weir's number of threads."""
    inherited = {name: value for name, value in os.environ.items() if not name.endswith("_NUM_THREADS")}
    environment = inherited | {"OPENBLAS_NUM_THREADS": "1"} | variables
    subprocess.run([sys.executable, "-c", PROLOGUE + textwrap.dedent(program)], env=environment, check=True)


@pytest.mark.parametrize(
    ("variables", "started"),
    [
        ({"OMP_NUM_THREADS": "1"}, 0),
        ({"OMP_NUM_THREADS": "3,2"}, 3),
        ({"OMP_NUM_THREADS": "1", "RAYON_NUM_THREADS": "5"}, 5),
    ],
)
def test_the_environment_sets_the_number_of_threads(variables: dict[str, str], started: int) -> None:
    program = f"""
        weir.spsolve(A, b)
        weir.solve(A, b)
        assert started_threads() == {started}, started_threads()
    """
    run(program, **variables)


def test_the_number_can_change_between_calls_without_changing_a_bit() -> None:
    program = """
        weir.config.set_num_threads(1)
        x = weir.spsolve(A, b)
        assert started_threads() == 0

        weir.config.set_num_threads(3)
        assert (weir.spsolve(A, b) == x).all()
        assert started_threads() == 3

        weir.config.set_num_threads(None)
        assert weir.config.get_num_threads() == 2
    """
    run(program, OMP_NUM_THREADS="2")


def test_without_permission_to_start_threads_the_caller_solves() -> None:
    program = """
        # The limit does not apply to root.
        NOBODY = 65534
        if os.getuid() == 0:
            os.setuid(NOBODY)
        resource.setrlimit(resource.RLIMIT_NPROC, (1, 1))

        assert abs(A @ weir.spsolve(A, b) - b).max() < 1e-10
        assert weir.live(A, b).x.all()
        assert started_threads() == 0
    """
    run(program, OMP_NUM_THREADS="4")


@pytest.mark.parametrize("count", [0, -1, 1_025, 1.5, True, "2"])
def test_an_invalid_number_is_rejected(count: Any) -> None:
    with pytest.raises(weir.errors.InvalidOption):
        weir.config.set_num_threads(count)
