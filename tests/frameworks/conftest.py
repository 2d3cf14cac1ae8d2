"""A small matrix with unsorted rows and duplicates, and its dense form."""

from dataclasses import dataclass

import numpy as np
import pytest


@dataclass
class System:
    data: np.ndarray
    indices: np.ndarray
    indptr: np.ndarray
    b: np.ndarray

    @property
    def pattern(self) -> tuple[np.ndarray, np.ndarray]:
        return self.indices, self.indptr

    @property
    def scatter(self) -> np.ndarray:
        """The array for which ``scatter @ data`` is the dense matrix."""
        n = len(self.b)
        rows = np.repeat(np.arange(n), np.diff(self.indptr))
        return np.einsum("ik,jk->ijk", np.eye(n)[:, rows], np.eye(n)[:, self.indices]).astype(self.data.dtype)


@pytest.fixture(params=["d", "D"])
def system(request: pytest.FixtureRequest) -> System:
    """A real or complex nonsymmetric system whose large entries are not on the diagonal."""
    rng = np.random.default_rng(0)
    n = 6

    def numbers(count: int) -> np.ndarray:
        return rng.standard_normal(count) + (1j * rng.standard_normal(count) if request.param == "D" else 0)

    indices = np.c_[rng.integers(n, size=(n, 2)), (np.arange(n) + 1) % n].ravel()
    return System(numbers(3 * n) + np.tile([0, 0, 5], n), indices, np.arange(0, 3 * n + 1, 3), numbers(n))


@pytest.fixture
def factorizations(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The number of factorizations in each call of the solver since the cache was empty."""
    import weir
    from weir._factorization.batch import Matrices

    counts = []
    report = Matrices._report

    def count_and_report(matrices, batch):
        counts.append(batch.factorizations)
        report(matrices, batch)

    weir.config.clear_cache()
    monkeypatch.setattr(Matrices, "_report", count_and_report)
    return counts
