"""Fuzzes update sequences of `weir.live`, `weir.network` and `weir.pagerank`, and checks their error bounds.

A model applies each update to weir and to its own copy of the problem, which it solves in extended precision.
It has three methods: `update` makes one random change, `read` returns weir's values with their bounds, and
`reference` returns its own solution. A choice that is listed several times is drawn more often.

To reproduce a failure, call `run_sequence` with the model and the seed.
"""

from dataclasses import dataclass
from itertools import count
from typing import Any, NamedTuple

import numpy as np
import pytest
from scipy import sparse
from scipy.sparse import csgraph, linalg

import weir
from test_sequences import FAMILIES, Rng
from textbook import heat_step, laplacian, markov_chain

pytestmark = [pytest.mark.system, pytest.mark.filterwarnings("ignore::weir.WeirWarning")]

STEPS = 25
WELL_CONDITIONED = 1e9
MAX_REFERENCE_CONDITION = 1e13
EXTENDED_ROUNDING = 1e-18
"""About 10 times the machine epsilon of the 80-bit format."""


class Reference(NamedTuple):
    """A solution in extended precision, an estimate of its largest error, and the Skeel condition number."""

    x: np.ndarray
    uncertainty: float
    condition: float


class Reading(NamedTuple):
    """Values and their error bounds. The exact values are ``selection @ x``."""

    quantity: str
    kind: str
    values: Any
    bounds: Any
    selection: Any


class Check(NamedTuple):
    """The `error_ratio` of one reading."""

    location: str
    quantity: str
    kind: str
    ratio: float


def solve_reference(outer: Any, inner: Any, b: np.ndarray) -> Reference | None:
    """Solve ``outer @ inner @ x = b`` by iterative refinement. Return None if the system is nearly singular.

    Residuals use the two factors, so rounding their product does not change the solution.
    """
    A = sparse.csc_array(outer @ inner, dtype=float)
    try:
        lu = linalg.splu(A)
    except RuntimeError:
        return None

    signs = np.random.default_rng(0).choice([-1, 1], len(b))

    def amplified(sizes: np.ndarray) -> float:
        """Estimate the largest entry of ``|A⁻¹| sizes``."""
        return float(abs(lu.solve(np.c_[sizes, signs * sizes].astype(float))).max())

    skeel_condition = amplified(abs(A).sum(axis=1))
    if not skeel_condition < MAX_REFERENCE_CONDITION:
        return None

    x = np.zeros(len(b), np.longdouble)
    for _ in range(4):
        correction = lu.solve((b - outer @ (inner @ x)).astype(float))
        x += correction
    rounding = EXTENDED_ROUNDING * (amplified(abs(outer) @ abs(inner @ x) + abs(b)) + abs(x).max())
    return Reference(x, float(2 * abs(correction).max() + rounding), skeel_condition)


def error_ratio(reading: Reading, reference: Reference) -> float:
    """Return the largest ratio of an error to its bound, after subtracting the uncertainty of the reference."""
    uncertainties = reference.uncertainty * abs(reading.selection).sum(axis=1)
    errors = abs(reading.values - reading.selection @ reference.x) - uncertainties
    return float((errors / np.maximum(reading.bounds, 1e-300)).max())


def identity(n: int) -> Any:
    return sparse.eye_array(n, format="csr")


def pick(rng: Rng, items: Any) -> Any:
    return list(items)[rng.integers(len(items))]


def random_options(rng: Rng, methods: list[str]) -> dict[str, Any]:
    return {
        "method": pick(rng, 6 * ["hybrid"] + methods),
        "tolerance": pick(rng, [1e-5, 1e-8, 1e-8, 1e-12]),
        "update_tolerance": pick(rng, [0, 1e-4, 1e-4]),
    }


def random_matrix(rng: Rng) -> Any:
    match rng.integers(8):
        case 0:
            return laplacian(2, "dirichlet", rng.integers(900, 2500))
        case 1:
            return heat_step(2, 10 ** rng.uniform(0, 4), rng.integers(50, 700))
        case 2:
            return markov_chain(1 - 10 ** rng.uniform(-5, -1), rng.random() < 0.5, 700, rng)
        case _:
            return sparse.csr_array(pick(rng, FAMILIES.values())(rng), dtype=float)


