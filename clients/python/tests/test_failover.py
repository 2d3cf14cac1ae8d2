"""Read-your-writes, update order and the configured URL, with real servers, Redis and nginx."""

import asyncio
import random
import signal
import socket
import ssl
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import networkx as nx
import numpy as np
import pytest

import weir
from helpers import ChangingGrid, assert_states_reach, get_json, wait_until
from test_restarts import SharedServer
from weir import aio

pytestmark = pytest.mark.server

NGINX_CONFIGURATION = """
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
    access_log off;
    client_body_temp_path body; proxy_temp_path proxy;
    fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    upstream weir {{ {servers} }}
    server {{
        listen 127.0.0.1:{port} ssl;
        ssl_certificate certificate.pem; ssl_certificate_key key.pem;
        location / {{
            proxy_pass http://weir; proxy_http_version 1.1; proxy_set_header Host $http_host; proxy_buffering off;
        }}
        location /moved/ {{ return 307 {first}/api/v1/status; }}
    }}
}}
"""


class Nginx:
    """A round-robin load balancer that terminates TLS."""

    def __init__(self, folder: Path, servers: list[SharedServer]) -> None:
        with socket.create_server(("127.0.0.1", 0)) as free:
            self._port = free.getsockname()[1]
        self._folder = folder
        self.url = f"https://localhost:{self._port}"

        request = (
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out certificate.pem"
        )
        names = "-subj /CN=localhost -addext subjectAltName=DNS:localhost"
        subprocess.run(f"{request} {names}".split(), cwd=folder, check=True, capture_output=True)
        self.context = ssl.create_default_context(cafile=folder / "certificate.pem")

        upstream = " ".join(f"server {server.url.removeprefix('http://')} max_fails=0;" for server in servers)
        configuration = NGINX_CONFIGURATION.format(servers=upstream, port=self._port, first=servers[0].url)
        (folder / "nginx.conf").write_text(configuration)
        self.start()

    def start(self) -> None:
        self._process = subprocess.Popen(["/usr/sbin/nginx", "-p", self._folder, "-c", "nginx.conf", "-e", "error.log"])
        wait_until(self._is_listening)

    def stop(self) -> None:
        self._process.kill()
        self._process.wait()

    def _is_listening(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self._port)) == 0


class Cluster:
    """Two servers behind nginx. Each has its own Redis user, so that it can be cut off alone."""

    def __init__(self, redis: str, folder: Path, cleanup: ExitStack) -> None:
        self._redis = redis
        self._users = {}
        self.servers: dict[str, SharedServer] = {}
        for user in ("first", "second"):
            self._command(f"ACL SETUSER {user} on >secret ~* &* +@all")
            server = SharedServer(redis.replace("//", f"//{user}:secret@"), "--lease", "300ms", "--durability", "sync")
            cleanup.callback(server.stop)
            self.servers[server.url] = server
            self._users[server.url] = user
        wait_until(lambda: all(len(get_json(url, "swarm")["nodes"]) == 2 for url in self.servers))
        self.nginx = Nginx(folder, list(self.servers.values()))
        cleanup.callback(self.nginx.stop)

    def connect(self, retry_timeout: float = 30) -> weir.server.Server:
        return weir.connect(self.nginx.url, context=self.nginx.context, retry_timeout=retry_timeout)

    def owner(self, system: weir.Live) -> str:
        return str(system.server.request_json("GET", f"sessions/{system.session_id}")["owner"])

    def depose(self, owner: str, session: str) -> str:
        """Cut `owner` off from Redis, and return the other server once it has taken over the session."""
        self._command(f"ACL SETUSER {self._users[owner]} off")
        self._command(f"CLIENT KILL USER {self._users[owner]}")
        (other,) = self.servers.keys() - {owner}
        wait_until(lambda: get_json(other, f"sessions/{session}").get("owner") == other)
        return other

    def _command(self, command: str) -> None:
        subprocess.run(["redis-cli", "-u", self._redis, *command.split()], check=True, capture_output=True)


@pytest.fixture
def cluster(redis: str, tmp_path: Path) -> Iterator[Cluster]:
    with ExitStack() as cleanup:
        yield Cluster(redis, tmp_path, cleanup)


@pytest.fixture
def behind_nginx(tmp_path: Path) -> Iterator[tuple[SharedServer, weir.server.Server]]:
    """A server that persists its updates late, and a client from which nginx hides its restarts."""
    store = tmp_path / "store"
    with SharedServer(store, "--durability", "interval", "--durability-interval", "1s") as server:
        nginx = Nginx(tmp_path, [server])
        yield server, weir.connect(nginx.url, context=nginx.context)
        nginx.stop()


