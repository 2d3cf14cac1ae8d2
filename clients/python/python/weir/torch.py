"""Differentiable sparse solves and log-determinants for PyTorch, on the CPU.

A matrix is a sparse tensor, or the tuple ``(data, indices, indptr)`` of its arrays in CSR format. Use the tuple for
second derivatives and for ``vmap`` over the values, which PyTorch's sparse tensors do not support. The functions
compute in double precision, and return the precision of their arguments.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Any, TypeAlias

import numpy as np
import torch

from weir._arrays import Array, DenseLike
from weir._errors import InvalidSystem
from weir._factorization.batch import Matrices, check_pattern, check_shapes

__all__ = ["logdet", "spsolve"]

TensorLike: TypeAlias = "torch.Tensor | DenseLike"
SparseLike: TypeAlias = "torch.Tensor | tuple[TensorLike, TensorLike, TensorLike]"
"""A sparse tensor, or ``(data, indices, indptr)``."""

PRODUCTS_PER_BLOCK = 1 << 16
"""Derivatives multiply each value of `A` with each right-hand side. Blocks of this many products stay in the cache."""
GUARDED = "weir.guarded"
"""The key that marks a node of the graph, so that it gets only one hook."""


def spsolve(A: SparseLike, b: TensorLike) -> torch.Tensor:
    """Solve ``A x = b``.

    It has derivatives of any order with respect to `data` and `b`, and first derivatives for a sparse tensor. The
    adjoint solve finds the factor in the cache of :func:`weir.splu`, unless another matrix with this pattern was solved
    in between. Each derivative needs memory in proportion to `A` and `b`.

    Parameters
    ----------
    A : sparse tensor of shape (n, n), or tuple
        Real or complex matrix in COO, CSR or CSC layout, or ``(data, indices, indptr)`` in CSR format.
    b : tensor, shape (n,) or (n, k)
        One or more right-hand sides.

    Returns
    -------
    x : tensor
        The solution, shaped like `b`.

    Raises
    ------
    SingularMatrix
        If `A` is singular to working precision.
    InvalidSystem
        If a shape or an index is wrong, or a tensor is not on the CPU.
    NotImplementedError
        In a backward pass, if it needs a second derivative of a sparse tensor that PyTorch lacks.

    Examples
    --------
    >>> import torch, weir
    >>> data = torch.tensor([2.0, 1.0, 4.0], requires_grad=True)
    >>> weir.torch.spsolve((data, [0, 1, 1], [0, 2, 3]), torch.tensor([4.0, 8.0])).sum().backward()
    >>> data.grad
    tensor([-0.5000, -1.0000, -0.2500])
    """
    data, pattern = _as_matrix(A)
    b = _as_tensor(b, "b")
    if b.layout != torch.strided:
        raise InvalidSystem(f"expected b to be dense, found the layout {b.layout}", "invalid_system")
    if b.ndim not in (1, 2) or len(b) != pattern.order:
        detail = f"expected b as a vector or matrix with {pattern.order:,} rows, found shape {tuple(b.shape)}"
        raise InvalidSystem(detail, "invalid_system")
    dtype = _floating_type(torch.promote_types(data.dtype, b.dtype))
    return _Solve.apply(data.to(dtype), b.to(dtype).t(), pattern, False).t()


def logdet(A: SparseLike) -> torch.Tensor:
    """Compute the natural logarithm of the absolute value of the determinant of `A`.

    Its gradient with respect to the stored values of `A` costs a selected inversion. It has no second derivative.

    Parameters
    ----------
    A : sparse tensor of shape (n, n), or tuple
        See :func:`spsolve`.

    Returns
    -------
    tensor
        A real number. Unlike ``torch.logdet``, it is not NaN for a negative determinant.

    Raises
    ------
    SingularMatrix, InvalidSystem
        See :func:`spsolve`.
    """
    data, pattern = _as_matrix(A)
    return _LogDet.apply(data.to(_floating_type(data.dtype)), pattern)


class _Pattern:
    """The valid CSR pattern of `A`. It is not a tensor, so transforms leave it alone."""

    def __init__(self, data: torch.Tensor, indices: TensorLike, indptr: TensorLike) -> None:
        self.indices = _as_indices(indices, "indices")
        self.indptr = _as_indices(indptr, "indptr")
        self.order = check_shapes(tuple(data.shape), self.indices, self.indptr)
        check_pattern(self.indices, self.indptr)

    def matrices(self, data: torch.Tensor) -> Matrices:
        return Matrices(data.numpy(force=True), self.indices, self.indptr)

    def blocks(
        self, transposed: bool, batch_shape: tuple[int, ...]
    ) -> Iterator[tuple[slice, torch.Tensor, torch.Tensor]]:
        """Iterate over ranges of the values, with the row and the column of each value, or the reverse."""
        rows = torch.from_numpy(np.repeat(np.arange(self.order), np.diff(self.indptr)))
        cols = torch.from_numpy(self.indices.astype(np.int64))
        if transposed:
            rows, cols = cols, rows

        size = max(PRODUCTS_PER_BLOCK // max(math.prod(batch_shape), 1), 1)
        for start in range(0, len(rows), size):
            block = slice(start, start + size)
            yield block, rows[block], cols[block]


def _as_matrix(A: SparseLike) -> tuple[torch.Tensor, _Pattern]:
    if isinstance(A, tuple):
        if len(A) != 3:
            raise InvalidSystem(f"expected A as (data, indices, indptr), found {len(A)} items", "invalid_system")
        data = _as_tensor(A[0], "data")
        if data.ndim != 1:
            detail = f"expected data to be a vector, found shape {tuple(data.shape)}"
            raise InvalidSystem(detail, "invalid_system", "use torch.func.vmap")
        return data, _Pattern(data, *A[1:])

    if not isinstance(A, torch.Tensor) or A.layout not in (torch.sparse_coo, torch.sparse_csr, torch.sparse_csc):
        found = f"a tensor with the layout {A.layout}" if isinstance(A, torch.Tensor) else type(A).__name__
        detail = f"expected A as a sparse tensor (COO, CSR or CSC), or as (data, indices, indptr), found {found}"
        raise InvalidSystem(detail, "invalid_system")
    _as_tensor(A, "A")
    if A.ndim != 2 or A.shape[0] != A.shape[1] or A.dense_dim():
        found = f"shape {tuple(A.shape)} with {A.dense_dim()} dense axes"
        raise InvalidSystem(f"expected A to be a square matrix with two sparse axes, found {found}", "invalid_system")

    is_csr = A.layout == torch.sparse_csr
    A = A if is_csr else A.to_sparse_coo().coalesce()
    data = A.values()
    _guard_second_derivatives(data.grad_fn)

    if is_csr:
        return data, _Pattern(data, A.col_indices(), A.crow_indices())
    rows, cols = _as_indices(A.indices(), "A")
    return data, _Pattern(data, cols, np.searchsorted(rows, np.arange(len(A) + 1)))


def _guard_second_derivatives(node: Any) -> None:
    """Make it an error to differentiate a gradient that this `node` of the graph, or a sparse one before it, detaches.

    The backward passes of some sparse operations, such as ``torch.sparse_coo_tensor``, return a constant even with
    ``create_graph=True``, so a second derivative would silently lack their terms. Those operations are in the caller's
    part of the graph, which the hook follows for as long as the gradient is sparse.
    """
    if node is None or GUARDED in node.metadata:
        return
    node.metadata[GUARDED] = True
    earlier_nodes = [earlier for earlier, _ in node.next_functions]

    def guard(input_grads: tuple[Any, ...], output_grads: tuple[Any, ...]) -> tuple[Any, ...] | None:
        sources = [grad for grad in output_grads if grad is not None and grad.requires_grad]
        if not (sources and torch.is_grad_enabled()):
            return None

        # A gradient in CSR layout is detached already, and PyTorch would fail obscurely on the way back to its guard.
        is_csr = sources[0].layout == torch.sparse_csr
        guarded = []
        for grad, earlier in zip(input_grads, earlier_nodes):
            if grad is not None and grad.layout != torch.strided:
                _guard_second_derivatives(earlier)
                _guard_second_derivatives(grad.grad_fn)  # A third derivative passes through it.
            is_detached = grad is not None and (is_csr or not grad.requires_grad)
            guarded.append(_Detached.apply(grad, *sources) if is_detached else grad)
        return tuple(guarded)

    node.register_hook(guard)


def _as_tensor(values: TensorLike, name: str) -> torch.Tensor:
    tensor = torch.as_tensor(values)
    if tensor.device.type != "cpu":
        detail = f"weir runs on the CPU, but {name} is on the device {tensor.device}"
        raise InvalidSystem(detail, "invalid_system", "move it with .cpu(), which is differentiable")
    return tensor


def _as_indices(indices: TensorLike, name: str) -> Array:
    """Return a copy, which stays valid until the backward pass."""
    if isinstance(indices, torch.Tensor):
        return _ToNumPy.apply(_as_tensor(indices, name))()  # type: ignore[no-any-return]
    return np.array(indices)


def _floating_type(dtype: torch.dtype) -> torch.dtype:
    return torch.promote_types(dtype, torch.float32)


class _ToNumPy(torch.autograd.Function):
    """Returns a function that returns a copy of a tensor. Under `torch.func`, only `forward` can read its storage."""

    @staticmethod
    def forward(tensor: Any) -> Any:
        return tensor.numpy(force=True).copy().view

    @staticmethod
    def setup_context(ctx: Any, inputs: tuple[Any, ...], output: Any) -> None:
        pass

    @staticmethod
    def vmap(info: Any, in_dims: tuple[int | None, ...], tensor: Any) -> Any:
        raise InvalidSystem("the matrices of a batch must have one pattern", "invalid_system")


class _Detached(torch.autograd.Function):
    """Copies a gradient that depends on `sources` in a way that PyTorch cannot differentiate."""

    generate_vmap_rule = True

    @staticmethod
    def forward(grad: Any, *sources: Any) -> Any:
        return grad.clone()

    @staticmethod
    def setup_context(ctx: Any, inputs: tuple[Any, ...], output: Any) -> None:
        pass

    @staticmethod
    def backward(ctx: Any, *_: Any) -> Any:
        raise NotImplementedError(
            "PyTorch cannot differentiate the gradient of this sparse tensor; pass A as (data, indices, indptr)"
        )

    jvp = backward


def _batch_first(tensor: Any, axis: int | None, ndim: int) -> Any:
    """Move the batch `axis` to the front, and insert axes after it, so that `ndim` others follow."""
    tensor = tensor.unsqueeze(0) if axis is None else tensor.movedim(axis, 0)
    return tensor.reshape(len(tensor), *[1] * (ndim + 1 - tensor.ndim), *tensor.shape[1:])


def _batches_first(tensors: tuple[Any, ...], axes: tuple[int | None, ...]) -> list[Any]:
    """Apply :func:`_batch_first` to all `tensors`, so that they broadcast."""
    ndim = max(tensor.ndim - (axis is not None) for tensor, axis in zip(tensors, axes))
    return [_batch_first(tensor, axis, ndim) for tensor, axis in zip(tensors, axes)]


def _batch_shape(*tensors: Any) -> tuple[int, ...]:
    return np.broadcast_shapes(*(tensor.shape[:-1] for tensor in tensors))


def _entries_first(tensor: Any, batch_shape: tuple[int, ...]) -> Any:
    """Return a copy with the last axis in front, so that gathers read contiguous memory. It broadcasts as before."""
    moved = _batch_first(tensor, -1, len(batch_shape))
    return moved.clone(memory_format=torch.contiguous_format)


class _Solve(torch.autograd.Function):
    """Solves for `data` of shape (..., nnz) and `b` of shape (..., n), whose leading axes broadcast."""

    @staticmethod
    def forward(data: Any, b: Any, pattern: _Pattern, transposed: bool) -> Any:
        return torch.from_numpy(pattern.matrices(data).solve(b.numpy(force=True), transposed))

    @staticmethod
    def setup_context(ctx: Any, inputs: tuple[Any, ...], output: Any) -> None:
        data, b, ctx.pattern, ctx.transposed = inputs
        ctx.b_shape = b.shape
        ctx.save_for_backward(data, output)
        ctx.save_for_forward(data, output)

    @staticmethod
    def backward(ctx: Any, x_grad: Any) -> tuple[Any, ...]:
        data, x = ctx.saved_tensors
        adjoint = _Solve.apply(data, x_grad.conj(), ctx.pattern, not ctx.transposed).conj()
        data_grad = None
        if ctx.needs_input_grad[0]:
            data_grad = _OuterUpdate.apply(torch.zeros_like(data), adjoint, x.conj(), ctx.pattern, ctx.transposed)
        return data_grad, adjoint.sum_to_size(ctx.b_shape), None, None

    @staticmethod
    def jvp(ctx: Any, data_tangent: Any, b_tangent: Any, *_: Any) -> Any:
        data, x = ctx.saved_tensors
        residual = _Residual.apply(data_tangent, x, b_tangent, ctx.pattern, ctx.transposed)
        return _Solve.apply(data, residual, ctx.pattern, ctx.transposed)

    @staticmethod
    def vmap(info: Any, in_dims: tuple[int | None, ...], data: Any, b: Any, *others: Any) -> tuple[Any, int]:
        return _Solve.apply(*_batches_first((data, b), in_dims), *others), 0


class _Residual(torch.autograd.Function):
    """Computes ``b - A x``, where the leading axes broadcast.

    Its derivatives and those of :class:`_OuterUpdate` consist of these two functions, so none of any order stores a
    product for each value and right-hand side. Both include the subtraction, because within a `jvp` method, plain
    operations would lose the tangents of an outer transform.
    """

    @staticmethod
    def forward(data: Any, x: Any, b: Any, pattern: _Pattern, transposed: bool) -> Any:
        shape = _batch_shape(data, x, b)
        values = _entries_first(data, shape)
        unknowns = _entries_first(x, shape)
        residual = _entries_first(b.expand(*shape, -1), shape)

        for block, rows, cols in pattern.blocks(transposed, shape):
            products = values[block] * unknowns.index_select(0, cols)
            residual.index_add_(0, rows, products.expand(-1, *shape), alpha=-1)
        return residual.movedim(0, -1).clone(memory_format=torch.contiguous_format)

    @staticmethod
    def setup_context(ctx: Any, inputs: tuple[Any, ...], output: Any) -> None:
        data, x, b, *ctx.layout = inputs
        ctx.b_shape = b.shape
        ctx.save_for_backward(data, x)
        ctx.save_for_forward(data, x)

    @staticmethod
    def backward(ctx: Any, grad: Any) -> tuple[Any, ...]:
        data, x = ctx.saved_tensors
        pattern, transposed = ctx.layout
        data_grad = None
        if ctx.needs_input_grad[0]:
            data_grad = _OuterUpdate.apply(torch.zeros_like(data), grad, x.conj(), pattern, transposed)
        x_grad = _Residual.apply(data.conj(), grad, torch.zeros_like(x), pattern, not transposed)
        return data_grad, x_grad.sum_to_size(x.shape), grad.sum_to_size(ctx.b_shape), None, None

    @staticmethod
    def jvp(ctx: Any, data_tangent: Any, x_tangent: Any, b_tangent: Any, *_: Any) -> Any:
        data, x = ctx.saved_tensors
        partial = _Residual.apply(data_tangent, x, b_tangent, *ctx.layout)
        return _Residual.apply(data, x_tangent, partial, *ctx.layout)

    @staticmethod
    def vmap(info: Any, in_dims: tuple[int | None, ...], data: Any, x: Any, b: Any, *layout: Any) -> tuple[Any, int]:
        return _Residual.apply(*_batches_first((data, x, b), in_dims), *layout), 0


class _OuterUpdate(torch.autograd.Function):
    """Computes the values of ``A - u vᵀ`` on the pattern. It sums over the leading axes that `data` does not have."""

    @staticmethod
    def forward(data: Any, u: Any, v: Any, pattern: _Pattern, transposed: bool) -> Any:
        shape = _batch_shape(data, u, v)
        values = _entries_first(data, shape)
        left = _entries_first(u, shape)
        right = _entries_first(v, shape)

        for block, rows, cols in pattern.blocks(transposed, shape):
            products = left.index_select(0, rows) * right.index_select(0, cols)
            values[block] -= products.expand(-1, *shape).sum_to_size(values[block].shape)
        return values.movedim(0, -1).reshape(data.shape).clone(memory_format=torch.contiguous_format)

    @staticmethod
    def setup_context(ctx: Any, inputs: tuple[Any, ...], output: Any) -> None:
        _data, u, v, *ctx.layout = inputs
        ctx.save_for_backward(u, v)
        ctx.save_for_forward(u, v)

    @staticmethod
    def backward(ctx: Any, grad: Any) -> tuple[Any, ...]:
        u, v = ctx.saved_tensors
        pattern, transposed = ctx.layout
        u_grad = _Residual.apply(grad, v.conj(), torch.zeros_like(u), pattern, transposed)
        v_grad = _Residual.apply(grad, u.conj(), torch.zeros_like(v), pattern, not transposed)
        return grad, u_grad.sum_to_size(u.shape), v_grad.sum_to_size(v.shape), None, None

    @staticmethod
    def jvp(ctx: Any, data_tangent: Any, u_tangent: Any, v_tangent: Any, *_: Any) -> Any:
        u, v = ctx.saved_tensors
        partial = _OuterUpdate.apply(data_tangent, u_tangent, v, *ctx.layout)
        return _OuterUpdate.apply(partial, u, v_tangent, *ctx.layout)

    @staticmethod
    def vmap(info: Any, in_dims: tuple[int | None, ...], data: Any, u: Any, v: Any, *layout: Any) -> tuple[Any, int]:
        own_shape = [length for axis, length in enumerate(data.shape) if axis != in_dims[0]]
        data, u, v = _batches_first((data, u, v), in_dims)

        # Each member of the batch has its own result, even if they share `data`.
        separate = data.expand(info.batch_size, *data.shape[1:])
        return _OuterUpdate.apply(separate, u, v, *layout).reshape(info.batch_size, *own_shape), 0


class _LogDet(torch.autograd.Function):
    """The log-determinants for `data` of shape (..., nnz)."""

    @staticmethod
    def forward(data: Any, pattern: _Pattern) -> Any:
        return torch.from_numpy(pattern.matrices(data).logdet())

    @staticmethod
    def setup_context(ctx: Any, inputs: tuple[Any, ...], output: Any) -> None:
        data, ctx.pattern = inputs
        ctx.save_for_backward(data)
        ctx.save_for_forward(data)

    @staticmethod
    def backward(ctx: Any, grad: Any) -> tuple[Any, ...]:
        return grad.unsqueeze(-1) * _TransposedInverse.apply(*ctx.saved_tensors, ctx.pattern).conj(), None

    @staticmethod
    def jvp(ctx: Any, tangent: Any, *_: Any) -> Any:
        return (tangent * _TransposedInverse.apply(*ctx.saved_tensors, ctx.pattern)).sum(-1).real

    @staticmethod
    def vmap(info: Any, in_dims: tuple[int, ...], data: Any, pattern: _Pattern) -> tuple[Any, int]:
        return _LogDet.apply(data.movedim(in_dims[0], 0), pattern), 0


class _TransposedInverse(torch.autograd.Function):
    """The gradient of a log-determinant, up to conjugation."""

    @staticmethod
    def forward(data: Any, pattern: _Pattern) -> Any:
        return torch.from_numpy(pattern.matrices(data).transposed_inverse())

    @staticmethod
    def setup_context(ctx: Any, inputs: tuple[Any, ...], output: Any) -> None:
        pass

    @staticmethod
    def backward(ctx: Any, *_: Any) -> Any:
        raise NotImplementedError("weir.torch.logdet has no second derivative")

    jvp = backward

    @staticmethod
    def vmap(info: Any, in_dims: tuple[int, ...], data: Any, pattern: _Pattern) -> tuple[Any, int]:
        return _TransposedInverse.apply(data.movedim(in_dims[0], 0), pattern), 0
