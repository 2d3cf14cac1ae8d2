"""Discovery of the ``weir`` executable."""

from __future__ import annotations

import os
import shutil
import sysconfig
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path

from weir._errors import ServerError


def find_binary() -> str:
    """Return the path of the executable: ``WEIR_BINARY``, else the one installed with this package, else from ``PATH``.

    Raises
    ------
    ServerError
        If no executable is found.
    """
    configured = os.environ.get("WEIR_BINARY")
    if configured:
        if os.access(configured, os.X_OK):
            return configured
        hint = "set it to the path of the weir executable, or unset it"
        raise ServerError(f"WEIR_BINARY is set to {configured}, which is not an executable", hint=hint)
    for path in _install_locations():
        if os.access(path, os.X_OK):
            return str(path)
    found = shutil.which("weir")
    if found:
        return found
    hint = "reinstall the package, set WEIR_BINARY to the executable, or set WEIR_URL to a running server"
    raise ServerError("the weir executable was not found", hint=hint)


def _install_locations() -> Iterator[Path]:
    """Yield candidate paths from the package metadata, the scripts directory and a ``--target`` install."""
    try:
        for file in metadata.files("weir") or ():
            if file.name == "weir" and file.parent.name in ("bin", "Scripts"):
                yield Path(str(file.locate()))
    except metadata.PackageNotFoundError:
        pass
    yield Path(sysconfig.get_path("scripts"), "weir")
    yield Path(__file__).parents[1] / "bin" / "weir"
