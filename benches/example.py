"""Records the report of the README's command with `--check`."""

import subprocess
import sys

from common import ROOT

ARGUMENTS = "-m weir --check clients/python/examples/simulation.py"


def run() -> dict:
    process = subprocess.run([sys.executable, *ARGUMENTS.split()], cwd=ROOT, capture_output=True, text=True, check=True)
    return {"report": process.stderr.splitlines()}
