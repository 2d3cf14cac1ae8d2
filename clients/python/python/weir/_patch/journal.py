"""The files through which worker processes pass their statistics to ``python -m weir --report``.

Pools terminate their workers without notice, so a worker appends the totals of a site after every call.
"""

from __future__ import annotations

import json
import os
import threading
from collections import Counter
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from weir._patch.report import CallSite, Key

MAX_APPENDED_LINES = 4_000
"""A file is then rewritten with one line for each site."""


class Journal:
    """The file of one process."""

    def __init__(self, directory: str) -> None:
        self._path = os.path.join(directory, f"{os.urandom(8).hex()}.jsonl")
        self._appended = 0
        self._lock = threading.RLock()

    def write(self, changed: CallSite, sites: Collection[CallSite]) -> None:
        """Record the totals of the `changed` one of all `sites`."""
        # The directory is gone if this process outlives the command, and a full disk must not end the program.
        with self._lock, suppress(OSError):
            self._appended += 1
            if self._appended <= MAX_APPENDED_LINES:
                _append(self._path, [changed])
            else:
                self._appended = 0
                _append(f"{self._path}.new", list(sites))
                os.replace(f"{self._path}.new", self._path)


def _append(path: str, sites: list[CallSite]) -> None:
    with open(path, "ab", buffering=0) as file:
        file.write("".join(f"{json.dumps(vars(site))}\n" for site in sites).encode())


def read_journals(directory: str) -> list[list[CallSite]]:
    """Return the sites of each process."""
    processes = []
    for path in Path(directory).glob("*.jsonl"):
        sites: dict[Key, CallSite] = {}
        # What follows the last newline is being written, or was when the process ended.
        for line in path.read_text("ascii").split("\n")[:-1]:
            fields = json.loads(line)
            site = CallSite(**fields | {name: Counter(fields[name]) for name in ("methods", "reasons")})
            sites[site.function, site.file, site.line] = site
        processes.append(list(sites.values()))
    return processes
