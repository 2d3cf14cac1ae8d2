#!/usr/bin/python3
"""Times a single-threaded PETSc solve.

    petsc_solve.py SYSTEM.npz KSP PC REPEATS [PETSc options] [monitor]

Convergence is tested on the true residual, through right preconditioning or the unpreconditioned
norm. Prints one line of JSON with the median wall time and CPU time, excluding file input. CPU time
is the more reliable of the two on a busy machine.
"""
import glob
import json
import sys
import time

import numpy as np

for directory in glob.glob("/usr/lib/petscdir/petsc*/*-real/lib/python3/dist-packages"):
    sys.path.insert(0, directory)
import petsc4py  # noqa: E402

# `monitor` is not a PETSc option. It forces a residual check in every iteration, which SOR otherwise skips.
MONITOR = "monitor" in sys.argv[5:]
petsc4py.init(["petsc_solve"] + [argument for argument in sys.argv[5:] if argument != "monitor"])
from petsc4py import PETSc  # noqa: E402


def create_solver(matrix, ksp_type, pc_type):
    ksp = PETSc.KSP().create()
    ksp.setOperators(matrix)
    ksp.setType(ksp_type)
    ksp.getPC().setType(pc_type)
    if ksp_type in ("gmres", "bcgs"):
        ksp.setPCSide(PETSc.PC.Side.RIGHT)
    elif ksp_type != "preonly":
        ksp.setNormType(PETSc.KSP.NormType.UNPRECONDITIONED)
    ksp.setTolerances(rtol=1e-8, atol=1e-300, max_it=20_000)
    ksp.setFromOptions()
    if MONITOR:
        ksp.setMonitor(lambda ksp, iteration, norm: None)
    return ksp


def main():
    path, ksp_type, pc_type, repeats = sys.argv[1:5]
    arrays = np.load(path)
    rhs = arrays["b"].astype(float)
    order = len(rhs)
    csr = (arrays["indptr"].astype(np.int32), arrays["indices"].astype(np.int32), arrays["data"])
    matrix = PETSc.Mat().createAIJ(size=(order, order), csr=csr)
    matrix.assemble()
    if ksp_type == "cg":
        matrix.setOption(PETSc.Mat.Option.SPD, True)
    if pc_type == "cholesky":
        matrix.setOption(PETSc.Mat.Option.SYMMETRIC, True)
    b = PETSc.Vec().createWithArray(rhs)
    x = b.duplicate()
    setup_times, wall_times, cpu_times = [], [], []
    for _ in range(int(repeats)):
        started, cpu_started = time.perf_counter(), time.process_time()
        ksp = create_solver(matrix, ksp_type, pc_type)
        ksp.setUp()
        setup_times.append(time.perf_counter() - started)
        x.set(0.0)
        ksp.solve(b, x)
        wall_times.append(time.perf_counter() - started)
        cpu_times.append(time.process_time() - cpu_started)
        iterations = ksp.getIterationNumber()
        ksp.destroy()
    residual = b.duplicate()
    matrix.mult(x, residual)
    residual.aypx(-1.0, b)
    print(
        json.dumps(
            {
                "wall_seconds": float(np.median(wall_times)),
                "cpu_seconds": float(np.median(cpu_times)),
                "setup_seconds": float(np.median(setup_times)),
                "iterations": max(iterations, 1),
                "relative_residual": residual.norm() / b.norm(),
            }
        )
    )


main()
