"""The inputs of matrices.py: sequences of systems from files, and the errors of their solutions."""

from __future__ import annotations

import itertools
import math
from pathlib import Path
from typing import NamedTuple

import numpy as np
import scipy.io
from scipy import sparse
from scipy.sparse import linalg

from .in_process import is_symmetric
from .systems import canonical

SUFFIXES = ".npz", ".mtx", ".mtx.gz"
GENERATED_SUCCESSORS = 2


def find(folder: Path) -> dict[str, list[Path]]:
    """Returns the files of each sequence by its name: `NAME`, and then `NAME@1`, `NAME@2` and so on."""
    numbered: dict[str, dict[int, Path]] = {}
    for path in sorted(folder.iterdir()):
        for suffix in filter(path.name.endswith, SUFFIXES):
            stem = path.name.removesuffix(suffix)
            name, _, number = stem.rpartition("@")
            if name and number.isdecimal():
                numbered.setdefault(name, {})[int(number)] = path
            else:
                numbered.setdefault(stem, {})[0] = path
    return {name: [paths[number] for number in sorted(paths)] for name, paths in numbered.items()}


def read(path: Path) -> sparse.csr_array:
    A = sparse.load_npz(path) if path.suffix == ".npz" else scipy.io.mmread(path)
    return canonical(A.astype(complex if np.iscomplexobj(A) else float))[0]


class Errors(NamedTuple):
    backward: float
    """The normwise backward error."""
    forward: float
    """The relative distance from the vector that b was computed from, which includes the rounding of b."""


class Case:
    """A sequence of systems with one solution. A single matrix gets successors D A D, with D near the identity."""

    def __init__(self, matrices: list[sparse.csr_array]) -> None:
        random = np.random.default_rng(1)
        first = matrices[0]
        self.order = first.shape[0]
        self.is_real_sequence = len(matrices) > 1
        self.matrices = list(matrices)
        if not self.is_real_sequence:
            for _ in range(GENERATED_SUCCESSORS):
                self.matrices.append(_scaled(first, random.uniform(0.95, 1.05, self.order)))
        self.x = random.uniform(1, 2, self.order)
        self.rhs = [A @ self.x for A in self.matrices]
        self.norms = [abs(A).sum(axis=1).max() for A in self.matrices]
        self.csc_matrices = [A.tocsc() for A in self.matrices]
        self.is_symmetric = all(map(is_symmetric, self.matrices))

    def errors(self, step: int, x: np.ndarray) -> Errors:
        b = self.rhs[step]
        residual = b - self.matrices[step] @ x
        backward = abs(residual).max() / (self.norms[step] * abs(x).max() + abs(b).max())
        forward = abs(x - self.x).max() / 2
        return Errors(*np.nan_to_num([backward, forward], nan=np.inf).tolist())


def _scaled(A: sparse.csr_array, scale: np.ndarray) -> sparse.csr_array:
    A = A.copy()
    A.data *= np.repeat(scale, np.diff(A.indptr)) * scale[A.indices]
    return A


def forward_error(A: sparse.csr_array, b: np.ndarray, x: np.ndarray, factor: linalg.SuperLU) -> float:
    """Returns ‖x − A⁻¹ b‖∞ / ‖x‖∞, even if it is below the unit roundoff.

    The error is A⁻¹ (b − A x). With an exact residual, it has about as many correct digits as any
    solution from `factor`, which is a factorization of A.
    """
    if np.iscomplexobj(A):
        real_form = sparse.block_array([[A.real, -A.imag], [A.imag, A.real]], format="csr")
        parts = _exact_residual(real_form, np.append(b.real, b.imag), np.append(x.real, x.imag))
        real, imaginary = np.split(parts, 2)
        residual = real + 1j * imaginary
    else:
        residual = _exact_residual(A, b, x)
    return float(abs(factor.solve(residual)).max() / abs(x).max())


def _exact_residual(A: sparse.csr_array, b: np.ndarray, x: np.ndarray) -> np.ndarray:
    """Returns b − A x for a real system, rounded once."""
    pairs = itertools.product(_split(-A.data), _split(x[A.indices]))
    terms = np.column_stack([left * right for left, right in pairs])
    rows = np.split(terms, A.indptr[1:-1])
    return np.array([math.fsum([entry, *row.flat]) for entry, row in zip(b, rows)])


def _split(values: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Splits each value into two of 26 bits, whose products are exact. Source: Dekker (1971)."""
    scaled = (2**27 + 1) * values
    high = scaled - (scaled - values)
    return high, values - high
