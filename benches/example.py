"""Records the report that the README shows."""

import subprocess
import sys

from common import ROOT

ARGUMENTS = "-m weir --check clients/python/examples/simulation.py"


def run() -> dict:
    process = subprocess.run([sys.executable, *ARGUMENTS.split()], cwd=ROOT, capture_output=True, text=True, check=True)
    return {"report": process.stderr.splitlines()}


def markdown(results: dict) -> str:
    return "\n".join(["```plaintext", *results["report"], "```"])
