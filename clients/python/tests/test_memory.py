"""A factorization that the operating system would refuse does not abort the interpreter."""

import subprocess
import sys

import pytest
import weir
from scipy import sparse

SCRIPT = """
import resource, sys, warnings
import numpy as np
import weir
from scipy import sparse

line = sparse.diags_array([-1.0, 2.1, -1.0], offsets=[-1, 0, 1], shape=(400, 400))
A = sparse.kronsum(line, line, format="csc")
with open("/proc/self/statm") as statm:
    used = int(statm.read().split()[0]) * resource.getpagesize()
resource.setrlimit(resource.RLIMIT_AS, (used + (int(sys.argv[1]) << 20),) * 2)
with warnings.catch_warnings(record=True) as caught:
    warnings.simplefilter("always")
    weir.splu(A)
print(*(warning.message for warning in caught))
"""


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports its limits in /proc")
@pytest.mark.parametrize(("megabytes", "fits"), [(100, False), (150, False), (1_500, True)])
def test_an_address_space_limit_causes_a_fallback(megabytes: int, fits: bool) -> None:
    result = subprocess.run([sys.executable, "-c", SCRIPT, str(megabytes)], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    assert ("does not fit in memory" not in result.stdout) == fits


LARGE_RESULTS = """
import resource
import numpy as np, pytest, weir
from scipy import sparse

A, B, nodes = sparse.eye_array(3_000, format="csc"), np.zeros((3_000, 20_000), order="F"), np.arange(3_000)
lu, ring = weir.splu(A), weir.network(nodes, np.roll(nodes, 1), np.ones(3_000), np.ones(3_000), ground=0)
with open("/proc/self/statm") as statm:
    used = int(statm.read().split()[0]) * resource.getpagesize()
resource.setrlimit(resource.RLIMIT_AS, (used + (400 << 20),) * 2)
for call in (lu.solve, ring.solve, lambda B: weir.spsolve(A, B)):
    pytest.raises(MemoryError, call, B)
pytest.raises(MemoryError, ring.what_if, "each_edge", report={"outputs": "all"})
"""


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports its limits in /proc")
def test_a_result_that_does_not_fit_raises_memory_error() -> None:
    subprocess.run([sys.executable, "-c", LARGE_RESULTS], check=True)


IN_CGROUP = """
import numpy as np, pytest, weir
from scipy import sparse

lu = weir.splu(sparse.eye_array(3_000, format="csc"))
lu.solve(np.zeros((3_000, 1_000), order="F"))
pytest.raises(MemoryError, lu.solve, np.zeros((3_000, 20_000), order="F"))
"""


@pytest.mark.parametrize("file", ["memory.max", "memory/memory.limit_in_bytes"])
def test_a_result_that_exceeds_the_cgroup_limit_raises_memory_error(file: str) -> None:
    # A mount namespace shows the child a limit, without the privilege to create a cgroup.
    mount = "unshare -rm sh -ec 'mount -t tmpfs none /sys/fs/cgroup; {}'"
    if subprocess.run(mount.format("true"), shell=True, check=False).returncode:
        pytest.skip("needs unprivileged mount namespaces")
    limit = f"mkdir /sys/fs/cgroup/memory; echo {500 << 20} > /sys/fs/cgroup/{file}"
    subprocess.run(mount.format(f'{limit}; "{sys.executable}"'), shell=True, input=IN_CGROUP, text=True, check=True)


def test_a_dia_matrix_with_too_few_offsets_is_rejected() -> None:
    A = sparse.diags_array([1.0, 4, 1], offsets=[-1, 0, 1], shape=(3, 3))
    A.offsets = A.offsets[:1]
    with pytest.raises(weir.InvalidSystem, match="offset"):
        weir.solve(A, [1, 2, 3])
