"""The methods of a live system that deal with labels, edges, inputs and outputs."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, Literal, Protocol, overload

from weir._arrays import Array, DenseLike
from weir._errors import InvalidOption, UnknownName
from weir._live.definition import edge_columns, edge_updates, limit_documents, output_documents
from weir._live.inputs import Input, InputValue, TimeLike, input_documents, input_values, time_field
from weir._live.names import (
    EdgeId,
    EdgeLike,
    EdgesLike,
    EndsLike,
    Id,
    LimitsLike,
    NamesLike,
    aligned,
    as_edge_ids,
    as_list,
    as_names,
    edge_name,
    is_single,
    per_item,
)
from weir._live.outputs import (
    Document,
    Edge,
    Output,
    OutputValue,
    OutputValues,
    Sensitivities,
    Watch,
    WatchSource,
    edge_rows,
    parse_sensitivities,
)
from weir._live.what_if import Case, RawResults, Report, WhatIfResults, as_count, case_documents, report_document
from weir._solve import as_finite_float

if TYPE_CHECKING:
    import pandas  # type: ignore[import, unused-ignore]


class NetworkBackend(Protocol):
    """The part of a backend that deals with names. The solver, not the caller, checks that they exist."""

    def labels(self) -> list[str] | None: ...

    def locate(self, ids: list[Id]) -> Array:
        """Return the positions of unknowns or, if other clients can move them, an array of the `ids` themselves."""

    def fixed_positions(self) -> AbstractContextManager[object]:
        """Return a context in which no node is added or removed."""

    def definition(self) -> Document:
        """Return the ``labels``, ``edges``, ``ground`` and ``inputs`` of the system, as far as it has them."""

    def edit(self, document: Document) -> None:
        """Apply one update, which has the fields of a cost update, or else ``outputs``."""

    def inputs(self) -> list[InputValue]: ...

    def doubtful_inputs(self) -> int: ...

    def superseded_values(self) -> int: ...

    def outputs(self, ids: list[EdgeId] | None) -> OutputValues:
        """Solve, and return the listed outputs or all of them."""

    def what_if(self, cases: str | list[Document], report: str | Document) -> RawResults: ...

    def sensitivities(self, output: EdgeId, largest: int) -> Document: ...

    def watch(self, names: list[str] | None, dead_band: float) -> WatchSource[OutputValues]:
        """Watch the values of the listed outputs, or the states of all limits."""


class Outputs:
    """The current outputs of a live system, as returned by :attr:`Live.outputs`. Iteration yields their names."""

    def __init__(self, system: NetworkMethods) -> None:
        self._system = system

    # A string or a tuple is iterable too, but selects one output.
    @overload
    def __getitem__(self, names: EdgeLike) -> OutputValue: ...  # type: ignore[overload-overlap]

    @overload
    def __getitem__(self, names: Iterable[EdgeLike] | slice) -> OutputValues: ...

    def __getitem__(self, names: EdgesLike | slice) -> OutputValue | OutputValues:
        if isinstance(names, slice) and names == slice(None):
            return self._system._outputs(None)
        values = self._system._outputs(as_edge_ids(names, "names"))
        return next(iter(values.values())) if is_single(names) or isinstance(names, tuple) else values

    def __iter__(self) -> Iterator[str]:
        return iter(self[:])

    def __repr__(self) -> str:
        return repr(self[:])

    def to_pandas(self) -> pandas.DataFrame:
        """Read all outputs, and return them as :meth:`OutputValues.to_pandas` does."""
        return self[:].to_pandas()


class NetworkMethods:
    """A base class of :class:`Live`."""

    @property
    def _network(self) -> NetworkBackend:
        raise NotImplementedError

    @property
    def labels(self) -> tuple[str, ...] | None:
        """The label of each unknown, or None if there are none. A label can stand wherever an index does.

        The label of a vacant position is empty; see :meth:`add_node`.
        """
        labels = self._network.labels()
        return None if labels is None else tuple(labels)

    def add_node(self, label: NamesLike | tuple[Hashable, ...], b: DenseLike = 0.0) -> None:
        """Add nodes to a system with labels, in one atomic update.

        A new node is isolated. Connect it with :meth:`add_edge`, or set its entries of ``A`` if there are no edges.

        Parameters
        ----------
        label : str or array_like of str
            The labels of the new nodes. A tuple is one node of NetworkX.
        b : float or array_like, optional
            Their entries of ``b``. Default is 0.

        Raises
        ------
        InvalidSystem
            If a label is in use. Nothing is applied.

        Notes
        -----
        Other nodes keep their positions. ``x`` can have vacant positions, whose label is empty.

        Examples
        --------
        >>> import weir
        >>> grid = weir.network(["a"], [None], 1, [0], labels=["a"])
        >>> grid.add_node("z", 3)
        >>> grid.add_edge("z", "a")
        >>> round(grid.outputs["z", "a"].value, 6)
        3.0
        """
        labels = as_names(_node(label), "label")
        costs = {"indices": labels, "values": per_item(aligned(b, labels, "b"), len(labels), "b")}
        self._network.edit({"add_nodes": labels, "delta_costs": costs})

    def remove_node(self, label: NamesLike | tuple[Hashable, ...]) -> None:
        """Remove nodes with their edges, or their rows and columns, in one atomic update.

        Parameters
        ----------
        label : str or array_like of str
            The labels of the nodes. Their positions become vacant.

        Raises
        ------
        UnknownName, InvalidSystem
            If a node does not exist, or an input, an output or an agent's report uses it. Nothing is applied.
        """
        self._network.edit({"remove_nodes": as_names(_node(label), "label")})

    def add_edge(
        self,
        from_: EndsLike | tuple[Hashable, ...],
        to: EndsLike | tuple[Hashable, ...],
        weight: DenseLike = 1.0,
        *,
        name: NamesLike | None = None,
        shift: DenseLike = 0.0,
        offset: DenseLike = 0.0,
        limit: LimitsLike = None,
        min: LimitsLike = None,
        max: LimitsLike = None,
    ) -> None:
        """Add edges to a network, in one atomic update.

        Parameters
        ----------
        from_, to : str, int, None, or list of these
            The ends: existing nodes, or None for ground. A single node is the end of all edges. A tuple is one node
            of NetworkX. Only a system without labels takes indices, because positions are reused.
        weight, shift, offset, limit, min, max : float or array_like, optional
            As in :func:`weir.network`. The default weight is 1.
        name : str or array_like of str, optional
            A unique name for each edge. Default is ``"u-v"``.

        Raises
        ------
        UnknownName, InvalidSystem
            If an end does not exist, or a name is in use. Nothing is applied.
        """
        from_ = _node(from_)
        to = _node(to)
        sources = as_list(from_)
        targets = as_list(to)
        if (indices := [end for end in sources + targets if not isinstance(end, str | None)]) and self.labels:
            as_names(indices, "the ends of an edge")
        if is_single(from_):
            sources *= len(targets)
        elif is_single(to):
            targets *= len(sources)
        names = list(map(edge_name, zip(sources, targets))) if name is None else name
        edges = edge_columns((sources, targets), weight, shift, offset, (limit, min, max), names)
        self._network.edit({"add_edges": edges})

    def remove_edge(self, edge: EdgesLike) -> None:
        """Remove edges, in one atomic update. Their indices pass to other edges.

        Parameters
        ----------
        edge : str, tuple, or list of these
            The names or ends of the edges, as in :meth:`set_edge`.

        Raises
        ------
        UnknownName, InvalidSystem
            If an edge does not exist, or an input uses it. Nothing is applied.
        """
        self._network.edit({"remove_edges": as_edge_ids(edge, "edge")})

    def set_edge(
        self,
        edge: EdgesLike,
        *,
        weight: DenseLike | None = None,
        shift: DenseLike | None = None,
        offset: DenseLike | None = None,
    ) -> None:
        """Change the weight, the shift or the offset of edges, in one atomic update.

        Parameters
        ----------
        edge : str, int, tuple, or list of these
            Names or indices of the edges. The pair ``(u, v)`` is the only edge from ``u`` to ``v`` or, unless the
            shift or the offset is set, the only one in the other direction.
        weight, shift, offset : float or array_like, optional
            New values: one for all edges, or one for each. A weight of 0 takes an edge out of service, including its
            offset. By default the value is unchanged.

        Raises
        ------
        UnknownName, InvalidSystem
            If an edge does not exist, or a value is not finite. Nothing is applied.
        """
        if updates := edge_updates(edge, weight=weight, shift=shift, offset=offset):
            self._edit_edges(updates)

    def _edit_edges(self, updates: list[Document]) -> None:
        try:
            self._network.edit({"edge_updates": updates})
        except UnknownName as error:
            error.hint = "; ".join(filter(None, [error.hint, "to create an edge, call add_edge"]))
            raise

    def read_edges(self) -> dict[str, Edge]:
        """Return the current edges by name. ``pandas.DataFrame(edges.values())`` converts them to a table.

        An edge that is out of service has weight 0, so read its weight before the outage to restore it later.
        The weights are the edges' own, which inputs multiply.
        """
        return {edge.name: edge for edge in edge_rows(self._network.definition())}

    @property
    def inputs(self) -> dict[str, InputValue]:
        """The value, time, state and reporters of each input, by name. Each access reads all of them."""
        return {value.name: value for value in self._network.inputs()}

    @property
    def superseded_values(self) -> int:
        """How many values of inputs that were set through this object were skipped, because newer ones existed."""
        return self._network.superseded_values()

    def set_inputs(self, values: Mapping[str, float], time: TimeLike | None = None) -> None:
        """Set the values of inputs, in one atomic update. Repeating it changes nothing.

        Parameters
        ----------
        values : mapping of str to float
            The new value of each input.
        time : datetime.datetime or float, optional
            When the values were measured: with a time zone, or in seconds since the Unix epoch. A value is skipped if
            any client has set its input with a later time. Without a time, every value is applied.
            :attr:`superseded_values` counts the skipped ones.

        Raises
        ------
        WeirError
            If an input does not exist or agents report it, or if `time` is more than five minutes ahead. Nothing is
            applied.

        Examples
        --------
        >>> import weir
        >>> system = weir.live([[2]], [10], inputs=[weir.Input("load", b={0: -1})])
        >>> system.set_inputs({"load": 4})
        >>> system.x.round(6)
        array([3.])
        """
        update = {"inputs": input_values(values)} | time_field(time)
        if update["inputs"]:
            self._network.edit(update)

    def add_inputs(self, inputs: Input | Iterable[Input]) -> None:
        """Define inputs, in one atomic update. One with an existing name replaces that definition."""
        if documents := input_documents(inputs, lambda: self.labels):
            self._network.edit({"add_inputs": documents})

    def remove_inputs(self, names: NamesLike) -> None:
        """Remove inputs, in one atomic update. What depends on them returns to its own value."""
        if listed := as_names(names, "names"):
            self._network.edit({"remove_inputs": listed})

    def set_outputs(self, outputs: Iterable[Output]) -> None:
        """Replace all outputs that are not edges. Any real system can have outputs."""
        self._network.edit({"outputs": output_documents(outputs)})

    def set_limits(
        self, output: EdgesLike, *, limit: LimitsLike = None, min: LimitsLike = None, max: LimitsLike = None
    ) -> None:
        """Replace both limits of edges or outputs, in one atomic update.

        Parameters
        ----------
        output : str, int, or array_like of these
            Names or indices of the edges or outputs.
        limit, min, max : float or array_like, optional
            As in :func:`weir.network`. A limit that is not given is removed.
        """
        if ids := as_edge_ids(output, "output"):
            limit, min, max = (aligned(side, ids, "limit") for side in (limit, min, max))
            limits = limit_documents(limit, min, max, len(ids))
            self._network.edit({"limits": [{"output": output_id, **sides} for output_id, sides in zip(ids, limits)]})

    @property
    def outputs(self) -> Outputs:
        """The flows in the edges and the other outputs, by name.

        ``outputs[name]`` solves the system, and returns an :class:`OutputValue`. ``outputs[[name, ...]]`` and
        ``outputs[:]`` return :class:`OutputValues` of one version. Indices count the edges first.

        Unlike :attr:`x`, this works while a network of edges has an island whose injections do not balance. Only the
        outputs that depend on that island are undetermined.

        Raises
        ------
        SolveError
            If the current system cannot be solved for any other reason.
        UnknownName
            If an output does not exist.
        """
        return Outputs(self)

    def _outputs(self, ids: list[EdgeId] | None) -> OutputValues:
        return self._network.outputs(ids)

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
        documents = case_documents(cases)
        selection = report_document(report)
        raw = self._network.what_if(documents, selection)
        return WhatIfResults(raw, is_counted=selection == "limits")

    def sensitivities(self, output: EdgeLike, *, largest: int = 10) -> Sensitivities:
        """Compute the derivatives of an output with respect to ``b``, the inputs, and the edges or entries of ``A``.

        Parameters
        ----------
        output : str or int
            The name or index of an edge or output.
        largest : int, optional
            How many derivatives of each kind to return, by magnitude. Default is 10.
        """
        (selected,) = as_edge_ids([output], "output")
        return parse_sensitivities(self._network.sensitivities(selected, as_count("largest", largest)))

    def watch(self, names: EdgesLike | None = None, *, dead_band: float = 0.0) -> Watch[OutputValues]:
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
            An iterator of :class:`OutputValues`.

        Notes
        -----
        With `names`, versions can be skipped. In this process, they can be skipped without `names` too, so a brief
        violation can be missed: the iterator solves the latest version itself, and blocks until another thread makes
        an update that it reports.

        On a server, a watch of the limits also reports brief violations. A consumer that falls behind gets the latest
        states, and first the last violation of each output that has ended since. After a reconnection, the current
        states can be followed by the changes in between, with their earlier versions. If the server no longer has
        some of those, a :class:`WeirWarning` is issued. To get every change exactly once and in order, use
        :meth:`RemoteLive.follow_alarms`.
        """
        if as_finite_float("dead_band", dead_band) < 0:
            raise InvalidOption(f"dead_band: expected 0 or more, found {dead_band}", "invalid_request")
        ids = None if names is None else as_edge_ids(names, "names")
        has_pairs = any(isinstance(output, tuple) for output in ids or ())
        listed = None if ids is None else as_names(list(self._outputs(ids)) if has_pairs else ids, "names")
        if listed == []:
            raise InvalidOption("names: expected at least one", "invalid_request", "omit names to watch all limits")
        if listed and dead_band:
            hint = "a dead band applies to crossings of limits; omit names to watch those"
            raise InvalidOption("expected either names or dead_band, found both", "invalid_request", hint)
        return Watch(self, self._network.watch(listed, float(dead_band)))


def _node(label: Any) -> Any:
    return str(label) if isinstance(label, tuple) else label
