#!/usr/bin/env python3
"""Times another library on one system: a cold solve, then a warm start after each update of b.

    updates.py LIBRARY METHOD PRECONDITIONER SYSTEM.csr SECONDS [UPDATES ...]

LIBRARY is petsc, scipy, pyamg or pardiso. For PETSc, METHOD and PRECONDITIONER are the KSP and PC
types. SECONDS is the time budget for each UPDATES file. The input files are binary:

    SYSTEM.csr  u64 n, u64 nonzeros, u32 row pointers, u32 column indices, f64 values, f64 b
    UPDATES     u64 updates, u64 edits per update, u32 rows, f64 new values of b

After each update, the system is solved from the previous x until the true residual satisfies
‖b − A x‖₂ ≤ 1e-8 ‖b‖₂. That check is not timed. Prints one line of JSON with CPU times in seconds.
"""
import glob
import json
import sys
import time

for directory in glob.glob("/usr/lib/petscdir/petsc*/*-real/lib/python3/dist-packages"):
    sys.path.insert(0, directory)

import numpy as np  # noqa: E402

TOLERANCE = 1e-8
MIN_UPDATES = 3
MAX_COLD_SOLVES = 3
COLD_BUDGET_SECONDS = 20.0


def read_system(path):
    with open(path, "rb") as file:
        order, entries = (int(value) for value in np.fromfile(file, np.uint64, 2))
        pointers = np.fromfile(file, np.uint32, order + 1).astype(np.int32)
        columns = np.fromfile(file, np.uint32, entries).astype(np.int32)
        return pointers, columns, np.fromfile(file, np.float64, entries), np.fromfile(file, np.float64, order)


def read_updates(path):
    with open(path, "rb") as file:
        update_count, count = (int(value) for value in np.fromfile(file, np.uint64, 2))
        rows = np.fromfile(file, np.uint32, update_count * count).reshape(update_count, count)
        return rows, np.fromfile(file, np.float64, update_count * count).reshape(update_count, count)


class Petsc:
    """PETSc, configured to test convergence on the unpreconditioned residual."""

    def __init__(self, method, preconditioner, arrays):
        import petsc4py

        petsc4py.init(["updates"])
        from petsc4py import PETSc

        self.petsc = PETSc
        pointers, columns, values, b = arrays
        self.method, self.preconditioner, order = method, preconditioner, len(b)
        self.matrix = PETSc.Mat().createAIJ(size=(order, order), csr=(pointers, columns, values))
        self.matrix.assemble()
        if method == "cg":
            self.matrix.setOption(PETSc.Mat.Option.SPD, True)
        self.solution_vector = PETSc.Vec().createWithArray(np.zeros(order))
        self.b_vector = PETSc.Vec().createWithArray(np.zeros(order))

    def setup(self):
        self.ksp = self.petsc.KSP().create()
        self.ksp.setOperators(self.matrix)
        self.ksp.setType(self.method)
        self.ksp.getPC().setType(self.preconditioner)
        if self.method in ("gmres", "bcgs"):
            self.ksp.setPCSide(self.petsc.PC.Side.RIGHT)
        elif self.method != "preonly":
            self.ksp.setNormType(self.petsc.KSP.NormType.UNPRECONDITIONED)
        self.ksp.setInitialGuessNonzero(True)
        self.ksp.setUp()

    def solve(self, b, x, threshold):
        """Updates x in place and returns the number of iterations."""
        self.ksp.setTolerances(rtol=1e-300, atol=threshold, max_it=20_000)
        self.b_vector.placeArray(b)
        self.solution_vector.placeArray(x)
        self.ksp.solve(self.b_vector, self.solution_vector)
        self.b_vector.resetArray()
        self.solution_vector.resetArray()
        return self.ksp.getIterationNumber()

    def residual(self, b, x):
        self.b_vector.placeArray(x)
        product = self.matrix.createVecLeft()
        self.matrix.mult(self.b_vector, product)
        self.b_vector.resetArray()
        return float(np.linalg.norm(b - product.getArray()))


