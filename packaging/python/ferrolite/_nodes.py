"""HTTP to the nodes of a cluster. All connections of a process share the sockets and the choice of a node."""
import collections
import contextlib
import functools
import http.client
import io
import os
import socket
import sqlite3
import ssl
import time
import urllib.parse
import weakref
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

CONNECT_S = 2
# A statement may take minutes. So a node that is silent for this long is only asked whether it is alive, and has as long to answer.
SILENCE_S = 5
SEND_S = 60
# A node closes a connection after 120 s.
IDLE_S = 50
IDLE_SOCKETS_MAX = 32
PART_BYTES = 256 * 1024
NO_ANSWER = (OSError, http.client.HTTPException)


class NotSentError(OSError):
    """No connection could be made."""


class Address(NamedTuple):
    is_tls: bool
    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def parse(urls: str | Sequence[str]) -> tuple[tuple[Address, ...], str | None, str | None]:
    """The addresses, and the user and the password if a URL has them."""
    addresses, user, password = [], None, None
    for number, url in enumerate(urls.split(",") if isinstance(urls, str) else urls, 1):
        try:
            parts = urllib.parse.urlsplit(url.strip())
            port = parts.port
        except ValueError:
            parts = None
        if not parts or parts.scheme not in ("http", "https") or not parts.hostname or parts.path.strip("/") or parts.query:
            # The text may contain a password.
            raise sqlite3.InterfaceError(f"URL {number} of the list of nodes does not have the form http://HOST:PORT or https://HOST:PORT")
        is_tls = parts.scheme == "https"
        addresses.append(Address(is_tls, parts.hostname, port or (443 if is_tls else 80)))
        if parts.username:
            user, password = urllib.parse.unquote(parts.username), urllib.parse.unquote(parts.password or "")
    if not addresses:
        raise sqlite3.InterfaceError("the list of nodes is empty")
    return tuple(addresses), user, password


class Node:
    def __init__(self, address: Address, tls: ssl.SSLContext | None) -> None:
        self.address, self.tls = address, tls
        self.idle: collections.deque[tuple[socket.socket, float]] = collections.deque()
        # Also at the exit, where open sockets would cause warnings.
        weakref.finalize(self, close_all, self.idle)
        NODES.add(self)

    def connect(self) -> socket.socket:
        with contextlib.ExitStack() as unless_done:
            made = unless_done.enter_context(socket.create_connection((self.address.host, self.address.port), CONNECT_S))
            made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            made.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for name, value in (("TCP_KEEPIDLE", SILENCE_S), ("TCP_KEEPINTVL", 1), ("TCP_KEEPCNT", SILENCE_S)):
                if hasattr(socket, name):
                    made.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
            made.settimeout(SILENCE_S)
            if self.tls:
                made = self.tls.wrap_socket(made, server_hostname=self.address.host)
            unless_done.pop_all()
            return made

    def take(self) -> socket.socket:
        with contextlib.suppress(IndexError):
            while True:
                kept, since = self.idle.pop()
                if time.monotonic() - since < IDLE_S and is_open(kept):
                    return kept
                kept.close()
        try:
            return self.connect()
        except OSError as error:
            raise NotSentError(str(error)) from error

    def keep(self, used: socket.socket) -> None:
        if len(self.idle) < IDLE_SOCKETS_MAX:
            self.idle.append((used, time.monotonic()))
        else:
            used.close()

    def check_alive(self) -> None:
        with self.connect() as probe:
            probe.sendall(f"GET /v3 HTTP/1.1\r\nHost: {self.address}\r\nConnection: close\r\n\r\n".encode())
            probe.recv(4096)

    def post(self, path: str, headers: str, body: bytes) -> "Response":
        """Raises one of NO_ANSWER."""
        head = f"POST {path} HTTP/1.1\r\nHost: {self.address}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n{headers}\r\n"
        used = self.take()
        try:
            used.settimeout(SEND_S)
            # A node refuses a body that is too large without reading it, and its answer says so.
            with contextlib.suppress(ConnectionError):
                used.sendall(head.encode() + body)
            used.settimeout(SILENCE_S)
            return Response(self, used)
        except BaseException:
            used.close()
            raise


