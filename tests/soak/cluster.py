"""Three nodes, a Redis primary with two replicas, three Sentinels, and the faults that they suffer."""

import json
import os
import re
import subprocess
import time
from collections import Counter
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from signal import SIGCONT, SIGKILL, SIGSTOP, SIGTERM

from tests.deploy.conftest import WEIR, eventually, free_port

from .network import Network

# Bytes by key, without the tombstones of deleted sessions, which expire only after the test.
KEY_SIZES = """local sizes = {}
for _, key in ipairs(redis.call('KEYS', '*')) do
  local owner = redis.pcall('HGET', key, 'owner')
  local is_tombstone = (owner == 'ended' or owner == 'deleted') and redis.call('PTTL', key) >= 0
  if not is_tombstone then sizes[key] = redis.call('MEMORY', 'USAGE', key, 'SAMPLES', 0) end
end
return cjson.encode(sizes)"""


class Process:
    """A server with its own port and working directory, which contains its log and its state."""

    def __init__(self, folder, cleanup, command):
        self.folder = folder
        self.cleanup = cleanup
        self.port = free_port()
        self.command = [*command, "--port", str(self.port)]
        self.log_offset = 0
        folder.mkdir()

    def start(self):
        # With huge pages, resident memory grows in steps of 2 MiB, which would hide a small leak.
        environment = os.environ | {"MIMALLOC_ALLOW_THP": "0", "XDG_STATE_HOME": str(self.folder)}
        with open(self.folder / "log", "a") as log:
            self.child = subprocess.Popen(self.command, cwd=self.folder, env=environment, stdout=log, stderr=log)
        self.cleanup.enter_context(self.child)
        self.cleanup.callback(self.child.kill)

    def stop(self, signal):
        self.child.send_signal(signal)
        status = self.child.wait(120)
        assert status == (0 if signal == SIGTERM else -signal), f"{self.folder.name} exited with {status}"

    def await_health(self):
        """Waits until a node is healthy, and fails with its log if it exits."""
        name = self.folder.name
        eventually(f"{name} is healthy", lambda: self.child.poll() is not None or self.get("/health"))
        assert self.child.poll() is None, f"{name} exited with {self.child.returncode}: {self.take_log()}"

    def take_log(self):
        """Returns what has been logged since the previous call."""
        with open(self.folder / "log") as log:
            log.seek(self.log_offset)
            text = log.read()
            self.log_offset = log.tell()
        return text

    def redis(self, *command):
        """Returns the output of a Redis command, which is empty if the server is down."""
        command = ["redis-cli", "-p", str(self.port), *command]
        return subprocess.run(command, capture_output=True, text=True, timeout=120).stdout

    def get(self, path):
        """Returns the body of a successful response, or an empty string."""
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=30)) as connection:
            try:
                connection.request("GET", path)
                response = connection.getresponse()
                return response.read().decode() if response.status == 200 else ""
            except OSError:
                return ""


