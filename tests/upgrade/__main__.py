"""Upgrades a cluster of three nodes under load, on Linux. Fails if an acknowledged update is lost or applied twice.

If the old version supports a rolling upgrade, the nodes are replaced one at a time, and must serve requests
throughout. Otherwise a new node must refuse to join them, and all are stopped first.

Inputs must be refused while a node lacks them. After the upgrade, they must work and survive restarts.
"""

import argparse
import json
import random
import shutil
import signal
import tempfile
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from signal import SIGCONT, SIGKILL, SIGSTOP, SIGTERM

from tests.deploy.conftest import eventually
from tests.soak.clients import IDENTITY, KINDS, SIZE, Client
from tests.soak.cluster import Cluster, Process
from tests.soak.load import repeating

from .writers import INPUTS, FeedWriter, InputWriter, SessionWriter

FIRST_ROLLING_FORMAT = 17
FORMAT_OF_INPUTS = 18
STEP_INTERVAL = 0.05
STEPS_PER_PHASE = 10
# For one request with its retries. A handover takes far less, but the machine may be busy.
MAX_ROLLING_WAIT_SECONDS = 10


class Upgrade:
    """A cluster of the executable `old`, with the clients that load it."""

    def __init__(self, cluster, old, new):
        self.cluster = cluster
        self.old = old
        self.new = new
        self.writers = [
            writer(cluster.nodes, cluster.rng.random(), kind)
            for writer in (SessionWriter, FeedWriter)
            for kind in KINDS
        ]

    def run(self):
        is_rolling = self.store_format() >= FIRST_ROLLING_FORMAT
        self.old_has_inputs = is_rolling and self.newest_format(self.cluster.nodes[0]) >= FORMAT_OF_INPUTS
        with repeating([writer.step for writer in self.writers], STEP_INTERVAL) as self.failed:
            self.await_progress(f"all nodes are old, with store format {self.store_format()}")
            if is_rolling:
                self.replace_one_at_a_time()
                self.go_back_and_forward()
            else:
                self.check_new_node_is_refused()
                self.replace_all_at_once()
            self.await_progress(f"all nodes are new, with store format {self.store_format()}")

        self.writers.append(InputWriter(self.cluster.nodes, self.cluster.rng.random()))
        with repeating([writer.step for writer in self.writers], STEP_INTERVAL) as self.failed:
            self.await_progress(f"inputs are in use, with store format {self.store_format()}")
            if is_rolling and not self.old_has_inputs:
                self.check_old_node_is_refused()
            self.restart_each_node()

        for writer in self.writers:
            writer.verify()
        self.report(is_rolling)

    def store_format(self):
        primary = self.cluster.primary()
        raised_by_features = primary.redis("HGET", "weir:{nodes}", "format").strip() or 0
        return max(int(primary.redis("GET", "weir:format")), int(raised_by_features))

    def newest_format(self, node: Process) -> int:
        return json.loads(node.get("/api/v1/cluster"))["nodes"][0]["formats"]["newest"]

    def await_progress(self, state):
        """Waits until every client has written and verified more updates."""
        goals = {writer: writer.steps + STEPS_PER_PHASE for writer in self.writers}

        def has_progressed():
            assert not self.failed.is_set(), f"a client has failed while {state}"
            return all(writer.steps >= goal for writer, goal in goals.items())

        eventually(f"the clients are served while {state}", has_progressed)
        print(time.strftime("%T", time.gmtime()), f"served while {state}", flush=True)

    def start(self, nodes, executable):
        for node in nodes:
            node.command[0] = executable
            node.start()
        for node in nodes:
            node.await_health()

    def replace(self, node, executable):
        name = node.folder.name
        node.stop(SIGTERM)
        self.await_progress(f"{name} is stopped")
        self.start([node], executable)
        self.await_progress(f"{name} runs {executable}")

    def replace_one_at_a_time(self):
        *first, last = self.cluster.nodes
        for node in first:
            self.replace(node, self.new)
            self.check_inputs_are_refused(node)
        self.replace(last, self.new)

    def go_back_and_forward(self):
        """Takes one node back, makes it take over every session that the new version has written, and upgrades it."""
        node, *others = self.cluster.nodes
        self.replace(node, self.old)

        for other in others:
            other.stop(SIGTERM)
        self.await_progress(f"only {node.folder.name} runs")
        self.start(others, self.new)
        self.check_inputs_are_refused(others[0])

        self.replace(node, self.new)

    def check_inputs_are_refused(self, node: Process) -> None:
        """Asks the new `node` for inputs while an old one runs. The writers notice if a request is applied."""
        if self.old_has_inputs:
            return
        writer = next(writer for writer in self.writers if isinstance(writer, FeedWriter))
        added = {"add_inputs": INPUTS, "inputs": {"load 0": 1000}}
        requests = [
            ("/sessions?live=true", {"matrix": IDENTITY, "vector": [0] * SIZE, "inputs": INPUTS}),
            (f"/sessions{writer.path}/costs", added),
            (f"/sessions{writer.path}/costs", {"type": "cost_report", "node_id": "north", "inputs": {"load 0": 1}}),
            ("/swarm/costs", added | {"feed": writer.feed}),
        ]

        client = Client([node], seed=0)
        for path, body in requests:
            problem = client.call_api("POST", path, body, expected=(409,))
            assert problem["type"].endswith("/upgrade-incomplete"), f"{path}: {problem}"
        assert self.store_format() < FORMAT_OF_INPUTS, "a refused request has raised the store's format"
        self.await_progress(f"{node.folder.name} refuses inputs")

    def check_old_node_is_refused(self) -> None:
        node = self.cluster.new_node("outdated", self.old)
        node.start()
        status = node.child.wait(120)

        log = node.take_log()
        assert status == 2 and f"format {FORMAT_OF_INPUTS}" in log, f"the old node exited with {status}: {log}"
        self.await_progress("an old node is refused")

    def restart_each_node(self) -> None:
        """Kills each node in turn, so that every session fails over, and then hands them over once more."""
        for stop_signal in (SIGKILL, SIGTERM):
            for node in self.cluster.nodes:
                node.stop(stop_signal)
                self.await_progress(f"{node.folder.name} is down after {stop_signal.name}")
                self.start([node], self.new)

    def check_new_node_is_refused(self):
        earlier_format = self.store_format()
        node = self.cluster.new_node("refused", self.new)
        node.start()
        status = node.child.wait(120)

        log = node.take_log()
        assert status == 2 and "holds a lease" in log, f"the new node exited with {status}: {log}"
        assert self.store_format() == earlier_format, "the refused node has changed the store's format"
        self.await_progress("a new node is refused")

    def replace_all_at_once(self):
        stopped, killed, paused = self.cluster.nodes
        stopped.stop(SIGTERM)
        killed.stop(SIGTERM)
        self.await_progress(f"{paused.folder.name} has all sessions")
        self.start([killed], self.old)

        # Both leave leases for which the new nodes must wait.
        paused.child.send_signal(SIGSTOP)
        killed.stop(SIGKILL)
        self.start([stopped, killed], self.new)
        self.await_progress(f"{paused.folder.name} is still old, and paused")

        # It still has the sessions in memory, and tries to write them. Its exit code says that this has failed.
        paused.child.send_signal(SIGCONT)
        self.await_progress(f"{paused.folder.name} has resumed")
        paused.child.send_signal(SIGTERM)
        paused.child.wait(120)
        self.start([paused], self.new)
        assert self.store_format() >= FIRST_ROLLING_FORMAT, "the old version could still open the store"

    def report(self, is_rolling):
        work = sum((writer.work for writer in self.writers), Counter())
        responses = sum((writer.responses for writer in self.writers), Counter())
        print(f"work: {dict(work)}\nresponses: {dict(responses)}")
        print("no acknowledged update was lost or applied twice")

        waits = [outage.seconds for writer in self.writers for outage in writer.outages]
        print(f"longest request, with its retries: {f'{max(waits):.1f} s' if waits else 'at most 1 s'}")
        if is_rolling:
            assert max(waits, default=0) <= MAX_ROLLING_WAIT_SECONDS, "the rolling upgrade caused an outage"


def absolute(path):
    return str(Path(path).resolve())


parser = argparse.ArgumentParser(prog="python -m tests.upgrade", description=__doc__)
parser.add_argument("old", type=absolute, help="the `weir` executable from which to upgrade")
parser.add_argument("new", type=absolute, help="the `weir` executable to which to upgrade")
options = parser.parse_args()
signal.signal(signal.SIGTERM, signal.default_int_handler)
folder = Path(tempfile.mkdtemp(prefix="weir-upgrade-"))
print(f"after a failure, the logs remain in {folder}", flush=True)
with ExitStack() as processes:
    Upgrade(Cluster(folder, processes, random.Random(), options.old), options.old, options.new).run()
shutil.rmtree(folder)