class LiveModel:
    """A general sparse system whose entries, pattern and right-hand side change."""

    def __init__(self, rng: Rng) -> None:
        self.rng = rng
        self.original = random_matrix(rng)
        self.n = self.original.shape[0]
        self.A = self.original.tolil()
        if rng.random() < 0.6:
            self.b = rng.normal(size=self.n)
        else:
            self.b = np.eye(1, self.n, rng.integers(self.n))[0]
        self.options = random_options(rng, ["direct", "gmres", "bicgstab"])
        self.system = weir.live(self.A.tocsr(), self.b.copy(), **self.options)

    def set_entries(self, rows: list[int], cols: list[int], values: Any) -> None:
        self.A[rows, cols] = values
        self.system.set((rows, cols), values)

    def update(self) -> None:
        rng = self.rng
        row = pick(rng, range(self.n))
        col = int(pick(rng, self.original[[row]].indices))
        factor = pick(rng, [0, -1, 2, 0.9, 10 ** rng.uniform(-9, 9)])

        match pick(rng, ["cost", "cost", "entry", "entry", "edge", "edge", "fill", "restore", "b", "A", "reset"]):
            case "cost":
                self.b[row] = factor * self.b[row] + rng.normal() * 10 ** rng.uniform(-12, 3)
                self.system.set(row, self.b[row])
            case "edge" if row != col:
                rows = [row, col, row, col]
                cols = [row, col, col, row]
                changes = (1 - factor) * self.A[row, col] * np.array([1, 1, -1, -1])
                self.set_entries(rows, cols, self.A[rows, cols].toarray().ravel() + changes)
            case "entry" | "edge":
                self.set_entries([row], [col], [factor * self.A[row, col]])
            case "fill":
                self.set_entries([row], [pick(rng, range(self.n))], [rng.normal() / 4])
            case "restore":
                self.set_entries([row], [col], [self.original[row, col]])
            case "b":
                self.b = self.b * pick(rng, [1, 10 ** rng.uniform(-6, 6)]) + 1e-6 * rng.normal(size=self.n)
                self.system.update(b=self.b.copy())
            case "A" | "reset" as change:
                A = self.A.tocsr() if change == "A" else self.original.copy()
                A.data *= rng.lognormal(0, pick(rng, [0, 1e-6, 0.01]), A.nnz)
                self.A = A.tolil()
                self.system.update(A)

    def reference(self) -> Reference | None:
        return solve_reference(self.A.tocsr(), identity(self.n), self.b)

    def read(self) -> list[Reading]:
        readings = []
        # An entry is read before `x`, so that it cannot come from the cached solution.
        if self.rng.random() < 0.25:
            rows = self.rng.integers(self.n, size=1)
            entry = self.system.entries(rows)
            kind = entry.error_bound_kinds[0]
            readings.append(Reading("entry", kind, entry.values, entry.error_bounds, identity(self.n)[rows]))
        x = self.system.x
        readings.append(Reading("x", self.system.error_bound_kind, x, self.system.error_bound, identity(self.n)))
        return [] if self.system.undetermined else readings


@dataclass
class Edge:
    source: str
    target: str | None
    weight: float


