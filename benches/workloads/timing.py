"""Runs one workload, and stores its CPU time in milliseconds and its result. Imports and input are not timed.

benches/programs.py runs this module in the environment of the workloads, with and without `-m weir`:

    python -m workloads.timing WORKLOAD FILE
"""

import sys
import time

import numpy as np

from .recording import prepare

if __name__ == "__main__":
    application = prepare(sys.argv[1])
    if weir := sys.modules.get("weir"):
        weir.config.clear_cache()  # Some workloads warm up.
    start = time.process_time()
    result = application()
    np.savez(sys.argv[2], ms=1e3 * (time.process_time() - start), result=np.asarray(result, complex))