@pytest.fixture
def client(behind_nginx: tuple[SharedServer, weir.server.Server]) -> weir.server.Server:
    return behind_nginx[1]


@pytest.fixture
def crash(behind_nginx: tuple[SharedServer, weir.server.Server]) -> Callable[[], None]:
    """A function that kills and restarts the server of `client` before it persists its latest updates."""
    server, _ = behind_nginx

    def restart() -> None:
        server.stop()
        server.start()

    return restart


def await_durable(system: weir.Live) -> None:
    wait_until(lambda: system.server.request_json("GET", f"sessions/{system.session_id}")["durability"] == "durable")


def test_add_does_not_overtake_a_lost_set(client: weir.server.Server, crash: Callable[[], None]) -> None:
    with client.live(np.eye(2), [1, 1]) as system:
        await_durable(system)
        session = system.session_id
        system.set(0, 5)
        crash()
        system.add(0, 1)
        assert system.x == pytest.approx([6, 1])
        assert system.session_id == session
        assert system.update(b=[6, 1]) == 0


def test_async_add_does_not_overtake_a_lost_set(client: weir.server.Server, crash: Callable[[], None]) -> None:
    async def run() -> None:
        async with aio.Server(client).live(np.eye(2), [1, 1]) as system:
            await_durable(system._system)
            await system.set(0, 5)
            crash()
            await system.add(0, 1)
            assert await system.x() == pytest.approx([6, 1])

    asyncio.run(run())


def test_updates_of_b_and_A_stay_in_order_over_repeated_crashes(
    client: weir.server.Server, crash: Callable[[], None]
) -> None:
    with client.live(np.eye(3), [1, 1, 1]) as system:
        await_durable(system)
        system.set([0, 1], 2)
        system.add(2, 2)
        crash()
        # The restarted server receives this update before the lost ones are replayed.
        system.set(0, 3)
        np.testing.assert_allclose(system.x, [3, 2, 3])

        system.add((1, 1), 1)
        crash()
        # This adds to an entry whose last update was lost.
        system.add((1, 1), 2)
        np.testing.assert_allclose(system.x, [3, 0.5, 3])

        system.add((1, 1), 4)
        crash()
        system.set((1, 1), 1)
        system.add(2, 1)
        np.testing.assert_allclose(system.x, [3, 2, 4])
        assert system.update(np.eye(3), [3, 2, 4]) == 0


def test_entries_of_an_opened_system_include_a_lost_update(
    client: weir.server.Server, crash: Callable[[], None]
) -> None:
    with client.live(np.eye(2), [1, 1]) as opened:
        await_durable(opened)
        system = opened.server.open(opened.session_id)
        system.set(0, 5)
        crash()
        assert system.entries(0).values == pytest.approx([5])


def test_lost_replacement_is_replayed_before_later_updates(
    client: weir.server.Server, crash: Callable[[], None]
) -> None:
    with client.live(np.eye(2), [1, 1], name="grid") as system:
        await_durable(system)
        states = system.states()
        next(states)
        system.add(0, 7)
        b = np.array([2.0, 4.0, 6.0])
        system.replace(2 * np.eye(3), b)
        b[:] = 0
        system.add((2, 2), 1)
        crash()
        system.add(2, 3)
        assert system.server.open("grid").x == pytest.approx([1, 2, 3])
        assert_states_reach(states, system)


