"""The jobs in Python. Most run unchanged on a server and in-process."""

import numpy as np

import weir
from drivers.trial import Trial
from drivers.workload import AGENT_BIASES, MONITORED_EDGES, OUTAGES, READS, REQUESTS, Network, Vector
from weir.server import RemoteLive, Server
from weir.types import WhatIfResults


def open_matrix(server: Server | None, network: Network) -> weir.Live:
    return (server or weir).live(network.matrix(), network.b)


def open_with_inputs(server: Server | None, network: Network) -> weir.Live:
    inputs = [weir.Input(f"load {node}", value, b={node: 1}) for node, value in enumerate(network.b.tolist())]
    return (server or weir).live(network.matrix(), np.zeros(network.size), inputs=inputs)


def open_network(server: Server | None, network: Network) -> weir.Live:
    return (server or weir).network(network.sources, network.target_list(), network.weights, network.b)


def requests(trial: Trial) -> Vector:
    with trial.timed():
        for index in range(REQUESTS):
            trial.system.set(index, trial.network.b[index])
            x = trial.system.x
    return x


def many_updates(trial: Trial) -> Vector:
    with trial.timed():
        for index, value in enumerate(trial.network.b.tolist()):
            trial.system.set(index, value)
        return trial.system.x


def reports(trial: Trial) -> Vector:
    assert isinstance(trial.system, RemoteLive)
    indices = np.arange(trial.network.size)
    with trial.timed():
        for agent, bias in AGENT_BIASES.items():
            trial.system.report(agent, indices, trial.network.b + bias)
        return trial.system.x


def median_of_reports(trial: Trial) -> Vector:
    """Does in-process what a server does with reports."""
    with trial.timed():
        trial.system.update(b=np.median([trial.network.b + bias for bias in AGENT_BIASES.values()], axis=0))
        return trial.system.x


def inputs(trial: Trial) -> Vector:
    values = {f"load {node}": value for node, value in enumerate(trial.network.b.tolist())}
    with trial.timed():
        trial.system.set_inputs(values)
        return trial.system.x


def bulk_update(trial: Trial) -> Vector:
    A = trial.network.matrix()
    with trial.timed():
        trial.system.update(A)
        return trial.system.x


def upload(trial: Trial) -> Vector:
    A = trial.network.matrix()
    with trial.timed():
        system = (trial.server or weir).live(A, trial.network.b)
        x = system.x
    system.close()
    return x


def upload_network(trial: Trial) -> Vector:
    with trial.timed():
        system = open_network(trial.server, trial.network)
        x = system.x
    system.close()
    return x


def solve(trial: Trial) -> Vector:
    A = trial.network.matrix()
    with trial.timed():
        return (trial.server or weir).solve(A, trial.network.b).x


def read(trial: Trial) -> Vector:
    assert trial.server is not None
    # An object downloads each version only once.
    systems = [trial.server.open(trial.session_id) for _ in range(READS)]
    with trial.timed():
        return [system.x for system in systems][-1]


def subscribe(trial: Trial) -> Vector:
    with trial.timed(), trial.system.states() as states:
        return next(states).x


def screen(trial: Trial) -> WhatIfResults:
    cases = [weir.Case().set_edge(edge, weight=0) for edge in range(OUTAGES)]
    with trial.timed():
        return trial.system.what_if(cases, report={"outputs": range(MONITORED_EDGES)})


def what_if(trial: Trial) -> Vector:
    return np.array([output.value for case in screen(trial) for output in case.outputs.values()])


def what_if_table(trial: Trial) -> Vector:
    results = screen(trial)
    with trial.timed():
        return np.asarray(results.to_pandas()["value"])
