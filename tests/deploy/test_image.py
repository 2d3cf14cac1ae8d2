"""Builds the image from deploy/Dockerfile with podman, and runs it as the documentation says."""

import collections
import http.client
import io
import itertools
import json
import os
import random
import re
import resource
import subprocess
import tarfile
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import numpy as np
import pytest
import scipy.io
import scipy.sparse as sp

from conftest import KEY, ROOT, WEIR, eventually, free_port, run

PODMAN = ["podman", "--runtime", "runc"]
MEMORY_LIMIT = 512 << 20
CLIENTS = 100
JSON = "application/json"
NDJSON = "application/x-ndjson"
NPZ = "application/x-npz"


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    """Uses TEST_IMAGE, or builds the image on a base that has only the C runtime, so that no registry is needed."""
    if "TEST_IMAGE" in os.environ:
        yield os.environ["TEST_IMAGE"]
        return
    tag = uuid.uuid4().hex
    base = f"localhost/weir-base:{tag}"
    name = f"localhost/weir:{tag}"
    archive = tmp_path_factory.mktemp("base") / "base.tar"
    release = run("sh", "-c", ". /etc/os-release; echo $VERSION_CODENAME").strip()
    run("mmdebstrap", "--variant=extract", "--include=libc6,libgcc-s1", release, archive)
    run(*PODMAN, "import", archive, base)
    run(ROOT / ".ci/build-image", WEIR, name, env=os.environ | {"BASE_IMAGE": base})
    yield name
    run(*PODMAN, "rmi", "--force", name, base)


class Container:
    def __init__(self, image, volume, *options):
        self.port = free_port()
        # The defaults of podman may be above what this process is allowed. The modulo maps -1, no limit, to a
        # large number.
        limits = {"nofile": resource.RLIMIT_NOFILE, "nproc": resource.RLIMIT_NPROC}
        ulimits = [
            f"--ulimit={name}={min(4096, resource.getrlimit(limit)[1] % 2**63)}" for name, limit in limits.items()
        ]
        self.id = run(
            *PODMAN, "run", "--detach", "--read-only", "--read-only-tmpfs=false", "--cap-drop=ALL",
            "--security-opt=no-new-privileges", f"--memory={MEMORY_LIMIT}", f"--memory-swap={MEMORY_LIMIT}",
            *ulimits, "--network=host", f"--env=WEIR_BIND=127.0.0.1:{self.port}", f"--env=WEIR_KEY={KEY}",
            f"--volume={volume}:/var/lib/weir", *options, image,
        ).strip()  # fmt: skip

    def is_healthy(self):
        assert self.state()["Running"], self.log()
        return subprocess.run([*PODMAN, "healthcheck", "run", self.id], capture_output=True).returncode == 0

    def state(self):
        return json.loads(run(*PODMAN, "inspect", self.id))[0]["State"]

    def log(self):
        return subprocess.run([*PODMAN, "logs", self.id], capture_output=True, text=True).stderr

    def request(self, method, path, body=None, content_type=JSON, accept="*/*"):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=300)
        headers = {"authorization": f"Bearer {KEY}", "accept": accept}
        try:
            connection.request(method, path, body, headers | ({"content-type": content_type} if body else {}))
        except (BrokenPipeError, ConnectionResetError):
            pass  # The server has rejected the body before its end.
        return connection.getresponse()


@pytest.fixture
def start(image):
    volume = f"weir-test-{uuid.uuid4().hex}"
    containers = []

    def start(*options):
        containers.append(Container(image, volume, *options))
        return containers[-1]

    yield start
    run(*PODMAN, "rm", "--force", "--time=0", *(container.id for container in containers))
    run(*PODMAN, "volume", "rm", volume)


def ready(container):
    eventually("the health check passes", container.is_healthy)
    return container


def archive(A, b):
    A = sp.csr_array(A)
    file = io.BytesIO()
    np.savez(file, format=b"csr", shape=A.shape, data=A.data, indices=A.indices, indptr=A.indptr, b=b)
    return file.getvalue()


def is_solution(A, b, x, tolerance=2e-8):
    return np.linalg.norm(b - A @ np.asarray(x)) <= tolerance * np.linalg.norm(b)


def test_image_has_no_shell_and_runs_as_an_ordinary_user(start):
    container = ready(start())
    # The distroless base has a name for this user.
    assert run(*PODMAN, "top", container.id, "pid", "user").split()[2:] in (["1", "65532"], ["1", "nonroot"])
    exported = subprocess.run([*PODMAN, "export", container.id], capture_output=True, check=True).stdout
    names = tarfile.open(fileobj=io.BytesIO(exported)).getnames()
    assert "usr/local/bin/weir" in names
    assert not [name for name in names if name.endswith(("/sh", "/bash", "/dash"))]


def test_image_without_a_key_names_the_variable(start):
    container = start("--env=WEIR_KEY=", "--env=WEIR_BIND=0.0.0.0:0")
    assert run(*PODMAN, "wait", container.id).strip() == "2"
    assert "set WEIR_KEY" in container.log()


def test_defaults_follow_the_limits_of_the_container(start):
    container = ready(start("--cpus=0.5"))
    workers, mebibytes = re.search(r"workers: (\d+), memory: ([\d.]+) MiB", container.log()).groups()
    assert workers == "1"
    # The memory that the container already uses at startup is subtracted.
    assert 0.9 * MEMORY_LIMIT < float(mebibytes) * 2**20 <= MEMORY_LIMIT

    huge_pages = run("grep", "THP_enabled", f"/proc/{container.state()['Pid']}/status")
    assert huge_pages.split() == ["THP_enabled:", "0"]


