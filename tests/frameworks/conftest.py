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

    def batches(self, axes: tuple[int | None, int | None], is_single: bool) -> list[np.ndarray]:
        """Return `data` and `b` in single or double precision. One whose axis is not None is a batch of 2 × 3."""
        single = np.complex64 if np.iscomplexobj(self.data) else np.float32
        dtype = single if is_single else self.data.dtype
        scales = np.random.default_rng(0).uniform(0.5, 2, (2, 3, len(self.data)))

        arrays = []
        for array, axis in zip((self.data, self.b), axes):
            batch = array if axis is None else array * scales[..., : len(array)]
            arrays.append(batch.astype(dtype))
        return arrays


@pytest.fixture(params=["d", "D"])
def system(request: pytest.FixtureRequest) -> System:
    """A real or complex nonsymmetric system whose large entries are not on the diagonal."""
    rng = np.random.default_rng(0)
    n = 6

    def numbers(count: int) -> np.ndarray:
        real = rng.standard_normal(count)
        return real + 1j * rng.standard_normal(count) if request.param == "D" else real

    indices = np.c_[rng.integers(n, size=(n, 2)), (np.arange(n) + 1) % n].ravel()
    indptr = np.arange(0, 3 * n + 1, 3)
    data = numbers(3 * n) + np.tile([0, 0, 5], n)
    return System(data, indices, indptr, b=numbers(n))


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
