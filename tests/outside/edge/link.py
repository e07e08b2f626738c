"""A TCP relay between an edge replica and its source. It counts bytes, and fails on command."""

import contextlib
import math
import socket
import threading

from pynode import free_port


class Link:
    def __init__(self, target: int) -> None:
        self.target, self.port = target, free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        # The bytes from the source, and those to it.
        self.received, self.sent = 0, 0
        self.limit: float = math.inf
        self.is_up = True
        self.changed = threading.Condition()
        self.open: set[socket.socket] = set()
        self.forgotten: set[socket.socket] = set()
        self.listener = socket.create_server(("127.0.0.1", self.port))
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            near = self.listener.accept()[0]
            threading.Thread(target=self.relay, args=(near,), daemon=True).start()

    def relay(self, near: socket.socket) -> None:
        target = self.target
        with contextlib.suppress(OSError), near, socket.create_connection(("127.0.0.1", target)) as far:
            with self.changed:
                if not self.is_up or target != self.target:
                    return
                self.open |= {near, far}
            upward = threading.Thread(target=self.carry, args=(near, far, False), daemon=True)
            upward.start()
            self.carry(far, near, True)
            upward.join()
            with self.changed:
                self.changed.wait_for(lambda: near not in self.forgotten)

    def carry(self, source: socket.socket, sink: socket.socket, is_downward: bool) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(16384):
                with self.changed:
                    self.changed.wait_for(lambda: not (is_downward and self.is_held()) or source not in self.open)
                    if source not in self.open:
                        break
                    if is_downward:
                        self.received += len(data)
                    else:
                        self.sent += len(data)
                sink.sendall(data)
        with self.changed:
            if source not in self.forgotten:
                self.end({source, sink})

    def end(self, sockets: set[socket.socket]) -> None:
        for one in sockets:
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)
        self.open = self.open - sockets
        self.changed.notify_all()

    def is_held(self) -> bool:
        return self.received >= self.limit

    def allow(self, more: float = math.inf) -> None:
        """Carries so many more bytes from the source, and then holds back the rest."""
        with self.changed:
            self.is_up, self.limit = True, self.received + more
            self.changed.notify_all()

    def cut(self) -> None:
        """Closes all connections, and each new one until `allow`."""
        with self.changed:
            self.is_up = False
            self.end(self.open)

    def lead_to(self, target: int) -> None:
        """Closes all connections. New ones go to this port."""
        with self.changed:
            self.cut()
            self.target = target
            self.allow()

    def forget(self) -> None:
        """The connections carry nothing any more, and neither end is told, as when a NAT restarts. New ones work."""
        with self.changed:
            self.forgotten |= self.open
            self.open = set()
