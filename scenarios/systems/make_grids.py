#!/usr/bin/env python3
"""Generates the power grid systems in this directory: DC power flow B' θ = P without the slack bus.

    pip install pandapower==3.5.6 numpy==2.4.6 scipy==1.17.1
    python3 make_grids.py                   # writes NAME.mtx and NAME_b.mtx, and prints their properties
    python3 make_grids.py others DIRECTORY  # two more grids, which may not be redistributed

B' is the per-unit bus susceptance matrix of pandapower's DC power flow. P is the power injections,
minus the phase shifter and shunt terms, plus the contribution of the slack bus's fixed angle. The
solution θ is the bus voltage angles in radians. Each system is solved with SciPy and checked against
the angles that pandapower computes.
"""
import os
import sys

import numpy as np
import pandapower
import pandapower.networks as networks
import scipy
import scipy.sparse as sparse
import scipy.sparse.linalg as linalg
from pandapower.pypower.idx_bus import GS, VA
from pandapower.pypower.makeSbus import makeSbus

HERE = os.path.dirname(os.path.abspath(__file__))
GRIDS = {
    "ieee118": "case118",
    "case300": "case300",
    "case1354pegase": "case1354pegase",
    "case2869pegase": "case2869pegase",
    "case6470rte": "case6470rte",
    "case6515rte": "case6515rte",
    "case9241pegase": "case9241pegase",
}
NON_REDISTRIBUTABLE_GRIDS = {"case3120sp": "case3120sp", "gbnetwork": "GBnetwork"}


def build_system(case):
    """Returns the matrix, the right-hand side and pandapower's angles, without the slack bus."""
    net = getattr(networks, case)()
    pandapower.rundcpp(net)
    internal = net._ppc["internal"]
    bus, gen, base_mva = internal["bus"], internal["gen"], internal["baseMVA"]
    susceptance = internal["Bbus"].real.tocsr()
    slack = internal["ref"]
    non_slack = np.setdiff1d(np.arange(susceptance.shape[0]), slack)
    injected = np.real(makeSbus(base_mva, bus, gen)) - bus[:, GS] / base_mva - internal["Pbusinj"]
    angles = np.deg2rad(bus[:, VA])
    rhs = injected[non_slack] - susceptance[non_slack][:, slack] @ angles[slack]
    matrix = susceptance[non_slack][:, non_slack].tocsr()
    matrix.sort_indices()
    return matrix, rhs, angles[non_slack]


def count_negative_eigenvalues(matrix):
    """Counts the negative pivots of a dense LDLᵀ factorization (Sylvester's law of inertia)."""
    _, blocks, _ = scipy.linalg.ldl(matrix.toarray(), lower=True, overwrite_a=True, check_finite=False)
    negative, row = 0, 0
    while row < blocks.shape[0]:
        if row + 1 < blocks.shape[0] and blocks[row + 1, row] != 0.0:
            negative += int((np.linalg.eigvalsh(blocks[row:row + 2, row:row + 2]) < 0).sum())
            row += 2
        else:
            negative += int(blocks[row, row] < 0)
            row += 1
    return negative


def format_number(value):
    """Returns the shortest decimal representation that round-trips."""
    text = repr(float(value))
    return text[:-2] if text.endswith(".0") else text


def write(directory, name, case, matrix, rhs):
    symmetric = (matrix != matrix.T).nnz == 0
    coo = (sparse.tril(matrix) if symmetric else matrix).tocsr().tocoo()
    comment = f"% {case} of pandapower {pandapower.__version__}: DC power flow, slack bus removed. See README.md.\n"
    with open(os.path.join(directory, f"{name}.mtx"), "w") as out:
        out.write(f"%%MatrixMarket matrix coordinate real {'symmetric' if symmetric else 'general'}\n{comment}")
        out.write(f"{matrix.shape[0]} {matrix.shape[1]} {coo.nnz}\n")
        for row, col, value in zip(coo.row, coo.col, coo.data):
            out.write(f"{row + 1} {col + 1} {format_number(value)}\n")
    with open(os.path.join(directory, f"{name}_b.mtx"), "w") as out:
        out.write(f"%%MatrixMarket matrix array real general\n{comment}{rhs.size} 1\n")
        out.writelines(f"{format_number(value)}\n" for value in rhs)
    return symmetric


def main():
    grids, directory = (NON_REDISTRIBUTABLE_GRIDS, sys.argv[2]) if sys.argv[1:2] == ["others"] else (GRIDS, HERE)
    for name, case in grids.items():
        matrix, rhs, angles = build_system(case)
        symmetric = write(directory, name, case, matrix, rhs)
        x = linalg.spsolve(matrix.tocsc(), rhs)
        print(
            f"{name}: n={matrix.shape[0]} nnz={matrix.nnz} exactly symmetric={symmetric}"
            f" negative eigenvalues={count_negative_eigenvalues(matrix)}"
            f" negative diagonals={(matrix.diagonal() < 0).sum()}"
            f" relative residual={np.linalg.norm(rhs - matrix @ x) / np.linalg.norm(rhs):.1e}"
            f" largest difference from pandapower's angles={np.abs(x - angles).max():.1e} rad",
            flush=True,
        )


if __name__ == "__main__":
    main()
