#!/usr/bin/env python3
"""Generates the power grid systems in this directory: DC power flow B' θ = P without the slack bus.

    pip install pandapower==3.5.6 numpy==2.4.6 scipy==1.17.1
    python3 make_grids.py                   # writes NAME.mtx, NAME_b.mtx and NAME.json, and prints their properties
    python3 make_grids.py others DIRECTORY  # two more grids, which may not be redistributed

B' is the per-unit bus susceptance matrix of pandapower's DC power flow. P is the power injections,
minus the phase shifter and shunt terms, plus the contribution of the slack bus's fixed angle. The
solution θ is the bus voltage angles in radians. Each system is solved with SciPy and checked against
the angles that pandapower computes.

NAME.json is the same grid as a network in MW, whose flows are checked against pandapower's.
"""

import json
import os
import sys

import numpy as np
import pandapower
import pandapower.networks as networks
import scipy
import scipy.sparse as sparse
import scipy.sparse.linalg as linalg
from pandapower.pypower.idx_brch import BR_X, F_BUS, PF, RATE_A, SHIFT, T_BUS, TAP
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
NETWORKS = ["ieee118", "case9241pegase"]
# The limits in MW that a grid without ratings gets, and their least ratio to the base flow.
LIMIT_CLASSES, LIMIT_MARGIN = np.array([100, 175, 250, 400, 600]), 1.25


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


def branch_limits(net, branch):
    """Returns the limit of each branch in MW, or None if it has no rating."""
    if np.allclose(branch[:, RATE_A], 9900):
        # MATPOWER's placeholder for "unlimited".
        return LIMIT_CLASSES[np.searchsorted(LIMIT_CLASSES, LIMIT_MARGIN * np.abs(branch[:, PF]))].tolist()
    # pandapower's placeholders.
    is_unrated = np.concatenate([net.line.max_i_ka == 99999, np.isclose(net.trafo.sn_mva, 99.999, rtol=1e-9)])
    return [None if unrated else round(rating) for rating, unrated in zip(branch[:, RATE_A], is_unrated)]


def build_network(case):
    """Returns a request that creates the grid as a network, and pandapower's flows. The slack bus is the ground."""
    net = getattr(networks, case)()
    pandapower.rundcpp(net)
    internal = net._ppc["internal"]
    bus, branch, base_mva, (slack,) = internal["bus"], internal["branch"].real, internal["baseMVA"], internal["ref"]
    weight = base_mva / (branch[:, BR_X] * np.where(branch[:, TAP], branch[:, TAP], 1))
    injected = base_mva * np.real(makeSbus(base_mva, bus, internal["gen"])) - bus[:, GS]

    def rounded(values):
        return [json.loads(f"{value + 0.0:.10g}") for value in values]

    def unknowns(column):
        return [None if end == slack else int(end - (end > slack)) for end in branch[:, column]]

    edges = {
        "name": [f"L{k + 1}" for k in range(len(net.line))] + [f"T{k + 1}" for k in range(len(net.trafo))],
        "from": unknowns(F_BUS),
        "to": unknowns(T_BUS),
        "weight": rounded(weight),
        "offset": rounded(-weight * np.deg2rad(branch[:, SHIFT])),
        "limit": branch_limits(net, branch),
    }
    labels = [f"bus{name}" for name in np.delete(net.bus.name.to_numpy(), slack)]
    return {"labels": labels, "vector": rounded(np.delete(injected, slack)), "edges": edges}, branch[:, PF]


def network_flows(request):
    """Solves the network of a request with SciPy, and returns the flow in each edge."""
    edges, order = request["edges"], len(request["vector"])
    at_from, at_to = ([order if end is None else end for end in edges[side]] for side in ("from", "to"))
    identity = sparse.eye_array(order + 1, order, format="csr")
    incidence = identity[at_from] - identity[at_to]
    weighted, offset = sparse.diags_array(np.array(edges["weight"], float)) @ incidence, np.array(edges["offset"])
    return (
        weighted @ linalg.spsolve((incidence.T @ weighted).tocsc(), request["vector"] - incidence.T @ offset) + offset
    )


def write_network(directory, name, case):
    request, expected = build_network(case)
    with open(os.path.join(directory, f"{name}.json"), "w") as out:
        out.write(json.dumps(request, separators=(",", ":")) + "\n")
    flows, limits = network_flows(request), np.array(request["edges"]["limit"], float)
    print(
        f"{name}.json: edges={flows.size} with limits={np.isfinite(limits).sum()}"
        f" overloaded={(np.abs(flows) > limits).sum()}"
        f" largest difference from pandapower's flows={np.abs(flows - expected).max():.1e} MW"
    )


def count_negative_eigenvalues(matrix):
    """Counts the negative pivots of a dense LDLᵀ factorization (Sylvester's law of inertia)."""
    _, blocks, _ = scipy.linalg.ldl(matrix.toarray(), lower=True, overwrite_a=True, check_finite=False)
    negative, row = 0, 0
    while row < blocks.shape[0]:
        if row + 1 < blocks.shape[0] and blocks[row + 1, row] != 0.0:
            negative += int((np.linalg.eigvalsh(blocks[row : row + 2, row : row + 2]) < 0).sum())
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
        if name in NETWORKS:
            write_network(directory, name, case)


if __name__ == "__main__":
    main()
