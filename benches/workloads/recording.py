"""Records the calls of SciPy's sparse solvers that a workload makes, and reads them back.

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
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import numpy as np
from scipy import sparse
from scipy.sparse import linalg

from .programs import WORKLOADS

FACTORIZATIONS = "splu", "spilu"
KRYLOV = "cg", "bicgstab", "gmres"
SCIPY = {
    name: getattr(linalg, name) for name in ("spsolve", "spsolve_triangular", "factorized", *FACTORIZATIONS, *KRYLOV)
}

Matrix = sparse.csr_matrix | sparse.csc_matrix | sparse.dia_matrix


@dataclass
class Call:
    """A call of a function of `scipy.sparse.linalg`, or of `solve(b)` on the result of an `splu`."""

    function: str
    A: Matrix
    """The same object in all calls with equal matrices."""
    options: dict = field(default_factory=dict)
    factor: int | None = None
    """The position among the calls of the `splu` of a `solve`, or of the `spilu` that preconditions a Krylov solver."""
    b: np.ndarray | Matrix | None = None
    reads_u: bool = False
    """For `splu`, whether the program reads the factor U."""


class RecordedFactor:
    """The result of an `splu` in a workload."""

    def __init__(self, recorder: Recorder, position: int, factor: linalg.SuperLU) -> None:
        self.recorder = recorder
        self.position = position
        self.factor = factor

    @property
    def U(self):
        self.recorder.calls[self.position]["reads_u"] = True
        return self.factor.U

    def solve(self, b, trans="N"):
        if trans != "N":
            raise NotImplementedError("transposed solves are not recorded")
        self.recorder.add_solve(self.position, b)
        return self.factor.solve(b)


class Recorder:
    """Solves with SciPy, and records every call. Equal arrays are stored once."""

    def __init__(self) -> None:
        self.arrays = {}
        self.calls = []
        self.is_in_spsolve = False
        self.applied_spilu: int | None = None
        for function in KRYLOV:
            setattr(self, function, partial(self._iterate, function))

    def spsolve(self, A, b, **options):
        self._add("spsolve", A, options, b=self._operand(b))
        self.is_in_spsolve = True
        try:
            return SCIPY["spsolve"](A, b, **options)
        finally:
            self.is_in_spsolve = False

    def spsolve_triangular(self, A, b, **options):
        self._add("spsolve_triangular", A, options, b=self._operand(b))
        return SCIPY["spsolve_triangular"](A, b, **options)

    def splu(self, A, **options):
        position = self._add("splu", A, options)
        return RecordedFactor(self, position, SCIPY["splu"](A, **options))

    def factorized(self, A):
        if self.is_in_spsolve:  # SciPy's spsolve calls it for a sparse b.
            return SCIPY["splu"](A).solve
        return self.splu(A).solve

    def spilu(self, A, **options):
        position = self._add("spilu", A, options)
        factor = SCIPY["spilu"](A, **options)

        def solve(b):
            self.applied_spilu = position
            return factor.solve(b)

        return SimpleNamespace(solve=solve)

    def add_solve(self, factor: int, b) -> None:
        self.calls.append({"function": "solve", "A": self.calls[factor]["A"], "factor": factor, "b": self._array(b)})

    def _iterate(self, function: str, A, b, x0=None, M=None, **options):
        is_operator = M is not None and not sparse.issparse(M)
        operands = {"x0": x0, "M": None if is_operator else M}
        stored = {name: self._operand(value) for name, value in operands.items() if value is not None}
        position = self._add(function, A, options, b=self._array(np.ravel(b)), operands=stored)
        self.applied_spilu = None
        result = SCIPY[function](A, b, x0, M=M, **options)
        if is_operator and self.applied_spilu is None:
            raise NotImplementedError("a preconditioner must be a sparse matrix or the result of spilu")
        self.calls[position]["factor"] = self.applied_spilu
        return result

    def _add(self, function: str, A, options: dict, **fields) -> int:
        """Records a call, and returns its position."""
        self.calls.append({"function": function, "A": self._matrix(A), "options": options, **fields})
        return len(self.calls) - 1

    def _operand(self, values) -> str | dict:
        if not sparse.issparse(values):
            return self._array(values)
        layout = values.format if values.format in ("csr", "csc", "dia") else "csc"
        return {"layout": layout, "shape": values.shape, "csr": self._matrix(values.tocsr())[1:]}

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
    application = prepare(name)
    recorder = Recorder()
    # Many modules have imported the functions, some under another name.
    replacements = {id(original): getattr(recorder, function) for function, original in SCIPY.items()}
    for module in list(sys.modules.values()):
        for variable, value in list(getattr(module, "__dict__", {}).items()):
            if id(value) in replacements:
                setattr(module, variable, replacements[id(value)])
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

    def operand(stored: str | dict) -> np.ndarray | Matrix:
        if isinstance(stored, str):
            return arrays[stored]
        parts = tuple(arrays[key] for key in stored["csr"])
        return sparse.csr_matrix(parts, tuple(stored["shape"]), copy=True).asformat(stored["layout"])

    matrices = {}
    calls = []
    for call in json.loads(arrays["calls"].item()):
        layout, *parts = key = tuple(call["A"])
        if key not in matrices:
            order = len(arrays[parts[2]]) - 1
            matrices[key] = getattr(sparse, f"{layout}_matrix")(tuple(map(arrays.get, parts)), (order, order))
        for name, stored in call.pop("operands", {}).items():
            call["options"][name] = operand(stored)
        b = operand(call["b"]) if "b" in call else None
        calls.append(Call(**call | {"A": matrices[key], "b": b}))
    return calls


if __name__ == "__main__":
    record(sys.argv[1], Path(sys.argv[2]))
