"""The N-1 limits of a what-if query, which replace the normal limits in each case that has an outage."""

from __future__ import annotations

from functools import cached_property
from typing import NamedTuple

import numpy as np

from weir._arrays import Array, Vector
from weir._grid.table import Flows, Table, difference
from weir._grid.topology import Topology
from weir._live.outputs import Document


class LimitEdits(NamedTuple):
    """Edits of limits: as fields of a case, and as the rows with their new values."""

    document: Document
    changes: tuple[Array, Vector] | None


class ContingencyLimits:
    """The limits from which the cases of `base` start.

    If each outage edited all limits, a screening would send m² numbers for m branches. The cases therefore run on a
    copy of the network that has the N-1 limits already. A flow that is between its two limits in the base case keeps
    the normal one there, because the solver compares each case with the violations of the base case.

    Attributes
    ----------
    differ : bool
        Whether any N-1 limit differs from the normal one.
    table : Table
        The network on which the cases run.
    """

    def __init__(self, base: Topology) -> None:
        edges = base.state.devices.edges
        self._base = base
        self.differ = bool((edges.contingency_share != edges.share).any())
        self.table = base.table

        if self.differ:
            flows = Flows(base.table).all([{}])[:, 0]
            normal = base.table.limits
            contingency = base.contingency_table().limits
            is_between = _is_outside(flows, normal) != _is_outside(flows, contingency)
            self.table = base.table._replace(limits=np.where(is_between, normal, contingency))

    def changes(self, case: Table) -> tuple[Array, Vector] | None:
        """Return the rows and the values of the limits in which a `case` differs from `table`, if any."""
        rows = np.flatnonzero((case.limits != self.table.limits).any(0))
        return (rows, case.limits[:, rows]) if len(rows) else None

    @cached_property
    def after_outage(self) -> LimitEdits:
        return self._edits(self._base.contingency_table())

    @cached_property
    def without_outage(self) -> LimitEdits:
        return self._edits(self._base.table)

    def _edits(self, case: Table) -> LimitEdits:
        return LimitEdits(difference(self.table, case), self.changes(case)) if self.differ else LimitEdits({}, None)


def _is_outside(flows: Vector, limits: Vector) -> Array:
    low, high = limits
    return np.asarray((flows < low) | (flows > high))
