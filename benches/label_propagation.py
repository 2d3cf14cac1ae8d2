"""Label propagation after one new label: `Live.solve` with and without `x0`, and SciPy's warm-started `cg`.

    python benches/label_propagation.py

Each solves ``(I - 0.9 S) F = Y`` on a graph of nearest neighbors, to a relative residual of 1e-12. Times are CPU time.
"""

import common  # isort: skip

import numpy as np
from scipy import sparse
from scipy.sparse.linalg import cg
from scipy.spatial import KDTree

import weir

POINTS = 20_000
NEIGHBORS = 10
CLASSES = 10
ROUNDS = 9


def matrix(rng: np.random.Generator) -> sparse.csr_array:
    points = rng.standard_normal((POINTS, 6))
    neighbors = KDTree(points).query(points, NEIGHBORS + 1)[1][:, 1:].ravel()
    W = sparse.csr_array((np.ones(len(neighbors)), neighbors, NEIGHBORS * np.arange(POINTS + 1)), (POINTS, POINTS))
    W = W.maximum(W.T)
    scale = sparse.diags_array(W.sum(1) ** -0.5)
    return sparse.csr_array(sparse.eye_array(POINTS) - 0.9 * (scale @ W @ scale))


def run() -> dict[str, float]:
    rng = np.random.default_rng(0)
    A = matrix(rng)
    Y = np.zeros((POINTS, CLASSES))
    Y[np.arange(100), np.arange(100) % CLASSES] = 1

    system = weir.live(A, Y[:, 0])
    solvers = {
        "weir, warm": lambda previous: system.solve(Y, x0=previous),
        "weir, cold": lambda previous: system.solve(Y),
        "cg, warm": lambda previous: np.column_stack([cg(A, y, x0, rtol=1e-12)[0] for y, x0 in zip(Y.T, previous.T)]),
    }
    solutions = {name: solve(0 * Y) for name, solve in solvers.items()}

    times: dict[str, list[float]] = {name: [] for name in solvers}
    for _ in range(ROUNDS):
        Y[rng.integers(POINTS), rng.integers(CLASSES)] = 1
        for name, solve in solvers.items():
            solutions[name], ms = common.timed(solve, solutions[name])
            times[name].append(ms)
            assert abs(A @ solutions[name] - Y).max() < 1e-10

    return {name: float(np.median(samples)) for name, samples in times.items()}


if __name__ == "__main__":
    results = run()
    rows = [[name, common.digits(ms), f"{ms / results['cg, warm']:.2f}"] for name, ms in results.items()]
    print(common.table(["solver", "ms", "time relative to cg"], rows))
