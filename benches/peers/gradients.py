"""The value and the gradient of the misfit of an inverse problem in JAX, in which every edge has a parameter."""

from collections.abc import Callable
from functools import partial
from statistics import median

import jax
import jax.numpy as jnp
import klujax
import numpy as np
import sparsax
from jax.experimental.sparse.linalg import spsolve

import weir
from common import timed

from .systems import poisson

jax.config.update("jax_enable_x64", True)

PROBLEMS = {"diffusion": (128, 0, 1), "convection": (96, 2, 1), "batch of 64 systems": (8, 0, 64)}
"""The side of the grid, the wind that makes the matrix nonsymmetric, and the size of the batch."""

WARM_UP = 2
ROUNDS = 9


def compare(side: int, wind: float, batch: int) -> dict:
    pattern, _ = poisson(side)
    n = side**2
    rng = np.random.default_rng(0)
    rows, cols = (indices.astype(np.int32) for indices in pattern.tocoo().coords)
    indptr = pattern.indptr.astype(np.int32)
    _, edges = np.unique(np.minimum(rows, cols).astype(np.int64) * n + np.maximum(rows, cols), return_inverse=True)
    source, observed = rng.normal(size=(2, n))
    symbolic = klujax.analyze(rows, cols, n)

    def misfit(solve: Callable, parameters: jax.Array) -> jax.Array:
        weights = jnp.where(rows == cols, 1e-3, jnp.exp(parameters[edges]) + wind * (cols < rows))
        data = jnp.where(rows == cols, jax.ops.segment_sum(weights, rows, n)[rows], -weights)
        return ((solve(data, source) - observed) ** 2).sum()

    solvers = {
        "weir": lambda data, b: weir.jax.spsolve(data, cols, indptr, b),
        "JAX": lambda data, b: spsolve(data, cols, indptr, b),
        "klujax": lambda data, b: klujax.solve_with_symbol(rows, cols, data, b, symbolic),
        "sparsax": lambda data, b: (sparsax.lu_solve if wind else sparsax.solve)(rows, cols, data, b),
    }

    functions = {}
    for name, solve in solvers.items():
        one = jax.value_and_grad(partial(misfit, solve))
        # JAX's own solver has no rule for vmap.
        functions[name] = jax.jit(partial(jax.lax.map, one) if batch == 1 or name == "JAX" else jax.vmap(one))

    times: dict[str, list[float]] = {name: [] for name in solvers}
    for parameters in 0.3 * rng.normal(size=(WARM_UP + ROUNDS, batch, edges.max() + 1)):
        gradients = {}
        for name, function in functions.items():
            (_, gradients[name]), ms = timed(
                lambda compiled, point: jax.block_until_ready(compiled(point)), function, parameters
            )
            times[name].append(ms)
            assert abs(gradients[name] - gradients["weir"]).max() <= 1e-7 * abs(gradients["weir"]).max(), name

    medians = {name: median(samples[WARM_UP:]) for name, samples in times.items()}
    return {"n": n, "weir": medians.pop("weir"), "alternatives": medians}