class Scipy:
    """SciPy's Krylov methods with a Jacobi preconditioner."""

    def __init__(self, method, preconditioner, arrays):
        import scipy.sparse as sparse
        import scipy.sparse.linalg as linalg

        pointers, columns, values, b = arrays
        self.linalg, self.method = linalg, method
        self.matrix = sparse.csr_matrix((values, columns, pointers), (len(b), len(b)))

    def setup(self):
        inverse = 1.0 / self.matrix.diagonal()
        order = len(inverse)
        self.operator = self.linalg.LinearOperator((order, order), matvec=lambda r: inverse * r)

    def solve(self, b, x, threshold):
        iterations = 0

        def count(_):
            nonlocal iterations
            iterations += 1

        method = getattr(self.linalg, self.method)
        x[:], _ = method(
            self.matrix, b, x0=x, rtol=0.0, atol=threshold, maxiter=20_000, M=self.operator, callback=count
        )
        return iterations

    def residual(self, b, x):
        return float(np.linalg.norm(b - self.matrix @ x))


class Pyamg(Scipy):
    """A Krylov method preconditioned with smoothed aggregation (sa) or Ruge-Stüben (rs) multigrid."""

    def __init__(self, method, preconditioner, arrays):
        super().__init__(method, preconditioner, arrays)
        self.kind = preconditioner

    def setup(self):
        import pyamg

        if self.kind == "rs":
            self.levels = pyamg.ruge_stuben_solver(self.matrix, max_coarse=500)
        else:
            symmetry = "symmetric" if self.method == "cg" else "nonsymmetric"
            self.levels = pyamg.smoothed_aggregation_solver(self.matrix, symmetry=symmetry, max_coarse=500)

    def solve(self, b, x, threshold):
        residuals = []
        tolerance = threshold / np.linalg.norm(b)
        x[:] = self.levels.solve(b, x0=x, tol=tolerance, accel=self.method, residuals=residuals, maxiter=300)
        return len(residuals) - 1


class Pardiso(Scipy):
    """MKL PARDISO: one factorization, then a full solve for each update."""

    def setup(self):
        import pypardiso

        self.solver = pypardiso.PyPardisoSolver(mtype=11)
        self.solver.factorize(self.matrix)

    def solve(self, b, x, threshold):
        x[:] = self.solver.solve(self.matrix, b)
        return 1


class TimedSolver:
    """Times a solve, tightening the library's tolerance until the true residual meets TOLERANCE."""

    def __init__(self, peer):
        self.peer, self.tolerance_scale = peer, 1.0

    def solve(self, b, x):
        threshold = TOLERANCE * float(np.linalg.norm(b))
        while True:
            candidate = x.copy()
            started = time.process_time()
            iterations = self.peer.solve(b, candidate, self.tolerance_scale * threshold)
            elapsed = time.process_time() - started
            residual = self.peer.residual(b, candidate)
            if residual <= threshold:
                x[:] = candidate
                return elapsed, iterations, residual / threshold * TOLERANCE
            if self.tolerance_scale < 1e-3:
                raise RuntimeError(f"did not converge: the residual is {residual / threshold:.3g} times the tolerance")
            self.tolerance_scale *= 0.7


def time_updates(timed, b, x, path, seconds):
    rows, values = read_updates(path)
    b, x = b.copy(), x.copy()
    times, iterations, loop_started = [], [], time.process_time()
    for edited_rows, new_values in zip(rows, values):
        b[edited_rows] = new_values
        elapsed, steps, _ = timed.solve(b, x)
        times.append(elapsed)
        iterations.append(steps)
        if time.process_time() - loop_started > seconds and len(times) >= MIN_UPDATES:
            break
    return {"edits": rows.shape[1], "seconds": times, "iterations": float(np.mean(iterations))}


def main():
    library, method, preconditioner, system, seconds, *update_files = sys.argv[1:]
    libraries = {"petsc": Petsc, "scipy": Scipy, "pyamg": Pyamg, "pardiso": Pardiso}
    arrays = read_system(system)
    b = arrays[3]
    peer = libraries[library](method, preconditioner, arrays)
    timed = TimedSolver(peer)
    cold, loop_started = [], time.process_time()
    while len(cold) < MAX_COLD_SOLVES and (not cold or time.process_time() - loop_started < COLD_BUDGET_SECONDS):
        started = time.process_time()
        peer.setup()
        setup_time = time.process_time() - started
        x = np.zeros(len(b))
        elapsed, iterations, residual = timed.solve(b, x)
        cold.append(setup_time + elapsed)
    updates = [time_updates(timed, b, x, path, float(seconds)) for path in update_files]
    report = {"cold": cold, "setup": setup_time, "iterations": iterations, "relative_residual": residual}
    print(json.dumps({**report, "updates": updates}))


main()
