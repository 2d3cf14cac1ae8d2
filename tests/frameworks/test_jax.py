"""`weir.jax`, compared with JAX's gradient checker and its dense solver."""

import doctest
import importlib
import os
import subprocess
import sys
import textwrap

import jax
import jax.numpy as jnp
import numpy as np
import pytest
from jax.experimental import sparse
from jax.test_util import check_grads
from numpy.testing import assert_allclose

import weir

jax.config.update("jax_enable_x64", True)


def solvers(system):
    return (
        lambda data, b: weir.jax.spsolve(data, *system.pattern, b),
        lambda data, b: jnp.linalg.solve(system.scatter @ data, b),
    )


def logdets(system):
    return (
        lambda data: weir.jax.logdet(data, *system.pattern),
        lambda data: jnp.linalg.slogdet(system.scatter @ data).logabsdet,
    )


def scalar_functions(system):
    """Return two real functions of `data`: one that solves, and the log-determinant."""
    solve, _ = solvers(system)
    logdet, _ = logdets(system)
    return lambda data: solve(data, system.b).sum().real, logdet


@pytest.mark.parametrize("columns", [None, 2])
def test_solve_passes_the_gradient_checker_to_second_order(system, columns):
    b = system.b if columns is None else np.c_[system.b, system.b[::-1]]
    own, dense = solvers(system)
    assert_allclose(own(system.data, b), dense(system.data, b), atol=1e-14)
    check_grads(own, (system.data, b), order=2)


def test_logdet_passes_the_gradient_checker_to_second_order(system):
    own, dense = logdets(system)
    assert own(system.data) == pytest.approx(dense(system.data))
    check_grads(own, (system.data,), order=2)


@pytest.mark.parametrize("is_single", [False, True])
@pytest.mark.parametrize("axes", [(0, 0), (0, None), (None, 0)])
def test_compiled_batched_gradients_match_the_dense_ones(system, axes, is_single):
    arguments = system.batches(axes, is_single)
    dtype = arguments[0].dtype

    def gradients(solve, logdet):
        def loss(data, b):
            return (abs(solve(data, b)) ** 2).sum() + logdet(data)

        batched = jax.vmap(jax.vmap(jax.value_and_grad(loss, (0, 1)), axes), axes)
        return jax.tree.leaves(jax.jit(batched)(*arguments))

    own_solve, dense_solve = solvers(system)
    own_logdet, dense_logdet = logdets(system)
    found = gradients(own_solve, own_logdet)
    expected = gradients(dense_solve, dense_logdet)

    assert [leaf.dtype for leaf in found] == [np.finfo(dtype).dtype, dtype, dtype]
    for own, dense in zip(found, expected):
        assert_allclose(own, dense, atol=200 * np.finfo(dtype).eps * abs(dense).max())


def test_pattern_can_be_an_argument_of_a_compiled_function(system):
    def loss(data, *pattern):
        return weir.jax.spsolve(data, *pattern, system.b).sum().real

    _, dense = solvers(system)
    expected = jax.grad(lambda data: dense(data, system.b).sum().real)(system.data)
    assert_allclose(jax.jit(jax.grad(loss))(system.data, *system.pattern), expected, atol=1e-14)


def test_compiled_solve_uses_the_current_cache(system, factorizations):
    solve = jax.jit(solvers(system)[0])
    limit = weir.config.cache_info().limit
    try:
        weir.config.set_cache_limit(0)
        solve(system.data, system.b).block_until_ready()
        assert weir.config.cache_info().size == 0
    finally:
        weir.config.set_cache_limit(limit)

    solve(system.data, system.b).block_until_ready()
    weir.solve_batch(system.data, *system.pattern, system.b)
    assert factorizations == [0]


def test_compiled_gradient_has_no_python_callback(system):
    solve, _ = solvers(system)
    logdet, _ = logdets(system)

    def loss(data):
        return solve(data, system.b).sum().real + logdet(data)

    program = jax.jit(jax.value_and_grad(loss)).lower(system.data).as_text()
    assert "custom_call" in program
    assert "python_cpu_callback" not in program


@pytest.mark.parametrize("is_compiled", [False, True])
def test_padding_of_a_sparse_matrix_is_ignored(is_compiled):
    A = np.array([[2.0, 1.0], [0.0, 4.0]])
    padded = sparse.BCSR.fromdense(A, nse=5)

    def loss(data, *pattern):
        return weir.jax.spsolve(data, *pattern, np.ones(2)).sum() + weir.jax.logdet(data, *pattern)

    def dense_loss(data):
        matrix = jnp.zeros_like(A).at[A.nonzero()].set(data[:3])
        return jnp.linalg.solve(matrix, np.ones(2)).sum() + jnp.linalg.slogdet(matrix).logabsdet

    data = padded.data.at[3:].set(np.nan)
    for derivative in jax.grad, jax.hessian:
        own = jax.jit(derivative(loss)) if is_compiled else derivative(loss)
        assert_allclose(own(data, padded.indices, padded.indptr), jax.jit(derivative(dense_loss))(data), atol=1e-14)


def test_right_hand_side_with_nan_does_not_spoil_the_others(system):
    own, dense = solvers(system)
    x = own(system.data, np.c_[system.b * np.nan, system.b])
    assert np.isnan(x[:, 0]).all()
    assert_allclose(x[:, 1], dense(system.data, system.b), atol=1e-14)


def test_empty_system_is_solved():
    empty = np.zeros(0), np.zeros(0, int), [0]
    assert weir.jax.spsolve(*empty, np.zeros(0)).shape == (0,)
    assert weir.jax.logdet(*empty) == 0


