"""Compiles programs against the C library in `.tools/c`, for its tests and its benchmarks."""

import os
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]
PREFIX = ROOT / ".tools/c"
COMPILERS = {".c": ["gcc", "-std=c11"], ".cpp": ["g++", "-std=c++14"], ".f90": ["gfortran"]}

KLU = ["-I/usr/include/suitesparse", "-lklu"]


def output(*command: object) -> str:
    """Runs a command, and returns its standard output. Raises an error with its messages if it fails."""
    environment = os.environ | {"PKG_CONFIG_PATH": str(PREFIX / "lib/pkgconfig")}
    result = subprocess.run(list(map(str, command)), capture_output=True, text=True, env=environment)
    if result.returncode:
        raise RuntimeError(f"{command[0]} returned {result.returncode}:\n{result.stdout}{result.stderr}")
    return result.stdout


def eigen() -> list[str]:
    return [flag.replace("-I", "-isystem") for flag in output("pkg-config", "--cflags", "eigen3").split()]


def sundials() -> list[str]:
    """Returns the options for CVODE with KLU, from the package that `.ci/run` has unpacked or else the system."""
    unpacked = ROOT / ".tools/sundials/usr"
    names = "cvode", "sunlinsolklu", "sunmatrixsparse", "nvecserial", "core"
    archives = [path for name in names for path in unpacked.glob(f"lib/*/libsundials_{name}.a")]
    if archives:
        return [f"-isystem{unpacked}/include", *map(str, archives), *KLU]
    has_core = Path("/usr/include/sundials/sundials_core.h").exists()
    return [*(f"-lsundials_{name}" for name in names if name != "core" or has_core), *KLU]


def build(source: Path, directory: Path, *options: str) -> Path:
    """Compiles and links one file, and returns the executable."""
    executable = directory / source.stem
    weir = output("pkg-config", "--cflags", "--libs", "weir").split()
    output(*COMPILERS[source.suffix], source, "-o", executable, *options, *weir, f"-Wl,-rpath,{PREFIX}/lib", "-lm")
    return executable
