"""Records the calls of SciPy's sparse solvers that a workload makes, and reads them back.

`applications.py record` runs this module in the environment of the workloads:

    python -m workloads.recording WORKLOAD FILE

A recording is an `.npz` file. Each distinct array is stored once, under a hash of its contents, which is
its *key*. The entry `calls` is a JSON list that has an object for each call, with these fields:

    function  the name in `scipy.sparse.linalg`, or "solve" for that method of the result of an `splu`
    A         [layout, data, indices, indptr]: "csr" or "csc", and the keys of the arrays of a square matrix
    options   the keyword arguments other than `x0` and `M`; absent for "solve"
    b         the right-hand side, as an operand; absent for a factorization
    operands  for a Krylov solver, `x0` and a sparse `M`, each as an operand, if they were given
    factor    as in `Call`; may be absent
    reads_u   as in `Call`; may be absent

An *operand* is the key of a dense array, or an object that describes a sparse matrix:

    layout    "csr", "csc" or "dia": the format in which it is replayed
    shape     [rows, columns]
    csr       [data, indices, indptr]: the keys of its arrays in CSR format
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
from typing import NamedTuple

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
StoredOperand = str | dict


class StoredMatrix(NamedTuple):
    """The layout of a matrix, and the keys of its arrays. JSON stores it as a list, so the order is fixed."""

    layout: str
    data: str
    indices: str
    indptr: str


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
    """Solves with SciPy, and records every call. Each function in `SCIPY` has a method of the same name."""

    def __init__(self) -> None:
        self.arrays: dict[str, np.ndarray] = {}
        self.calls: list[dict] = []
        self.is_in_spsolve = False
        self.applied_spilu: int | None = None
        """The position of the `spilu` whose result the current Krylov solver has applied."""
        for function in KRYLOV:
            setattr(self, function, partial(self._iterate, function))

    def spsolve(self, A, b, **options):
        self._add("spsolve", A, options, b=self._store_operand(b))
        self.is_in_spsolve = True
        try:
            return SCIPY["spsolve"](A, b, **options)
        finally:
            self.is_in_spsolve = False

    def spsolve_triangular(self, A, b, **options):
        self._add("spsolve_triangular", A, options, b=self._store_operand(b))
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
        """Records a solve with the result of the `splu` at the position `factor`."""
        A = self.calls[factor]["A"]
        self.calls.append({"function": "solve", "A": A, "factor": factor, "b": self._store_array(b)})

    def _iterate(self, function: str, A, b, x0=None, M=None, **options):
        is_operator = M is not None and not sparse.issparse(M)
        operands = {"x0": x0, "M": None if is_operator else M}
        stored = {name: self._store_operand(value) for name, value in operands.items() if value is not None}
        position = self._add(function, A, options, b=self._store_array(np.ravel(b)), operands=stored)

        # An operator is opaque, so only the solve reveals which `spilu` it wraps.
        self.applied_spilu = None
        result = SCIPY[function](A, b, x0, M=M, **options)
        if is_operator and self.applied_spilu is None:
            raise NotImplementedError("a preconditioner must be a sparse matrix or the result of spilu")
        self.calls[position]["factor"] = self.applied_spilu
        return result

    def _add(self, function: str, A, options: dict, **fields) -> int:
        """Records a call, and returns its position."""
        self.calls.append({"function": function, "A": self._store_matrix(A), "options": options, **fields})
        return len(self.calls) - 1

    def _store_operand(self, values) -> StoredOperand:
        if not sparse.issparse(values):
            return self._store_array(values)
        layout = values.format if values.format in ("csr", "csc", "dia") else "csc"
        csr = self._store_matrix(values.tocsr())
        return {"layout": layout, "shape": values.shape, "csr": [csr.data, csr.indices, csr.indptr]}

    def _store_array(self, values) -> str:
        """Stores a copy of an array, and returns its key."""
        values = np.array(values)
        key = hashlib.sha1(f"{values.shape}{values.dtype}".encode() + values.tobytes()).hexdigest()
        self.arrays[key] = values
        return key

    def _store_matrix(self, A) -> StoredMatrix:
        if A.format not in ("csr", "csc"):
            A = A.tocsc()
        return StoredMatrix(
            A.format, self._store_array(A.data), self._store_array(A.indices), self._store_array(A.indptr)
        )


def prepare(name: str) -> Callable[[], object]:
    """Sets up a workload, and returns the function that runs it."""
    sys.modules["pypardiso"] = None  # Some applications would prefer it to SciPy.
    warnings.simplefilter("ignore")
    logging.disable(logging.WARNING)
    return WORKLOADS[name]()


def redirect_scipy(recorder: Recorder) -> None:
    """Replaces SciPy's functions in every loaded module, because many have imported them, some under another name."""
    replacements = {id(original): getattr(recorder, function) for function, original in SCIPY.items()}
    for module in list(sys.modules.values()):
        for variable, value in list(getattr(module, "__dict__", {}).items()):
            if id(value) in replacements:
                setattr(module, variable, replacements[id(value)])


def record(name: str, path: Path) -> None:
    application = prepare(name)
    recorder = Recorder()
    redirect_scipy(recorder)
    application()
    if not recorder.calls:
        raise SystemExit(f"{name} did not call SciPy's solvers; check the versions in requirements.txt")

    # An interrupted run must not leave a truncated recording.
    unfinished = path.with_suffix(".unfinished.npz")
    np.savez(unfinished, calls=json.dumps(recorder.calls), **recorder.arrays)
    unfinished.replace(path)


def load_matrix(stored: StoredMatrix, arrays: dict[str, np.ndarray]) -> Matrix:
    matrix_class = sparse.csr_matrix if stored.layout == "csr" else sparse.csc_matrix
    indptr = arrays[stored.indptr]
    order = len(indptr) - 1
    return matrix_class((arrays[stored.data], arrays[stored.indices], indptr), (order, order))


def load_operand(stored: StoredOperand, arrays: dict[str, np.ndarray]) -> np.ndarray | Matrix:
    if isinstance(stored, str):
        return arrays[stored]
    csr_arrays = tuple(arrays[key] for key in stored["csr"])
    return sparse.csr_matrix(csr_arrays, tuple(stored["shape"]), copy=True).asformat(stored["layout"])


def load(path: Path) -> list[Call]:
    with np.load(path) as file:
        arrays = dict(file)
    for array in arrays.values():
        array.flags.writeable = False  # Matrices share them, and SciPy sorts indices in place.

    matrices: dict[StoredMatrix, Matrix] = {}
    calls = []
    for fields in json.loads(arrays["calls"].item()):
        stored = StoredMatrix(*fields["A"])
        if stored not in matrices:
            matrices[stored] = load_matrix(stored, arrays)
        fields["A"] = matrices[stored]

        for name, operand in fields.pop("operands", {}).items():
            fields["options"][name] = load_operand(operand, arrays)
        if "b" in fields:
            fields["b"] = load_operand(fields["b"], arrays)
        calls.append(Call(**fields))
    return calls


if __name__ == "__main__":
    record(sys.argv[1], Path(sys.argv[2]))
