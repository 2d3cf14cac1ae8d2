"""Soak test of a cluster under faults, on Linux. TEST_SERVER names the `weir` binary.

Fails if a durable update is lost or applied twice, or if memory grows. Reports the availability, and how often
a node without a fault has lost its lease or a session. WEIR_LEASE sets another lease than the default.
"""

import argparse
import random
import shutil
import signal
import tempfile
import time
from collections import Counter, defaultdict
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median

from .clients import KINDS, Client
from .cluster import Cluster
from .load import repeating

STEP_INTERVAL = 0.4
# From the second third of the run to the last. The first third is the warm-up.
MAX_GROWTH = {"node KiB": 2048, "node descriptors": 10, "Redis KiB": 512}


def run_under_faults(cluster, steps, seconds):
    """Repeats each step in its own thread.

    Returns the faults by start time, the usage before each, and the counts of takeovers and expired leases.
    """
    deadline = time.monotonic() + seconds
    faults = {}
    samples = []
    lease_events = Counter()

    with repeating(steps, STEP_INTERVAL) as stopped:
        for fault in cluster.faults():
            has_failed = stopped.wait(cluster.rng.uniform(5, 15))
            lease_events.update(cluster.take_lease_events())
            if has_failed or time.monotonic() > deadline:
                return faults, samples, lease_events
            samples.append(cluster.usage())
            print(time.strftime("%T", time.gmtime()), samples[-1], fault.__name__, flush=True)
            faults[time.monotonic()] = fault.__name__
            fault()
            cluster.await_recovery()


def report(clients, writers, faults, seconds):
    work = sum((client.work for client in clients), Counter())
    responses = sum((client.responses for client in clients), Counter())
    outages = [outage for writer in writers for outage in writer.outages]
    print(f"work in {seconds:.0f} s: {dict(work)}\nresponses: {dict(responses)}")
    print(f"availability by request: {responses['ok'] / responses.total():.2%}, without a load balancer")
    downtime = sum(outage.seconds for outage in outages) / len(writers)
    print(f"availability by time: {1 - downtime / seconds:.2%}, mean over the long-lived sessions")
    report_by_kind(faults, outages, len(writers))
    assert work["frames"], "the subscribers received nothing"


def report_by_kind(faults, outages, sessions):
    """Attributes each outage to the last fault that began before the end of its first second."""
    durations = defaultdict(list)
    for outage in outages:
        earlier = [kind for started, kind in faults.items() if started < outage.started + 1]
        durations[earlier[-1] if earlier else "none"].append(outage.seconds)

    counts = Counter(faults.values())
    print(f"{'fault':24}{'count':>6}{'mean outage per session':>26}{'longest':>10}")
    for kind in sorted({*counts, *durations}):
        mean = sum(durations[kind]) / sessions / max(counts[kind], 1)
        print(f"{kind:24}{counts[kind]:6}{mean:24.1f} s{max(durations[kind], default=0):8.1f} s")


def check_growth(samples):
    third = len(samples) // 3
    assert third, "the run is too short to measure growth"
    for name, limit in MAX_GROWTH.items():
        values = [sample[name] for sample in samples]
        before = median(values[third:-third])
        after = median(values[-third:])
        print(f"{name}: median {before:.0f} in the second third, {after:.0f} in the last")
        assert after - before <= limit, f"{name} grew by more than {limit}"


def check_leftovers(cluster, clients):
    deleted = set().union(*(client.deleted for client in clients))
    deadline = time.monotonic() + 60
    while leftovers := cluster.leftovers():
        assert time.monotonic() < deadline, f"left after deleting all sessions: {leftovers[:20]}"
        # A creation that was retried can have opened a second session.
        for session in clients[0].call("GET", "")["sessions"]:
            assert session["internal_id"] not in deleted, f"a deleted session has returned: {session}"
            clients[0].call("DELETE", f"/{session['session_id']}", expected=(204, 404))
        time.sleep(1)


def soak(cluster, seconds):
    def new_clients(count):
        return [Client(cluster.nodes, cluster.rng.random()) for _ in range(count)]

    assigners = new_clients(len(KINDS))
    adders = new_clients(len(KINDS))
    subscribers = new_clients(len(KINDS))
    churners = new_clients(2)
    writers = assigners + adders
    clients = writers + subscribers + churners

    for writer, kind in zip(writers, KINDS * 2):
        writer.create(kind)

    steps = [assigner.assign for assigner in assigners]
    steps += [adder.add for adder in adders]
    steps += [churner.churn for churner in churners]
    for subscriber, assigner in zip(subscribers, assigners):
        steps.append(partial(subscriber.subscribe, assigner.path, frames=100))

    started = time.monotonic()
    faults, samples, lease_events = run_under_faults(cluster, steps, seconds)
    report(clients, writers, faults, time.monotonic() - started)
    print(f"leases: {dict(sorted(lease_events.items()))}")

    for writer in writers:
        writer.verify()
        writer.delete()
    print("no durable update was lost or applied twice")

    check_growth(samples)
    check_leftovers(cluster, clients)


parser = argparse.ArgumentParser(prog=".ci/run soak", description=__doc__)
parser.add_argument("--minutes", type=float, default=30, help="duration (default: 30)")
parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="seed of the faults (default: random)")
options = parser.parse_args()
signal.signal(signal.SIGTERM, signal.default_int_handler)
folder = Path(tempfile.mkdtemp(prefix="weir-soak-"))
print(f"seed {options.seed}; after a failure, the logs remain in {folder}", flush=True)
with ExitStack() as processes:
    soak(Cluster(folder, processes, random.Random(options.seed)), 60 * options.minutes)
shutil.rmtree(folder)
