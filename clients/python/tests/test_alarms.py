"""The alarms of systems on a server, and the watches that take their changes from them."""

import asyncio
import dataclasses
import pickle
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import datetime, timedelta, timezone
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import urllib3
from scipy import linalg

import weir
from helpers import get_json, wait_until
from test_failover import Cluster
from weir import aio
from weir.errors import AlarmsMissed
from weir.server import RemoteLive, Server
from weir.types import Alarm

Change = tuple[int, str | None, str | None]
"""The version, the output and the new state."""

STAR_EDGES = 600
RETAINED_ALARMS = 10_000 + 4 * STAR_EDGES
BATCH_SIZE = 250
VERSIONS_PER_EPOCH = 10**10


def line(server: Any, **options: Any) -> Any:
    """Open a line with the limit 100, whose flow is ``b[0]``."""
    return server.network([0], [None], 1, [0], edge_names=["L"], limit=100, **options)


def set_flows(system: weir.Live, *flows: float) -> None:
    for flow in flows:
        system.set(0, flow)


def star(server: Server) -> RemoteLive:
    """Open parallel edges, all of which change their state whenever `toggle` makes an update."""
    return server.network([0] * STAR_EDGES, [None] * STAR_EDGES, 1, [0], limit=1)


def toggle(system: weir.Live, pairs: int) -> None:
    set_flows(system, *[2 * STAR_EDGES, 0] * pairs)


def changes(alarms: list[Alarm]) -> list[Change]:
    return [(alarm.version, alarm.output, alarm.state) for alarm in alarms]


def ids(alarms: list[Alarm]) -> list[int]:
    return [alarm.id for alarm in alarms]


def test_alarm_describes_a_violation(server: Server) -> None:
    system = line(server)
    assert system.alarms() == []
    system.set(0, 120)

    (alarm,) = system.alarms()
    assert (alarm.id, alarm.kind, alarm.version, alarm.output, alarm.state) == (1, "state", 1, "L", "violated")
    assert (alarm.min, alarm.max) == (-100, 100)
    assert abs(alarm.value - 120) <= alarm.error_bound < 1e-3
    assert abs(alarm.time - datetime.now(timezone.utc)) < timedelta(minutes=1)
    assert str(alarm) == "#1 at version 1: L violated, value 120, limits [-100, 100]"
    assert system.alarms(after=1) == []
    with pytest.raises(dataclasses.FrozenInstanceError):
        alarm.state = "within"


def test_changed_limits_and_versions_without_a_solution_are_alarms(server: Server) -> None:
    system = line(server)
    system.set(0, 50)
    system.set_limits("L", max=70)
    system.set_edge("L", weight=0)
    system.set_edge("L", weight=1)

    limit, unsolved, solved = (alarm for alarm in system.alarms() if alarm.kind != "state")
    assert str(limit) == "#1 at version 2: limits of L changed from [-100, 100] to [-inf, 70]"
    assert (unsolved.kind, unsolved.version, solved.kind, solved.version) == ("no_solution", 3, "solved", 4)
    assert str(unsolved).endswith(f"no solution: {unsolved.detail}")
    assert str(solved).endswith("solved")


def test_system_without_limits_has_no_alarms_until_it_gets_some(server: Server) -> None:
    system = server.live([[1]], [0])
    system.set(0, 5)
    assert system.alarms() == []
    system.set_outputs([weir.Output("x", {0: 1}, max=1)])
    assert changes(system.alarms()) == [(2, "x", "violated")]


@pytest.mark.parametrize("after", [-1, 0.5, "1", True, 1])
def test_invalid_or_unissued_id_is_rejected(server: Server, after: Any) -> None:
    system = line(server)
    with pytest.raises(weir.errors.InvalidOption):
        system.alarms(after)
    with pytest.raises(weir.errors.InvalidOption):
        next(system.follow_alarms(after))


def test_alarms_are_read_in_pages(server: Server) -> None:
    system = star(server)
    toggle(system, 2)
    alarms = system.alarms()
    assert ids(alarms) == list(range(1, 4 * STAR_EDGES + 1))
    assert system.alarms(after=7) == alarms[7:]
    with system.follow_alarms(after=7) as followed:
        assert list(islice(followed, len(alarms) - 7)) == alarms[7:]


