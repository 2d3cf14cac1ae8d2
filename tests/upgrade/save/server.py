"""Runs `weir serve` of any version, and a Redis for it."""

import json
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from signal import SIGTERM

from tests.deploy.conftest import eventually
from tests.soak.cluster import Process

# No request is retried, so a node must not lose its lease on a busy machine.
LONG_LEASE = ["--lease", "5s"]


class Server(Process):
    """A running server. `text`, `read` and `post` fail unless their request succeeds."""

    @contextmanager
    def request(self, method, path, body=None):
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
            headers = {"content-type": "application/json"}
            connection.request(method, f"/api/v1{path}", body and json.dumps(body), headers)
            with connection.getresponse() as response:
                yield response

    def text(self, method, path, body=None):
        with self.request(method, path, body) as response:
            text = response.read().decode()
            assert response.status < 300, f"{method} {path}: {response.status} {text}"
            return text

    def read(self, path):
        return json.loads(self.text("GET", path))

    def post(self, path, body):
        return json.loads(self.text("POST", path, body))


@contextmanager
def serving(weir, folder, *flags):
    """Runs a server in the new directory `folder`, and stops it cleanly."""
    with ExitStack() as cleanup:
        server = Server(folder, cleanup, [weir, "serve", *map(str, flags)])
        server.start()
        server.await_health()
        yield server
        server.stop(SIGTERM)


@contextmanager
def running_redis(folder):
    """Runs Redis in the new directory `folder`, and yields it with its URL."""
    with ExitStack() as cleanup:
        command = "redis-server --bind 127.0.0.1 --appendonly yes --appendfsync always"
        store = Process(folder, cleanup, command.split())
        store.start()
        eventually("Redis starts", lambda: "PONG" in store.redis("PING"))
        yield store, f"redis://127.0.0.1:{store.port}"
