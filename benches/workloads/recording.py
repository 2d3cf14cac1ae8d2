"""Records the calls of SciPy's sparse direct solvers that a workload makes, and reads them back.

`applications.py record` runs this module in the environment of the workloads:

    python -m workloads.recording WORKLOAD FILE
"""

from __future__ import annotations

import hashlib
import json
import logging
import sys
import warnings
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace

import numpy as np
from scipy import sparse
from scipy.sparse import linalg

from .programs import WORKLOADS

SCIPY = {name: getattr(linalg, name) for name in ("spsolve", "splu", "factorized")}


@dataclass
class Call:
    """A call of `spsolve(A, b)`, of `splu(A)`, or of `solve(b)` on the result of an `splu`."""

    function: str
    A: sparse.csr_matrix | sparse.csc_matrix
    """The same object in all calls with equal matrices."""
    options: dict = field(default_factory=dict)
    factor: int | None = None
    """For `solve`, the position of its `splu` among the calls."""
    b: np.ndarray | None = None


class Recorder:
    """Solves with SciPy, and records every call. Equal arrays are stored once."""

    def __init__(self) -> None:
        self.arrays, self.calls = {}, []

    def spsolve(self, A, b, **options):
        self.calls.append({"function": "spsolve", "A": self._matrix(A), "options": options, "b": self._array(b)})
        return SCIPY["spsolve"](A, b, **options)

    def splu(self, A, **options):
        position, matrix = len(self.calls), self._matrix(A)
        factor = SCIPY["splu"](A, **options)
        self.calls.append({"function": "splu", "A": matrix, "options": options})

        def solve(b, trans="N"):
            if trans != "N":
                raise NotImplementedError("transposed solves are not recorded")
            self.calls.append({"function": "solve", "A": matrix, "factor": position, "b": self._array(b)})
            return factor.solve(b)

        return SimpleNamespace(solve=solve)

    def factorized(self, A):
        return self.splu(A).solve

    def _array(self, values) -> str:
        values = np.array(values)
        key = hashlib.sha1(f"{values.shape}{values.dtype}".encode() + values.tobytes()).hexdigest()
        self.arrays[key] = values
        return key

    def _matrix(self, A) -> list[str]:
        A = A if A.format in ("csr", "csc") else A.tocsc()
        return [A.format, *map(self._array, (A.data, A.indices, A.indptr))]


def prepare(name: str) -> Callable[[], object]:
    sys.modules["pypardiso"] = None  # Some applications would prefer it to SciPy.
    warnings.simplefilter("ignore")
    logging.disable(logging.WARNING)
    return WORKLOADS[name]()


def record(name: str, path: Path) -> None:
    application, recorder = prepare(name), Recorder()
    # Many modules have imported the functions by name.
    for module in list(sys.modules.values()):
        for function, original in SCIPY.items():
            if getattr(module, "__dict__", {}).get(function) is original:
                setattr(module, function, getattr(recorder, function))
    application()
    if not recorder.calls:
        raise SystemExit(f"{name} did not call SciPy's solvers; check the versions in requirements.txt")
    unfinished = path.with_suffix(".unfinished.npz")
    np.savez(unfinished, calls=json.dumps(recorder.calls), **recorder.arrays)
    unfinished.replace(path)


def load(path: Path) -> list[Call]:
    with np.load(path) as file:
        arrays = dict(file)
    for array in arrays.values():
        array.flags.writeable = False  # Matrices share them, and SciPy sorts indices in place.
    matrices, calls = {}, []
    for call in json.loads(arrays["calls"].item()):
        layout, *parts = key = tuple(call["A"])
        if key not in matrices:
            order = len(arrays[parts[2]]) - 1
            matrices[key] = getattr(sparse, f"{layout}_matrix")(tuple(map(arrays.get, parts)), (order, order))
        calls.append(Call(**call | {"A": matrices[key], "b": arrays.get(call.get("b"))}))
    return calls


if __name__ == "__main__":
    record(sys.argv[1], Path(sys.argv[2]))
