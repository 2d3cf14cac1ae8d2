"""Times the whole workloads of applications.py, with and without `python -m weir`, and compares their results.

Run `applications.py record` first. The rows named `… --iterative` pass that option to `python -m weir`.
"""

import common  # isort: skip

import argparse
import math
import os
import subprocess
import sys
import tempfile
from collections.abc import Collection
from pathlib import Path
from statistics import geometric_mean

import numpy as np

import weir
from applications import ENVIRONMENT, ITERATIVE_PATCH, measure, require_recordings
from common import ROOT, digits
from workloads.programs import SENSITIVE_TO_ROUNDING, WORKLOADS

ROUNDS = 2
KRYLOV_WORKLOADS = "skimage_walker", "discretize_groundwater", "discretize_transport", "discretize_pollutant"
ROWS = [*WORKLOADS, *(f"{name} --iterative" for name in KRYLOV_WORKLOADS)]


def run_program(name: str, *prefix: str) -> tuple[float, np.ndarray]:
    """Returns the CPU time of a whole workload in milliseconds, and its result."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "weir").symlink_to(Path(weir.__file__).parent)
        command = [ENVIRONMENT / "bin/python", *prefix, "-m", "workloads.timing", name, f"{folder}/run.npz"]
        environment = os.environ | {"PYTHONPATH": folder}
        subprocess.run(command, cwd=ROOT / "benches", env=environment, stdout=sys.stderr, check=True)
        with np.load(command[-1]) as stored:
            return float(stored["ms"]), stored["result"]


def compare(row: str) -> dict:
    name, *options = row.split()
    require_recordings([name])

    plain_times = []
    patched_times = []
    for _ in range(ROUNDS):
        ms, expected = run_program(name)
        plain_times.append(ms)
        ms, found = run_program(name, "-m", "weir", *options)
        patched_times.append(ms)

    if options:
        # A factor is more accurate than the program's tolerance, so the results differ. A replay checks the residuals.
        measure(name, ITERATIVE_PATCH, math.inf)
    elif name not in SENSITIVE_TO_ROUNDING:
        np.testing.assert_allclose(found, expected, rtol=0, atol=1e-6 * np.nanmax(abs(expected)), err_msg=name)

    common.print_progress(row, {"SciPy": min(plain_times), "weir": min(patched_times)})
    return {"weir": min(patched_times), "alternatives": {"SciPy": min(plain_times)}}


def run(rows: Collection[str] = ROWS) -> dict:
    return {row: compare(row) for row in rows}


def markdown(results: dict) -> str:
    rows = []
    for name, result in results.items():
        speedup = common.speedup_cell(common.speedup(result))
        rows.append([f"`{name}`", digits(result["alternatives"]["SciPy"]), digits(result["weir"]), speedup])
    if speedups := [common.speedup(result) for name, result in results.items() if name in WORKLOADS]:
        rows.append(["geometric mean without `--iterative`", "", "", f"{geometric_mean(speedups):.2f}"])
    return common.table(["workload", "program (ms)", "under weir (ms)", "speedup"], rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    common.add_row_options(parser)
    common.add_result_options(parser)
    arguments = parser.parse_args()
    common.show(arguments, "programs", run(common.select(arguments, ROWS)), markdown)


if __name__ == "__main__":
    main()
