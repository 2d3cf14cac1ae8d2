"""Values and gradients of `weir.jax` under JAX's transformations and pairs of them, compared with a dense solve.

Each transformation maps a function from a vector to a vector to another such function, so any two compose. The
oracle goes through the same transformations, except that a plain `vmap` stands in for those that use devices.
"""

import itertools

import jax
import jax.numpy as jnp
import numpy as np
import pytest
from jax.sharding import AxisType, NamedSharding
from jax.sharding import PartitionSpec as P
from numpy.testing import assert_allclose

import weir

jax.config.update("jax_enable_x64", True)
jax.config.update("jax_num_cpu_devices", 2)

INDICES = np.array([1, 0, 1, 2, 1, 0, 2])
INDPTR = np.array([0, 3, 5, 7])
DATA = np.array([2.0, 0.5, 1.0, 4.0, -0.3, 3.0, 0.7])
POINT = np.float32([0.3, -0.2, 0.5])


def dense(data, indices, indptr):
    rows = (jnp.arange(len(data))[:, None] >= indptr[1:]).sum(axis=1)
    unknowns = jnp.arange(len(indptr) - 1)[:, None]
    return ((rows == unknowns) * data) @ (indices == unknowns).T.astype(data.dtype)


def with_weir(data, indices, indptr, b):
    return weir.jax.spsolve(data, indices, indptr, b) * weir.jax.logdet(data, indices, indptr)


def with_dense(data, indices, indptr, b):
    A = dense(data, indices, indptr)
    return jnp.linalg.solve(A, b) * jnp.linalg.slogdet(A).logabsdet


def model(solver, dtype):
    """Return a real function, on whose argument both the matrix and the right-hand side depend."""
    phase = 1 + 0.5j if np.dtype(dtype).kind == "c" else 1

    def function(point):
        data = DATA + phase * point @ np.cos(np.arange(21.0)).reshape(3, 7) / 4
        b = 1 + phase * point
        result = solver(data.astype(dtype), INDICES, INDPTR, b.astype(dtype))
        return result.real.astype(point.dtype)

    return function


def mesh(axis_type=AxisType.Auto):
    return jax.make_mesh((2,), ("devices",), axis_types=(axis_type,))


def over_batch(transform):
    def transformation(function):
        mapped = transform(function)

        def weighted_sum(point):
            results = mapped(jnp.stack([point, point / 2]))
            return (results * np.float32([[1.0], [-0.5]])).sum(axis=0)

        return weighted_sum

    return transformation


def shard_map(function):
    def on_device(points):
        return function(points[0])[None]

    return jax.jit(jax.shard_map(on_device, mesh=mesh(), in_specs=P("devices"), out_specs=P("devices")))


def sharded_jit(function):
    sharding = NamedSharding(mesh(), P("devices"))
    return jax.jit(lambda points: jax.vmap(function)(jax.lax.with_sharding_constraint(points, sharding)))


def scan(function):
    return lambda point: jax.lax.scan(lambda x, _: (function(x) / 8, None), point, length=2)[0]


def while_loop(function):
    def step(state):
        count, x = state
        return count + 1, function(x) / 8

    def loop(point):
        steps = 1 + (point[0] > 0.2)
        _, x = jax.lax.while_loop(lambda state: state[0] < steps, step, (0, point))
        return x

    return loop


TRANSFORMATIONS = {
    "jit": jax.jit,
    "vmap": over_batch(jax.vmap),
    "grad": lambda function: jax.grad(lambda point: function(point) @ POINT),
    "jvp": lambda function: lambda point: jax.jvp(function, (point,), (point + 1,))[1],
    "jacfwd": lambda function: lambda point: jax.jacfwd(function)(point) @ POINT,
    "jacrev": lambda function: lambda point: jax.jacrev(function)(point) @ POINT,
    "hessian": lambda function: lambda point: jax.hessian(function)(point) @ POINT @ POINT,
    "scan": scan,
    "cond": lambda function: lambda point: jax.lax.cond(point[0] > 0.2, function, jnp.sin, point),
    "while_loop": while_loop,
    "checkpoint": jax.checkpoint,
    "pmap": over_batch(jax.pmap),
    "shard_map": over_batch(shard_map),
    "sharded_jit": over_batch(sharded_jit),
}
ON_DEVICES = ["pmap", "shard_map", "sharded_jit"]
DTYPES = ["float64", "complex128", "float32", "complex64"]

# All pairs would take minutes to compile. These are the ones in which a transformation rewrites the other.
PAIRS = [
    *(("vmap", inner) for inner in ["grad", "jvp", "scan", "cond", "while_loop", "shard_map"]),
    *(("grad", inner) for inner in ["vmap", "scan", "cond", "checkpoint", *ON_DEVICES]),
    *((outer, "grad") for outer in ["scan", "pmap", "shard_map"]),
]


