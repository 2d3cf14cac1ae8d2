"""Clients that send each request to a random node, and compare solutions with their own bookkeeping."""

import json
import random
import time
from collections import Counter
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from typing import NamedTuple

from tests.deploy.conftest import eventually

SIZE = 32
IDENTITY = [[int(row == column) for column in range(SIZE)] for row in range(SIZE)]
KINDS = ["unnamed", "named", "persistent"]
# A session remembers 65,536 sequence numbers, so one with keyed updates would grow for hours.
KEYED_UPDATES_PER_SESSION = 500


class Outage(NamedTuple):
    started: float
    seconds: float


def keyed_increment(number):
    """Returns a client's update with this number, from 0. It adds 1 to `b[number % SIZE]`."""
    return {"source_node": "soak", "sequence": number + 1, "delta_costs": {"indices": [number % SIZE], "values": [1]}}


class Client:
    """The only writer of one session at a time. `A` is the identity, so `x` counts the applied updates."""

    def __init__(self, nodes, seed):
        self.nodes = nodes
        self.rng = random.Random(seed)
        self.responses = Counter()
        self.work = Counter()
        self.outages = []
        self.deleted = set()

    def connect(self):
        return closing(HTTPConnection("127.0.0.1", self.rng.choice(self.nodes).port, timeout=2))

    def call(self, method, path, body=None, expected=(200,)):
        return self.call_api(method, f"/sessions{path}", body, expected)

    def call_api(self, method, path, body=None, expected=(200,)):
        """Repeats a request after a 503 or a network error. A call that takes over a second is an outage."""

        def attempt():
            try:
                with self.connect() as connection:
                    headers = {"content-type": "application/json"}
                    connection.request(method, f"/api/v1{path}", body and json.dumps(body), headers)
                    response = connection.getresponse()
                    text = response.read() or "{}"
            except (OSError, HTTPException) as error:
                self.responses[type(error).__name__] += 1
                return None

            assert response.status in (*expected, 503), f"{method} {path}: {response.status} {text}"
            if response.status == 503:
                self.responses["503"] += 1
                return None
            self.responses["ok"] += 1
            return text

        started = time.monotonic()
        text = eventually(f"{method} {path}", attempt)
        if (elapsed := time.monotonic() - started) > 1:
            self.outages.append(Outage(started, elapsed))
        return json.loads(text)

    def create(self, kind, **options):
        self.kind = kind
        self.b = [0] * SIZE
        body = {"matrix": IDENTITY, "vector": self.b, "persistent": kind == "persistent"}
        name = {} if kind == "unnamed" else {"session_id": f"{kind}-{self.rng.getrandbits(64):x}"}
        status = self.call("POST", "?live=true", body | name | options, expected=(200, 201))
        self.path = f"/{status['session_id']}"
        self.internal_id = status["internal_id"]
        self.work["sessions"] += 1

    def add(self):
        """Increments an entry of `b` with an idempotency key."""
        if sum(self.b) == KEYED_UPDATES_PER_SESSION:
            self.verify()
            self.delete()
            self.create(self.kind)
        self.update(sum(self.b) % SIZE, keyed_increment(sum(self.b)))

    def assign(self):
        """Increments an entry of `b` by an assignment, which needs no key. Its session lasts for the whole test."""
        index = sum(self.b) % SIZE
        self.update(index, {"b_updates": [{"index": index, "new_value": self.b[index] + 1}]})

    def update(self, index, body):
        """Applies one update. It is never resent once acknowledged, because that would repair a loss."""
        reply = self.call("POST", f"{self.path}/costs", body)
        assert reply.get("durability") == "durable", f"{self.path}: {reply}"
        self.b[index] += 1
        self.work[f"{reply['status']} updates"] += 1
        self.verify()

    def verify(self):
        solution = self.call("GET", f"{self.path}/solution?settled=1")
        assert solution["settled"], solution
        errors = [round(x) - b for x, b in zip(solution["x"], self.b, strict=True)]
        assert min(errors) >= 0, f"{self.path} lost a durable update: {errors}"
        assert max(errors) <= 0, f"{self.path} applied an update twice: {errors}"

    def delete(self):
        self.call("DELETE", self.path, expected=(204, 404))
        self.deleted.add(self.internal_id)

    def subscribe(self, path, frames):
        """Reads up to `frames` frames, then drops the connection."""
        with suppress(OSError, HTTPException), self.connect() as connection:
            connection.request("GET", f"/api/v1/sessions{path}/stream")
            with connection.getresponse() as response:
                assert response.status in (200, 503), f"{path}/stream: {response.status} {response.read()}"
                if response.status == 200:
                    self.work["subscriptions"] += 1
                    for _ in zip(range(frames), response):
                        self.work["frames"] += 1

    def churn(self):
        self.create(self.rng.choice(KINDS))
        self.add()
        self.subscribe(self.path, frames=1)
        self.delete()
