"""`weir.torch`, compared with PyTorch's gradient checkers and its dense solver."""

import doctest
import functools

import numpy as np
import pytest
import torch
from scipy import sparse
from torch.autograd import gradcheck, gradgradcheck
from torch.testing import assert_close
from torch.utils._python_dispatch import TorchDispatchMode

import weir

pytestmark = pytest.mark.filterwarnings("ignore:Sparse (CS.|invariant)")


def solvers(system):
    pattern = tuple(map(torch.tensor, system.pattern))
    return (
        lambda data, b: weir.torch.spsolve((data, *pattern), b),
        lambda data, b: torch.linalg.solve(torch.tensor(system.scatter).to(data.dtype) @ data, b),
    )


def logdets(system):
    return (
        lambda data: weir.torch.logdet((data, *system.pattern)),
        lambda data: torch.linalg.slogdet(torch.tensor(system.scatter).to(data.dtype) @ data).logabsdet,
    )


def leaves(*arrays):
    return tuple(torch.tensor(array, requires_grad=True) for array in arrays)


@pytest.mark.parametrize("columns", [None, 2])
def test_solve_passes_the_gradient_checkers_to_second_order(system, columns):
    arguments = leaves(system.data, system.b if columns is None else np.c_[system.b, system.b[::-1]])
    own, dense = solvers(system)
    assert_close(own(*arguments), dense(*arguments))
    assert gradcheck(own, arguments, check_forward_ad=True)
    assert gradgradcheck(own, arguments, check_fwd_over_rev=True)


def test_logdet_passes_the_gradient_checker(system):
    (data,) = leaves(system.data)
    own, dense = logdets(system)
    assert_close(own(data), dense(data))
    assert gradcheck(own, data, check_forward_ad=True)


def test_logdet_has_no_second_derivative(system):
    (data,) = leaves(system.data)
    own, _ = logdets(system)
    (gradient,) = torch.autograd.grad(own(data), data, create_graph=True)
    with pytest.raises(NotImplementedError):
        gradient.abs().sum().backward()


@pytest.mark.parametrize("layout", [torch.sparse_coo, torch.sparse_csr], ids=str)
def test_sparse_tensor_gets_the_dense_gradient_on_its_pattern(system, layout):
    dense, b = leaves(system.scatter @ system.data, system.b)
    A = dense.detach().to_sparse(layout=layout).requires_grad_()
    (weir.torch.spsolve(A, b).abs().sum() + weir.torch.logdet(A)).backward()
    (torch.linalg.solve(dense, b).abs().sum() + torch.linalg.slogdet(dense).logabsdet).backward()

    assert A.grad.layout == layout
    assert_close(A.grad.to_dense(), dense.grad * (dense != 0))


def test_csc_tensor_is_solved(system):
    dense, b = leaves(system.scatter @ system.data, system.b)
    assert_close(weir.torch.spsolve(dense.detach().to_sparse_csc(), b), torch.linalg.solve(dense, b))


def test_duplicates_of_a_coordinate_tensor_are_summed_and_differentiated(system):
    positions = torch.tensor(np.array([np.repeat(np.arange(6), 3), system.indices]))

    def solve(data, b):
        return weir.torch.spsolve(torch.sparse_coo_tensor(positions, data, (6, 6)), b)

    data, b = leaves(system.data, system.b)
    assert gradcheck(solve, (data, b))


ROWS = torch.tensor([0, 0, 1])
COLUMNS = torch.tensor([0, 1, 1])
VALUES = np.array([2.0, 1.0, 4.0])
B = np.array([4.0, 7.0])


def as_dense(data):
    return torch.zeros(2, 2, dtype=data.dtype).index_put((ROWS, COLUMNS), data)


def as_coo(data):
    return torch.sparse_coo_tensor(torch.stack([ROWS, COLUMNS]), data, (2, 2))


CONSTRUCTORS = {
    "coo": as_coo,
    "csr": lambda data: torch.sparse_csr_tensor(torch.tensor([0, 2, 3]), COLUMNS, data, (2, 2)),
    "coo_to_csr": lambda data: as_coo(data).to_sparse_csr(),
    "sum": lambda data: as_coo(data / 4) + as_coo(3 * data / 4),
    "dense_to_coo": lambda data: as_dense(data).to_sparse(),
    "dense_to_csr": lambda data: as_dense(data).to_sparse_csr(),
}


