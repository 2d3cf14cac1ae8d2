"""Inputs, outputs, what-if queries, sensitivities and watches of a session on a server."""

from __future__ import annotations

import json
from contextlib import nullcontext
from functools import partial
from urllib.parse import quote

import numpy as np

from weir._arrays import Array
from weir._errors import InvalidOption, ServerBusy, SolveError, UnknownName, error_from_problem, warn
from weir._live.inputs import InputValue, Reporter
from weir._live.names import EdgeId, Id, name_list, unknown_name
from weir._live.outputs import Document, OutputValues, check_usable_despite
from weir._live.what_if import RawResults
from weir._remote.feeds import missed_updates_error
from weir._remote.http import ConnectionLost
from weir._remote.messages import Frame, parse_time
from weir._remote.session import WAIT_MS, Session
from weir._remote.streams import MAX_INDEX_LIST_LENGTH, FrameStream


class RemoteNetwork:
    """The :class:`NetworkBackend` of a session on a server."""

    def __init__(self, session: Session) -> None:
        self._session = session

    def labels(self) -> list[str] | None:
        has_labels = self._session.synchronize()[0].get("network", {}).get("labels")
        return self.definition().get("labels") if has_labels else None

    def locate(self, ids: list[Id]) -> Array:
        return np.array(ids, object)

    def fixed_positions(self) -> nullcontext[None]:
        return nullcontext()

    def definition(self) -> Document:
        return self._session.execute(self._session.download_definition)

    def edit(self, document: Document) -> None:
        self._session.edit_network(document)

    def inputs(self) -> list[InputValue]:
        result = self._session.execute(
            lambda session, version: self._session.server.request_json(
                "GET", f"sessions/{session}/inputs?at_least={version}"
            )
        )
        return list(map(_input_value, result["inputs"]))

    def has_input(self, name: str) -> bool:
        def request(session: str, version: int) -> None:
            target = f"sessions/{session}/inputs?at_least={version}&names={name_list([name])}"
            self._session.server.request_json("GET", target)

        try:
            self._session.execute(request)
        except UnknownName:
            return False
        return True

    def superseded_values(self) -> int:
        return self._session.superseded

    def doubtful_inputs(self) -> int:
        return self._session.synchronize()[0].get("doubtful_inputs", 0)

    def outputs(self, ids: list[EdgeId] | None) -> OutputValues:
        if ids and any(isinstance(output, tuple) for output in ids):
            # A URL cannot hold a pair, but the report of an empty case can.
            ids = [value["name"] for value in self.what_if([{}], {"outputs": ids}).case(0)["values"]]

        names = [output for output in ids or () if isinstance(output, str) and output]
        if names and names == ids and len(listed := name_list(names)) <= MAX_INDEX_LIST_LENGTH:
            result = self._solved_outputs(f"&names={listed}")
            return _output_values(result["outputs"], result)

        result = self._solved_outputs("")
        values = result["outputs"]
        if ids is not None:
            by_name = {value["name"]: value for value in values}
            known: dict[EdgeId, Document] = {**dict(enumerate(values)), **by_name}
            if missing := [output for output in ids if output not in known]:
                if isinstance(missing[0], str):
                    raise unknown_name("an edge or output", missing[0], by_name)
                raise InvalidOption(f"expected an index less than {len(values)}, found {missing[0]}", "invalid_request")
            values = [known[output] for output in ids]
        return _output_values(values, result)

    def _solved_outputs(self, selection: str) -> Document:
        """Return the outputs once the system is solved, apart from its unbalanced islands."""

        def request(session: str, version: int) -> Document:
            while True:
                try:
                    return self._request_outputs(selection, session, version)
                except ServerBusy as error:
                    if error.reason != "solution_not_ready":
                        raise
                except SolveError:
                    if result := self._outputs_if_unsolvable(selection, session, version):
                        return result

        return self._session.execute(request)

    def _outputs_if_unsolvable(self, selection: str, session: str, version: int) -> Document | None:
        """Return the outputs of a network with unbalanced islands, or None if an update has made it solvable."""
        result = self._request_outputs(f"&settled=0{selection}", session, version)
        status = self._session.fetch_status(session, version)
        if "missed_feed_updates" in status:
            raise missed_updates_error()
        if problem := status.get("unsolvable_problem"):
            check_usable_despite(error_from_problem(problem, problem["detail"]), result["outputs"])
            return result
        return None

    def _request_outputs(self, query: str, session: str, version: int) -> Document:
        target = f"sessions/{session}/outputs?at_least={version}&wait_ms={WAIT_MS}{query}"
        result: Document = self._session.server.request_json("GET", target)
        return result

    def what_if(self, cases: str | list[Document], report: str | Document) -> RawResults:
        server = self._session.server
        body = [json.dumps({"cases": cases, "report": report}).encode()]

        def request(session: str, version: int) -> RawResults:
            target = f"sessions/{session}/what-if?at_least={version}"
            lines = list(server.request("POST", target, body, "application/json", "application/x-ndjson").lines())
            return parse_what_if(lines)

        try:
            return self._session.execute(request)
        except BaseException:
            server.close_connection()  # After Ctrl-C, this stops the query on the server.
            raise

    def sensitivities(self, output: EdgeId, largest: int) -> Document:
        query = {"output": output, "largest": largest}
        result: Document = self._session.execute(
            lambda session, version: self._session.server.request_json(
                "POST", f"sessions/{session}/sensitivities?at_least={version}", query
            )
        )
        return result

    def watch(self, names: list[str] | None, dead_band: float) -> RemoteWatch:
        return RemoteWatch(self._session, self, names, dead_band)


