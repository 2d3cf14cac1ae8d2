"""Runs the benchmarks of docs/reference/benchmarks.md, and regenerates its tables and the README's chart.

A full run stores its raw results in benches/results.json. With --quick, --compare or --save, the
repository is left unchanged. The benchmark page lists the requirements. The real matrices are not in
the repository, so their stored results are retained unless --matrices names a folder. So are
those of inverse.py and c_library.py, which need other tools.
"""

import argparse
import multiprocessing
import os
import platform
import re
import shlex
import shutil
import time
from concurrent.futures import ProcessPoolExecutor
from importlib.metadata import version
from pathlib import Path

# Each of these imports `common` first, which limits the threads of NumPy.
import applications
import c_library
import chart
import cold
import common
import inverse
import load_profile
import loop
import matrices
import n1
import newton
import pagerank
from common import RESULTS, ROOT
from peers.in_process import library_versions

PAGE = ROOT / "docs/reference/benchmarks.md"
CHART = ROOT / "docs/images/speed.svg"
PACKAGES = {
    "weir": "weir-solver",
    "NumPy": "numpy",
    "SciPy": "scipy",
    "pyamg": "pyamg",
    "PARDISO from MKL": "mkl",
    "lightsim2grid": "lightsim2grid",
}
# Applications and cold solves fork, so they run before this process has used any solver.
PYTHON_PARTS = {"applications": applications, "cold": cold, "loop": loop}
PARTS = PYTHON_PARTS | {
    "matrices": matrices,
    "what_if": n1,
    "pagerank": pagerank,
    "inverse": inverse,
    "c": c_library,
    "newton": newton,
    "server": load_profile,
}
PART_NAMES = {
    "newton": "bulk updates",
    "pagerank": "PageRank tables",
    "inverse": "Cholesky factors, inverses and gradients",
    "c": "C library",
}
CHANGES = {"matrices": matrices.changes, "newton": newton.changes, "server": load_profile.changes}
"""The parts that `common.changes` cannot compare."""


def run_matrices(sequences: dict[str, list[Path]]) -> dict:
    """Measures the real matrices in a child process, because that both forks and uses the solvers."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as process:
        return process.submit(matrices.run, sequences).result()


def run(server_bench: str, sequences: dict[str, list[Path]] | None) -> dict:
    hints = {common.SERVER: "run `cargo build --profile dist`", "redis-server": "install it"}
    for program, hint in (hints | dict.fromkeys(shlex.split(server_bench)[:1], "see --server-bench")).items():
        if not shutil.which(program):
            raise SystemExit(f"{program} is missing; {hint}")
    started = time.monotonic()
    results = {"matrices": run_matrices(sequences)} if sequences else {}
    results |= {name: part.run() for name, part in PYTHON_PARTS.items()}
    results |= {"what_if": n1.run(), "newton": newton.run(), "server": load_profile.run(server_bench)}
    results["pagerank"] = pagerank.run()
    results["setup"] = {
        "date": common.today(),
        "measured_separately": {},
        "minutes": round((time.monotonic() - started) / 60),
        "cpu": re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())[1],
        "cores": os.cpu_count(),
        "versions": {name: version(package) for name, package in PACKAGES.items()}
        | library_versions()
        | {"Python": platform.python_version()},
    }
    return results


def retain_separate_parts(results: dict, stored: dict) -> None:
    """Adds the stored results of the parts that a run has not measured, and their dates."""
    for part in ("matrices", "inverse", "c"):
        if part not in results:
            results[part] = stored[part]
            date = stored["setup"]["measured_separately"].get(part, stored["setup"]["date"])
            results["setup"]["measured_separately"][part] = date


def describe(setup: dict) -> str:
    versions = ", ".join(f"{name} {number}" for name, number in setup["versions"].items())
    machine = f"{setup['cores']} cores ({setup['cpu']})"
    text = f"The run took {setup['minutes']} minutes on {setup['date']}, on {machine}. Versions: {versions}."
    separate = ", ".join(f"the {PART_NAMES.get(part, part)} on {date}" for part, date in setup["measured_separately"].items())
    return f"{text} Measured separately: {separate}." if separate else text


def write_page(results: dict) -> None:
    """Replaces the text between each `<!-- PART -->` and the next `<!-- end -->`."""
    page = PAGE.read_text()
    for part, markdown in ({name: part.markdown for name, part in PARTS.items()} | {"setup": describe}).items():
        before, rest = page.split(f"<!-- {part} -->")
        page = f"{before}<!-- {part} -->\n\n{markdown(results[part])}\n\n{rest[rest.index('<!-- end -->') :]}"
    PAGE.write_text(page)


def print_results(results: dict, stored: dict | None) -> None:
    for name in filter(results.get, ["server", "newton", "what_if", "matrices", *PYTHON_PARTS]):
        changes = CHANGES.get(name, common.changes)
        table = changes(stored.get(name, {}), results[name]) if stored else PARTS[name].markdown(results[name])
        print(f"## {name}\n\n{table}\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    common.add_run_options(parser)
    parser.add_argument("--redraw", action="store_true", help="rewrite the page from benches/results.json")
    parser.add_argument(
        "--server-bench", default=load_profile.COMMAND, metavar="COMMAND", help="runs the server benchmark: %(default)s"
    )
    parser.add_argument(
        "--matrices", type=matrices.sequences_in, metavar="FOLDER", help="also measure the real matrices in this folder"
    )
    arguments = parser.parse_args()
    if arguments.matrices and (arguments.redraw or arguments.quick):
        parser.error("--matrices needs a full run; use benches/matrices.py to measure only them")
    if arguments.redraw and arguments.quick:
        parser.error("--redraw measures nothing, so it cannot be combined with --quick")
    os.chdir(ROOT)
    if arguments.redraw:
        results = common.read_results(RESULTS)
    elif arguments.quick:
        results = {name: part.run(part.QUICK) for name, part in PYTHON_PARTS.items()}
    else:
        results = run(arguments.server_bench, arguments.matrices)
    if arguments.save:
        common.write_results(arguments.save, results)
    if arguments.quick or arguments.compare or arguments.save:
        print_results(results, arguments.compare)
    else:
        retain_separate_parts(results, common.read_results(RESULTS))
        common.write_results(RESULTS, results)
        results = common.read_results(RESULTS)  # Rounded, so that --redraw gives the same page.
        write_page(results)
        CHART.write_text(chart.svg(results))


if __name__ == "__main__":
    main()
