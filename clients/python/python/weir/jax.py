"""Differentiable sparse solves and log-determinants for JAX, on the CPU.

A matrix is given by its arrays in CSR format. The functions work under all of JAX's transformations, such as ``jit``,
``vmap``, ``grad`` and ``shard_map``, and compiled code calls the solver without Python. They compute in double
precision, and return the precision of their arguments. Unless ``jax_enable_x64`` is set, JAX first rounds all arguments
to single precision. Importing this module raises ``ImportError`` if the version of JAX is not supported.
"""

from __future__ import annotations

import re
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias

import jax
import jax.numpy as jnp
import numpy as np
from jax.custom_batching import custom_vmap

from weir import _native
from weir._arrays import DenseLike
from weir._errors import InvalidSystem
from weir._factorization.batch import check_pattern, check_shapes, singular_error

__all__ = ["logdet", "spsolve"]

ArrayLike: TypeAlias = "jax.Array | DenseLike"

_MIN_JAX_VERSION = (0, 6, 2)
_FFI_MAJOR_VERSION = 0
"""The version of XLA's foreign function interface that the handlers declare. Its minor versions are compatible."""


def spsolve(data: ArrayLike, indices: ArrayLike, indptr: ArrayLike, b: ArrayLike) -> jax.Array:
    """Solve ``A x = b``, like ``jax.experimental.sparse.linalg.spsolve``.

    It has derivatives of any order with respect to `data` and `b`. The adjoint solve finds the factor in the cache of
    :func:`weir.splu`, unless another matrix with this pattern was solved in between.

    Parameters
    ----------
    data : array, shape (nnz,)
        The real or complex values of `A`.
    indices, indptr : array of int, shapes (nnz,) and (n + 1,)
        The pattern of `A` in CSR format. The indices of a row may be unsorted, and duplicates are summed. Entries after
        ``indptr[-1]``, with which JAX pads its sparse matrices, are ignored.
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
    jax.errors.JaxRuntimeError
        If an index of a traced pattern is wrong, or memory runs out.

    Examples
    --------
    >>> import jax, jax.numpy as jnp, weir
    >>> total = lambda data: weir.jax.spsolve(data, [0, 1, 1], [0, 2, 3], jnp.array([4.0, 8.0])).sum()
    >>> jax.grad(total)(jnp.array([2.0, 1.0, 4.0])).tolist()
    [-0.5, -1.0, -0.25]
    """
    data = _as_array(data, "data")
    b = _as_array(b, "b")
    data, indices, indptr = _as_matrix(data, indices, indptr)
    if b.ndim not in (1, 2) or len(b) != len(indptr) - 1:
        detail = f"expected b as a vector or matrix with {len(indptr) - 1:,} rows, found shape {b.shape}"
        raise InvalidSystem(detail, "invalid_system")

    dtype = _floating_type(data, b)
    x = _spsolve(data.astype(dtype), indices, indptr, _rows(indices, indptr), b.astype(dtype))
    return _checked(x, data, b)


def logdet(data: ArrayLike, indices: ArrayLike, indptr: ArrayLike) -> jax.Array:
    """Compute the natural logarithm of the absolute value of the determinant of `A`.

    Its gradient with respect to `data` costs a selected inversion. A second derivative costs two solves per row
    for each direction.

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
    SingularMatrix, InvalidSystem, jax.errors.JaxRuntimeError
        See :func:`spsolve`.
    """
    data = _as_array(data, "data")
    data, indices, indptr = _as_matrix(data, indices, indptr)
    result = _logdet(data.astype(_floating_type(data)), indices, indptr, _rows(indices, indptr))
    return _checked(result, data)


def _register_handlers() -> None:
    """Check the version first, because XLA would report a mismatch only when it starts, and then not start at all."""
    _check_jax_version()
    _check_ffi_version()
    for name, handler in _native.xla_handlers().items():
        jax.ffi.register_ffi_target(name, handler, platform="cpu")


