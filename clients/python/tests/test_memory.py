"""A factorization that the operating system would refuse does not abort the interpreter."""

import os
import subprocess
import sys

import pytest
from scipy import sparse

import weir

linux_only = pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports its limits in /proc")

LIMIT_ADDRESS_SPACE = """
import resource

def limit_address_space(spare_megabytes):
    with open("/proc/self/statm") as statm:
        used = int(statm.read().split()[0]) * resource.getpagesize()
    limit = used + (spare_megabytes << 20)
    resource.setrlimit(resource.RLIMIT_AS, (limit, limit))
"""

FACTORIZE = """
import sys, warnings
import numpy as np
import weir
from scipy import sparse

line = sparse.diags_array([-1.0, 2.1, -1.0], offsets=[-1, 0, 1], shape=(400, 400))
A = sparse.kronsum(line, line, format="csc")

limit_address_space(int(sys.argv[1]))
with warnings.catch_warnings(record=True) as caught:
    warnings.simplefilter("always")
    weir.splu(A)
print(*(warning.message for warning in caught))
"""


# Each thread needs room for four times the processor's last cache level, which can exceed 1 GiB.
@linux_only
@pytest.mark.parametrize(("megabytes", "fits"), [(160, False), (16_000, True)])
def test_an_address_space_limit_causes_a_fallback(megabytes: int, fits: bool) -> None:
    command = [sys.executable, "-c", LIMIT_ADDRESS_SPACE + FACTORIZE, str(megabytes)]
    environment = os.environ | {"RAYON_NUM_THREADS": "2"}
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    assert ("does not fit in memory" not in result.stdout) == fits


SWEEP = """
import os, resource, sys, warnings
import numpy as np
import weir
from scipy import sparse
from scipy.sparse import linalg

SOLVED, WRONG, OUT_OF_MEMORY, OTHER_ERROR = range(4)
matrix_name, limited = sys.argv[1:]

warnings.simplefilter("ignore")
line = lambda n: sparse.diags_array([-1.0, 2.5, -1.0], offsets=[-1, 0, 1], shape=(n, n))
A = {
    "line": lambda: line(50_000),
    "cube": lambda: sparse.kronsum(sparse.kronsum(line(20), line(20)), line(20)),
    "random": lambda: sparse.random_array((10_000, 10_000), density=4e-4, rng=0) + 9 * sparse.eye_array(10_000),
}[matrix_name]().tocsc()
b = np.ones(A.shape[0])

def limit_memory(spare_megabytes):
    kind, label = (resource.RLIMIT_DATA, "VmData:") if limited == "data" else (resource.RLIMIT_AS, "VmSize:")
    with open("/proc/self/status") as status:
        used = int(status.read().partition(label)[2].split()[0]) << 10
    limit = used + (spare_megabytes << 20)
    resource.setrlimit(kind, (limit, limit))

def attempt(solve):
    try:
        return WRONG if abs(A @ solve() - b).max() > 1e-6 else SOLVED
    except MemoryError:
        return OUT_OF_MEMORY
    except weir.errors.SolveError as error:
        return OUT_OF_MEMORY if error.reason == "memory_budget" else OTHER_ERROR

def outcome_in_child(solve, spare_megabytes):
    child = os.fork()
    if child == 0:
        limit_memory(spare_megabytes)
        os._exit(attempt(solve))
    _, status = os.waitpid(child, 0)
    return os.waitstatus_to_exitcode(status)

for solve in (
    lambda: weir.spsolve(A, b),
    lambda: weir.splu(A).solve(np.outer(b, np.ones(8)))[:, 0],
    lambda: weir.solve(A, b).x,
):
    outcomes = [outcome_in_child(solve, round(1.25**power)) for power in range(4, 21)]
    assert set(outcomes) == {SOLVED, OUT_OF_MEMORY}, outcomes
    assert outcomes[-1] == SOLVED, outcomes
"""


@linux_only
@pytest.mark.parametrize("case", [("line", "all"), ("cube", "all"), ("random", "all"), ("cube", "data")], ids=str)
def test_under_any_limit_a_call_solves_or_raises_a_memory_error(case: tuple[str, str]) -> None:
    subprocess.run([sys.executable, "-c", SWEEP, *case], env=os.environ | {"OPENBLAS_NUM_THREADS": "1"}, check=True)


