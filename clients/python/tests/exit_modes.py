"""Run many programs that exit in different ways, each with a private server, and print the servers' PIDs.

Each program is a fork of this process, which avoids importing NumPy a hundred times.
"""

import os
import signal
import sys

import weir
from weir import _server

EXIT_MODES = ["return", "exception", "SIGTERM", "SIGKILL", "_exit"]


def solve_and_exit(mode: str) -> None:
    """Solve a system, print the server's PID, and exit as `mode` specifies."""
    with weir.live([[4, 1], [1, 3]], [1, 2]) as system:
        assert len(system.x) == 2
        server = _server.current()
        assert isinstance(server, _server.PrivateServer)
        os.write(1, f"{server.process_id()}\n".encode())
        if mode == "exception":
            raise RuntimeError("intentional failure")
        if mode == "_exit":
            os._exit(3)
        if mode != "return":
            os.kill(os.getpid(), signal.Signals[mode])


def main() -> None:
    concurrency, rounds = int(sys.argv[1]), int(sys.argv[2])
    for _ in range(rounds):
        children = []
        for number in range(concurrency):
            child = os.fork()
            if child == 0:
                sys.stderr = open(os.devnull, "w")
                return solve_and_exit(EXIT_MODES[number % len(EXIT_MODES)])
            children.append(child)
        for child in children:
            os.waitpid(child, 0)


main()
