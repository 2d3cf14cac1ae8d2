"""Differentiable sparse solves and log-determinants for JAX, on the CPU.

A matrix is given by its arrays in CSR format. The functions work under ``jit``, ``vmap``, ``grad`` and ``jvp``. They
compute in double precision, and return the precision of their arguments. Under ``vmap``, all matrices have one pattern.
Unless ``jax_enable_x64`` is set, JAX first rounds all arguments to single precision.
"""

from __future__ import annotations

from functools import partial
from typing import Any

import jax
import jax.numpy as jnp
import numpy as np
from jax.custom_batching import custom_vmap

from weir._batch import Matrices, check_pattern, check_shapes, singular_error
from weir._errors import InvalidSystem

__all__ = ["logdet", "spsolve"]


def spsolve(data: Any, indices: Any, indptr: Any, b: Any) -> Any:
    """Solve ``A x = b``, like ``jax.experimental.sparse.linalg.spsolve``.

    It has derivatives of any order with respect to `data` and `b`. The adjoint solve finds the factor in the cache of
    :func:`weir.splu`, unless another matrix with this pattern was solved in between.

    Parameters
    ----------
    data : array, shape (nnz,)
        The real or complex values of `A`.
    indices, indptr : array of int, shapes (nnz,) and (n + 1,)
        The pattern of `A` in CSR format. The indices of a row may be unsorted, and duplicates are summed.
    b : array, shape (n,) or (n, k)
        One or more right-hand sides.

    Returns
    -------
    x : jax.Array
        The solution, shaped like `b`. Under ``jit``, it is NaN if `A` is singular.

    Raises
    ------
    SingularMatrix
        If `A` is singular to working precision, and the call is not compiled.
    InvalidSystem
        If a shape or an index is wrong, or an array is not on the CPU.

    Examples
    --------
    >>> import jax, jax.numpy as jnp, weir
    >>> total = lambda data: weir.jax.spsolve(data, [0, 1, 1], [0, 2, 3], jnp.array([4.0, 8.0])).sum()
    >>> jax.grad(total)(jnp.array([2.0, 1.0, 4.0])).tolist()
    [-0.5, -1.0, -0.25]
    """
    data = _as_array(data, "data")
    b = _as_array(b, "b")
    indices, indptr = _as_pattern(data, indices, indptr)
    if b.ndim not in (1, 2) or len(b) != len(indptr) - 1:
        detail = f"expected b as a vector or matrix with {len(indptr) - 1:,} rows, found shape {b.shape}"
        raise InvalidSystem(detail, "invalid_system")
    dtype = _floating_type(data, b)
    x = _spsolve(data.astype(dtype), indices, indptr, _rows(indices, indptr), b.astype(dtype))
    return _checked(x, data, b)


def logdet(data: Any, indices: Any, indptr: Any) -> Any:
    """Compute the natural logarithm of the absolute value of the determinant of `A`.

    Its gradient with respect to `data` costs a selected inversion. It has no second derivative.

    Parameters
    ----------
    data, indices, indptr : array
        See :func:`spsolve`.

    Returns
    -------
    jax.Array
        A real number. Under ``jit``, it is NaN if `A` is singular.

    Raises
    ------
    SingularMatrix, InvalidSystem
        See :func:`spsolve`.
    """
    data = _as_array(data, "data")
    indices, indptr = _as_pattern(data, indices, indptr)
    return _checked(_logdet(data.astype(_floating_type(data)), indices, indptr), data)


def _as_array(array: Any, name: str) -> Any:
    try:
        array = jnp.asarray(array)
    except (TypeError, ValueError) as error:
        detail = f"expected {name} as a dense array of numbers, found {type(array).__name__}"
        raise InvalidSystem(detail, "invalid_system") from error
    is_traced = isinstance(array, jax.core.Tracer)
    device = jax.config.jax_default_device or jax.default_backend() if is_traced else next(iter(array.devices()))
    if (platform := getattr(device, "platform", device)) != "cpu":
        hint = 'call it within `with jax.default_device(jax.devices("cpu")[0])`, with arrays on that device'
        raise InvalidSystem(f"weir runs on the CPU, but {name} is on the {platform.upper()}", "invalid_system", hint)
    return array