def _check_jax_version() -> None:
    if jax.__version_info__ < _MIN_JAX_VERSION:
        needed = ".".join(map(str, _MIN_JAX_VERSION))
        raise ImportError(f"weir.jax needs JAX {needed} or later, found {jax.__version__}; run `pip install -U jax`")


def _check_ffi_version() -> None:
    header = Path(jax.ffi.include_dir(), "xla", "ffi", "api", "c_api.h")
    text = header.read_text(encoding="utf-8") if header.exists() else ""
    major = re.search(r"#define XLA_FFI_API_MAJOR (\d+)", text)
    if major and int(major[1]) != _FFI_MAJOR_VERSION:
        detail = f"JAX {jax.__version__} has version {major[1]} of XLA's foreign function interface"
        raise ImportError(f"{detail}, but weir.jax needs {_FFI_MAJOR_VERSION}; upgrade weir, or install an older JAX")


def _as_array(array: Any, name: str) -> Any:
    try:
        array = jnp.asarray(array)
    except (TypeError, ValueError) as error:
        detail = f"expected {name} as a dense array of numbers, found {type(array).__name__}"
        raise InvalidSystem(detail, "invalid_system") from error

    platform = _platform_of(array)
    if platform != "cpu":
        hint = 'call it within `with jax.default_device(jax.devices("cpu")[0])`, with arrays on that device'
        raise InvalidSystem(f"weir runs on the CPU, but {name} is on the {platform.upper()}", "invalid_system", hint)
    return _replicated(array)


def _platform_of(array: jax.Array) -> str:
    if isinstance(array, jax.core.Tracer):
        device = jax.config.jax_default_device or jax.default_backend()
    else:
        device = next(iter(array.devices()))
    return str(getattr(device, "platform", device))


def _as_matrix(data: Any, indices: Any, indptr: Any) -> tuple[Any, Any, Any]:
    """Check the arrays of a matrix, and remove or zero its padding. The index arrays are NumPy's unless traced."""
    if data.ndim != 1:
        raise InvalidSystem(f"expected data to be a vector, found shape {data.shape}", "invalid_system", "use jax.vmap")

    is_traced = isinstance(indices, jax.core.Tracer) or isinstance(indptr, jax.core.Tracer)
    asarray = jnp.asarray if is_traced else np.asarray
    indices = asarray(indices)
    indptr = asarray(indptr)
    check_shapes(data.shape, indices, indptr)

    if is_traced:
        indices = _as_int32(_replicated(indices))
        indptr = _as_int32(_replicated(indptr))
        return jnp.where(jnp.arange(len(data)) < indptr[-1], data, 0), indices, indptr

    indices = indices[: indptr[-1]]
    check_pattern(indices, indptr)
    return data[: len(indices)], indices.astype(np.int32), indptr.astype(np.int32)


def _as_int32(array: Any) -> Any:
    """Convert traced indices. One that overflows becomes -1, which the solver rejects."""
    narrow = array.astype(np.int32)
    if array.dtype.itemsize <= 4:
        return narrow
    return jnp.where(narrow.astype(array.dtype) == array, narrow, -1)


def _rows(indices: Any, indptr: Any) -> Any:
    """Return the row of each value, and n for padding. For constants, XLA would compute that slowly."""
    if isinstance(indptr, np.ndarray):
        return np.repeat(np.arange(len(indptr) - 1, dtype=np.int32), np.diff(indptr))
    row_ends = jnp.zeros(len(indices), np.int32).at[indptr[1:]].add(1, mode="drop")
    return jnp.cumsum(row_ends)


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
    has_nan = jnp.isnan(result).any()
    is_finite = jnp.array([jnp.isfinite(argument).all() for argument in arguments])
    return has_nan & is_finite.all()


@custom_vmap
def _any_in_batch(flag: Any) -> Any:
    return flag


@_any_in_batch.def_vmap
def _any_in_batch_rule(size: int, is_batched: Any, flags: Any) -> tuple[Any, bool]:
    return _any_in_batch(flags.any()), False


def _call(handler: str, result: Any, *arguments: Any) -> Any:
    """Call a handler, whose result has the type of the vector `result`. Under `vmap`, it receives the whole batch."""
    _native.get_num_threads()  # The handler cannot read the environment variables safely.
    return jax.ffi.ffi_call(handler, result, vmap_method="expand_dims")(*arguments)


