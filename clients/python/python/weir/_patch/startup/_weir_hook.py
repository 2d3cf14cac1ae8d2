"""Patches SciPy when it is first imported, in the processes of ``python -m weir``.

Every descendant process imports this file as a top-level module, so it imports nothing until SciPy is imported.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False  # Importing `typing` would take longer than everything else here.
if TYPE_CHECKING:
    from typing import Any

VARIABLE = "WEIR_PATCH"
"""The environment variable with the settings of the command, as JSON."""

TARGET = "scipy.sparse.linalg"


class Hook:
    """A finder of modules that waits for :data:`TARGET`, and then patches it."""

    def __init__(self, settings: str) -> None:
        self._settings = settings
        self.patch: Any = None

    def install(self) -> None:
        if TARGET in sys.modules:
            self.activate()
        else:
            sys.meta_path.insert(0, self)

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> Any:
        if name != TARGET or self not in sys.meta_path:
            return None
        for finder in sys.meta_path[sys.meta_path.index(self) + 1 :]:
            spec = finder.find_spec(name, path, target) if hasattr(finder, "find_spec") else None
            if spec is not None:
                spec.loader = _Loader(spec.loader, self)  # type: ignore[assignment]
                return spec
        return None

    def activate(self) -> None:
        import json

        if self in sys.meta_path:
            sys.meta_path.remove(self)
        try:
            settings = json.loads(self._settings)
            # Another installation of Python has other packages.
            if settings.pop("prefix") == os.path.realpath(sys.prefix):
                from weir._patch.patch import CommandPatch

                self.patch = CommandPatch(**settings)
        except Exception as error:
            print(f"weir: cannot patch SciPy in process {os.getpid()}: {error!r}", file=sys.stderr)


class _Loader:
    """Loads the module as `loader` does, and then activates the `hook`."""

    def __init__(self, loader: Any, hook: Hook) -> None:
        self._loader = loader
        self._hook = hook

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: Any) -> None:
        module.__loader__ = module.__spec__.loader = self._loader
        self._loader.exec_module(module)
        self._hook.activate()
