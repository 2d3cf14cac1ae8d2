"""The load during an upgrade: clients that count their updates, and also resend acknowledged ones.

A resent update must be reported as a duplicate. It therefore shows a lost idempotency key, and cannot hide a lost
update by repairing it.
"""

from tests.soak.clients import SIZE, Client, keyed_increment
from tests.soak.cluster import Process

# A follower is read only after this many updates, so that a node often stops with some of them unapplied.
UPDATES_PER_READ = 4

INPUTS = [{"name": f"load {index}", "b": {str(index): 1}} for index in range(SIZE)]
# 2026-01-01T00:00:00Z, in milliseconds.
START_TIME = 1_767_225_600_000


class Writer(Client):
    def __init__(self, nodes, seed):
        super().__init__(nodes, seed)
        self.steps = 0

    def step(self):
        self.write()
        self.steps += 1

    def resend(self, send):
        """Sends a random earlier update again."""
        number = self.rng.randrange(sum(self.b))
        reply = send(keyed_increment(number))
        assert reply["status"] == "duplicate", f"{self.path} has forgotten update {number}: {reply}"
        self.work["resent updates"] += 1


class SessionWriter(Writer):
    """Sends keyed updates to one session."""

    def __init__(self, nodes, seed, kind):
        super().__init__(nodes, seed)
        self.create(kind)

    def write(self):
        # `add` would replace the session after some time, but it must be the one that the old version has created.
        self.update(sum(self.b) % SIZE, keyed_increment(sum(self.b)))
        self.resend(lambda update: self.call("POST", f"{self.path}/costs", update))


class FeedWriter(Writer):
    """Publishes keyed updates to a feed, and reads the one session that follows it."""

    def __init__(self, nodes, seed, kind):
        super().__init__(nodes, seed)
        self.feed = f"for-{kind}"
        self.create(kind, feeds=[self.feed])

    def write(self):
        for _ in range(UPDATES_PER_READ):
            number = sum(self.b)
            reply = self.publish(keyed_increment(number))
            self.b[number % SIZE] += 1
            self.work[f"{reply['status']} feed updates"] += 1
        self.resend(self.publish)
        self.verify()

    def publish(self, update):
        return self.call_api("POST", "/swarm/costs", update | {"feed": self.feed})


class InputWriter(Writer):
    """Increments one input for each entry of `b`, by an update, through a feed or by the reports of three agents.

    It sends an outdated value instead of a duplicate, which shows whether the input still has its time.
    """

    FEED = "readings"

    def __init__(self, nodes: list[Process], seed: float) -> None:
        super().__init__(nodes, seed)
        self.create("persistent", inputs=INPUTS, feeds=[self.FEED], options={"min_reporters": 3})

    def write(self) -> None:
        # Values are absolute, so a later one would repair a loss.
        self.verify()

        index = self.steps % SIZE
        send = [self.set_input, self.publish, self.report][index % 3]
        self.b[index] += 1
        send(INPUTS[index]["name"], self.b[index], START_TIME + self.steps)
        self.work["values of inputs"] += 1

        # Every third input is set by updates, and input 0 was the first.
        earlier = self.rng.randrange(0, min(self.steps + 1, SIZE), 3)
        self.set_input(INPUTS[earlier]["name"], -1, START_TIME - 1)

    def set_input(self, name: str, value: int, timestamp: int) -> None:
        self.call("POST", f"{self.path}/costs", {"inputs": {name: value}, "timestamp": timestamp})

    def publish(self, name: str, value: int, timestamp: int) -> None:
        self.call_api("POST", "/swarm/costs", {"feed": self.FEED, "inputs": {name: value}, "timestamp": timestamp})

    def report(self, name: str, value: int, timestamp: int) -> None:
        for agent, reading in {"faulty": 1e6, "north": value, "south": value}.items():
            report = {"type": "cost_report", "node_id": agent, "inputs": {name: reading}, "timestamp": timestamp}
            self.call("POST", f"{self.path}/costs", report)