def assert_close(found, expected, dtype):
    for own, reference in zip(jax.tree.leaves(found), jax.tree.leaves(expected), strict=True):
        assert own.dtype == reference.dtype
        assert np.isfinite(own).all()
        assert_allclose(own, reference, rtol=0, atol=1000 * np.finfo(dtype).eps * np.abs(reference).max())


def compare(names, dtype):
    own = model(with_weir, dtype)
    oracle = model(with_dense, dtype)
    for name in reversed(names):
        own = TRANSFORMATIONS[name](own)
        oracle = TRANSFORMATIONS["vmap" if name in ON_DEVICES else name](oracle)

    point = POINT.astype(np.finfo(dtype).dtype)
    assert_close(own(point), jax.jit(oracle)(point), dtype)


@pytest.mark.parametrize("name", TRANSFORMATIONS)
def test_transformation_matches_the_dense_solve(name):
    compare([name], "float64")


@pytest.mark.parametrize(("pair", "dtype"), list(zip(PAIRS, itertools.cycle(DTYPES))), ids=str)
def test_pair_of_transformations_matches_the_dense_solve(pair, dtype):
    compare(pair, dtype)


def value_and_gradients(solver):
    def loss(data, indices, indptr, b):
        x = solver(data, indices, indptr, b)
        return (abs(x) ** 2).sum(), x

    return jax.value_and_grad(loss, (0, 3), has_aux=True)


def batches(dtype):
    """Return two values of each argument. The second `indptr` leaves the last entry as padding."""
    phase = 1 + 0.5j if np.dtype(dtype).kind == "c" else 1
    data = np.stack([DATA, DATA + phase * np.arange(7) / 8]).astype(dtype)
    indices = np.stack([INDICES, (INDICES + 1) % 3])
    indptr = np.stack([INDPTR, [0, 3, 5, 6]])
    b = np.stack([POINT, phase - POINT]).astype(dtype)
    return data, indices, indptr, b


@pytest.mark.parametrize(("order", "dtype"), list(zip([(0, 1, 2, 3), (3, 0, 2, 1)] * 2, DTYPES)), ids=str)
def test_nested_vmap_over_each_argument_matches_the_dense_solve(order, dtype):
    def mapped(solver):
        function = value_and_gradients(solver)
        for argument in order:
            function = jax.vmap(function, [0 if position == argument else None for position in range(4)])
        return jax.jit(function)(*batches(dtype))

    assert_close(mapped(with_weir), mapped(with_dense), dtype)


@pytest.mark.parametrize("argument", range(4), ids=["data", "indices", "indptr", "b"])
def test_shard_map_over_one_argument_matches_the_dense_solve(argument):
    arguments = [batch if position == argument else batch[0] for position, batch in enumerate(batches("float64"))]
    axes = [0 if position == argument else None for position in range(4)]
    specs = tuple(P("devices") if position == argument else P() for position in range(4))
    own = jax.shard_map(jax.vmap(with_weir, axes), mesh=mesh(), in_specs=specs, out_specs=P("devices"))

    found = jax.jit(value_and_gradients(own))(*arguments)
    expected = jax.jit(value_and_gradients(jax.vmap(with_dense, axes)))(*arguments)
    assert_close(found, expected, "float64")


def test_logdet_in_a_batched_cond_in_shard_map_matches_the_dense_one():
    def logdet(data):
        return weir.jax.logdet(data, INDICES, INDPTR)

    def dense_logdet(data):
        return jnp.linalg.slogdet(dense(data, INDICES, INDPTR)).logabsdet

    def batched(function):
        return jax.vmap(lambda data: jax.lax.cond(data[0] > 0, function, jnp.sum, data))

    batch = np.outer([1.0, -1.0, 0.5, 2.0], DATA)
    own = jax.shard_map(batched(logdet), mesh=mesh(), in_specs=P("devices"), out_specs=P("devices"))
    assert_close(jax.jit(own)(batch), jax.jit(batched(dense_logdet))(batch), "float64")


@pytest.mark.parametrize("axis_type", [AxisType.Auto, AxisType.Explicit], ids=str)
@pytest.mark.parametrize("spec", [P("devices"), P(None, "devices")], ids=["batch", "entries"])
def test_sharded_arguments_match_the_dense_solve(spec, axis_type):
    pattern = np.array([0, 1, 0, 1]), np.array([0, 2, 4])
    data = np.array([[2.0, 1.0, -1.0, 3.0], [1.0, 4.0, 2.0, 0.5]])
    b = np.array([[1.0, 2.0], [3.0, -1.0]])

    def compiled(solver):
        return jax.jit(jax.vmap(lambda data, b: value_and_gradients(solver)(data, *pattern, b)))

    with jax.set_mesh(mesh(axis_type)):
        found = jax.device_get(compiled(with_weir)(*jax.device_put((data, b), spec)))
    assert_close(found, compiled(with_dense)(data, b), "float64")
