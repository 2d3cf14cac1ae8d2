"""The methods of a live system that deal with labels, edges and outputs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Literal, Protocol

from weir._definition import GROUND_PREFIX, edge_updates, limit_documents, output_documents
from weir._errors import InvalidOption
from weir._names import Id, as_id, as_ids, as_list, as_names, has_labels, reject_mapping, unknown_name
from weir._outputs import (
    Document,
    Edge,
    Output,
    OutputValue,
    OutputValues,
    Sensitivities,
    Watch,
    WatchSource,
    parse_sensitivities,
)
from weir._solve import as_finite_float
from weir._what_if import Case, RawResults, Report, WhatIfResults, as_count, case_documents, report_document


class NetworkBackend(Protocol):
    """The part of a backend that deals with names. The solver, not the caller, checks that they exist."""

    def labels(self) -> list[str] | None: ...

    def edges(self) -> tuple[list[tuple[Any, ...]], list[str] | None]:
        """Return the fields of each :class:`Edge`, with indices as its ends, and the labels."""

    def edit(self, document: Document) -> None:
        """Apply one update, which has either ``edge_updates``, ``outputs`` or ``limits``."""

    def outputs(self, ids: list[Id] | None) -> OutputValues:
        """Solve as far as possible, and return the listed outputs or all of them."""

    def what_if(self, cases: str | list[Document], report: str | Document) -> RawResults: ...

    def sensitivities(self, output: Id, largest: int) -> Document: ...

    def watch(self, names: list[str] | None, dead_band: float) -> WatchSource:
        """Watch the values of the listed outputs, or the states of all limits."""


class Outputs:
    """The current outputs of a live system, as returned by :attr:`Live.outputs`.

    ``outputs[name]`` is an :class:`OutputValue`, and iteration yields the names. Each access is a separate read.
    """

    def __init__(self, system: NetworkMethods) -> None:
        self._system = system

    def __getitem__(self, name: Id) -> OutputValue:
        (value,) = self._system.read_outputs([name]).values()
        return value

    def __iter__(self) -> Iterator[str]:
        return iter(self._system.read_outputs())

    def __repr__(self) -> str:
        return repr(self._system.read_outputs())

    def to_pandas(self) -> Any:
        """Read all outputs, and return them as :meth:`OutputValues.to_pandas` does."""
        return self._system.read_outputs().to_pandas()


class NetworkMethods:
    """A base class of :class:`Live`."""

    _label_positions: dict[str, int] | None = None

    @property
    def _network(self) -> NetworkBackend:
        raise NotImplementedError

    @property
    def labels(self) -> tuple[str, ...] | None:
        """The label of each unknown, or None if there are none. A label can stand wherever an index does."""
        labels = self._network.labels()
        self._label_positions = {label: index for index, label in enumerate(labels or ())}
        return None if labels is None else tuple(labels)

    def _without_labels(self, index: Any) -> Any:
        """Replace the labels in a NumPy-style index with their indices."""
        if isinstance(index, dict):
            reject_mapping(index, "index")
        if not has_labels(index):
            return index
        items, positions = as_list(index), self._label_positions
        if positions is None or any(isinstance(item, str) and item not in positions for item in items):
            positions = {label: position for position, label in enumerate(self.labels or ())}
        try:
            return [positions[item] if isinstance(item, str) else item for item in items]
        except KeyError as error:
            expected = "a label" if positions else "an index, because the system has no labels"
            raise unknown_name(expected, error.args[0], positions) from None

    def set_edge(self, edge: Any, *, weight: Any = None, offset: Any = None) -> None:
        """Change the weight or the offset of edges, in one atomic update.

        Parameters
        ----------
        edge : str, int, or array_like of these
            Names or indices of the edges.
        weight, offset : float or array_like, optional
            New values: one for all edges, or one for each. A weight of 0 takes an edge out of service, including its
            offset. By default the value is unchanged.

        Raises
        ------
        UnknownName, InvalidSystem
            If an edge does not exist, or a value is not finite. Nothing is applied.
        """
        if updates := edge_updates(edge, weight, offset):
            self._network.edit({"edge_updates": updates})

    def read_edges(self) -> dict[str, Edge]:
        """Return the current edges by name. ``pandas.DataFrame(edges.values())`` converts them to a table.

        An edge that is out of service has weight 0, so read its weight before the outage to restore it later.
        """
        rows, labels = self._network.edges()
        nodes: dict[int | None, str] = dict(enumerate(labels or ()))
        return {
            name: Edge(name, nodes.get(source, source), nodes.get(target, target), *numbers)
            for name, source, target, *numbers in rows
            if not name.startswith(GROUND_PREFIX)
        }

    def set_outputs(self, outputs: Iterable[Output]) -> None:
        """Replace all outputs that are not edges. Any real system can have outputs."""
        self._network.edit({"outputs": output_documents(outputs)})

    def set_limits(self, output: Any, *, limit: Any = None, min: Any = None, max: Any = None) -> None:
        """Replace both limits of edges or outputs, in one atomic update.

        Parameters
        ----------
        output : str, int, or array_like of these
            Names or indices of the edges or outputs.
        limit, min, max : float or array_like, optional
            As in :func:`weir.network`. A limit that is not given is removed.
        """
        if ids := as_ids(output, "output"):
            limits = limit_documents(limit, min, max, len(ids))
            self._network.edit({"limits": [{"output": item, **sides} for item, sides in zip(ids, limits)]})

    @property
    def outputs(self) -> Outputs:
        """The flows in the edges and the other outputs, by name. See :meth:`read_outputs`."""
        return Outputs(self)

    def read_outputs(self, names: Any = None) -> OutputValues:
        """Solve the system, and return outputs of one version with their error bounds.

        Unlike :attr:`x`, this works while the system has an island whose injections do not balance. Only the outputs
        that depend on that island are undetermined.

        Parameters
        ----------
        names : str, int, or array_like of these, optional
            The edges and outputs to read. Indices count the edges first. By default all are read.

        Raises
        ------
        UnknownName
            If an output does not exist.
        """
        return self._network.outputs(None if names is None else as_ids(names, "names"))

    def what_if(
        self, cases: Literal["each_edge"] | Case | Iterable[Case], *, report: Report = "limits"
    ) -> WhatIfResults:
        """Evaluate changes without applying them. All cases start from the current version.

        Parameters
        ----------
        cases : "each_edge", Case, or iterable of Case
            ``"each_edge"`` is N-1 screening: the outage of each edge that is in service, named after the edge.
        report : "limits" or dict, optional
            What to return for each case. ``"limits"``, the default, selects the violations that are new, or worse by at
            least 1% of the limit. The others are ``{"outputs": names}``, ``{"outputs": "all"}``, ``{"entries":
            indices}`` for entries of ``x``, and ``{"largest_moves": count}``.

        Returns
        -------
        WhatIfResults
            The result of each case. An invalid case has an ``error``, and does not affect the others.

        Raises
        ------
        UnknownName, InvalidOption
            If the report is invalid.
        ServerError
            If the server's response is incomplete, also after retries.

        Notes
        -----
        Other threads and clients can update the system meanwhile. Screening a DC model of a power grid tells nothing
        about voltages.

        Examples
        --------
        >>> import weir
        >>> grid = weir.network([0, 0], [1, 1], [2, 1], [0, 3], ground=0, limit=[4, 2], edge_names=["L1", "L2"])
        >>> round(grid.what_if("each_edge")["L1"].outputs["L2"].loading, 6)
        1.5
        """
        documents, selection = case_documents(cases), report_document(report)
        raw = self._network.what_if(documents, selection)
        return WhatIfResults(raw, is_each_edge=isinstance(documents, str), is_counted=selection == "limits")

    def sensitivities(self, output: Id, *, largest: int = 10) -> Sensitivities:
        """Compute the derivatives of an output with respect to ``b``, and to the edges or else the entries of ``A``.

        Parameters
        ----------
        output : str or int
            The name or index of an edge or output.
        largest : int, optional
            How many derivatives of each kind to return, by magnitude. Default is 10.
        """
        return parse_sensitivities(self._network.sensitivities(as_id(output, "output"), as_count("largest", largest)))

    def watch(self, names: Any = None, *, dead_band: float = 0.0) -> Watch:
        """Iterate over crossings of limits, or over the values of some outputs, until the system is closed.

        Parameters
        ----------
        names : str or array_like of str, optional
            Outputs whose values to yield, at the start and after every solved version. By default, the first item has
            the outputs that are not ``"within"`` their limits, and may be empty. Each later item has the outputs whose
            state has changed.
        dead_band : float, optional
            A violated output stays violated until it is this far inside its limit, in its own units. Default is 0.
            It cannot be combined with `names`.

        Returns
        -------
        Watch
            An iterator of :class:`OutputValues`. It starts to watch when its first item is requested.

        Notes
        -----
        Versions are skipped if the consumer falls behind, so a brief violation can be missed. In this process, the
        iterator solves the latest version itself, and blocks until another thread makes an update that it reports.
        """
        if as_finite_float("dead_band", dead_band) < 0:
            raise InvalidOption(f"dead_band: expected 0 or more, found {dead_band}", "invalid_request")
        listed = None if names is None else as_names(names, "names")
        if listed == []:
            raise InvalidOption("names: expected at least one", "invalid_request", "omit names to watch all limits")
        if listed and dead_band:
            hint = "a dead band applies to crossings of limits; omit names to watch those"
            raise InvalidOption("expected either names or dead_band, found both", "invalid_request", hint)
        return Watch(self._network.watch(listed, float(dead_band)))