def _replicated(array: Any) -> Any:
    """Gather an array that is sharded over explicit mesh axes, because the solver needs all of a system."""
    sharding = jax.typeof(array).sharding
    if not any(sharding.spec):
        return array
    return jax.sharding.reshard(array, jax.NamedSharding(sharding.mesh, jax.sharding.PartitionSpec()))


def _varying_together(*arrays: Any) -> list[Any]:
    """Mark each array as varying over all axes of a `shard_map` over which one varies, as the result will.

    Call it only under `jit`. JAX fails to mark a NumPy array in a branch of a batched `cond`.
    """
    types = [jax.typeof(array) for array in arrays]
    # JAX has renamed both the attribute and the function.
    own_axes = [kind.manual_axis_type.varying if hasattr(kind, "manual_axis_type") else kind.vma for kind in types]
    mark = partial(jax.lax.pcast, to="varying") if hasattr(jax.lax, "pcast") else jax.lax.pvary

    all_axes = frozenset().union(*own_axes)
    return [array if axes == all_axes else mark(array, tuple(all_axes - axes)) for array, axes in zip(arrays, own_axes)]


@jax.jit
def _spsolve(data: Any, indices: Any, indptr: Any, rows: Any, b: Any) -> Any:
    data, indices, indptr, rows, b = _varying_together(data, indices, indptr, rows, b)
    if b.ndim == 2:
        return jax.vmap(partial(_spsolve, data, indices, indptr, rows), 1, 1)(b)

    def multiply(x: Any) -> Any:
        return jax.ops.segment_sum(data * x.at[indices].get(mode="clip"), rows, len(x), indices_are_sorted=True)

    def solve(handler: str, _multiply: Any, rhs: Any) -> Any:
        return _call(handler, rhs, data, indices, indptr, rhs)

    return jax.lax.custom_linear_solve(
        multiply, b, partial(solve, "weir_solve"), partial(solve, "weir_solve_transposed")
    )


@jax.jit
def _logdet(data: Any, indices: Any, indptr: Any, rows: Any) -> Any:
    return _native_logdet(*_varying_together(data, indices, indptr, rows))


@jax.custom_jvp
@jax.jit
def _native_logdet(data: Any, indices: Any, indptr: Any, rows: Any) -> Any:
    return _call("weir_logdet", data.real.sum(keepdims=True), data, indices, indptr)[0]


@_native_logdet.defjvp
def _native_logdet_jvp(primals: tuple[Any, ...], tangents: tuple[Any, ...]) -> tuple[Any, Any]:
    value = _native_logdet(*primals)
    gradient = _transposed_inverse(*primals)
    return value, (gradient * tangents[0]).real.sum()


@jax.custom_jvp
@jax.jit
def _transposed_inverse(data: Any, indices: Any, indptr: Any, rows: Any) -> Any:
    return _call("weir_logdet_gradient", data, data, indices, indptr)


@_transposed_inverse.defjvp
def _transposed_inverse_jvp(primals: tuple[Any, ...], tangents: tuple[Any, ...]) -> tuple[Any, Any]:
    data, *pattern = primals
    _, tangent = jax.jvp(lambda data: _transposed_inverse_by_solves(data, *pattern), (data,), (tangents[0],))
    return _transposed_inverse(*primals), tangent


@jax.jit
def _transposed_inverse_by_solves(data: Any, indices: Any, indptr: Any, rows: Any) -> Any:
    """Compute the same entries with one differentiable solve per row, without storing the dense inverse."""
    unknowns = jnp.arange(len(indptr) - 1)

    @jax.checkpoint
    def fill_row(entries: Any, row: Any) -> tuple[Any, None]:
        column = _spsolve(data, indices, indptr, rows, (unknowns == row).astype(data.dtype))
        return jnp.where(rows == row, column.at[indices].get(mode="clip"), entries), None

    return jax.lax.scan(fill_row, jnp.zeros_like(data), unknowns)[0]


_register_handlers()
