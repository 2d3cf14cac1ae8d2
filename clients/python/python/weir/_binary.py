"""Finds the program ``weir`` that this package was installed with."""

from __future__ import annotations

import os
import shutil
import sysconfig
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path

from weir._errors import ServerError


def find_binary() -> str:
    """The path of the program: ``WEIR_BINARY``, what came with this package, or what is on the path.

    Raises
    ------
    ServerError
        There is none.
    """
    configured = os.environ.get("WEIR_BINARY")
    if configured:
        if os.access(configured, os.X_OK):
            return configured
        raise ServerError(f"WEIR_BINARY names {configured}, which is no program")
    for path in _install_locations():
        if os.access(path, os.X_OK):
            return str(path)
    found = shutil.which("weir")
    if found:
        return found
    hint = "install the package again, name the program in WEIR_BINARY, or a server that runs in WEIR_URL"
    raise ServerError("the program weir, which solves, is not installed", hint=hint)


def _install_locations() -> Iterator[Path]:
    """Where installers put programs: as they wrote it down, in this environment, and beside a ``--target`` folder."""
    try:
        for file in metadata.files("weir") or ():
            if file.name == "weir" and file.parent.name in ("bin", "Scripts"):
                yield Path(str(file.locate()))
    except metadata.PackageNotFoundError:
        pass
    yield Path(sysconfig.get_path("scripts"), "weir")
    yield Path(__file__).parents[1] / "bin" / "weir"