def test_empty_batch_is_solved(system):
    own, _ = solvers(system)
    assert jax.vmap(own, (0, None))(system.data[None][:0], system.b).shape == (0, 6)


@pytest.mark.parametrize(
    ("indices", "indptr"),
    [([0, 2], [0, 1, 2]), ([0, -1], [0, 1, 2]), ([0, 2**32 + 1], [0, 1, 2]), ([0, 1], [0, 1, 3]), ([0, 1], [0, 3, 2])],
    ids=str,
)
def test_invalid_traced_pattern_is_a_runtime_error(indices, indptr):
    with pytest.raises(jax.errors.JaxRuntimeError, match="INVALID_ARGUMENT"):
        jax.jit(weir.jax.spsolve)(np.ones(2), np.array(indices), np.array(indptr), np.ones(2)).block_until_ready()


def test_old_jax_is_rejected_on_import(monkeypatch):
    monkeypatch.delitem(sys.modules, weir.jax.__name__)
    monkeypatch.setattr(jax, "__version_info__", (0, 4, 30))
    with pytest.raises(ImportError, match="needs JAX"):
        importlib.import_module("weir.jax")


def test_other_major_version_of_the_interface_is_rejected_on_import(monkeypatch, tmp_path):
    header = tmp_path / "xla" / "ffi" / "api" / "c_api.h"
    header.parent.mkdir(parents=True)
    header.write_text("#define XLA_FFI_API_MAJOR 1\n")
    monkeypatch.delitem(sys.modules, weir.jax.__name__)
    monkeypatch.setattr(jax.ffi, "include_dir", lambda: str(tmp_path))
    with pytest.raises(ImportError, match="foreign function interface"):
        importlib.import_module("weir.jax")


def run_program(program):
    """Run a program in a new process, and return its standard error stream."""
    source = "import jax, numpy as np, scipy.sparse as sp, weir\n" + textwrap.dedent(program)
    process = subprocess.run([sys.executable, "-c", source], capture_output=True, text=True, timeout=300, check=False)
    assert process.returncode == 0, process.stderr
    return process.stderr


def test_large_solves_on_one_device_per_core_finish_in_single_precision():
    run_program(f"""
        jax.config.update("jax_num_cpu_devices", {max(2, os.cpu_count())})
        A = sp.diags_array([-1.0, 3.0, -1.0], offsets=[-1, 0, 1], shape=(20_000, 20_000), format="csr")
        solve = jax.pmap(lambda scale: weir.jax.spsolve(scale * A.data, A.indices, A.indptr, np.ones(20_000)))
        for step in range(1, 10):
            scales = step + np.arange(float(jax.device_count()))
            assert np.allclose(scales * (A @ np.asarray(solve(scales)).T), 1)
    """)


def test_lack_of_memory_is_a_runtime_error():
    run_program("""
        import pathlib, pytest, resource
        A = sp.diags_array([-1.0, 3.0, -1.0], offsets=[-1, 0, 1], shape=(500_000, 500_000), format="csr")
        arguments = jax.device_put((A.data, A.indices, A.indptr))
        logdet = jax.jit(weir.jax.logdet)
        logdet(*arguments).block_until_ready()

        weir.config.clear_cache()
        used = int(pathlib.Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
        resource.setrlimit(resource.RLIMIT_AS, (used + (200 << 20), resource.RLIM_INFINITY))
        with pytest.raises(jax.errors.JaxRuntimeError, match="RESOURCE_EXHAUSTED.*weir"):
            logdet(*arguments).block_until_ready()
    """)


def test_nearly_singular_matrix_prints_one_warning():
    errors = run_program("""
        jax.config.update("jax_enable_x64", True)
        for _ in range(2):
            weir.jax.spsolve([1, 1, 1, 1 + 2e-14], [0, 1, 0, 1], [0, 2, 4], [1.0, 2.0])
    """)
    assert errors.count("nearly singular") == 1


def test_singular_matrix_raises_unless_the_call_is_compiled(system):
    singular = system.data * (np.arange(18) >= 3)
    batch = np.stack([system.data, singular])
    for function in scalar_functions(system):
        assert np.isnan(jax.jit(jax.vmap(function))(batch)).tolist() == [False, True]
        assert np.isnan(jax.jit(jax.grad(function))(singular)).all()

        for transformed, data in (function, singular), (jax.grad(function), singular), (jax.vmap(function), batch):
            with pytest.raises(weir.SingularMatrix):
                transformed(data)


def test_matrix_with_nan_gives_nan_instead_of_an_error(system):
    for function in scalar_functions(system):
        assert np.isnan(function(system.data * np.nan))


@pytest.mark.parametrize("changes", [{"data": [[1, 1]]}, {"indices": [0, 2]}, {"indptr": [0, 1]}, {"b": [1]}], ids=str)
def test_invalid_system_is_rejected(changes):
    with pytest.raises(weir.errors.InvalidSystem):
        weir.jax.spsolve(**{"data": [1, 1], "indices": [0, 1], "indptr": [0, 1, 2], "b": [1, 1], **changes})


def test_compiling_for_another_device_is_rejected(system):
    own, _ = solvers(system)
    with pytest.raises(weir.errors.InvalidSystem, match="on the GPU"), jax.default_device("gpu"):
        jax.eval_shape(own, system.data, system.b)


def test_examples_in_the_docstrings():
    assert doctest.testmod(weir.jax).failed == 0