def test_list_waits_beyond_a_response_that_precedes_the_check(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    system = line(server)
    system.set(0, 120)
    early = [{"alarms": [], "missed": 0, "last_id": 0} | checked for checked in ({"checked_version": 0}, {})]
    request = server.request_json
    monkeypatch.setattr(
        server, "request_json", lambda *args: early.pop() if "/alarms" in args[1] and early else request(*args)
    )
    assert changes(system.alarms()) == [(1, "L", "violated")]


def test_dropped_alarms_raise_an_error_from_which_the_caller_continues(server: Server) -> None:
    system = star(server)
    followed = system.follow_alarms()
    system.set(0, 2 * STAR_EDGES)
    assert next(followed).id == 1
    system.set(0, 0)
    toggle(system, 11)
    total = 24 * STAR_EDGES
    retained = list(range(total - RETAINED_ALARMS + 1, total + 1))
    wait_until(lambda: get_json(server.url, f"sessions/{system.session_id}/alarms?limit=0")["last_id"] == total)

    with pytest.raises(AlarmsMissed) as listing:
        system.alarms()
    error = pickle.loads(pickle.dumps(listing.value))
    assert error.missed == total - RETAINED_ALARMS
    assert ids(error.alarms + system.alarms(error.resume_after)) == retained

    assert ids(list(islice(followed, STAR_EDGES - 1))) == list(range(2, STAR_EDGES + 1))
    with pytest.raises(AlarmsMissed) as following:
        next(followed)
    error = following.value
    assert error.missed == total - RETAINED_ALARMS - STAR_EDGES
    with system.follow_alarms(error.resume_after) as followed:
        assert ids(error.alarms + list(islice(followed, total - error.resume_after))) == retained


@pytest.mark.parametrize("end", ["stop", "close", "delete"])
def test_waiting_follower_ends_at_once(server: Server, end: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("weir._remote.alarms.POLL_MS", 300_000)
    system = line(server, name="line")
    followed = system.follow_alarms()
    with ThreadPoolExecutor(1) as thread:
        waiting = thread.submit(list, followed)
        wait_until(lambda: (connection := followed._source._connection) and not connection.is_response_consumed)
        if end == "delete":
            server.delete("line")
            assert isinstance(waiting.exception(20), weir.errors.SessionEnded)
        else:
            followed.stop() if end == "stop" else system.close()
            assert waiting.result(20) == []


def test_follower_continues_after_empty_polls_and_a_lost_connection(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("weir._remote.alarms.POLL_MS", 1)
    system = line(server, alarm_delay=0.05)
    with system.follow_alarms() as followed:
        system.set(0, 120)
        assert changes([next(followed)]) == [(1, "L", "violated")]
        followed._source._connection.interrupt()
        system.set(0, 0)
        assert changes([next(followed)]) == [(2, "L", "within")]


def test_alarms_are_listed_and_followed_asynchronously(server: Server) -> None:
    async def main() -> None:
        async with line(aio.Server(server)) as system:
            await system.set(0, 120)
            assert changes(await system.alarms()) == [(1, "L", "violated")]
            followed = system.follow_alarms(after=1)
            await system.set(0, 0)
            assert changes([await anext(followed)]) == [(2, "L", "within")]
            waiting = asyncio.ensure_future(anext(followed, None))
        assert await waiting is None

    asyncio.run(main())


def test_dead_band_and_delay_suppress_alarms(server: Server) -> None:
    damped = server.live([[1]], [0], outputs=[weir.Output("L", {0: 1}, limit=100)], alarm_dead_band=10)
    delayed = line(server, alarm_delay=3_600)
    for system in damped, delayed:
        set_flows(system, 101, 95, 101, 85)
    assert changes(damped.alarms()) == [(1, "L", "violated"), (4, "L", "within")]
    assert delayed.alarms() == []


def test_alarm_names_the_first_unchecked_version(server: Server) -> None:
    system = line(server, name="line", alarm_versions="latest")
    assert system.alarms() == []
    updates = [{"set_costs": {"indices": [0], "values": [flow]}} for flow in (120, 121)]
    urllib3.request("POST", f"{server.url}/api/v1/sessions/line/costs", json=updates)

    with system.follow_alarms() as followed:
        alarm = next(followed)
    assert (alarm.earliest_version, alarm.version) == (1, 2)


def test_alarm_options_are_part_of_a_named_session(server: Server) -> None:
    line(server, name="line", alarm_versions="latest", alarm_delay=1.5)
    request = {
        "vector": [0],
        "edges": {"name": ["L"], "from": [0], "to": [None], "weight": [1], "limit": [100]},
        "options": {"session_id": "line", "persistent": True, "alarm_versions": "latest", "alarm_delay_ms": 1_500},
    }
    assert server.request_json("POST", "sessions", request)["session_id"] == "line"
    with pytest.raises(weir.errors.SessionExists):
        line(server, name="line", alarm_delay=1.5)


@pytest.mark.parametrize(
    ("name", "value"),
    [("alarm_versions", "some"), ("alarm_dead_band", -1), ("alarm_delay", -1), ("alarm_delay", 3_601)],
)
def test_invalid_alarm_option_is_rejected_by_name(server: Server, name: str, value: Any) -> None:
    with pytest.raises(weir.errors.InvalidOption, match=f"{name}: "):
        line(server, **{name: value})


@pytest.mark.system
def test_alarms_of_a_grid_name_its_devices(server: Server, substation: Any) -> None:
    substation.line["max_loading_percent"] = 100.0
    grid = weir.from_pandapower(substation, server=server, alarm_dead_band=1)
    grid.set_power("load 0", 200)
    (alarm,) = grid.alarms()
    assert (alarm.output, alarm.device_name, alarm.state) == ("line 0", "Double", "violated")
    assert next(grid.follow_alarms()) == alarm


@contextmanager
def disconnected(watch: weir.Watch[Any]) -> Iterator[None]:
    """Break the connection of a watch, and let it reconnect only after the block."""
    source = watch._source
    has_noticed = threading.Event()
    may_reconnect = threading.Event()
    on_connect = source._on_connect
    source._on_connect = lambda: (has_noticed.set(), may_reconnect.wait(), on_connect())
    source._connection.interrupt()
    assert has_noticed.wait(20)
    yield
    may_reconnect.set()


def test_watch_reports_a_violation_that_began_and_ended_while_it_was_disconnected(server: Server) -> None:
    system = line(server)
    with system.watch() as alerts:
        assert not next(alerts)
        with disconnected(alerts):
            set_flows(system, 120, 60, 70)
            system.alarms()
        assert [(item.version, item["L"].state) for item in islice(alerts, 2)] == [(1, "violated"), (2, "within")]


def test_watch_ends_with_the_current_state_after_earlier_changes(server: Server) -> None:
    system = server.network([0, 1], [None] * 2, 1, [0, 0], edge_names=["L", "marker"], limit=100)
    with system.watch() as alerts:
        assert not next(alerts)
        with disconnected(alerts):
            set_flows(system, 120, 60, 130)
            system.alarms()
        states = {"L": next(alerts)["L"].state}
        system.set(1, 120)
        while "marker" not in states:
            states |= {name: output.state for name, output in next(alerts).items()}
        assert states == {"L": "violated", "marker": "violated"}


def test_watch_warns_of_changes_that_the_server_has_dropped(server: Server) -> None:
    system = star(server)
    with system.watch() as alerts:
        assert not next(alerts)
        with disconnected(alerts):
            toggle(system, 11)
            system.alarms(after=2 * STAR_EDGES)
        with pytest.warns(weir.WeirWarning, match="missed"):
            next(alerts)


class Mesh:
    """A 6 × 6 lattice with random updates. It solves each version with SciPy, and records the changes of state."""

    SIDE = 6
    LIMIT = 9.0
    MARGIN = 0.01
    """No flow comes this close to its limit, so rounding errors decide no state."""

    def __init__(self) -> None:
        self._rng = np.random.default_rng(1)
        nodes = np.arange(self.SIDE**2).reshape(self.SIDE, self.SIDE)
        self._from = np.concatenate([nodes[:, :-1].ravel(), nodes[:-1].ravel()])
        self._to = np.concatenate([nodes[:, 1:].ravel(), nodes[1:].ravel()])
        self._incidence = (np.eye(nodes.size)[self._from] - np.eye(nodes.size)[self._to])[:, 1:]
        self._nominal = self._rng.uniform(1, 3, len(self._from))
        self._weights = self._nominal.copy()
        self._b = np.zeros(nodes.size)
        self._is_violated = np.zeros(len(self._from), bool)
        self._count = 0
        self.flows: dict[Change, float] = {}
        """The flow at each change of state. Its version is the number of its update."""

    def open(self, server: Server) -> RemoteLive:
        return server.network(self._from, self._to, self._weights, self._b, ground=0, limit=self.LIMIT, name="mesh")

    def update(self) -> dict[str, Any]:
        """Make the next update, and return it in the form of the HTTP API."""
        while True:
            weights = self._weights.copy()
            b = self._b.copy()
            update = self._switch(weights) if self._rng.random() < 0.2 else self._set_load(b)
            laplacian = self._incidence.T @ (weights[:, None] * self._incidence)
            flows = weights * (self._incidence @ linalg.solve(laplacian, b[1:], assume_a="pos"))
            if np.abs(np.abs(flows) - self.LIMIT).min() > self.MARGIN:
                break

        self._count += 1
        is_violated = np.abs(flows) > self.LIMIT
        for edge in np.flatnonzero(is_violated != self._is_violated):
            self.flows[self._count, str(edge), "violated" if is_violated[edge] else "within"] = flows[edge]
        self._weights = weights
        self._b = b
        self._is_violated = is_violated
        return update | {"source_node": "scada", "sequence": self._count}

    def _switch(self, weights: np.ndarray) -> dict[str, Any]:
        """Close the open edge, or else open one. A single outage leaves the lattice connected."""
        edge = int(self._rng.integers(len(weights)) if weights.all() else weights.argmin())
        weights[edge] = 0 if weights[edge] else self._nominal[edge]
        return {"edge_updates": [{"edge": str(edge), "weight": weights[edge]}]}

    def _set_load(self, b: np.ndarray) -> dict[str, Any]:
        node = int(self._rng.integers(1, len(b)))
        b[node] = self._rng.uniform(-6, 6)
        return {"b_updates": [{"index": node, "new_value": b[node]}]}


def send_batch(server: Server, updates: list[dict[str, Any]]) -> list[int]:
    """Send updates, again for as long as their outcome is unknown. Return the version of each."""
    response = server.retry(lambda: server.request_json("POST", "sessions/mesh/costs", updates))
    assert not response["rejected"], response
    return [result["system_version"] for result in response["results"]]


@pytest.mark.parametrize("count", [1_500, pytest.param(15_000, marks=pytest.mark.system)])
def test_alarms_equal_those_of_scipy_through_a_failover(redis: str, tmp_path: Path, count: int) -> None:
    mesh = Mesh()
    with ExitStack() as cleanup:
        cluster = Cluster(redis, tmp_path, cleanup)
        thread = cleanup.enter_context(ThreadPoolExecutor(1))
        server = cleanup.enter_context(cluster.connect())
        system = mesh.open(server)
        updates = [mesh.update() for _ in range(count)]
        batches = [updates[start : start + BATCH_SIZE] for start in range(0, count, BATCH_SIZE)]
        assert count / 10 < len(mesh.flows) < RETAINED_ALARMS

        has_failed_over = threading.Event()

        def follow() -> list[Alarm]:
            with system.follow_alarms() as alarms:
                first = list(islice(alarms, len(mesh.flows) // 3))
                cluster.servers[cluster.owner(system)].stop()
                has_failed_over.set()
                return first + list(islice(alarms, len(mesh.flows) - len(first)))

        following = thread.submit(follow)
        versions = [version for batch in batches[:-1] for version in send_batch(server, batch)]
        assert has_failed_over.wait(20)
        versions += send_batch(server, batches[-1])
        assert versions[-1] // VERSIONS_PER_EPOCH > versions[0] // VERSIONS_PER_EPOCH

        alarms = system.alarms()
        expected = {(versions[number - 1], edge, state): flow for (number, edge, state), flow in mesh.flows.items()}
        assert sorted(changes(alarms)) == sorted(expected)
        assert [alarm.version for alarm in alarms] == [version for version, _, _ in expected]
        assert ids(alarms) == list(range(1, len(expected) + 1))
        for alarm, change in zip(alarms, changes(alarms)):
            assert alarm.source == "scada"
            assert abs(alarm.value - expected[change]) <= alarm.error_bound + 1e-10
        assert following.result(20) == alarms
