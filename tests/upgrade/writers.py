"""The load during an upgrade: clients that count their updates, and also resend acknowledged ones.

A resent update must be reported as a duplicate. It therefore shows a lost idempotency key, and cannot hide a lost
update by repairing it.
"""

from tests.soak.clients import SIZE, Client, keyed_increment

# A follower is read only after this many updates, so that a node often stops with some of them unapplied.
UPDATES_PER_READ = 4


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