class NetworkModel:
    """A grounded network whose nodes and edges change. The weights span 1, 4 or 12 orders of magnitude."""

    def __init__(self, rng: Rng) -> None:
        self.rng = rng
        self.orders = pick(rng, [1, 4, 12, 12])
        self.names = map("item{}".format, count())

        n = pick(rng, [6, 6, 40, 40, 40, 40, 150, 150, 150, 700])
        self.injections = {f"node{index}": rng.normal() for index in range(n)}
        self.edges = {"ground": Edge("node0", None, self.random_weight())}
        for source in [*range(1, n), *rng.integers(1, n, n)]:
            target = max(0, source - rng.integers(1, 20))
            self.edges[next(self.names)] = Edge(f"node{source}", f"node{target}", self.random_weight())

        self.options = random_options(rng, ["direct", "gmres", "bicgstab", "cg", "cg", "cg"])
        self.system = weir.network(
            [edge.source for edge in self.edges.values()],
            [edge.target for edge in self.edges.values()],
            [edge.weight for edge in self.edges.values()],
            list(self.injections.values()),
            labels=list(self.injections),
            edge_names=list(self.edges),
            **self.options,
        )

    def random_weight(self) -> float:
        return 10 ** (self.orders * self.rng.uniform(-0.5, 0.5))

    def connect(self, source: str, target: str | None) -> None:
        name = next(self.names)
        self.edges[name] = Edge(source, target, self.random_weight())
        self.system.add_edge(source, target, self.edges[name].weight, name=name)

    def reconnect_islands(self) -> None:
        incidence = abs(self.incidence()[self.weights() > 0])
        _, components = csgraph.connected_components(incidence.T @ incidence)
        _, first_nodes = np.unique(components, return_index=True)
        for index in first_nodes[1:]:
            self.connect(list(self.injections)[index], "node0")

    def update(self) -> None:
        rng = self.rng
        node = pick(rng, self.injections)
        name = pick(rng, self.edges)

        match pick(rng, ["injection", "weight", "weight", "add edge", "add edge", "cut", "add node", "drop", "repair"]):
            case "injection":
                self.injections[node] = rng.normal() * 10 ** rng.uniform(-6, 3)
                self.system.set(node, self.injections[node])
            case "weight":
                self.edges[name].weight = self.random_weight() if name == "ground" or rng.random() < 0.9 else 0.0
                self.system.set_edge(name, weight=self.edges[name].weight)
            case "add edge":
                other = pick(rng, self.injections)
                self.connect(node, other if other != node and rng.random() < 0.8 else None)
            case "cut" if name != "ground":
                del self.edges[name]
                self.system.remove_edge(name)
            case "add node":
                label = next(self.names)
                self.injections[label] = rng.normal()
                self.system.add_node(label, self.injections[label])
                self.connect(label, node)
            case "drop" if node != "node0":
                del self.injections[node]
                self.edges = {key: edge for key, edge in self.edges.items() if node not in (edge.source, edge.target)}
                self.system.remove_node(node)
            case "repair":
                self.reconnect_islands()

    def weights(self) -> np.ndarray:
        return np.array([edge.weight for edge in self.edges.values()])

    def incidence(self) -> Any:
        positions = {node: index for index, node in enumerate([*self.injections, None])}
        sources = [positions[edge.source] for edge in self.edges.values()]
        targets = [positions[edge.target] for edge in self.edges.values()]
        nodes = sparse.eye_array(len(positions), len(self.injections), format="csr")
        return nodes[sources] - nodes[targets]

    def reference(self) -> Reference | None:
        """Solve for the exact weights: the residual sums the flows, whereas the diagonal of ``A`` is rounded."""
        incidence = self.incidence()
        b = np.array(list(self.injections.values()))
        return solve_reference(incidence.T @ sparse.diags_array(self.weights()), incidence, b)

    def read(self) -> list[Reading]:
        by_label = dict(zip(self.system.labels, self.system.x))
        if self.system.undetermined:
            return []
        x = [by_label[node] for node in self.injections]
        readings = [Reading("x", self.system.error_bound_kind, x, self.system.error_bound, identity(len(x)))]

        flow_matrix = sparse.diags_array(self.weights()) @ self.incidence()
        flows = list(self.system.outputs[list(self.edges)].values())
        for kind in sorted({flow.error_bound_kind for flow in flows} - {"none"}):
            rows = [row for row, flow in enumerate(flows) if flow.error_bound_kind == kind]
            values = [flows[row].value for row in rows]
            bounds = [flows[row].error_bound for row in rows]
            readings.append(Reading("flows", kind, values, bounds, flow_matrix[rows]))
        return readings