def nested_derivative(constructor, solve, arguments):
    """Differentiate with respect to each of `arguments` in turn. The penalty keeps every gradient in the graph."""
    inputs = leaves(VALUES, B)
    data, b = inputs
    value = solve(constructor(data), b).pow(4).sum() + data.pow(4).sum() * b.pow(4).sum()
    for argument in arguments:
        (gradient,) = torch.autograd.grad(value, inputs[argument], create_graph=True)
        value = gradient.square().sum()
    return gradient


@pytest.mark.filterwarnings("error::weir.WeirWarning")
@pytest.mark.parametrize("name", CONSTRUCTORS)
@pytest.mark.parametrize("arguments", [(0,), (1, 0), (1, 1), (0, 0), (0, 1), (1, 0, 0), (0, 0, 0)], ids=str)
def test_higher_derivative_through_a_sparse_tensor_is_right_or_raises(name, arguments):
    expected = nested_derivative(as_dense, torch.linalg.solve, arguments)
    try:
        found = nested_derivative(CONSTRUCTORS[name], weir.torch.spsolve, arguments)
    except NotImplementedError:
        assert 0 in arguments[:-1], "only a gradient with respect to A can be detached"
    else:
        assert_close(found, expected)


def test_second_derivative_that_pytorch_supports_is_computed():
    found = nested_derivative(CONSTRUCTORS["dense_to_coo"], weir.torch.spsolve, (0, 0))
    assert_close(found, nested_derivative(as_dense, torch.linalg.solve, (0, 0)))


def test_penalty_on_the_gradient_of_a_csr_leaf_raises():
    A = as_dense(torch.tensor(VALUES)).to_sparse_csr().requires_grad_()
    loss = weir.torch.spsolve(A, B).square().sum()
    (gradient,) = torch.autograd.grad(loss, A, create_graph=True)
    with pytest.raises(NotImplementedError):
        (loss + gradient.values().square().sum()).backward()


def test_functional_gradient_of_a_coordinate_tensor_has_no_derivative():
    data = torch.tensor(VALUES)
    gradient = torch.func.grad(lambda data: weir.torch.spsolve(as_coo(data), B).square().sum())
    expected = torch.func.grad(lambda data: torch.linalg.solve(as_dense(data), torch.tensor(B)).square().sum())
    assert_close(gradient(data), expected(data))
    with pytest.raises(NotImplementedError):
        torch.func.grad(lambda data: gradient(data).sum())(data)


@pytest.mark.parametrize("is_single", [False, True])
@pytest.mark.parametrize("axes", [(0, 0), (0, None), (None, 0)])
def test_batched_functional_gradients_match_the_dense_ones(system, axes, is_single):
    arguments = [torch.tensor(array) for array in system.batches(axes, is_single)]

    def gradients(solve, logdet):
        def loss(data, b):
            return solve(data, torch.stack([b, b**2], 1)).abs().square().sum() + logdet(data)

        return torch.vmap(torch.vmap(torch.func.grad_and_value(loss, (0, 1)), axes), axes)(*arguments)

    own_solve, dense_solve = solvers(system)
    own_logdet, dense_logdet = logdets(system)
    assert_close(gradients(own_solve, own_logdet), gradients(dense_solve, dense_logdet))


@pytest.mark.parametrize("system", ["d"], indirect=True)
@pytest.mark.parametrize("transform", [torch.func.jacrev, torch.func.jacfwd, torch.func.hessian])
def test_jacobians_and_hessians_match_the_dense_ones(system, transform):
    arguments = torch.tensor(system.data), torch.tensor(system.b)
    own, dense = solvers(system)
    assert_close(transform(own, (0, 1))(*arguments), transform(dense, (0, 1))(*arguments))


