"""Runs the benchmarks of docs/reference/benchmarks.md, and regenerates its tables and the README's figures.

Each part stores its raw results in benches/results.json as soon as it ends. With --quick, --compare or
--save, the repository is left unchanged. The benchmark page lists the requirements. matrices.py,
large.py, inverse.py and c_library.py need other inputs or tools, and store their own parts. So do
beside_homemade.py, standalone.py and capacity.py, which need an idle machine for half an hour.
"""

import argparse
import multiprocessing
import os
import platform
import shutil
from concurrent.futures import ProcessPoolExecutor
from importlib.metadata import version

# Each of these imports `common` first, which limits the threads of NumPy.
import applications
import beside_homemade
import c_library
import capacity
import chart
import cold
import common
import example
import interfaces
import inverse
import large
import load_profile
import loop
import matrices
import n1
import newton
import pagerank
import programs
import readme
import standalone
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
QUICK_PARTS = {"applications": applications, "cold": cold, "loop": loop}
SERVER_PARTS = {"what_if": n1, "newton": newton, "interfaces": interfaces, "server": load_profile}
DEFAULT_PARTS = {"example": example, "programs": programs} | QUICK_PARTS | {"pagerank": pagerank} | SERVER_PARTS
PARTS = DEFAULT_PARTS | {"matrices": matrices, "large": large, "inverse": inverse, "c": c_library}
TABLES = (
    {name: part.markdown for name, part in PARTS.items() if part is not example}
    | {part.stored_as: part.markdown for part in beside_homemade.PARTS.values()}
    | {"standalone": standalone.markdown}
    | {capacity.STORED_AS[name]: markdown for name, markdown in capacity.TABLES.items()}
)
"""The function that formats each part of the page."""
CHANGES = dict.fromkeys(["programs", *QUICK_PARTS, "what_if"], common.changes) | {
    "matrices": matrices.changes,
    "large": large.changes,
    "newton": newton.changes,
    "interfaces": interfaces.changes,
    "server": load_profile.changes,
}
"""The parts that --compare compares. The others are printed as they are."""


def measure(part: str, *arguments: object) -> dict:
    """Runs a part in a child process, because some parts fork, which is unsafe after a solver has been used."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as process:
        return process.submit(PARTS[part].run, *arguments).result()


def require_server() -> None:
    for program, hint in {common.SERVER: "run `cargo build --profile dist`", "redis-server": "install it"}.items():
        if not shutil.which(program):
            raise SystemExit(f"{program} is missing; {hint}")


def store_versions() -> None:
    versions = {name: version(package) for name, package in PACKAGES.items()}
    versions |= library_versions() | {"Python": platform.python_version()}
    results = common.read_results(RESULTS)
    results["setup"]["versions"] = versions
    common.write_results(RESULTS, results)


def describe(setup: dict) -> str:
    runs: dict[tuple[str, ...], list[str]] = {}
    for part, run in setup["runs"].items():
        cells = f"`{run['command']}`", run["date"], f"{run['cores']} cores, {run['cpu']}"
        runs.setdefault(cells, []).append(part)
    rows = [[", ".join(parts), *cells] for cells, parts in runs.items()]
    versions = ", ".join(f"{name} {number}" for name, number in setup["versions"].items())
    return f"{common.table(['parts', 'command', 'date', 'machine'], rows)}\n\nVersions: {versions}."


def describe_machine(run: dict, sync_times: list[float]) -> str:
    extremes = dict.fromkeys(f"{microseconds / 1e3:.2f}" for microseconds in (min(sync_times), max(sync_times)))
    return f"Measured on {run['cores']} cores of {run['cpu']}. The disk's median sync took {' to '.join(extremes)} ms."


def page_sections(results: dict) -> dict[str, str]:
    """Returns the text of each stored part. One that depends on the disk begins with its machine."""
    sections = {"setup": describe(results["setup"])}
    for name in filter(results.get, TABLES):
        sections[name] = TABLES[name](results[name])
        if sync_times := results[name].get("sync_us"):
            sections[name] = f"{describe_machine(results['setup']['runs'][name], sync_times)}\n\n{sections[name]}"
    return sections


def redraw() -> None:
    results = common.read_results(RESULTS)
    PAGE.write_text(common.fill(PAGE.read_text(), page_sections(results)))
    readme.PATH.write_text(common.fill(readme.PATH.read_text(), readme.sections(results)))
    CHART.write_text(chart.svg(results))


def print_results(results: dict, stored: dict | None) -> None:
    for name in filter(results.get, PARTS):
        if stored and name in CHANGES:
            table = CHANGES[name](stored.get(name, {}), results[name])
        else:
            table = PARTS[name].markdown(results[name])
        print(f"## {name}\n\n{table}\n")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    common.add_run_options(parser)
    parser.add_argument("--only", nargs="+", choices=DEFAULT_PARTS, metavar="PART", help="some of: %(choices)s")
    parser.add_argument("--redraw", action="store_true", help="use benches/results.json instead of measuring")
    arguments = parser.parse_args()
    if sum(map(bool, [arguments.only, arguments.quick, arguments.redraw])) > 1:
        parser.error("--only, --quick and --redraw exclude each other")
    return arguments


def measure_and_store(parts: list[str]) -> None:
    for part in parts:
        common.replace_part(part, measure(part))
    if parts:
        store_versions()
    redraw()


def main() -> None:
    arguments = parse_arguments()
    os.chdir(ROOT)

    if arguments.redraw or arguments.quick:
        parts = []
    else:
        parts = arguments.only or list(DEFAULT_PARTS)
    if SERVER_PARTS.keys() & parts:
        require_server()

    if not (arguments.quick or arguments.compare or arguments.save):
        measure_and_store(parts)
        return

    if arguments.redraw:
        results = common.read_results(RESULTS)
    elif arguments.quick:
        results = {name: measure(name, part.QUICK) for name, part in QUICK_PARTS.items()}
    else:
        results = {part: measure(part) for part in parts}

    if arguments.save:
        common.write_results(arguments.save, results)
    print_results(results, arguments.compare)


if __name__ == "__main__":
    main()
