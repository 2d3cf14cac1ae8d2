"""The JSON that the client reads from a server: the frames of a stream, and the responses to requests.

Only the fields that the client uses are declared; ``src/server/protocol`` defines all of them. Python 3.10 lacks
``NotRequired``, so a type whose fields may be absent has the others in a private base class.
"""

from __future__ import annotations

from datetime import datetime
from typing import Literal, TypedDict

from weir._errors import Problem
from weir._live.outputs import Document
from weir._solve import BoundKind

AgentState = Literal["active", "silent", "left", "expired", "removed"]


def parse_time(timestamp: str) -> datetime:
    return datetime.fromisoformat(timestamp.replace("Z", "+00:00"))


class _ErrorBound(TypedDict):
    kind: BoundKind


class ErrorBound(_ErrorBound, total=False):
    absolute: float


# Frames: `stream/frame/`.


class _Envelope(TypedDict):
    session_id: str
    sequence: int
    timestamp: str
    system_version: int


class MethodInUse(TypedDict):
    method: str
    preconditioner: str


class RequestWarning(TypedDict):
    pointer: str
    detail: str


class Analysis(TypedDict):
    order: int


class SessionOpenedFrame(_Envelope, MethodInUse):
    type: Literal["session_opened"]
    reasons: list[str]
    warnings: list[RequestWarning]
    analysis: Analysis


class PreparedFrame(_Envelope, MethodInUse):
    type: Literal["prepared"]


class MethodChangedFrame(_Envelope):
    type: Literal["method_changed"]
    to: str
    preconditioner: str
    reason: str


class CorrectionFrame(_Envelope):
    type: Literal["correction"]
    effect: MethodInUse


class SystemReplacedFrame(_Envelope):
    type: Literal["system_replaced"]
    unknowns: int


class Strategy(TypedDict):
    name: str


class _StateFrame(_Envelope):
    iteration: int
    residual_norm: float
    relative_residual: float


class StateFrame(_StateFrame, total=False):
    """The fields of the frames from which a :class:`State` is parsed."""

    converged: bool
    residual_is_bound: bool
    missed_feed_updates: bool
    doubtful_inputs: int
    error_bound: ErrorBound
    strategy: Strategy


class _ChangedEntries(TypedDict):
    indices: list[int]
    values: list[float]


class ChangedEntries(_ChangedEntries, total=False):
    unknowns: int
    labels: list[tuple[int, str]]


class IterationUpdateFrame(StateFrame):
    type: Literal["iteration_update"]
    x_partial: ChangedEntries


class _SolutionFrame(StateFrame):
    type: Literal["solution", "snapshot"]
    unknowns: int
    x: list[float]


class SolutionFrame(_SolutionFrame, total=False):
    indices: list[int]
    labels: list[str]


class _OutputsFrame(_Envelope):
    type: Literal["outputs"]
    outputs: list[Document]


class OutputsFrame(_OutputsFrame, total=False):
    doubtful_inputs: int
    missed_changes: bool


class ErrorFrame(_Envelope):
    type: Literal["error"]
    problem: Problem


class EndFrame(_Envelope):
    """The last frame. The residuals may be null unless the solve has converged."""

    type: Literal["end"]
    reason: str
    detail: str
    iterations: int
    residual_norm: float
    relative_residual: float
    elapsed_ms: float


class _HeartbeatFrame(_Envelope):
    type: Literal["heartbeat"]


class HeartbeatFrame(_HeartbeatFrame, total=False):
    outdated_ms: int


class OtherFrame(_Envelope):
    """A frame whose body the client does not read."""

    type: Literal[
        "agent_changed",
        "convergence_signal",
        "costs_accepted",
        "durability",
        "estimates",
        "gap",
        "restored",
        "verification_result",
    ]


Frame = (
    SessionOpenedFrame
    | PreparedFrame
    | MethodChangedFrame
    | CorrectionFrame
    | SystemReplacedFrame
    | IterationUpdateFrame
    | SolutionFrame
    | OutputsFrame
    | ErrorFrame
    | EndFrame
    | HeartbeatFrame
    | OtherFrame
)


# The status of a session: `status/`.


class NetworkStatus(TypedDict):
    labels: bool
    edges: int


class FeedStatus(TypedDict):
    feed: str
    position: int
    rejected: int
    gaps: int


class _AgentStatus(TypedDict):
    node_id: str
    state: AgentState
    since: str
    last_heard: str
    reports: int
    confidence: float
    entries: int


class AgentStatus(_AgentStatus, total=False):
    network_latency: float
    time_to_live_ms: int
    deviation: float
    relative_deviation: float


class _BasicStatus(TypedDict):
    session_id: str
    internal_id: str
    live: bool
    unknowns: int


class BasicStatus(_BasicStatus, total=False):
    """The part of a status that is needed to open the session."""

    end_reason: str
    network: NetworkStatus


class _SessionStatus(BasicStatus, MethodInUse):
    system_version: int
    settled: bool
    nonzeros: int


class SessionStatus(_SessionStatus, total=False):
    residual_norm: float
    doubtful_inputs: int
    unsolvable_reason: str
    unsolvable_problem: Problem
    feeds: list[FeedStatus]
    agents: list[AgentStatus]
    agents_unavailable: bool


class _ListedSession(TypedDict):
    session_id: str
    internal_id: str
    state: str
    persistent: bool


class ListedSession(_ListedSession, total=False):
    """A session in a list. The optional fields are absent if no node has loaded it."""

    last_activity: str
    unknowns: int


class _SessionPage(TypedDict):
    sessions: list[ListedSession]


class SessionPage(_SessionPage, total=False):
    next: str
    unreachable_nodes: list[str]
    store_unavailable: bool


# Other responses: `alarms/`, `costs/response.rs`, `solve/solution.rs` and `queries/entries/`.


class _AlarmPage(TypedDict):
    alarms: list[Document]
    missed: int
    last_id: int


class AlarmPage(_AlarmPage, total=False):
    checked_version: int


class _Acknowledgement(TypedDict):
    system_version: int


class Acknowledgement(_Acknowledgement, total=False):
    durability: Literal["durable", "pending"]
    durable_within_ms: int
    superseded: int


class _UndeterminedGroup(TypedDict):
    freedom: str
    unknowns: list[int]
    count: int
    row: int
    col: int
    excess: float


class UndeterminedGroup(_UndeterminedGroup, total=False):
    labels: list[str]


class _SolutionResponse(TypedDict):
    settled: bool
    error_bound: ErrorBound
    indices: list[int]
    x: list[float]


class SolutionResponse(_SolutionResponse, total=False):
    """Selected entries of a solution. Until it is `settled`, any other field may be absent."""

    accuracy_warning: str
    rounding_limited: bool
    undetermined: list[UndeterminedGroup]


class _EntryBound(TypedDict):
    kind: str


class EntryBound(_EntryBound, total=False):
    absolute: float | None


class Entry(TypedDict):
    entry: int
    value: float | None
    error_bound: EntryBound
    method: str


class QueriedEntry(Entry):
    end: str


class EntriesResponse(TypedDict):
    converged: bool
    entries: list[QueriedEntry]
