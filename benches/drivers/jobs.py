"""The jobs that interfaces.py times, and the clients that offer each."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

import numpy as np

import weir
from drivers import curl, python
from drivers.javascript import Node
from drivers.trial import Driver
from drivers.workload import OUTAGES, READS, REQUESTS, Network, Vector
from weir.server import Server


@dataclass(frozen=True)
class Job:
    in_process: Driver | None
    clients: dict[str, Driver]
    change: Callable[[Network, np.random.Generator], Network] = lambda network, _: network
    """Returns the values that a trial sends."""
    open: Callable[[Server | None, Network], weir.Live] = python.open_matrix
    expected: Callable[[Network], Vector] = Network.solution


def jobs(node: Node) -> dict[str, Job]:
    return updates(node) | uploads(node) | reads(node) | backups()


def updates(node: Node) -> dict[str, Job]:
    return {
        f"{REQUESTS} single updates, each with a read": Job(
            python.requests,
            {"curl": curl.requests, "Python": python.requests, "JavaScript": node.driver("requests")},
            partial(Network.with_new_b, count=REQUESTS),
        ),
        "n single updates": Job(
            python.many_updates,
            {
                "curl, NDJSON": curl.stream,
                "curl, batch": curl.batch,
                "JavaScript, batches": node.driver("batch"),
                "JavaScript, WebSocket": node.driver("webSocket"),
            },
            Network.with_new_b,
        ),
        "3 reports of n values": Job(
            python.median_of_reports,
            {"curl": curl.reports, "Python": python.reports, "JavaScript": node.driver("reports")},
            Network.with_new_b,
        ),
        "n inputs": Job(
            python.inputs,
            {"curl": curl.inputs, "Python": python.inputs, "JavaScript": node.driver("inputs")},
            Network.with_new_b,
            python.open_with_inputs,
        ),
        "bulk update of A": Job(
            python.bulk_update,
            {
                "curl, JSON": curl.bulk_update_json,
                "curl, NumPy": curl.bulk_update_npz,
                "Python": python.bulk_update,
                "JavaScript": node.driver("bulkUpdate"),
            },
            Network.with_new_weights,
        ),
    }


def uploads(node: Node) -> dict[str, Job]:
    return {
        "upload of a matrix": Job(
            python.upload,
            {
                "curl, JSON": curl.upload_json,
                "curl, NumPy": curl.upload_npz,
                "curl, Matrix Market": curl.upload_matrix_market,
                "Python": python.upload,
                "JavaScript": node.driver("upload"),
            },
            Network.with_new_weights,
        ),
        "upload of a network": Job(
            python.upload_network,
            {"curl": curl.upload_network, "Python": python.upload_network, "JavaScript": node.driver("uploadNetwork")},
            Network.with_new_weights,
        ),
        "one-time solve": Job(
            python.solve,
            {"curl, NDJSON": curl.solve, "Python": python.solve, "JavaScript": node.driver("solve")},
            Network.with_new_weights,
        ),
    }


def reads(node: Node) -> dict[str, Job]:
    screening = partial(Job, open=python.open_network, expected=Network.outage_flows)
    return {
        f"{READS} reads of x": Job(
            None,
            {
                "curl, binary": curl.read_binary,
                "curl, JSON": curl.read_json,
                "Python": python.read,
                "JavaScript": node.driver("read"),
            },
        ),
        "first state of a subscription": Job(
            None, {"Python": python.subscribe, "JavaScript": node.driver("subscribe")}
        ),
        f"what-if, {OUTAGES} outages": screening(
            python.what_if, {"curl": curl.what_if, "Python": python.what_if, "JavaScript": node.driver("whatIf")}
        ),
        "the same with `to_pandas`": screening(python.what_if_table, {"Python": python.what_if_table}),
        "past read after n updates": Job(python.solve, {"curl": curl.past_read}, Network.with_new_b),
    }


def backups() -> dict[str, Job]:
    return {
        "export": Job(None, {"curl": curl.export_session}),
        "import": Job(python.upload, {"curl": curl.import_session}),
    }