def _as_pattern(data: Any, indices: Any, indptr: Any) -> tuple[Any, Any]:
    """Return the index arrays, which are NumPy's unless they are traced."""
    if data.ndim != 1:
        raise InvalidSystem(f"expected data to be a vector, found shape {data.shape}", "invalid_system", "use jax.vmap")
    is_traced = isinstance(indices, jax.core.Tracer) or isinstance(indptr, jax.core.Tracer)
    indices, indptr = map(jnp.asarray if is_traced else np.asarray, (indices, indptr))
    check_shapes(data.shape, indices, indptr)
    if not is_traced:
        check_pattern(indices, indptr)
    return indices.astype(np.int32), indptr.astype(np.int32)


def _rows(indices: Any, indptr: Any) -> Any:
    """Return the row of each value. For constants, XLA would compute that slowly while it compiles."""
    rows = np.arange(len(indptr) - 1, dtype=np.int32)
    if isinstance(indptr, np.ndarray):
        return np.repeat(rows, np.diff(indptr))
    return jnp.repeat(rows, jnp.diff(indptr), total_repeat_length=len(indices))


def _floating_type(*arrays: Any) -> Any:
    dtype = jnp.result_type(*arrays, float)
    return jnp.promote_types(dtype, jnp.float32)


def _checked(result: Any, *arguments: Any) -> Any:
    """Return `result`. Raise an error if it shows a singular matrix, and its value is known."""
    try:
        is_singular = bool(_any_in_batch(_has_new_nan(result, *arguments)))
    except jax.errors.ConcretizationTypeError:
        return result
    if is_singular:
        raise singular_error()
    return result


@jax.jit
def _has_new_nan(result: Any, *arguments: Any) -> Any:
    return jnp.isnan(result).any() & jnp.array([jnp.isfinite(argument).all() for argument in arguments]).all()


@custom_vmap
def _any_in_batch(flag: Any) -> Any:
    return flag


@_any_in_batch.def_vmap
def _any_in_batch_rule(size: int, is_batched: Any, flags: Any) -> tuple[Any, bool]:
    return _any_in_batch(flags.any()), False


def _on_host(method: Any, result: Any, data: Any, indices: Any, indptr: Any, *others: Any) -> Any:
    """Call a method of `Matrices`. Under `vmap`, it receives the whole batch at once."""
    shape = jax.ShapeDtypeStruct(result.shape, result.dtype)
    return jax.pure_callback(partial(_call, method), shape, data, indices, indptr, *others, vmap_method="expand_dims")


def _call(method: Any, *arrays: Any) -> Any:
    data, indices, indptr, *others = map(np.asarray, arrays)
    if indices.size != indices.shape[-1] or indptr.size != indptr.shape[-1]:
        raise InvalidSystem("the matrices of a batch must have one pattern", "invalid_system")
    return method(Matrices(data, indices.ravel(), indptr.ravel(), nan_if_singular=True), *others)


@jax.jit
def _spsolve(data: Any, indices: Any, indptr: Any, rows: Any, b: Any) -> Any:
    if b.ndim == 2:
        return jax.vmap(partial(_spsolve, data, indices, indptr, rows), 1, 1)(b)

    def multiply(x: Any) -> Any:
        return jax.ops.segment_sum(data * x[indices], rows, len(x), indices_are_sorted=True)

    def solve(transposed: bool, _multiply: Any, rhs: Any) -> Any:
        return _on_host(partial(Matrices.solve, transposed=transposed), rhs, data, indices, indptr, rhs)

    return jax.lax.custom_linear_solve(multiply, b, partial(solve, False), partial(solve, True))


@jax.custom_jvp
@jax.jit
def _logdet(data: Any, indices: Any, indptr: Any) -> Any:
    return _on_host(Matrices.logdet, data.real.sum(), data, indices, indptr)


@_logdet.defjvp
def _logdet_jvp(primals: tuple[Any, ...], tangents: tuple[Any, ...]) -> tuple[Any, Any]:
    return _logdet(*primals), (_transposed_inverse(*primals) * tangents[0]).real.sum()


@jax.custom_jvp
@jax.jit
def _transposed_inverse(data: Any, indices: Any, indptr: Any) -> Any:
    return _on_host(Matrices.transposed_inverse, data, data, indices, indptr)


@_transposed_inverse.defjvp
def _transposed_inverse_jvp(primals: tuple[Any, ...], tangents: tuple[Any, ...]) -> tuple[Any, Any]:
    raise NotImplementedError("weir.jax.logdet has no second derivative")
