"""TCP proxies that can separate some processes of this machine from all others, without privileges."""

import os
import socket
import struct
import threading
from contextlib import contextmanager, suppress
from pathlib import Path

NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY = 20
NLM_F_REQUEST = 1
ALL_STATES = 0xFFFFFFFF
NO_COOKIE = -1
# Of `idiag_inode` in a reply, with its header.
INODE_OFFSET = 84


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
        file = f"socket:[{peer_inode(client)}]"
        return next((process for process in self.processes if file in open_files(process)), None)


def peer_inode(connection):
    """Returns the inode of the socket at the other end of a local connection, or 0 if that is closed.

    It asks for that one socket, as in sock_diag(7). Reading /proc/net/tcp takes 40 ms on a busy machine, so the
    proxies would fall behind whenever all clients reconnect.
    """
    (source, source_port), (target, target_port) = connection.getpeername(), connection.getsockname()
    addresses = socket.inet_aton(source), socket.inet_aton(target)
    socket_id = struct.pack("!HH16s16sIq", source_port, target_port, *addresses, 0, NO_COOKIE)
    request = struct.pack("=BBxxI", socket.AF_INET, socket.IPPROTO_TCP, ALL_STATES) + socket_id
    header = struct.pack("=IHH8x", 16 + len(request), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST)

    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(header + request)
        reply = kernel.recv(1024)
    (kind,) = struct.unpack_from("=H", reply, 4)
    return struct.unpack_from("=I", reply, INODE_OFFSET)[0] if kind == SOCK_DIAG_BY_FAMILY else 0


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
