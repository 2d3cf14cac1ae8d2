"""TCP proxies that can separate some processes of this machine from all others, without privileges."""

import os
import socket
import threading
from contextlib import contextmanager, suppress
from pathlib import Path


class Network:
    """The links to the proxied processes. A link that is cut delivers nothing, and reports no error."""

    def __init__(self, cleanup):
        self.cleanup = cleanup
        self.processes = []
        self.isolated = set()
        self.changed = threading.Condition()

    def proxy(self, target):
        """Returns a port that leads to the port of `target`."""
        listener = self.cleanup.enter_context(socket.create_server(("127.0.0.1", 0)))
        in_background(self.accept, listener, target)
        return listener.getsockname()[1]

    @contextmanager
    def partition(self, *processes):
        """Cuts the links between `processes` and all others."""
        self.isolate(processes)
        try:
            yield
        finally:
            self.isolate(())

    def isolate(self, processes):
        with self.changed:
            self.isolated = set(processes)
            self.changed.notify_all()

    def accept(self, listener, target):
        with suppress(OSError):
            while True:
                client, _ = listener.accept()
                in_background(self.relay, client, target)

    def relay(self, client, target):
        with suppress(OSError), client:
            source = self.process_of(client)
            self.await_link(source, target)

            with socket.create_connection(("127.0.0.1", target.port)) as server:
                replies = in_background(self.forward, server, client, source, target)
                self.forward(client, server, source, target)
                replies.join()

    def forward(self, reader, writer, source, target):
        with suppress(OSError):
            writer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := reader.recv(1 << 16):
                self.await_link(source, target)
                writer.sendall(data)

        self.await_link(source, target)
        with suppress(OSError):
            writer.shutdown(socket.SHUT_RDWR)

    def await_link(self, source, target):
        with self.changed:
            self.changed.wait_for(lambda: (source in self.isolated) == (target in self.isolated))

    def process_of(self, client):
        """Returns the process at the other end of an accepted connection, or None."""
        ends = [f"0100007F:{port:04X}" for _, port in (client.getpeername(), client.getsockname())]
        rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines())
        sockets = {f"socket:[{row[9]}]" for row in rows if row[1:3] == ends}
        return next((process for process in self.processes if sockets & open_files(process)), None)


def open_files(process):
    files = set()
    with suppress(OSError):
        for descriptor in Path(f"/proc/{process.child.pid}/fd").iterdir():
            with suppress(OSError):
                files.add(os.readlink(descriptor))
    return files


def in_background(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread
