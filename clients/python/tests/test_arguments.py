"""Unusual memory layouts, corrupt sparse arrays and mistaken arguments."""

from typing import Any

import numpy as np
import pytest
from scipy import sparse
from scipy.sparse.linalg import aslinearoperator

import weir
from helpers import Backend
from weir._live import system as live_system

A = np.array([[4.0, 1.0, 0.0], [1.0, 3.0, 0.0], [0.0, 1.0, 2.0]])
b = np.array([1.0, 2.0, 3.0])
x = np.linalg.solve(A, b)


def field(values: np.ndarray) -> np.ndarray:
    records = np.zeros(len(values), [("value", values.dtype), ("padding", "i2")])
    records["value"] = values
    return records["value"]


def misaligned(values: np.ndarray) -> np.ndarray:
    return np.frombuffer(bytearray(b"\0" + values.tobytes()), values.dtype, offset=1)


def assert_every_call_solves(backend: Backend, matrix: Any, rhs: np.ndarray) -> None:
    np.testing.assert_allclose(weir.spsolve(matrix, rhs), x)
    np.testing.assert_allclose(backend.solve(matrix, rhs, x0=rhs).x, x)
    for assign in (weir.Live.update, weir.Live.replace):
        with backend.live(np.eye(3, dtype=matrix.dtype), np.ones(3)) as system:
            assign(system, matrix, rhs)
            np.testing.assert_allclose([system.x, system.solve(rhs)], [x, x], rtol=1e-6)


@pytest.mark.parametrize("layout", [field, misaligned])
@pytest.mark.parametrize("index_type", [np.int32, np.int64])
def test_any_stride_and_alignment_is_read_correctly(backend: Backend, layout: Any, index_type: type) -> None:
    matrix = sparse.csr_array(A)
    matrix.data = layout(matrix.data)
    matrix.indices, matrix.indptr = (layout(part.astype(index_type)) for part in (matrix.indices, matrix.indptr))
    assert_every_call_solves(backend, matrix, layout(b))
    with backend.live(A, np.zeros(3)) as system:
        indices = layout(np.arange(3, dtype=index_type))
        system.set(indices, layout(b))
        np.testing.assert_allclose(system.entries(indices), x, rtol=1e-3)


@pytest.mark.parametrize("dtype", [float, complex])
def test_storage_beyond_the_last_entry_is_ignored(backend: Backend, dtype: type) -> None:
    matrix = sparse.csr_array(A, dtype=dtype)
    matrix.data = np.r_[matrix.data, np.nan]
    matrix.indices = np.r_[matrix.indices, np.int32(99)]
    assert_every_call_solves(backend, matrix, b)


def corrupt_arrays(dtype: str) -> list[Any]:
    arrays = []
    for layout in ("csr", "csc", "bsr", "coo"):
        for name in ("row", "col") if layout == "coo" else ("indices", "indptr"):
            for position, value in ((1, 10**8), (1, -(10**8)), (-1, 10**8)):
                arrays.append(sparse.csr_array(A.astype(dtype)).asformat(layout))
                getattr(arrays[-1], name)[position] = value
    return arrays


@pytest.mark.parametrize("dtype", "fdD")
def test_invalid_indices_are_rejected(backend: Backend, dtype: str) -> None:
    with backend.live(A.astype(dtype), b) as system:
        for matrix in corrupt_arrays(dtype):
            for call in (weir.spsolve, backend.solve, backend.live, system.update, system.replace):
                with pytest.raises(weir.errors.InvalidSystem):
                    call(matrix, b)
            for solve in (system.solve, weir.splu(A).solve, lambda B: weir.spsolve(A, B)):
                with pytest.raises(weir.errors.InvalidSystem):
                    solve(matrix)
        np.testing.assert_allclose(system.x, x)


def test_indices_are_copied_before_they_are_validated(backend: Backend, monkeypatch: pytest.MonkeyPatch) -> None:
    indices = np.array([0, 1])
    validate = live_system.as_indices

    def validate_and_interfere(*arguments: Any) -> np.ndarray:
        result = validate(*arguments)
        indices[1] = 10**6
        return result

    monkeypatch.setattr(live_system, "as_indices", validate_and_interfere)
    with backend.live(A, b) as system:
        np.testing.assert_allclose(system.entries(indices), x[:2], rtol=1e-3)


def test_mistaken_arguments_have_a_hint(backend: Backend) -> None:
    with backend.live(A, b) as system:
        for call, hint in [
            (lambda: system.solve(b, "N"), "transposed=True"),
            (lambda: system.update(b), "update(b=...)"),
            (lambda: system.update(b.tolist()), "update(b=...)"),
            (lambda: system.update(np.eye(4)), "update(A, b)"),
            (lambda: system.update(np.eye(2)), "replace(A, b)"),
            (lambda: backend.solve(A, np.eye(3)), ".solve(B)"),
        ]:
            with pytest.raises((weir.errors.InvalidOption, weir.errors.InvalidSystem)) as raised:
                call()
            assert hint in raised.value.hint


def test_a_linear_operator_is_rejected_with_a_hint(backend: Backend) -> None:
    for call in (backend.solve, backend.live, weir.spsolve, lambda A, _: weir.splu(A)):
        with pytest.raises(weir.errors.InvalidSystem, match="LinearOperator") as raised:
            call(aslinearoperator(A), b)
        assert "sparse matrix" in str(raised.value.hint)


def test_errors_name_the_python_argument(backend: Backend) -> None:
    for name, value in [("max_memory", 0), ("max_memory", -1), ("preconditioner", aslinearoperator(A))]:
        with pytest.raises(weir.errors.InvalidOption, match=rf"^`?{name}\b"):
            backend.solve(A, b, **{name: value})
    with pytest.raises(weir.errors.SolveError, match="`max_memory` is"):
        backend.solve(A, b, method="direct", max_memory=1)


def test_errors_of_a_server_name_the_python_argument(server: weir.server.Server) -> None:
    with pytest.raises(weir.errors.InvalidOption, match=r"^time_budget: expected at most 3600 seconds, found 7200$"):
        server.solve(A, b, time_budget=7200)
    for name in ("name", "aggregation"):
        with pytest.raises(weir.errors.InvalidOption, match=f"^{name}: "):
            server.live(A, b, **{name: "a b"})
