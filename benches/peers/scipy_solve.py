#!/usr/bin/env python3
"""Times a SciPy solve.

    scipy_solve.py SYSTEM.npz METHOD VARIANT REPEATS

METHOD is cg, bicgstab or gmres, with the preconditioner (none or jacobi) as VARIANT; or direct, with
a SuperLU column ordering as VARIANT. Prints one line of JSON with the median wall time and CPU time,
excluding file input. CPU time is the more reliable of the two on a busy machine.
"""
import json
import sys
import time

import numpy as np
import scipy.sparse as sparse
import scipy.sparse.linalg as linalg


def load(path):
    arrays = np.load(path)
    order = len(arrays["b"])
    matrix = sparse.csr_matrix((arrays["data"], arrays["indices"], arrays["indptr"]), (order, order))
    return matrix, arrays["b"]


def iterative(matrix, b, method, preconditioner):
    iterations = 0

    def count(_):
        nonlocal iterations
        iterations += 1

    started = time.perf_counter()
    order = len(b)
    operator = None
    if preconditioner == "jacobi":
        inverse = 1.0 / matrix.diagonal()
        operator = linalg.LinearOperator((order, order), matvec=lambda r: inverse * r)
    setup_time = time.perf_counter() - started
    extra = {"restart": 50, "callback_type": "pr_norm"} if method == "gmres" else {}
    limit = 400 if method == "gmres" else 20_000
    x, _ = getattr(linalg, method)(
        matrix, b, rtol=1e-8, atol=0.0, maxiter=limit, M=operator, callback=count, **extra
    )
    return x, setup_time, time.perf_counter() - started, iterations


def direct(matrix, b, ordering):
    started = time.perf_counter()
    factors = linalg.splu(matrix.tocsc(), permc_spec=ordering)
    setup_time = time.perf_counter() - started
    x = factors.solve(b)
    return x, setup_time, time.perf_counter() - started, 1


def run(matrix, b, method, variant):
    return direct(matrix, b, variant) if method == "direct" else iterative(matrix, b, method, variant)


def main():
    path, method, variant, repeats = sys.argv[1:5]
    # Trigger lazy imports with an untimed solve.
    run(sparse.identity(10, format="csr") * 2.0, np.ones(10), method, variant)
    matrix, b = load(path)
    runs, cpu_times = [], []
    for _ in range(int(repeats)):
        started = time.process_time()
        runs.append(run(matrix, b, method, variant))
        cpu_times.append(time.process_time() - started)
    x, _, _, iterations = runs[-1]
    print(
        json.dumps(
            {
                "wall_seconds": float(np.median([elapsed for _, _, elapsed, _ in runs])),
                "cpu_seconds": float(np.median(cpu_times)),
                "setup_seconds": float(np.median([setup_time for _, setup_time, _, _ in runs])),
                "iterations": iterations,
                "relative_residual": float(np.linalg.norm(b - matrix @ x) / np.linalg.norm(b)),
            }
        )
    )


main()
