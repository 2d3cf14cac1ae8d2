"""One timed run of a job by one client."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import weir
from drivers.workload import Network, Vector
from weir.server import RemoteLive, Server


@dataclass
class Trial:
    """What a driver works on, and the times that it has taken, in seconds."""

    server: Server | None
    """None for the same work in-process."""
    system: weir.Live
    """A solved system with the pattern of `network`."""
    network: Network
    """The values that the system must have afterward."""
    folder: Path
    server_clock: Callable[[], float]
    elapsed: float = 0.0
    client_cpu: float = 0.0
    server_cpu: float = 0.0

    @property
    def url(self) -> str:
        assert self.server is not None
        return self.server.url

    @property
    def session_id(self) -> str:
        assert isinstance(self.system, RemoteLive)
        return self.system.session_id

    @contextmanager
    def timed(self, client_clock: Callable[[], float] = time.process_time) -> Iterator[None]:
        """Adds the times of the block to those of the trial."""
        self.server_cpu -= self.server_clock()
        self.client_cpu -= client_clock()
        self.elapsed -= time.perf_counter()
        yield
        self.elapsed += time.perf_counter()
        self.client_cpu += client_clock()
        self.server_cpu += self.server_clock()


Driver = Callable[[Trial], Vector]
"""Does a job with one client, and returns the result to check: `x`, or the flows of a what-if query."""
