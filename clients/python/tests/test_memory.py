"""A factorization that the operating system would refuse does not abort the interpreter."""

import subprocess
import sys

import pytest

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
