"""`weir.jax`, compared with JAX's gradient checker and its dense solver."""

import doctest
from functools import partial

import jax
import jax.numpy as jnp
import numpy as np
import pytest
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


@pytest.mark.parametrize("columns", [None, 2])
def test_solve_passes_the_gradient_checker_to_second_order(system, columns):
    b = system.b if columns is None else np.c_[system.b, system.b[::-1]]
    own, dense = solvers(system)
    assert_allclose(own(system.data, b), dense(system.data, b), atol=1e-14)
    check_grads(own, (system.data, b), order=2)


def test_logdet_passes_the_gradient_checker_and_has_no_second_derivative(system):
    own, dense = logdets(system)
    assert own(system.data) == pytest.approx(dense(system.data))
    check_grads(own, (system.data,), order=1)
    with pytest.raises(NotImplementedError):
        jax.jvp(jax.grad(own), (system.data,), (system.data,))


@pytest.mark.parametrize("is_single", [False, True])
@pytest.mark.parametrize("axes", [(0, 0), (0, None), (None, 0)])
def test_compiled_batched_gradients_match_the_dense_ones(system, axes, is_single):
    dtype = np.dtype(system.data.dtype.char.translate(str.maketrans("dD", "fF") if is_single else {}))
    scales = np.random.default_rng(0).uniform(0.5, 2, (2, 3, 18))
    arguments = [
        (array if axis is None else array * scales[..., : len(array)]).astype(dtype)
        for array, axis in zip((system.data, system.b), axes)
    ]

    def gradients(solve, logdet):
        loss = lambda data, b: (abs(solve(data, b)) ** 2).sum() + logdet(data)  # noqa: E731
        return jax.jit(jax.vmap(jax.vmap(jax.value_and_grad(loss, (0, 1)), axes), axes))(*arguments)

    found, expected = (jax.tree.leaves(gradients(*pair)) for pair in zip(solvers(system), logdets(system)))
    assert [leaf.dtype for leaf in found] == [np.finfo(dtype).dtype, dtype, dtype]
    for own, dense in zip(found, expected):
        assert_allclose(own, dense, atol=200 * np.finfo(dtype).eps * abs(dense).max())


def test_pattern_can_be_an_argument_of_a_compiled_function(system):
    _, dense = solvers(system)
    loss = lambda data, *pattern: weir.jax.spsolve(data, *pattern, system.b).sum().real  # noqa: E731
    expected = jax.grad(lambda data: dense(data, system.b).sum().real)(system.data)
    assert_allclose(jax.jit(jax.grad(loss))(system.data, *system.pattern), expected, atol=1e-14)


def test_adjoint_solve_reuses_the_factor(system, factorizations):
    own, _ = solvers(system)
    x, pullback = jax.vjp(partial(own, b=system.b), system.data)
    jax.block_until_ready(pullback(x))
    assert factorizations == [1, 0]


def test_singular_matrix_raises_unless_the_call_is_compiled(system):
    own, _ = solvers(system)
    batch = np.stack([system.data, system.data * (np.arange(18) >= 3)])
    for function in lambda data: own(data, system.b).sum().real, logdets(system)[0]:
        assert np.isnan(jax.jit(jax.vmap(function))(batch)).tolist() == [False, True]
        assert np.isnan(jax.jit(jax.grad(function))(batch[1])).all()
        assert np.isnan(function(system.data * np.nan))
        for transformed, data in (function, batch[1]), (jax.grad(function), batch[1]), (jax.vmap(function), batch):
            with pytest.raises(weir.SingularMatrix):
                transformed(data)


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
