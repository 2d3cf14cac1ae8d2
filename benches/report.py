"""Runs the benchmarks of docs/reference/benchmarks.md, and regenerates its tables and the README's chart.

The raw results go to benches/results.json. benches/README.md lists the requirements.
"""

import argparse
import json
import os
import platform
import re
import time
from datetime import datetime, timezone
from importlib.metadata import version
from pathlib import Path

# Each of these imports `common` first, which limits the threads of NumPy.
import chart
import cold
import load_profile
import loop
import n1
from peers.in_process import library_versions

ROOT = Path(__file__).parents[1]
RESULTS = ROOT / "benches/results.json"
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


def run(server_bench: str) -> dict:
    started = time.monotonic()
    # cold.py forks, so it runs before this process has started any solver's threads.
    results = {"cold": cold.run(), "loop": loop.run(), "what_if": n1.run(), "server": load_profile.run(server_bench)}
    results["setup"] = {
        "date": datetime.now(timezone.utc).date().isoformat(),
        "minutes": round((time.monotonic() - started) / 60),
        "cpu": re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())[1],
        "cores": os.cpu_count(),
        "versions": {name: version(package) for name, package in PACKAGES.items()}
        | library_versions()
        | {"Python": platform.python_version()},
    }
    return results


def describe(setup: dict) -> str:
    versions = ", ".join(f"{name} {number}" for name, number in setup["versions"].items())
    machine = f"{setup['cores']} cores ({setup['cpu']})"
    return f"The run took {setup['minutes']} minutes on {setup['date']}, on {machine}. Versions: {versions}."


def write_page(results: dict) -> None:
    """Replaces the text between each `<!-- PART -->` and the next `<!-- end -->`."""
    page = PAGE.read_text()
    for part, markdown in {
        "setup": describe,
        "cold": cold.markdown,
        "loop": loop.markdown,
        "what_if": n1.markdown,
        "server": load_profile.markdown,
    }.items():
        before, rest = page.split(f"<!-- {part} -->")
        page = f"{before}<!-- {part} -->\n\n{markdown(results[part])}\n\n{rest[rest.index('<!-- end -->') :]}"
    PAGE.write_text(page)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--redraw", action="store_true", help="use the stored results instead of measuring")
    parser.add_argument("--server-bench", default=load_profile.COMMAND, metavar="COMMAND", help="default: %(default)s")
    arguments = parser.parse_args()
    os.chdir(ROOT)
    if not arguments.redraw:
        rounded = json.loads(json.dumps(run(arguments.server_bench)), parse_float=lambda it: float(f"{float(it):.4g}"))
        RESULTS.write_text(json.dumps(rounded, indent=1, ensure_ascii=False) + "\n")
    results = json.loads(RESULTS.read_text())
    write_page(results)
    CHART.write_text(chart.svg(results))


if __name__ == "__main__":
    main()