def test_stop_ends_every_stream_and_another_container_continues_the_session(start):
    A = scipy.io.mmread(ROOT / "scenarios/systems/case9241pegase.mtx")
    b = scipy.io.mmread(ROOT / "scenarios/systems/case9241pegase_b.mtx").ravel()
    first = ready(start())
    session = "/api/v1/sessions/grid"
    created = first.request("POST", "/api/v1/sessions?live=true&session_id=grid", archive(A, b), NPZ)
    assert created.status == 201
    assert is_solution(A, b, json.load(first.request("GET", f"{session}/solution?settled=1"))["x"])

    streams = [first.request("GET", f"{session}/stream") for _ in range(5)]
    update = json.dumps({"delta_costs": {"indices": [7], "values": [3.0]}})
    assert first.request("POST", f"{session}/costs", update).status == 200
    b[7] += 3.0

    with ThreadPoolExecutor(len(streams)) as pool:
        ends = pool.map(lambda stream: json.loads(stream.read().splitlines()[-1]), streams)
        run(*PODMAN, "stop", first.id)
        assert [(end["type"], end["reason"]) for end in ends] == [("end", "draining")] * len(streams)
    assert first.state()["ExitCode"] == 0

    second = ready(start())
    assert is_solution(A, b, json.load(second.request("GET", f"{session}/solution?settled=1"))["x"])


def test_stop_does_not_wait_for_a_subscriber_that_reads_nothing(start):
    container = ready(start())
    body = archive(sp.eye_array(300_000) * 3, np.arange(300_000.0))
    stalled = container.request("POST", "/api/v1/solve-stream?live=true", body, NPZ)
    assert stalled.status == 200
    session = json.loads(stalled.readline())["session_id"]
    assert container.request("GET", f"/api/v1/sessions/{session}/solution?settled=1&indices=0").status == 200
    run(*PODMAN, "stop", container.id)
    assert container.state()["ExitCode"] == 0


def laplacian(side, dimensions):
    line = sp.diags_array([-1.0, 2.0, -1.0], offsets=[-1, 0, 1], shape=(side, side))
    A = line
    for _ in range(dimensions - 1):
        A = sp.kronsum(A, line)
    return sp.csr_array(A)


class Attempt(NamedTuple):
    outcome: str | int
    """It is "solved", "wrong", the reason why the stream ended, or the status of a rejected request."""
    megabytes: float
    """The most memory that the session has reported."""


def read_attempt(response, is_correct):
    """Reads a response of `solve-stream` up to its solution or its end. `is_correct` checks the solution."""
    megabytes = 0
    with response:
        if response.status != 200:
            return Attempt(response.status, megabytes)

        for frame in map(json.loads, response):
            megabytes = max(megabytes, frame.get("performance", frame).get("memory_usage_mb", 0))
            if "x" in frame:
                return Attempt("solved" if is_correct(frame["x"]) else "wrong", megabytes)
            if frame.get("type", "end") in ("end", "error"):
                return Attempt(frame.get("reason") or json.dumps(frame), megabytes)
    return Attempt(response.status, megabytes)


@pytest.mark.parametrize(
    "side, dimensions, query",
    [
        (38, 3, "method=direct"),
        (450, 2, "method=direct&live=true"),
        (400, 2, "live=true"),
        (450, 2, "method=gmres&restart=60&tolerance=0.9"),
    ],
)
def test_hundred_clients_that_need_twenty_times_the_memory_kill_nothing(start, side, dimensions, query):
    container = ready(start())
    A = laplacian(side, dimensions)
    b = np.ones(A.shape[0])
    body = archive(A, b)
    tolerance = 0.9 if "tolerance" in query else 2e-8

    def solve(accept, query=query):
        response = container.request("POST", f"/api/v1/solve-stream?{query}", body, NPZ, accept)
        return read_attempt(response, lambda x: is_solution(A, b, x, tolerance))

    # One client alone succeeds, and needs its share of twenty times the memory.
    alone = solve(NDJSON)
    assert alone.outcome == "solved"
    share = 20 * MEMORY_LIMIT // CLIENTS
    if alone.megabytes * 1e6 < share:
        # Frames do not report the workspace of a factorization, but the solver's limit applies to it.
        assert "memory-budget" in solve(NDJSON, f"{query}&max_memory_bytes={share}").outcome

    # A live session needs a stream. For the others, the status is known only in a single document.
    accept = NDJSON if "live" in query else JSON
    deadline = time.monotonic() + 20

    def client(_):
        """Retries until it is served, so that the load is sustained."""
        outcomes = [solve(accept).outcome]
        while outcomes[-1] != "solved" and time.monotonic() < deadline:
            time.sleep(random.random())
            outcomes.append(solve(accept).outcome)
        return outcomes

    with ThreadPoolExecutor(CLIENTS) as pool:
        outcomes = collections.Counter(itertools.chain(*pool.map(client, range(CLIENTS))))
    assert container.is_healthy()
    peak_memory = run("grep", "VmHWM", f"/proc/{container.state()['Pid']}/status")
    print(f"systems of {alone.megabytes:.0f} MB: {dict(outcomes)};", peak_memory)

    # A stream has its status before its session grows. It then ends, and can be resumed later.
    assert set(outcomes) <= {"solved", 413, 429, 503, "evicted"}
    assert outcomes["solved"]