def test_loss_beyond_the_log_is_reported_once(
    client: weir.server.Server, crash: Callable[[], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("weir._remote.session.MAX_LOG_BYTES", 0)
    with client.live(np.eye(2), [1, 1], name="grid") as system:
        await_durable(system)
        # The first update after a pause can be written at once.
        for _ in range(3):
            system.add(0, 1)
        crash()
        with pytest.raises(weir.errors.UpdateLost):
            system.add(1, 1)
        assert system.x[0] < 4
        assert system.x[1] == pytest.approx(1)


def test_states_stay_exact_when_the_owner_dies(cluster: Cluster) -> None:
    steps = ChangingGrid(seed=7)
    with cluster.connect().live(steps.A, steps.b, name="grid") as system:
        states = system.server.open("grid").states()
        for number in range(6):
            steps.step()
            if number == 3:
                cluster.servers[cluster.owner(system)].stop(signal.SIGKILL)
                steps = ChangingGrid(seed=8, side=17)
                system.replace(steps.A, steps.b)
            system.update(steps.A, steps.b)
            steps.assert_solved_by(assert_states_reach(states, system).x)


def test_reads_skip_an_owner_that_is_cut_off_from_redis(cluster: Cluster) -> None:
    client = cluster.connect()
    with client.live(np.eye(2), [1, 1]) as system:
        owner = cluster.owner(system)
        session = system.session_id
        other = cluster.depose(owner, session)
        weir.server.Server(other).open(session).set(0, 5)
        # Round robin sends one of two consecutive requests to the deposed owner.
        reader = system.server.open(session)
        assert [reader.x[0], reader.x[0]] == pytest.approx([5, 5])
        system.set(0, 7)
        assert system.entries(0).values == pytest.approx([7])


def test_states_disconnect_from_an_owner_that_is_cut_off_from_redis(cluster: Cluster) -> None:
    url = next(iter(cluster.servers))
    client = weir.connect(url, retry_timeout=0.1)
    with client.live(np.eye(2), [1, 1]) as system:
        states = system.states()
        next(states)
        cluster.depose(url, system.session_id)
        timeout = threading.Timer(20, states.stop)
        timeout.start()
        try:
            with pytest.raises(weir.errors.ServerError) as raised:
                list(states)
        finally:
            timeout.cancel()
        assert raised.value.reason == "lease_expired"


def test_client_stays_with_its_https_url_while_the_load_balancer_is_down(cluster: Cluster) -> None:
    server = cluster.connect(retry_timeout=0.3)
    with server.live(np.eye(2), [1, 1]) as system:
        cluster.nginx.stop()
        with pytest.raises(weir.errors.ServerError) as raised:
            system.add(0, 1)
        assert (raised.value.reason, server.url) == ("unreachable", cluster.nginx.url)
        cluster.nginx.start()
        server._retry_timeout = 30
        cluster.servers[cluster.owner(system)].stop(signal.SIGKILL)
        assert system.x == pytest.approx([2, 1])
        assert server.url == cluster.nginx.url


def test_redirects_are_not_followed(cluster: Cluster) -> None:
    with pytest.raises(weir.errors.ServerError) as raised:
        weir.connect(f"{cluster.nginx.url}/moved", "secret", context=cluster.nginx.context)
    assert raised.value.reason == "redirect"


class ChangingGraph:
    """A network on a server with a copy in NetworkX. Every node has an edge to the ground, and all weights are 1."""

    def __init__(self, server: weir.server.Server) -> None:
        self.graph = nx.empty_graph(["n0"])
        self.b = {"n0": 0.0}
        self.grid = server.network(["n0"], [None], 1, [0], labels=["n0"], name="graph")

    def change(self, step: int, node: str, neighbor: str) -> None:
        """Make one update to both copies. Only `neighbor` must exist."""
        if node not in self.graph:
            self.graph.add_edge(node, neighbor)
            self.b[node] = 0.0
            edges = {"from": [node, node], "to": [None, neighbor], "weight": [1, 1]}
            self.grid._session.edit_network({"add_nodes": [node], "add_edges": edges})
        elif node == neighbor or step % 4 == 0:
            self.b[node] += 1
            self.grid.add(node, 1)
        elif self.graph.has_edge(node, neighbor):
            self.graph.remove_edge(node, neighbor)
            self.grid.remove_edge((node, neighbor))
        elif step % 2 == 1:
            self.graph.add_edge(node, neighbor)
            self.grid.add_edge(node, neighbor)
        else:
            self.graph.remove_node(node)
            self.grid.remove_node(node)

    def assert_solved_by(self, state: weir.types.State) -> None:
        adjacency = nx.to_numpy_array(self.graph)
        A = np.diag(1 + adjacency.sum(0)) - adjacency
        expected = np.linalg.solve(A, [self.b[node] for node in self.graph])

        # The position of a removed node has an empty label.
        found = {label: value for label, value in zip(state.labels, state.x, strict=True) if label}
        assert found.keys() == set(self.graph)
        assert np.abs([found[node] for node in self.graph] - expected).max() < 1e-6


@pytest.mark.parametrize("count", [600, pytest.param(10_000, marks=pytest.mark.system)])
def test_structural_updates_match_a_solve_from_scratch_through_a_failover(cluster: Cluster, count: int) -> None:
    rng = random.Random(1)
    network = ChangingGraph(cluster.connect())
    grid = network.grid
    states = grid.states()

    for step in range(count):
        node_names = 10 + 25 * step // count
        node = f"n{rng.randrange(node_names)}"
        network.change(step, node, neighbor=rng.choice(list(network.graph)))

        version = grid._session._version
        if step == count // 2:
            cluster.servers[cluster.owner(grid)].stop()
            version = grid.version
        network.assert_solved_by(next(state for state in states if state.converged and state.version >= version))

    # A takeover starts a new range of versions, and new nodes reuse the positions of removed ones.
    assert version > 10**10
    assert len(grid) < 40
