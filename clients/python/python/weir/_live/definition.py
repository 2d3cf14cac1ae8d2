"""Validation of labels, edges, inputs and outputs, and their conversion to the objects of the HTTP API."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping

import numpy as np

from weir._arrays import DenseLike, MatrixLike, Vector, VectorLike, as_floats, is_complex
from weir._errors import InvalidSystem
from weir._live.inputs import Input, input_documents
from weir._live.names import (
    EdgesLike,
    EndsLike,
    GroundLike,
    LimitsLike,
    NamesLike,
    aligned,
    as_edge_ids,
    as_id,
    as_ids,
    as_list,
    as_names,
    broadcast,
    per_item,
)
from weir._live.outputs import Document, Output


def complex_network_error() -> InvalidSystem:
    detail = "a complex system cannot have labels, inputs, outputs or what-if queries"
    return InvalidSystem(detail, "invalid_system", "open an equivalent real system instead")


def matrix_definition(
    A: MatrixLike,
    b: VectorLike,
    labels: NamesLike | None,
    inputs: Iterable[Input] | None,
    outputs: Iterable[Output] | None,
) -> tuple[Document | None, VectorLike]:
    """Return the labels, inputs and outputs of a system that is given as a matrix, if any, and `b` in their order."""
    if labels is None and inputs is None and outputs is None:
        return None, b
    if is_complex(A) or is_complex(b):
        raise complex_network_error()
    definition = _named_parts(labels, inputs, outputs)
    return definition, aligned(b, definition.get("labels"), "b")


def _named_parts(
    labels: NamesLike | None, inputs: Iterable[Input] | None, outputs: Iterable[Output] | None
) -> Document:
    definition: Document = {} if labels is None else {"labels": as_names(labels, "labels")}
    if "" in definition.get("labels", ()):
        raise InvalidSystem("labels: expected names, found an empty string", "invalid_system")
    if inputs is not None:
        definition["inputs"] = input_documents(inputs, lambda: definition.get("labels"))
    return definition | {"outputs": [] if outputs is None else output_documents(outputs)}


def edge_definition(
    ends: tuple[EndsLike, EndsLike],
    weight: DenseLike,
    b: DenseLike,
    ground: GroundLike,
    sources: tuple[DenseLike, DenseLike],
    limits: tuple[LimitsLike, LimitsLike, LimitsLike],
    edge_names: NamesLike | None,
    labels: NamesLike | None,
    inputs: Iterable[Input] | None,
    outputs: Iterable[Output] | None,
) -> tuple[Document, Vector]:
    """Return the definition and `b` for the arguments of :func:`weir.network`."""
    definition = _named_parts(labels, inputs, outputs)
    vector = as_floats(aligned(b, definition.get("labels"), "b"), "b", 1).copy()
    edges = edge_columns(ends, weight, *sources, limits, edge_names)
    if not isinstance(ground, Mapping):
        ground = dict.fromkeys(as_ids([] if ground is None else ground, "ground"), 0.0)
    potentials = zip(as_ids(ground.keys(), "ground"), per_item(list(ground.values()), len(ground), "ground"))
    grounded = [{"node": node, "potential": potential} for node, potential in potentials]
    return definition | {"edges": edges, "ground": grounded}, vector


def edge_columns(
    ends: tuple[EndsLike, EndsLike],
    weight: DenseLike,
    shift: DenseLike,
    offset: DenseLike,
    limits: tuple[LimitsLike, LimitsLike, LimitsLike],
    edge_names: NamesLike | None,
) -> Document:
    """Validate a table of edges, and return its columns."""
    sources, targets = (
        [None if node is None else as_id(node, name) for node in as_list(nodes)]
        for nodes, name in zip(ends, ("from_", "to"))
    )

    count = len(sources)
    names = as_names(map(str, range(count)) if edge_names is None else edge_names, "edge_names")
    for name, items in (("to", targets), ("edge_names", names)):
        if len(items) != count:
            detail = f"{name}: expected {count:,} items, as in from_, found {len(items):,}"
            raise InvalidSystem(detail, "invalid_system")

    labels = None if edge_names is None else names
    limit, low, high = (aligned(column, labels, "edges") for column in limits)
    edges: Document = {"name": names, "from": sources, "to": targets, **limit_columns(limit, low, high, count)}
    numbers = {"weight": weight, "shift": shift, "offset": offset}
    return edges | {name: per_item(aligned(column, labels, name), count, name) for name, column in numbers.items()}


def limit_columns(limit: LimitsLike, low: LimitsLike, high: LimitsLike, count: int) -> dict[str, list[float | None]]:
    """Return `count` values each of ``min`` and ``max``, with None where there is no limit."""
    if limit is None:
        return {"min": _limits(low, count, "min", -math.inf), "max": _limits(high, count, "max", math.inf)}
    if low is not None or high is not None:
        raise InvalidSystem("expected either limit, or min and max, found both", "invalid_system")
    highs = _limits(limit, count, "limit", math.inf)
    return {"min": [None if value is None else -value for value in highs], "max": highs}


def _limits(values: LimitsLike, count: int, name: str, unlimited: float) -> list[float | None]:
    try:
        array = np.array(values, np.float64)  # None becomes NaN.
    except (TypeError, ValueError) as error:
        raise InvalidSystem(f"cannot convert {name} to numbers: {error}", "invalid_system") from error
    if (array == -unlimited).any():
        raise InvalidSystem(f"{name}: expected a finite number or {unlimited}, found {-unlimited}", "invalid_system")
    return [value if math.isfinite(value) else None for value in broadcast(array, count, name)]


def limit_documents(limit: LimitsLike, low: LimitsLike, high: LimitsLike, count: int) -> list[Document]:
    """Like `limit_columns`, with one object per item."""
    columns = limit_columns(limit, low, high, count)
    return [{side: column[row] for side, column in columns.items() if column[row] is not None} for row in range(count)]


def output_documents(outputs: Iterable[Output]) -> list[Document]:
    documents = []
    for output in as_list(outputs):
        if not isinstance(output, Output):
            raise InvalidSystem(f"outputs: expected weir.Output objects, found {output!r}", "invalid_system")
        (name,) = as_names([output.name], "name of an output")
        indices = as_ids(output.terms.keys(), "terms")
        values = per_item(list(output.terms.values()), len(indices), "terms")
        (offset,) = per_item(output.offset, 1, "offset")
        (limits,) = limit_documents(output.limit, output.min, output.max, 1)
        documents.append({"name": name, "indices": indices, "values": values, "offset": offset, **limits})
    return documents


def edge_updates(edge: EdgesLike, **parameters: DenseLike | None) -> list[Document]:
    """Return the `edge_updates` for the arguments of ``set_edge``."""
    edges = as_edge_ids(edge, "edge")
    given = {name: aligned(value, edges, name) for name, value in parameters.items() if value is not None}
    columns = {name: per_item(value, len(edges), name) for name, value in given.items()}
    if not columns:
        raise TypeError("set_edge needs a weight, a shift or an offset")
    return [
        {"edge": edge_id, **{name: column[row] for name, column in columns.items()}}
        for row, edge_id in enumerate(edges)
    ]