class PageRankModel:
    """A weighted directed graph whose nodes and edges change. Node 0 is never removed."""

    def __init__(self, rng: Rng) -> None:
        self.rng = rng
        self.orders = pick(rng, [0, 4, 24])
        self.n = pick(rng, [3, 3, 30, 30, 30, 30, 150, 150, 150, 700])
        self.edges = {(node, (node + 1) % self.n): 1.0 for node in range(0, self.n, pick(rng, [1, 2]))}
        for source, target in rng.integers(self.n, size=(rng.integers(4 * self.n), 2)).tolist():
            self.edges[source, target] = self.random_weight()
        self.nodes = {node for edge in self.edges for node in edge}
        self.options = {
            "alpha": pick(rng, [0, 0.5, 0.85, 0.85, 0.99, 0.99999]),
            "tol": pick(rng, [1e-6, 1e-12]),
            "personalization": self.random_distribution(),
            "dangling": self.random_distribution(),
        }
        rows = [(*edge, weight) for edge, weight in self.edges.items()]
        self.ranks = weir.pagerank(rows, repeated="replace", **self.options)

    def random_weight(self) -> float:
        return 10 ** (self.orders * self.rng.uniform(-0.5, 0.5)) if self.rng.random() < 0.97 else 0.0

    def random_distribution(self) -> dict[int, float] | None:
        weights = {node: self.random_weight() for node in self.rng.integers(2 * self.n, size=5).tolist()}
        return weights | {0: 1.0} if self.rng.random() < 0.4 else None

    def update(self) -> None:
        node, other = self.rng.integers(self.n + self.n // 10 + 3, size=2).tolist()
        match pick(self.rng, ["add edge", "add edge", "cut", "add node", "drop"]):
            case "add edge":
                self.edges[node, other] = self.random_weight()
                self.nodes |= {node, other}
                self.ranks.add_edge(node, other, self.edges[node, other])
            case "cut" if self.edges:
                edge = pick(self.rng, self.edges)
                del self.edges[edge]
                self.ranks.remove_edge(*edge)
            case "add node" if node not in self.nodes:
                self.nodes.add(node)
                self.ranks.add_node(node)
            case "drop" if node in self.nodes and node != 0:
                self.nodes.remove(node)
                self.edges = {edge: weight for edge, weight in self.edges.items() if node not in edge}
                self.ranks.remove_node(node)

    def probabilities(self, weights: dict[int, float] | None) -> np.ndarray:
        values = np.array([weights.get(node, 0) if weights else 1 for node in sorted(self.nodes)], np.longdouble)
        return values / values.sum()

    def reference(self) -> Reference | None:
        """Solve for the ranks, followed by the total rank of the dangling nodes."""
        nodes = sorted(self.nodes)
        n = len(nodes)

        sources, targets = np.searchsorted(nodes, list(self.edges)).reshape(-1, 2).T
        links = sparse.csr_array((np.array(list(self.edges.values()), np.longdouble), (targets, sources)), (n, n))
        totals = links.sum(axis=0)
        transitions = links @ sparse.diags_array(1 / np.where(totals > 0, totals, 1))

        alpha = np.longdouble(self.options["alpha"])
        dangling = self.probabilities(self.options["dangling"] or self.options["personalization"])
        is_dangling = sparse.csr_array([totals == 0])
        steps = sparse.block_array([[alpha * transitions, alpha * dangling[:, None]], [is_dangling, None]])
        b = np.r_[(1 - alpha) * self.probabilities(self.options["personalization"]), 0]
        return solve_reference(identity(n + 1) - steps, identity(n + 1), b)

    def read(self) -> list[Reading]:
        ranks = [self.ranks[node] for node in sorted(self.nodes)]
        return [Reading("x", "proven", ranks, self.ranks.error_bound, identity(len(ranks) + 1)[:-1])]


def run_sequence(model_type: Any, seed: int) -> list[Check]:
    """Compare the bounds with the true errors after each step, and require well-conditioned systems to be solved."""
    rng = np.random.default_rng(seed)
    model = model_type(rng)
    # A fixed iterative method may fail on any system.
    must_converge = model.options.get("method", "hybrid") in ("hybrid", "direct")

    checks = []
    for step in range(STEPS):
        location = f"seed {seed}, step {step}"
        try:
            updates = pick(rng, [1, 1, 1, 4]) if step > 0 else 0
            for _ in range(updates):
                model.update()
            readings = model.read()
        except weir.errors.SolveError:
            readings = []
        except Exception as error:
            raise AssertionError(f"{location}: {error!r}") from error

        reference = model.reference()
        if reference is None:
            continue
        if must_converge and reference.condition < WELL_CONDITIONED:
            assert readings, f"{location}: not solved at condition number {reference.condition:.1e}, {model.options}"
        for reading in readings:
            checks.append(Check(location, reading.quantity, reading.kind, error_ratio(reading, reference)))
    return checks


def exceeding(checks: list[Check], limit: float) -> list[str]:
    """Describe the checks whose ratio is above `limit` or is NaN."""
    return [
        f"{check.location}: the error of {check.quantity} is {check.ratio:.3g} times its {check.kind} bound"
        for check in checks
        if not check.ratio <= limit
    ]


@pytest.mark.parametrize(
    ("model_type", "seeds", "min_proven", "min_estimated"),
    [(LiveModel, 70, 300, 500), (NetworkModel, 90, 1000, 100), (PageRankModel, 40, 900, 0)],
    ids=["live", "network", "pagerank"],
)
def test_bounds_hold_under_random_updates(model_type: Any, seeds: int, min_proven: int, min_estimated: int) -> None:
    assert np.finfo(np.longdouble).eps < EXTENDED_ROUNDING, "the reference needs an extended-precision np.longdouble"
    checks = [check for seed in range(seeds) for check in run_sequence(model_type, seed)]
    proven = [check for check in checks if check.kind == "proven"]
    estimated = [check for check in checks if check.kind == "estimated"]

    # A proven bound always holds. An estimate may be up to 10 times too small, in 1% of the checks.
    violations = exceeding(proven, 1) + exceeding(estimated, 10)
    assert not violations, "\n".join(violations)
    for quantity in sorted({check.quantity for check in estimated}):
        estimates = [check for check in estimated if check.quantity == quantity]
        too_small = exceeding(estimates, 1)
        assert len(too_small) <= 0.01 * len(estimates), "\n".join(too_small)

    # The sequences must have reached both kinds of bound often enough.
    assert sum(check.quantity == "x" for check in proven) >= min_proven
    assert sum(check.quantity == "x" for check in estimated) >= min_estimated