class Cluster:
    """Every link to a Redis server or a Sentinel goes through a proxy. Those to a node do not."""

    def __init__(self, folder, cleanup, rng, executable=WEIR):
        self.folder = folder
        self.cleanup = cleanup
        self.rng = rng
        self.network = Network(cleanup)
        # The node that the latest fault has stopped, frozen or cut off.
        self.failed_node = None
        self.has_failed_over = False

        self.stores = self.start_stores()
        self.sentinels = self.start_sentinels()
        self.nodes = [self.start(self.new_node(f"node-{number}", executable)) for number in range(3)]
        # The survivor is never stopped, so that its leaks accumulate.
        self.survivor, *self.victims = self.nodes
        self.await_recovery()

    def start_stores(self):
        def start(number, settings):
            settings = ['save ""', "appendonly yes", "appendfsync always", *settings]
            return self.start_redis(f"redis-{number}", [], settings, "replica-announce-port")

        primary = start(0, [])
        replicas = [start(number, [f"replicaof 127.0.0.1 {primary.public_port}"]) for number in (1, 2)]
        eventually("replication", lambda: primary.redis("INFO").count("state=online") == 2)
        return [primary, *replicas]

    def start_sentinels(self):
        settings = [
            f"sentinel monitor main 127.0.0.1 {self.stores[0].public_port} 2",
            "sentinel down-after-milliseconds main 2000",
            "sentinel failover-timeout main 5000",
        ]
        sentinels = [
            self.start_redis(f"sentinel-{number}", ["--sentinel"], settings, "sentinel announce-port")
            for number in range(3)
        ]
        eventually("discovery", lambda: all("slaves=2,sentinels=3" in each.redis("INFO") for each in sentinels))
        return sentinels

    def start_redis(self, name, flags, settings, announcement):
        """Starts a Redis server or a Sentinel, which announces the port of its proxy."""
        process = Process(self.folder / name, self.cleanup, ["redis-server", "redis.conf", *flags])
        process.public_port = self.network.proxy(process)
        settings = ["bind 127.0.0.1", f"{announcement} {process.public_port}", *settings]
        (process.folder / "redis.conf").write_text("\n".join(settings) + "\n")
        return self.start(process)

    def new_node(self, name, executable):
        """Returns a node for this cluster's store, which is not yet running."""
        hosts = ",".join(f"127.0.0.1:{sentinel.public_port}" for sentinel in self.sentinels)
        # One replica suffices, because Sentinel promotes the one with the most data.
        flags = f"--store redis+sentinel://{hosts}/main?replicas=1 --max-session-duration 24h"
        # By default, earlier versions acknowledge an update before it is durable.
        flags += " --durability sync"
        command = [executable, "serve", "--workers", "2", "--http-threads", "2", *flags.split()]
        return Process(self.folder / name, self.cleanup, command)

    def start(self, process):
        process.start()
        self.network.processes.append(process)
        return process

    def primary(self):
        """Returns the primary according to the first Sentinel, which is never cut off."""
        port = int(self.sentinels[0].redis("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "main").split()[1])
        return next(store for store in self.stores if store.public_port == port)

    def await_failover(self, former_primary):
        eventually("Sentinel promotes a replica", lambda: self.primary() is not former_primary)
        self.has_failed_over = True

    def await_recovery(self):
        eventually("Redis has two replicas", lambda: self.primary().redis("INFO").count("state=online") == 2)
        eventually("all nodes are healthy", lambda: all(node.get("/health") for node in self.nodes))

    def choose_failed_node(self, candidates):
        self.failed_node = self.rng.choice(candidates)
        return self.failed_node

    def kill_node(self, signal=SIGKILL):
        node = self.choose_failed_node(self.victims)
        node.stop(signal)
        time.sleep(self.rng.uniform(0, 5))
        node.start()

    def terminate_node(self):
        self.kill_node(SIGTERM)

    def pause_node(self):
        node = self.choose_failed_node(self.nodes)
        node.child.send_signal(SIGSTOP)
        time.sleep(self.rng.uniform(1, 8))
        node.child.send_signal(SIGCONT)

    def kill_primary(self, *nodes):
        """Kills the primary and the given nodes at once. The primary restarts only after the failover."""
        primary = self.primary()
        for process in primary, *nodes:
            process.stop(SIGKILL)
        for node in nodes:
            node.start()
        self.await_failover(primary)
        primary.start()

    def kill_primary_and_node(self):
        """Leaves no owner that could write its sessions again, so that they depend on replication alone."""
        self.kill_primary(self.choose_failed_node(self.victims))

    def cut_off_node(self):
        with self.network.partition(self.choose_failed_node(self.nodes)):
            time.sleep(self.rng.uniform(1, 8))

    def cut_off_zone(self):
        """Cuts off the primary, which stays writable, with a Sentinel and a node. Clients still reach that node."""
        primary = self.primary()
        node = self.choose_failed_node(self.nodes)
        with self.network.partition(primary, self.rng.choice(self.sentinels[1:]), node):
            self.await_failover(primary)
            time.sleep(self.rng.uniform(1, 8))

    def faults(self):
        """Yields faults without end: every kind once in a random order, and then again."""
        kinds = [
            self.kill_node,
            self.terminate_node,
            self.pause_node,
            self.cut_off_node,
            self.kill_primary,
            self.kill_primary_and_node,
            self.cut_off_zone,
        ]
        while True:
            yield from self.rng.sample(kinds, len(kinds))

    def take_lease_events(self):
        """Counts the sessions that running nodes have lost to others since the previous call, and their expired leases.

        Either is needless on a node without a fault, except that every lease expires while Redis fails over.
        """
        events = Counter()
        for node in self.nodes:
            log = node.take_log()
            has_failed = node is self.failed_node
            events["takeovers" if has_failed else "needless takeovers"] += log.count("session ended: moved")
            is_cut_off = has_failed or self.has_failed_over
            events["expiries" if is_cut_off else "needless expiries"] += log.count('event="lease_expired"')

        self.failed_node = None
        self.has_failed_over = False
        return events

    def key_sizes(self):
        return json.loads(self.primary().redis("EVAL", KEY_SIZES, "0"))

    def usage(self):
        process = Path(f"/proc/{self.survivor.child.pid}")
        return {
            "node KiB": int(re.search(r"RssAnon:\s+(\d+)", (process / "status").read_text())[1]),
            "node descriptors": len(os.listdir(process / "fd")),
            "Redis KiB": sum(self.key_sizes().values()) // 1024,
        }

    def leftovers(self):
        """Returns the gauges and Redis keys that show a session or a subscriber."""
        metrics = "".join(eventually("metrics", lambda node=node: node.get("/metrics")) for node in self.nodes)
        gauges = re.findall(r"^weir_(?:sessions\{.*\}|session_memory_bytes|subscribers) [1-9].*", metrics, re.M)
        keys_of_the_cluster = "weir:(format|feed-followers-known|{nodes}|run:|wait)"
        return gauges + [key for key in self.key_sizes() if not re.match(keys_of_the_cluster, key)]
