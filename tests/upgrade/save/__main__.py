"""Saves a set of everything that a version of weir stores, for the tests of all later versions, on Linux.

The set is named after its store format. An existing set is never replaced.
"""

import argparse
import shutil
import signal
import sys
import tempfile
from pathlib import Path

from tests.deploy.conftest import ROOT

from .files import save_certificate, save_recording
from .stores import save_stores


def save(weir, sets, scratch):
    staged = scratch / "set"
    files = staged / "files"
    files.mkdir(parents=True)

    target = sets / f"format-{save_stores(weir, scratch, staged)}"
    if target.exists():
        sys.exit(f"{target} exists, and a saved set is never replaced; save a new one when the store's format changes")

    save_certificate(weir, scratch, files)
    save_recording(weir, scratch, files)
    shutil.copytree(staged, target)
    print(f"saved {target}")


parser = argparse.ArgumentParser(prog="python -m tests.upgrade.save", description=__doc__)
parser.add_argument("weir", type=Path, help="the `weir` executable")
parser.add_argument("--into", type=Path, default=ROOT / "tests/it/cases/stores", help="the directory of the sets")
options = parser.parse_args()
signal.signal(signal.SIGTERM, signal.default_int_handler)
with tempfile.TemporaryDirectory(prefix="weir-save-") as folder:
    save(str(options.weir.resolve()), options.into, Path(folder))
