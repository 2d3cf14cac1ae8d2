"""Type annotations, doctests and docstring coverage of the package."""

import doctest
import importlib
import pkgutil
import subprocess
import sys
from pathlib import Path
from types import ModuleType
from typing import Literal, get_origin

import pytest

import weir


def test_package_passes_mypy() -> None:
    command = [sys.executable, "-m", "mypy", "--no-incremental"]
    result = subprocess.run(command, capture_output=True, text=True, cwd=Path(__file__).parents[1])
    assert result.returncode == 0, result.stdout + result.stderr


def test_stubs_match_the_extension_module() -> None:
    command = [sys.executable, "-m", "mypy.stubtest", "--mypy-config-file", "pyproject.toml", "weir._native"]
    result = subprocess.run(command, capture_output=True, text=True, cwd=Path(__file__).parents[1])
    assert result.returncode == 0, result.stdout + result.stderr


# tests/frameworks runs the examples of the modules that need JAX or PyTorch.
MODULES = {module.name for module in pkgutil.walk_packages(weir.__path__, "weir.")} - {"weir.jax", "weir.torch"}


@pytest.mark.parametrize("module", sorted(MODULES))
def test_doctests_pass(module: str) -> None:
    assert doctest.testmod(importlib.import_module(module)).failed == 0


@pytest.mark.parametrize("module", [weir, weir.config, weir.errors, weir.grids, weir.server, weir.types])
def test_public_api_is_documented(module: ModuleType) -> None:
    for name in module.__all__:
        documented = [getattr(module, name)]
        if get_origin(documented[0]) is Literal:
            continue
        if isinstance(documented[0], type):
            parts = vars(documented[0]).items()
            documented += [value for part, value in parts if not part.startswith("_") and callable(value)]
        assert all(part.__doc__ for part in documented), name
