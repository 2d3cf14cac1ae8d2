"""The C library beside Eigen and KLU, from C and C++.

    .ci/run c && python benches/c_library.py

The first command installs the library in .tools/c, and the compilers and libraries that this needs.
"""

import common  # isort: skip

import argparse
import math
import tempfile
from pathlib import Path
from statistics import median

import numpy as np

from c import toolchain
from common import COMPARISON_COLUMNS, comparison, table
from peers import finite_elements, systems

SOURCES = Path(__file__).parent / "c"
OPTIMIZED = "-O3", "-march=native", "-DNDEBUG"
ROUNDS = 3
BRUSSELATOR_SIDE = 48


def write_sequence(path: Path, steps: list[systems.System]) -> int:
    """Writes systems with one pattern for `sequence.h`, and returns their order."""
    matrices = [A.tocsc() for A, _ in steps]
    first = matrices[0]
    integers = np.r_[first.shape[0], first.nnz, len(steps), first.indptr, first.indices].astype(np.int32)
    path.write_bytes(integers.tobytes() + np.concatenate([A.data for A in matrices] + [b for _, b in steps]).tobytes())
    return first.shape[0]


def compare(n: int, commands: dict[str, list[object]]) -> dict:
    """Runs the programs interleaved. Each prints its time and a checksum of its result."""
    times: dict[str, list[float]] = {name: [] for name in commands}
    checksums = {}
    for _ in range(ROUNDS):
        for name, command in commands.items():
            ms, checksums[name], *_ = map(float, toolchain.output(*command).split())
            times[name].append(ms)
            assert math.isclose(checksums[name], checksums["weir"], rel_tol=1e-5), f"{name} disagrees"
    medians = {name: median(samples) for name, samples in times.items()}
    return {"n": n, "weir": medians.pop("weir"), "alternatives": medians}


def run() -> dict:
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        file = directory / "input"
        eigen = toolchain.build(SOURCES / "eigen.cpp", directory, *OPTIMIZED, *toolchain.eigen())
        cvode = toolchain.build(SOURCES / "brusselator.c", directory, *OPTIMIZED, *toolchain.sundials())
        newton = toolchain.build(SOURCES / "newton.c", directory, *OPTIMIZED, *toolchain.KLU)

        results = {}
        n = write_sequence(file, [finite_elements.plate()])
        for task, label in ("cold", "cold solve"), ("again", "new values"):
            commands = {"weir": [eigen, file, "weir", task], "SimplicialLDLT": [eigen, file, "eigen", task]}
            results[f"Eigen on `plate`, {label}"] = compare(n, commands)
        commands = {"weir": [cvode, BRUSSELATOR_SIDE, "weir"], "KLU with AMD": [cvode, BRUSSELATOR_SIDE, "amd"]}
        results["CVODE on the Brusselator, whole run"] = compare(2 * BRUSSELATOR_SIDE**2, commands)
        n = write_sequence(file, systems.newton_systems())
        commands = {"weir": [newton, file, "weir"], "KLU": [newton, file, "klu"]}
        results["Newton step on the grid Jacobian"] = compare(n, commands)
        return results


def markdown(results: dict) -> str:
    rows = [[name, f"{result['n']:,}", *comparison(result)] for name, result in results.items()]
    return table(["task", "n", *COMPARISON_COLUMNS], rows)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    common.add_store_option(parser)
    arguments = parser.parse_args()
    results = run()
    print(markdown(results))
    if arguments.store:
        common.store("c", results)