@pytest.mark.parametrize("system", ["d"], indirect=True)
@pytest.mark.parametrize("modes", ["ff", "rf", "fff", "ffr", "rrf"])
def test_nested_modes_match_the_derivatives_of_the_inverse(system, modes):
    b = torch.tensor(system.b)
    directions = torch.tensor(np.random.default_rng(0).standard_normal((18, 2)))
    own, _ = solvers(system)

    def dense(data, b):
        return torch.linalg.inv(torch.tensor(system.scatter) @ data) @ b

    def derivative(solve, modes):
        def solution(point):
            return solve(torch.tensor(system.data) + directions @ point**2, b * point[0])

        function = solution
        for mode in modes:
            jacobian = torch.func.jacfwd if mode == "f" else torch.func.jacrev
            function = jacobian(function)
        return function(torch.tensor([0.3, 0.4], dtype=torch.double))

    assert_close(derivative(own, modes), derivative(dense, "r" * len(modes)))


def test_third_derivatives_pass_the_gradient_checker_in_small_blocks(system, monkeypatch):
    monkeypatch.setattr(weir.torch, "PRODUCTS_PER_BLOCK", 15)
    own, dense = solvers(system)
    arguments = leaves(system.data, np.c_[system.b, system.b[::-1]])

    def gradient(solve):
        return lambda data, b: torch.autograd.grad(solve(data, b).abs().square().sum(), data, create_graph=True)

    assert_close(gradient(own)(*arguments), gradient(dense)(*arguments))
    assert gradgradcheck(gradient(own), arguments, fast_mode=True)


class LargestTensor(TorchDispatchMode):
    """Records the `size` in bytes of the largest storage that an operation returns."""

    size = 0

    def __torch_dispatch__(self, operation, _types, args=(), kwargs=None):
        result = operation(*args, **(kwargs or {}))
        if isinstance(result, torch.Tensor):
            self.size = max(self.size, result.untyped_storage().nbytes())
        return result


@pytest.mark.parametrize("is_batched", [False, True])
@pytest.mark.parametrize("modes", ["r", "f", "rr", "fr", "rf", "rrr"])
def test_derivatives_need_no_tensor_larger_than_the_arguments(modes, is_batched):
    A = sparse.diags_array([1.0] * 20 + [50.0] + [1.0] * 20, offsets=range(-20, 21), shape=(300, 300), format="csr")
    data = torch.tensor(np.stack([A.data, 2 * A.data]) if is_batched else A.data)
    b = torch.ones(300, 250, dtype=torch.double)

    def loss(values):
        return weir.torch.spsolve((values, A.indices, A.indptr), b).square().sum()

    def differentiate(function, mode):
        if mode == "r":
            return lambda values: torch.func.grad(function)(values).square().sum()
        return lambda values: torch.func.jvp(function, (values,), (torch.ones_like(values),))[1]

    function = functools.reduce(differentiate, modes, loss)
    if is_batched:
        function = torch.vmap(function)

    with LargestTensor() as largest:
        function(data)
    assert b.nbytes <= largest.size <= 2 * b.nbytes


def test_adjoint_solve_reuses_the_factor(system, factorizations):
    own, _ = solvers(system)
    x = own(*leaves(system.data, system.b))
    x.abs().sum().backward()
    assert factorizations == [1, 0]


def test_singular_matrix_raises(system):
    solve, _ = solvers(system)
    logdet, _ = logdets(system)
    batch = torch.tensor(np.stack([system.data, system.data * (np.arange(18) >= 3)]))

    for function in functools.partial(solve, b=torch.tensor(system.b)), logdet:
        for transformed, data in (function, batch[1]), (torch.vmap(function), batch):
            with pytest.raises(weir.SingularMatrix):
                transformed(data)


@pytest.mark.parametrize(
    ("A", "b", "message"),
    [
        (torch.eye(2), torch.ones(2), "sparse tensor"),
        (torch.ones(2, 3).to_sparse(), torch.ones(2), "square"),
        (torch.eye(2).to_sparse(), torch.ones(3), "2 rows"),
        (torch.eye(2).to_sparse(), torch.ones(2, device="meta"), "runs on the CPU"),
        ((torch.ones(2), [0, 2], [0, 1, 2]), torch.ones(2), "indices"),
    ],
)
def test_invalid_system_is_rejected(A, b, message):
    with pytest.raises(weir.errors.InvalidSystem, match=message):
        weir.torch.spsolve(A, b)


def test_examples_in_the_docstrings():
    assert doctest.testmod(weir.torch).failed == 0