def _input_value(listed: Document) -> InputValue:
    time = parse_time(listed["time"]) if "time" in listed else None
    reporters = tuple(Reporter(agent["node_id"], agent["value"], agent["silent"]) for agent in listed["reporters"])
    return InputValue(listed["name"], listed["value"], time, listed["state"], reporters)


def _output_values(values: list[Document], response: Document) -> OutputValues:
    return OutputValues(values, response["system_version"], doubtful_inputs=response.get("doubtful_inputs", 0))


def parse_what_if(lines: list[bytes]) -> RawResults:
    """Parse the first and last lines of a response. Raise :class:`ConnectionLost` if it is incomplete."""
    try:
        first = json.loads(lines[0])
        last = json.loads(lines[-1])
    except (IndexError, ValueError):
        first = last = {"type": "truncated"}
    if last["type"] != "what_if_ended" or last["cases"] != len(lines) - 2:
        raise ConnectionLost("the what-if response ended before all cases were evaluated")
    version = first["system_version"]
    violations = first["base_violations"]
    undetermined = first["base_undetermined"]
    results = RawResults(version, violations, last, lambda index: json.loads(lines[index + 1]), undetermined)
    return results._replace(doubtful_inputs=first.get("doubtful_inputs", 0))


class RemoteWatch(FrameStream[OutputValues]):
    """Streams the `outputs` frames of a session.

    A slow consumer gets the latest values. If a violation has begun and ended meanwhile, it gets that first.

    A watch of the limits resumes its stream. The first frame of the new connection has the current states, and the
    changes in between follow it, so the versions of the frames can decrease.
    """

    def __init__(self, session: Session, network: RemoteNetwork, names: list[str] | None, dead_band: float) -> None:
        selection = "limits" if names is None else name_list(names)
        # An output that is named "limits" is escaped, so that it is not taken for the keyword.
        selection = "%256Cimits" if names == ["limits"] else selection
        super().__init__(session, "progress", f"&outputs={selection}&dead_band={quote(repr(dead_band))}")
        self._network = network
        self._names = names
        self._is_new_connection = True
        self._pause_reason: str | None = None
        self._has_missed_changes = False
        self._version = 0
        self._doubtful_inputs = 0
        self._listed: list[Document] | None = None
        """The values of `names` that the consumer has not taken."""

        self._has_started = False
        self._alerts: dict[str, str] = {}
        """The last state that the consumer has taken of each output that is not within its limits."""
        self._changes: dict[str, Document] | None = None
        """The latest value of each output whose state has changed since, with the `system_version` of its frame."""
        self._past_violations: dict[str, Document] = {}

    def _on_connect(self) -> None:
        self._is_new_connection = True

    def _receive(self, frame: Frame) -> None:
        if not self._names:
            self._next_sequence = frame["sequence"] + 1
        if frame["type"] == "error" and frame["problem"]["category"] == "unknown_name":
            raise error_from_problem(frame["problem"], frame["problem"]["detail"])
        if frame["type"] == "error" and frame["problem"]["category"] == "capacity":
            self._pause_reason = frame["problem"]["detail"]
        elif frame["type"] == "outputs":
            if self._names:
                self._listed = frame["outputs"]
            else:
                self._record_changes(frame["outputs"], frame["system_version"])
            self._has_missed_changes |= frame.get("missed_changes", False)
            self._version = frame["system_version"]
            self._doubtful_inputs = frame.get("doubtful_inputs", 0)
            self._is_new_connection = False

    def _record_changes(self, values: list[Document], version: int) -> None:
        changes = self._changes or {}
        if self._is_new_connection:
            values = values + self._cleared({*self._alerts, *changes} - {value["name"] for value in values})

        for value in values:
            name = value["name"]
            earlier = changes.get(name, value)
            if earlier["state"] == "violated" and "violated" not in (value["state"], self._alerts.get(name)):
                self._past_violations[name] = earlier
            changes[name] = value | {"system_version": version}
        self._changes = changes

    def _cleared(self, names: set[str]) -> list[Document]:
        """Return the values of outputs that the first frame of a connection omits, because it lists only alerts."""
        if not names:
            return []
        result = self._session.execute(partial(self._network._request_outputs, "&settled=0"))
        current = {value["name"]: value for value in result["outputs"]}
        removed = {"value": None, "error_bound": None, "error_bound_kind": "none", "state": "within"}
        return [current.get(name, removed | {"name": name}) for name in sorted(names)]

    def _take(self) -> OutputValues | None:
        if reason := self._pause_reason:
            self._pause_reason = None
            warn(f"the watch is paused until the server has enough memory: {reason}")
        if self._has_missed_changes:
            self._has_missed_changes = False
            warn("the watch has missed changes of state that the server no longer has; it continues with later ones")

        if listed := self._listed:
            self._listed = None
            return OutputValues(listed, self._version, doubtful_inputs=self._doubtful_inputs)
        if past := self._past_violations:
            self._past_violations = {}
            return self._take_changes(past)
        if (changes := self._changes) is not None:
            self._changes = None
            return self._take_changes(changes)
        return None

    def _take_changes(self, values: dict[str, Document]) -> OutputValues | None:
        """Return the `values` whose state is news to the consumer. Only the first item may be empty."""
        changed = [value for name, value in values.items() if value["state"] != self._alerts.get(name, "within")]
        for value in changed:
            if value["state"] == "within":
                del self._alerts[value["name"]]
            else:
                self._alerts[value["name"]] = value["state"]

        is_first = not self._has_started
        self._has_started = True
        if not (changed or is_first):
            return None
        version = max((value["system_version"] for value in changed), default=self._version)
        return OutputValues(changed, version, doubtful_inputs=self._doubtful_inputs)