class Input(io.RawIOBase):
    """Reads from a socket for as long as its node is alive."""

    def __init__(self, node: Node, source: socket.socket) -> None:
        self.node, self.source = node, source

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while True:
            try:
                return self.source.recv_into(buffer)
            except TimeoutError:
                try:
                    self.node.check_alive()
                except ConnectionRefusedError:
                    pass  # A node that is stopping still finishes its requests.


class Response:
    """Its socket is used again if the body was read to the end. The parser of `http.client` would take a third of a small request's time."""

    def __init__(self, node: Node, source: socket.socket) -> None:
        self.node, self.source, self.input = node, source, io.BufferedReader(Input(node, source))
        # An exception may leave the body unread.
        self.close = weakref.finalize(self, source.close)
        version, _, rest = self.line().partition(b" ")
        self.status, self.headers = number(rest[:3], 10), {}
        while line := self.line().lower():
            name, _, value = line.partition(b":")
            self.headers[name] = value.strip()
        self.stays_open = version == b"HTTP/1.1" and b"close" not in self.headers.get(b"connection", b"")

    def line(self) -> bytes:
        line = self.input.readline(PART_BYTES)
        if not line.endswith(b"\n"):
            raise http.client.RemoteDisconnected("the connection has ended too early")
        return line.rstrip()

    def exactly(self, length: int) -> Iterator[bytes]:
        while length:
            if not (part := self.input.read(min(length, PART_BYTES))):
                raise http.client.RemoteDisconnected("the connection has ended too early")
            length -= len(part)
            yield part

    def read(self) -> bytes:
        return b"".join(self.parts())

    def parts(self) -> Iterator[bytes]:
        try:
            if b"chunked" in self.headers.get(b"transfer-encoding", b""):
                while length := number(self.line().partition(b";")[0], 16):
                    yield from self.exactly(length)
                    self.line()
                while self.line():
                    pass  # A trailer.
            elif b"content-length" in self.headers:
                yield from self.exactly(number(self.headers[b"content-length"], 10))
            else:
                self.stays_open = False
                yield from iter(lambda: self.input.read(PART_BYTES), b"")
            if self.stays_open and self.close.detach():
                self.node.keep(self.source)
        finally:
            self.close()


def number(digits: bytes, base: int) -> int:
    try:
        return abs(int(digits, base))
    except ValueError:
        raise http.client.HTTPException("the response is not HTTP") from None


class Cluster:
    def __init__(self, addresses: tuple[Address, ...], tls: ssl.SSLContext | None) -> None:
        self.nodes = [Node(address, tls if address.is_tls else None) for address in addresses]
        self.current = self.nodes[0]
        self.sqlite_version: tuple[int, ...] | None = None

    def leave(self, node: Node) -> None:
        """Goes on to the next node, unless another thread has done so."""
        if self.current is node:
            self.current = self.nodes[(self.nodes.index(node) + 1) % len(self.nodes)]
        close_all(node.idle)


@functools.lru_cache(maxsize=64)
def cluster(addresses: tuple[Address, ...], tls: ssl.SSLContext | None, ca_file: str | None, cert_file: str | None, key_file: str | None) -> Cluster:
    has_files = ca_file or cert_file or key_file
    if (tls or has_files) and not all(address.is_tls for address in addresses):
        raise sqlite3.InterfaceError("the options for TLS need URLs with https://")
    if tls and has_files:
        raise sqlite3.InterfaceError("give either ssl_context, or ca_file, cert_file and key_file")
    if not tls and any(address.is_tls for address in addresses):
        try:
            tls = ssl.create_default_context(cafile=ca_file)
            if cert_file:
                tls.load_cert_chain(cert_file, key_file)
        except OSError as error:
            raise sqlite3.InterfaceError(f"cannot load ca_file, cert_file or key_file: {error}") from error
    return Cluster(addresses, tls)


def is_open(kept: socket.socket) -> bool:
    kept.settimeout(0)
    try:
        kept.recv(1)
    except OSError as error:
        return isinstance(error, BlockingIOError | ssl.SSLWantReadError)
    return False


def close_all(idle: collections.deque[tuple[socket.socket, float]]) -> None:
    with contextlib.suppress(IndexError):
        while True:
            idle.pop()[0].close()


def forget_sockets() -> None:
    for node in NODES:
        close_all(node.idle)


NODES: weakref.WeakSet[Node] = weakref.WeakSet()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=forget_sockets)
