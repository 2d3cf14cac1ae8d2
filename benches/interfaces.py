"""Every way into and out of a server, from curl, Python and JavaScript, beside the same work in-process.

    WEIR_BIN=target/dist/weir python benches/interfaces.py [PATTERN ...]

The server has its default settings, so updates are durable. Each job runs on a network of n nodes and on one ten times
as large. A job that changes the system ends with a read of `x`, and every result is compared with SciPy's. A time is
that of the fastest of several trials. The drivers are in benches/drivers/.
"""

import common  # isort: skip

import argparse
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from fnmatch import fnmatch
from functools import partial
from pathlib import Path
from typing import TypedDict

import numpy as np

import weir
from common import digits, table
from drivers.javascript import running_node
from drivers.jobs import Job, jobs
from drivers.trial import Driver, Trial
from drivers.workload import Network, Vector, honeycomb
from weir.server import Server

SIZE = 2_000
SCALE = 10
TRIALS = 5
IN_PROCESS = "in-process"
MAX_ERROR = 1e-3
"""Relative to the largest entry. It allows for the default `update_tolerance`, but not for one lost update."""
EXCESS_GROWTH = 1.5
"""A growth is marked if it is this many times that of the input, and of the in-process time."""


class Times(TypedDict):
    """The times of one trial, in milliseconds."""

    elapsed: float
    client_cpu: float
    server_cpu: float


class Row(TypedDict):
    small: Times
    large: Times


Results = dict[str, dict[str, Row]]
"""The rows by job and client."""


@dataclass(frozen=True)
class Testbed:
    server: Server
    server_clock: Callable[[], float]
    folder: Path
    trials: int

    def measure(self, job: Job, drivers: dict[str, Driver], network: Network) -> dict[str, Times]:
        """Returns the fastest trial of each client. Each has its own system, and their trials are interleaved."""
        rng = np.random.default_rng(1)
        servers = {client: None if client == IN_PROCESS else self.server for client in drivers}
        trials: dict[str, list[Trial]] = {client: [] for client in drivers}
        with ExitStack() as stack:
            systems = {client: stack.enter_context(job.open(server, network)) for client, server in servers.items()}
            for system in systems.values():
                system.x

            for _ in range(self.trials):
                changed = job.change(network, rng)
                expected = job.expected(changed)
                for client, driver in drivers.items():
                    trial = Trial(servers[client], systems[client], changed, self.folder, self.server_clock)
                    check(client, driver(trial), expected)
                    trials[client].append(trial)
        return {client: fastest(own_trials) for client, own_trials in trials.items()}

    def compare(self, job: Job, small: Network, large: Network) -> dict[str, Row]:
        drivers = ({IN_PROCESS: job.in_process} if job.in_process else {}) | job.clients
        small_times = self.measure(job, drivers, small)
        large_times = self.measure(job, drivers, large)
        return {client: Row(small=small_times[client], large=large_times[client]) for client in drivers}


def check(client: str, result: Vector, expected: Vector) -> None:
    tolerance = MAX_ERROR * abs(expected).max()
    np.testing.assert_allclose(result, expected, rtol=0, atol=tolerance, err_msg=client, strict=True)


def fastest(trials: list[Trial]) -> Times:
    best = min(trials, key=lambda trial: trial.elapsed)
    return Times(elapsed=1e3 * best.elapsed, client_cpu=1e3 * best.client_cpu, server_cpu=1e3 * best.server_cpu)


@contextmanager
def running_testbed(trials: int) -> Iterator[Testbed]:
    """Starts a server with its default settings. Its store is in target/, because /tmp is often in memory."""
    for program in str(common.SERVER), "curl", "node":
        if not shutil.which(program):
            raise SystemExit(f"{program} is missing; see benches/README.md")

    parent = common.ROOT / "target"
    parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="interfaces-", dir=parent) as folder:
        command = [common.SERVER, "serve", "--bind", "127.0.0.1:0", "--store", f"{folder}/store"]
        # A user's server has neither the benchmarks' limit of one thread nor the settings of this shell.
        environment = {name: value for name, value in common.ORIGINAL_ENVIRONMENT.items() if name[:5] != "WEIR_"}
        with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
            try:
                url = process.stdout and re.search(r"http://[0-9.:]+", os.fsdecode(process.stdout.readline()))
                assert url, "the server has not started"
                with weir.connect(url[0]) as server:
                    yield Testbed(server, partial(common.cpu_time, process.pid), Path(folder), trials)
            finally:
                process.terminate()


def run(patterns: Sequence[str] = ("*",), size: int = SIZE, trials: int = TRIALS) -> Results:
    rng = np.random.default_rng(0)
    small = honeycomb(size, rng)
    large = honeycomb(SCALE * size, rng)
    with running_testbed(trials) as testbed, running_node() as node:
        selected = {name: job for name, job in jobs(node).items() if any(map(partial(fnmatch, name), patterns))}
        if not selected:
            raise SystemExit(f"no job matches; use * or one of: {'; '.join(jobs(node))}")
        return {name: testbed.compare(job, small, large) for name, job in selected.items()}


def growth(row: Row) -> float:
    return row["large"]["elapsed"] / row["small"]["elapsed"]


def growth_cell(row: Row, in_process: Row | None) -> str:
    limit = EXCESS_GROWTH * max(SCALE, growth(in_process) if in_process else 0)
    return f"**{growth(row):.1f}**" if growth(row) > limit else f"{growth(row):.1f}"


def time_cells(times: Times, in_process: Times | None) -> list[str]:
    """Returns the time and its ratio to the in-process time, which is bold above 2."""
    if in_process is None or times is in_process:
        return [digits(times["elapsed"]), "–"]
    ratio = times["elapsed"] / in_process["elapsed"]
    return [digits(times["elapsed"]), f"**{ratio:.1f}**" if ratio > 2 else f"{ratio:.1f}"]


def markdown(results: Results) -> str:
    lines = []
    for job, rows in results.items():
        in_process = rows.get(IN_PROCESS)
        for index, (client, row) in enumerate(rows.items()):
            small = time_cells(row["small"], in_process["small"] if in_process else None)
            large = time_cells(row["large"], in_process["large"] if in_process else None)
            server_cpu = "–" if row is in_process else digits(row["large"]["server_cpu"])
            cpu = digits(row["large"]["client_cpu"]), server_cpu
            lines.append(["" if index else job, client, *small, *large, growth_cell(row, in_process), *cpu])

    times = [column for size in (SIZE, SCALE * SIZE) for column in (f"n = {size:,} (ms)", "/ in-process")]
    return table(["job", "client", *times, "growth", "client CPU, large (ms)", "server CPU, large (ms)"], lines)


def changes(stored: Results, results: Results) -> str:
    def cell(row: Row | None) -> str:
        return f"{digits(row['small']['elapsed'])}; {digits(row['large']['elapsed'])}" if row else "–"

    lines = [
        [job, client, cell(stored.get(job, {}).get(client)), cell(row)]
        for job, rows in results.items()
        for client, row in rows.items()
    ]
    return table(["job", "client", "stored: small; large (ms)", "now"], lines)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("patterns", nargs="*", metavar="PATTERN", help="jobs to run, such as 'upload*'")
    common.add_store_option(parser)
    arguments = parser.parse_args()
    if arguments.store and arguments.patterns:
        parser.error("--store needs all jobs; omit the patterns")
    results = run(arguments.patterns or ["*"])
    print(markdown(results))
    if arguments.store:
        common.store("interfaces", results)
