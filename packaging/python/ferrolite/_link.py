"""A socket of one process. Its failures become NoAnswerError, so that no caller catches a class that the application may raise."""
import contextlib
import math
import os
import select
import socket
import ssl
import threading
import time
from collections.abc import Callable, Hashable
from typing import Any, TypeVar

from ._process import has_greenlets, reraise_interruption, runtime

T = TypeVar("T")
# The family and the socket address of a node.
Peer = tuple[int, Any]

CONNECT_S = 2
# A statement may take minutes. So a node that is silent for this long is only asked whether it is alive, and has as long to answer.
SILENCE_S = 5
# A node closes a connection after 120 s.
IDLE_S = 50
PART_BYTES = 64 * 1024


class NoAnswerError(Exception):
    """The network or the node has failed. `__cause__` has the error of the system, if there is one."""


def on_network(operation: Callable[..., T], *arguments: Any) -> T:
    try:
        return operation(*arguments)
    except OSError as error:
        reraise_interruption(error)
        raise NoAnswerError(str(error) or type(error).__name__) from error


def owner() -> Hashable:
    """A socket of gevent or eventlet also belongs to the event loop of one thread."""
    return runtime(), has_greenlets() and threading.get_native_id()


class Link:
    """TLS runs in memory, because the sockets of a context that is older than gevent's patch would block all greenlets."""

    def __init__(self, peer: Peer) -> None:
        self.peer = peer
        self.pid = os.getpid()
        self.owner = owner()
        self.used_at = 0.0
        self.deadline = math.inf
        # Without this check of the node, silence is a failure.
        self.check_alive: Callable[[float], None] | None = None
        # It raises if no more bytes of the request may be sent.
        self.check_wanted: Callable[[], None] | None = None
        self.tls: ssl.SSLObject | None = None
        self.incoming = ssl.MemoryBIO()
        self.outgoing = ssl.MemoryBIO()
        self.socket = socket.socket(peer[0])
        self.inode = self.current_inode()
        # Windows and eventlet have no `poll`, and that of gevent would switch to other greenlets.
        self.poller = select.poll() if hasattr(select, "poll") and not has_greenlets() else None
        if self.poller:
            self.poller.register(self.socket, select.POLLIN)

    def connect(self, tls: ssl.SSLContext | None, host: str) -> None:
        self.limit_wait(CONNECT_S)
        self.socket.connect(self.peer[1])
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in (("TCP_KEEPIDLE", SILENCE_S), ("TCP_KEEPINTVL", 1), ("TCP_KEEPCNT", SILENCE_S)):
            if hasattr(socket, name):
                self.socket.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
        if tls:
            self.tls = tls.wrap_bio(self.incoming, self.outgoing, server_hostname=host)
            self.through_tls(self.tls.do_handshake)

    def limit_wait(self, seconds: float) -> None:
        if self.pid != os.getpid():
            raise NoAnswerError("the socket belongs to the parent process")
        seconds = min(seconds, self.deadline - time.monotonic())
        if seconds <= 0:
            raise NoAnswerError("timed out")
        if seconds != self.socket.gettimeout():
            self.socket.settimeout(seconds)

    def while_alive(self, operation: Callable[..., T], *arguments: Any) -> T:
        while True:
            self.limit_wait(SILENCE_S)
            try:
                return on_network(operation, *arguments)
            except NoAnswerError as failure:
                if not (self.check_alive and isinstance(failure.__cause__, TimeoutError)):
                    raise
            self.check_alive(self.deadline)

    def send(self, data: bytes) -> None:
        if self.tls:
            on_network(self.through_tls, self.tls.write, data)
            data = self.outgoing.read()
        self.send_raw(data)

    def receive(self) -> bytes:
        """Returns no bytes at the end of the connection."""
        return on_network(self.through_tls, self.tls.read, PART_BYTES) if self.tls else self.receive_raw()

    def send_raw(self, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            if self.check_wanted:
                self.check_wanted()
            rest = rest[self.while_alive(self.socket.send, rest):]

    def receive_raw(self) -> bytes:
        if type(self.socket).__module__ != "socket":
            # A waiting greenlet lives on in the child of a fork, where it must not take the parent's response.
            self.while_alive(self.socket.recv, 1, socket.MSG_PEEK)
        return self.while_alive(self.socket.recv, PART_BYTES)

    def through_tls(self, operation: Callable[..., Any], *arguments: Any) -> Any:
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                return operation(*arguments)
            self.send_raw(self.outgoing.read())
            if received := self.receive_raw():
                self.incoming.write(received)
            elif self.tls and operation == self.tls.read:
                return b""
            else:
                self.incoming.write_eof()

    def is_reusable(self) -> bool:
        if self.owner != owner() or time.monotonic() - self.used_at >= IDLE_S or self.incoming.pending:
            return False
        if self.poller:
            return not self.poller.poll(0) and self.current_inode() == self.inode
        try:
            self.socket.settimeout(0)
            self.socket.recv(1)
        except OSError as error:
            reraise_interruption(error)
            return isinstance(error, BlockingIOError)
        return False

    def current_inode(self) -> int | None:
        try:
            return on_network(os.fstat, self.socket.fileno()).st_ino
        except NoAnswerError:
            return None

    def close(self) -> None:
        """Sends nothing, so a child does not disturb its parent. A daemon may have closed the descriptor, and used its number again."""
        if self.current_inode() == self.inode:
            self.socket.close()
        else:
            self.socket.detach()