PATCHED = """
import numpy as np
import weir
from scipy import sparse
from scipy.sparse import linalg

line = lambda n: sparse.diags_array([-1.0, 2.0, -1.0], offsets=[-1, 0, 1], shape=(n, n))
small = sparse.kronsum(line(40), line(40), format="csc")
cube = sparse.kronsum(sparse.kronsum(line(16), line(16)), line(16), format="csc")
expected = linalg.spsolve(cube, np.ones(16**3))

limit_address_space(60)
with weir.patch_scipy() as patch:
    linalg.spsolve(small, np.ones(1_600))
assert patch.sites[0].methods == {"factorized": 1}

for size in range(80, 90):
    A = sparse.kronsum(line(size), line(size), format="csc")
    weir.spsolve(A, np.ones(size**2))
    weir.spsolve(2 * A, np.ones(size**2))
assert 0 < weir.config.cache_info().size <= 16 << 20

# SciPy needs more memory than weir, so only weir gets the lower limit.
weir._patch.direct.NO_MEMORY_LIMIT = 1 << 20
with weir.patch_scipy() as patch:
    assert (linalg.spsolve(cube, np.ones(16**3)) == expected).all()
    linalg.splu(cube)
assert [site.reasons for site in patch.sites] == [{weir._factorization.reasons.MEMORY: 1}] * 2
assert weir.config.cache_info().size == 0
"""


@linux_only
def test_a_patched_call_factorizes_what_fits_and_leaves_the_rest_to_scipy() -> None:
    command = [sys.executable, "-c", LIMIT_ADDRESS_SPACE + PATCHED]
    subprocess.run(command, env=os.environ | {"OPENBLAS_NUM_THREADS": "1"}, check=True)


LARGE_RESULTS = """
import numpy as np, pytest, weir
from scipy import sparse

A = sparse.eye_array(3_000, format="csc")
B = np.zeros((3_000, 20_000), order="F")
nodes = np.arange(3_000)
lu = weir.splu(A)
ring = weir.network(nodes, np.roll(nodes, 1), np.ones(3_000), np.ones(3_000), ground=0)

limit_address_space(400)
for call in (lu.solve, ring.solve, lambda B: weir.spsolve(A, B)):
    pytest.raises(MemoryError, call, B)
pytest.raises(MemoryError, ring.what_if, "each_edge", report={"outputs": "all"})
"""


@linux_only
def test_a_result_that_does_not_fit_raises_memory_error() -> None:
    subprocess.run([sys.executable, "-c", LIMIT_ADDRESS_SPACE + LARGE_RESULTS], check=True)


IN_CGROUP = """
import numpy as np, pytest, weir
from scipy import sparse

lu = weir.splu(sparse.eye_array(3_000, format="csc"))
lu.solve(np.zeros((3_000, 1_000), order="F"))
pytest.raises(MemoryError, lu.solve, np.zeros((3_000, 20_000), order="F"))
"""


def run_with_empty_cgroup_directory(program: str, setup: str = "true") -> None:
    # A mount namespace shows the child a limit, without the privilege to create a cgroup.
    mount = "unshare -rm sh -ec 'mount -t tmpfs none /sys/fs/cgroup; {}'"
    if subprocess.run(mount.format("true"), shell=True, check=False).returncode:
        pytest.skip("needs unprivileged mount namespaces")
    subprocess.run(mount.format(f'{setup}; "{sys.executable}"'), shell=True, input=program, text=True, check=True)


@pytest.mark.parametrize("file", ["memory.max", "memory/memory.limit_in_bytes"])
def test_a_result_that_exceeds_the_cgroup_limit_raises_memory_error(file: str) -> None:
    limit = f"mkdir /sys/fs/cgroup/memory; echo {500 << 20} > /sys/fs/cgroup/{file}"
    run_with_empty_cgroup_directory(IN_CGROUP, limit)


def test_a_dia_matrix_with_too_few_offsets_is_rejected() -> None:
    A = sparse.diags_array([1.0, 4, 1], offsets=[-1, 0, 1], shape=(3, 3))
    A.offsets = A.offsets[:1]
    with pytest.raises(weir.errors.InvalidSystem, match="offset"):
        weir.solve(A, [1, 2, 3])


SHARED_CGROUP = """
from pathlib import Path
group = Path("/sys/fs/cgroup")
(group / "memory.max").write_text(f"{1000 << 20}")
(group / "memory.current").write_text(f"{900 << 20}")
(group / "memory.stat").write_text(f"anon {600 << 20}\\nactive_file {100 << 20}\\ninactive_file {200 << 20}")

import weir
assert weir.config.cache_info().limit == 100 << 20
"""


def test_cache_gets_a_quarter_of_what_other_processes_leave_free_in_the_cgroup() -> None:
    run_with_empty_cgroup_directory(SHARED_CGROUP)
