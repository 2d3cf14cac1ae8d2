"""Runs the jobs of javascript.mjs in one Node.js process, so that its compiler stays warm."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import numpy as np

import common
from drivers.trial import Driver, Trial
from drivers.workload import AGENT_BIASES, MONITORED_EDGES, OUTAGES, READS, REQUESTS, Vector


class Node:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def driver(self, job: str) -> Driver:
        return partial(self.run, job)

    def run(self, job: str, trial: Trial) -> Vector:
        self.exchange(describe(trial) | {"job": job})
        with trial.timed(partial(common.cpu_time, self.process.pid)):
            self.exchange("run")
        return np.array(self.exchange("finish"))

    def exchange(self, message: object) -> object:
        assert self.process.stdin and self.process.stdout
        print(json.dumps(message), file=self.process.stdin, flush=True)
        response = self.process.stdout.readline()
        assert response, "Node.js has exited"
        return json.loads(response)


@contextmanager
def running_node() -> Iterator[Node]:
    command = ["node", str(Path(__file__).with_suffix(".mjs"))]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield Node(process)
        finally:
            process.terminate()


def describe(trial: Trial) -> dict[str, object]:
    network = trial.network
    A = network.matrix().tocoo()
    edges = zip(network.sources.tolist(), network.target_list(), network.weights.tolist())
    return {
        "url": trial.url,
        "sessionId": trial.session_id,
        "rows": A.row.tolist(),
        "cols": A.col.tolist(),
        "values": A.data.tolist(),
        "b": network.b.tolist(),
        "edges": [{"from": source, "to": target, "weight": weight} for source, target, weight in edges],
        "agentBiases": AGENT_BIASES,
        "counts": {"requests": REQUESTS, "reads": READS, "outages": OUTAGES, "monitoredEdges": MONITORED_EDGES},
    }
