"""Shared by the Python benchmarks: one thread per library, and tables of results.

Import this module before NumPy. A result has weir's time and those of the `alternatives`, in
milliseconds. A solver that failed has the time None.
"""

import os
import time
from statistics import geometric_mean

# Idle threads spin, which counts as CPU time. CHOLMOD obeys only OMP_THREAD_LIMIT.
THREAD_LIMITS = "MKL_NUM_THREADS OMP_NUM_THREADS OMP_THREAD_LIMIT OPENBLAS_NUM_THREADS RAYON_NUM_THREADS"
ORIGINAL_ENVIRONMENT = dict(os.environ)
os.environ.update(dict.fromkeys(THREAD_LIMITS.split(), "1"))
# Otherwise PETSc's Open MPI starts a daemon.
os.environ["OMPI_MCA_ess_singleton_isolated"] = "1"

COMPARISON_COLUMNS = "weir (ms)", "fastest alternative (ms)", "speedup"


def cpu_time(pid: int) -> float:
    """Returns the CPU time of another process, in seconds."""
    return time.clock_gettime((~pid << 3) | 2)  # What clock_getcpuclockid returns on Linux.


def digits(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def table(columns: list[str], rows: list[list[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in [columns, ["---"] * len(columns), *rows])


def fastest(times: dict[str, float | None]) -> tuple[str, float]:
    return min(((name, ms) for name, ms in times.items() if ms), key=lambda item: item[1])


def fastest_cell(times: dict[str, float | None]) -> str:
    if not any(times.values()):
        return "–"
    name, ms = fastest(times)
    return f"{name} {digits(ms)}"


def speedup(result: dict) -> float:
    return fastest(result["alternatives"])[1] / result["weir"]


def speedup_cell(ratio: float) -> str:
    return f"**{ratio:.2f}**" if ratio < 1 else f"{ratio:.2f}"


def comparison(result: dict) -> list[str]:
    return [digits(result["weir"]), fastest_cell(result["alternatives"]), speedup_cell(speedup(result))]


def summary(results: list[dict], noun: str) -> str:
    speedups = [speedup(result) for result in results]
    return (
        f"**weir is slower than the fastest alternative in {sum(ratio < 1 for ratio in speedups)} of "
        f"{len(speedups)} {noun}.** The geometric mean of the speedups is {geometric_mean(speedups):.2f}."
    )
