"""The service that a team would write instead of weir: aiohttp, KLU or Jacobi sweeps, and a journal.

`python homemade.py FOLDER` serves the part of weir's API that the benchmark `homemade` uses. Like weir, it syncs
each update before it acknowledges it, solves waiting updates together, and streams a solution without waiting for
the disk. It validates nothing, bounds no error, and cannot recover from its journal.
"""

import asyncio
import os
import socket
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import orjson
import uvloop
from aiohttp import web
from in_process import Klu
from scipy import sparse

TOLERANCE = 1e-8
JOURNAL_BYTES = 64 << 20
MIN_THREADED_ORDER = 100_000
"""Smaller systems are solved on the event loop, because a thread would cost more."""

Update = dict[str, Any]


class Direct:
    def __init__(self, A: sparse.csr_array) -> None:
        self.factor = Klu(A)

    def solve(self, A: sparse.csr_array, b: np.ndarray, has_new_matrix: bool) -> np.ndarray:
        if has_new_matrix:
            self.factor.refactorize(A)
        return self.factor.solve(b)


class Jacobi:
    """Sweeps from the previous solution. A random pattern would fill a factor."""

    def __init__(self, A: sparse.csr_array) -> None:
        self.x = np.zeros(A.shape[0])
        self.inverse_diagonal = 1 / A.diagonal()

    def solve(self, A: sparse.csr_array, b: np.ndarray, has_new_matrix: bool) -> np.ndarray:
        if has_new_matrix:
            self.inverse_diagonal = 1 / A.diagonal()
        goal = TOLERANCE**2 * (b @ b)
        while (residual := b - A @ self.x) @ residual > goal:
            residual *= self.inverse_diagonal
            self.x += residual
        return self.x


class Journal:
    """Commits in groups. It overwrites zeros, which syncs faster than an append."""

    def __init__(self, folder: Path) -> None:
        self.file = os.open(folder / "journal", os.O_CREAT | os.O_WRONLY)
        for offset in range(0, JOURNAL_BYTES, 4096):
            os.pwrite(self.file, bytes(4096), offset)
        os.fsync(self.file)
        self.records: list[bytes] = []
        self.committed: asyncio.Future[None] | None = None

    def append(self, record: bytes) -> asyncio.Future[None]:
        """Return a future that completes when `record` is durable."""
        self.records.append(record)
        if self.committed is None:
            loop = asyncio.get_running_loop()
            self.committed = loop.create_future()
            loop.call_soon(self.commit, self.committed)
        return self.committed

    def commit(self, committed: asyncio.Future[None]) -> None:
        # Blocking the event loop takes less CPU time than a thread does.
        os.write(self.file, b"\n".join(self.records))
        os.fdatasync(self.file)
        self.records.clear()
        self.committed = None
        committed.set_result(None)


class Session:
    def __init__(self, request: dict[str, Any]) -> None:
        data = request["matrix"]["data"]
        indices, pointers = (np.array(data[name], np.int32) for name in ("col_indices", "row_pointers"))
        self.A = sparse.csr_array((np.array(data["values"], float), indices, pointers))
        self.b = np.array(request["vector"], float)

        is_dominant = (2 * abs(self.A.diagonal()) > abs(self.A).sum(axis=1)).all()
        self.solver = Jacobi(self.A) if is_dominant else Direct(self.A)
        self.solver.solve(self.A, self.b, has_new_matrix=False)

        self.version = 0
        self.has_new_matrix = False
        self.is_solving = False
        self.followed = np.array([0])
        self.subscribers: list[Callable[[bytes], None]] = []

    def apply(self, update: Update) -> bytes:
        """Apply `update`, schedule a solve, and return the acknowledgement."""
        self.b[update["set_costs"]["indices"]] = update["set_costs"]["values"]
        for edit in update.get("matrix_updates", ()):
            start, end = self.A.indptr[edit["row"] : edit["row"] + 2]
            self.A.data[start + self.A.indices[start:end].searchsorted(edit["col"])] = edit["new_value"]
            self.has_new_matrix = True
        self.version += 1

        if not self.is_solving:
            self.is_solving = True
            asyncio.get_running_loop().call_soon(self.solve)
        return b'{"status":"accepted","system_version":%d}\n' % self.version

    def solve(self) -> None:
        version = self.version
        has_new_matrix, self.has_new_matrix = self.has_new_matrix, False
        if len(self.b) < MIN_THREADED_ORDER:
            self.publish(version, self.solver.solve(self.A, self.b, has_new_matrix))
            return

        loop = asyncio.get_running_loop()
        solved = loop.run_in_executor(None, self.solver.solve, self.A, self.b.copy(), has_new_matrix)
        solved.add_done_callback(lambda solved: self.publish(version, solved.result()))

    def publish(self, version: int, x: np.ndarray) -> None:
        frame = {"type": "iteration_update", "x": x[self.followed], "settled_version": version}
        line = orjson.dumps(frame, option=orjson.OPT_SERIALIZE_NUMPY | orjson.OPT_APPEND_NEWLINE)
        chunk = b"%x\r\n%b\r\n" % (len(line), line)
        for write in self.subscribers:
            write(chunk)

        self.is_solving = version < self.version
        if self.is_solving:
            asyncio.get_running_loop().call_soon(self.solve)


class Service:
    def __init__(self, folder: Path) -> None:
        self.journal = Journal(folder)
        self.sessions: dict[str, Session] = {}

    async def open(self, request: web.Request) -> web.Response:
        name = str(len(self.sessions))
        self.sessions[name] = Session(orjson.loads(await request.read()))
        return web.json_response({"session_id": name})

    async def report_solved(self, _: web.Request) -> web.Response:
        return web.Response(body=b'{"converged":true}')

    async def update(self, request: web.Request) -> web.Response:
        body = await request.read()
        acknowledgement = self.sessions[request.match_info["name"]].apply(orjson.loads(body))
        await self.journal.append(body)
        return web.Response(body=acknowledgement)

    async def stream_updates(self, request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        rest = b""
        async for received in request.content.iter_any():
            lines, _, rest = (rest + received).rpartition(b"\n")
            updates = map(orjson.loads, lines.splitlines())
            acknowledgements = [self.sessions[update["session_id"]].apply(update) for update in updates]
            if acknowledgements:
                await self.journal.append(lines)
                await response.write(b"".join(acknowledgements))
        return response

    async def subscribe(self, request: web.Request) -> web.StreamResponse:
        """Stream solutions. All subscribers of a session follow the same entries, and share one encoding."""
        session = self.sessions[request.match_info["name"]]
        session.followed = np.array(request.query["follow"].split(","), int)
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(b'{"type":"subscribed"}\n')

        assert request.transport is not None
        session.subscribers.append(request.transport.write)
        await asyncio.Future()
        return response


async def serve(folder: Path) -> None:
    service = Service(folder)
    app = web.Application(client_max_size=1 << 30)
    app.router.add_post("/api/v1/sessions", service.open)
    app.router.add_get("/api/v1/sessions/{name}/solution", service.report_solved)
    app.router.add_post("/api/v1/sessions/{name}/costs", service.update)
    app.router.add_get("/api/v1/sessions/{name}/stream", service.subscribe)
    app.router.add_post("/api/v1/swarm/costs", service.stream_updates)

    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    server_socket = socket.create_server(("127.0.0.1", 0))
    await web.SockSite(runner, server_socket).start()
    print(f"http://127.0.0.1:{server_socket.getsockname()[1]}", flush=True)
    await asyncio.Future()


if __name__ == "__main__":
    uvloop.run(serve(Path(sys.argv[1])))
