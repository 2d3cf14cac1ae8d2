"""The files through which worker processes pass their statistics to ``python -m weir --report``.

Pools terminate their workers without notice, so a worker appends the totals of a site after every call.

No descriptor stays open, because the program may close it and reuse its number. No path is trusted either: a worker can
outlive the directory, whose name any user can then take. A process writes only to a file that it has created.
"""

from __future__ import annotations

import json
import os
import shutil
import stat
import tempfile
import threading
from collections import Counter
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import NamedTuple

from weir._patch.report import CallSite, Key

MAX_APPENDED_LINES = 4_000
"""A file is then rewritten with one line for each site."""

MAX_FILE_BYTES = 1 << 24
"""No more of a file is read. It is several times the size of the largest journal."""

SAFE_FLAGS = getattr(os, "O_NOFOLLOW", 0) | getattr(os, "O_NONBLOCK", 0)
"""Opening a file neither follows a symbolic link, nor waits for the other end of a pipe."""


def identify(status: os.stat_result) -> str:
    """Return what distinguishes a file from another one that takes its name or its descriptor."""
    return f"{status.st_dev}:{status.st_ino}:{status.st_uid}:{stat.S_IFMT(status.st_mode)}"


class Directory(NamedTuple):
    """The private directory with the journals of one command."""

    path: str
    identity: str

    @staticmethod
    def create() -> Directory | None:
        """Return a new directory, or None if no temporary directory is writable."""
        # The search of `tempfile` would fix its result for the program, and can end in the working directory.
        parents = [*map(os.environ.get, ("TMPDIR", "TEMP", "TMP")), "/tmp"]
        for parent in filter(None, parents):
            with suppress(OSError):
                path = tempfile.mkdtemp(prefix="weir-", dir=os.path.abspath(parent))
                return Directory(path, identify(os.lstat(path)))
        return None

    def exists(self) -> bool:
        """Return whether the path still names this directory."""
        try:
            return identify(os.lstat(self.path)) == self.identity
        except OSError:
            return False

    def remove(self) -> None:
        if self.exists():
            with suppress(OSError):
                os.chmod(self.path, stat.S_IRWXU)
            shutil.rmtree(self.path, ignore_errors=True)


class Journal:
    """The file of one process."""

    def __init__(self, directory: Directory) -> None:
        self._directory = directory
        self._path = os.path.join(directory.path, f"{os.urandom(8).hex()}.jsonl")
        self._identity: str | None = None
        self._size = 0
        self._appended = 0
        self._lock = threading.RLock()

    def write(self, changed: CallSite, sites: Collection[CallSite]) -> None:
        """Record the totals of the `changed` one of all `sites`. After a failure, the next call records them all."""
        with self._lock:
            try:
                if self._identity and self._appended < MAX_APPENDED_LINES and self._append(changed):
                    return
                self._rewrite(list(sites))
            except OSError as error:
                self._identity = None
                if error.errno is None:  # A signal handler of the program has raised it, as for a timeout.
                    raise

    def _append(self, site: CallSite) -> bool:
        """Append a line, and return whether the file was intact and has taken all of it."""
        try:
            descriptor = os.open(self._path, os.O_WRONLY | os.O_APPEND | SAFE_FLAGS)
        except OSError as error:
            if error.errno is None:
                raise
            return False

        with open(descriptor, "ab", buffering=0) as file:
            status = os.fstat(descriptor)
            # A new file can get the inode of a deleted one.
            if identify(status) != self._identity or status.st_nlink != 1 or status.st_size != self._size:
                return False
            line = _encode([site])
            self._appended += 1
            self._size += len(line)
            return file.write(line) == len(line)

    def _rewrite(self, sites: list[CallSite]) -> None:
        if not self._directory.exists():
            return

        draft = f"{self._path}.new"
        with suppress(FileNotFoundError):
            os.unlink(draft)
        with open(draft, "xb") as file:
            self._size = file.write(_encode(sites))
            identity = identify(os.fstat(file.fileno()))

        os.replace(draft, self._path)
        self._identity = identity
        self._appended = 0


def _encode(sites: Iterable[CallSite]) -> bytes:
    return "".join(f"{json.dumps(vars(site))}\n" for site in sites).encode()


class Journals(NamedTuple):
    """What the workers have recorded."""

    processes: list[list[CallSite]]
    """The sites of each process."""
    is_complete: bool
    """False if there is a sign that calls are missing."""


def read_journals(directory: Directory | None) -> Journals:
    """Return every valid record in `directory`, whatever else it contains."""
    if directory is None or not directory.exists():
        return Journals([], is_complete=False)
    try:
        names = os.listdir(directory.path)
    except OSError:
        return Journals([], is_complete=False)

    processes = []
    is_complete = os.access(directory.path, os.W_OK)
    for name in names:
        # A draft remains if the disk is full.
        lines = _read_lines(os.path.join(directory.path, name)) if name.endswith(".jsonl") else []
        records = [site for site in map(_decode, lines) if site]
        latest: dict[Key, CallSite] = {(site.function, site.file, site.line): site for site in records}
        if latest:
            processes.append(list(latest.values()))
        is_complete &= 0 < len(records) == len(lines)
    return Journals(processes, is_complete)


def _read_lines(path: str) -> list[bytes]:
    """Return the lines of a regular file, and none for anything else."""
    with suppress(OSError), open(path, "rb", opener=lambda name, flags: os.open(name, flags | SAFE_FLAGS)) as file:
        if stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            return file.read(MAX_FILE_BYTES).splitlines()
    return []


def _decode(line: bytes) -> CallSite | None:
    """Return the site that `line` describes, or None if it is damaged."""
    try:
        fields = json.loads(line)
        site = CallSite(**fields | {name: Counter({**fields[name]}) for name in ("methods", "reasons")})
        typed_values: dict[type, list[object]] = {
            str: [site.function, site.file],
            int: [site.line, site.calls, site.nearly_singular, *site.methods.values(), *site.reasons.values()],
            float: [site.seconds, site.scipy_seconds, site.difference, *site.reason_seconds.values()],
        }
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
        return None

    is_valid = all(type(value) is expected for expected, values in typed_values.items() for value in values)
    return site if is_valid else None
