"""HTTP to the nodes of a cluster. All connections of a process share the sockets and the choice of a node."""
import collections
import contextlib
import functools
import io
import re
import socket
import sqlite3
import ssl
import time
import urllib.parse
import weakref
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple, TypeVar

from ._link import PART_BYTES, Link, NoAnswerError, Peer, on_network
from ._process import reraise_interruption

T = TypeVar("T")

IDLE_SOCKETS_MAX = 32
# The leader may be missing from the list, so searches have this distance. One also waits so long after a failure.
SEARCH_INTERVAL_S = 3
# A search delays a statement by at most this. A node is then left out for this many times as long as it has taken.
SEARCH_S = 0.3
SEARCH_PAUSE_FACTOR = 50
ROLE = b"x-ferrolite-role"
END_OF_HEAD = re.compile(rb"\n\r?\n")
HEADER = re.compile(rb"\n(connection|content-length|transfer-encoding|" + ROLE + rb"):[ \t]*([^\r\n]*)")


class NotSentError(NoAnswerError):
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
        except ValueError as error:
            reraise_interruption(error)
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
    """One URL. Its name may have the addresses of several nodes, and the one that has not failed for the longest time comes first."""

    def __init__(self, address: Address, tls: ssl.SSLContext | None) -> None:
        self.address, self.host, self.tls = address, str(address), tls
        self.idle: collections.deque[Link] = collections.deque()
        # What its last response has said, and when a search may ask it again.
        self.role: bytes | None = None
        self.next_search = 0.0
        self.failed_at: dict[Peer, float] = {}
        self.peer_count = 1
        # Also at the exit, where open sockets would cause warnings.
        weakref.finalize(self, close_all, self.idle)

    def peers(self) -> list[Peer]:
        found = on_network(socket.getaddrinfo, self.address.host, self.address.port, 0, socket.SOCK_STREAM)
        # A single machine often has an address of each family.
        self.peer_count = max(collections.Counter(family for family, *_ in found).values(), default=1)
        return sorted(((family, address) for family, *_, address in found), key=lambda peer: self.failed_at.get(peer, 0))

    def avoid(self, peer: Peer) -> None:
        self.failed_at[peer] = time.monotonic()

    def connect(self, peers: list[Peer], deadline: float) -> Link:
        """`socket.create_connection` would swallow an interruption if the host has several addresses."""
        for count, peer in enumerate(peers, 1):
            link = None
            try:
                link = on_network(Link, peer)
                link.deadline = deadline
                on_network(link.connect, self.tls, self.address.host)
                return link
            except BaseException as error:
                if link:
                    link.close()
                self.avoid(peer)
                if not isinstance(error, NoAnswerError) or count == len(peers):
                    raise
        raise NoAnswerError("the host has no address")

    def take(self, deadline: float) -> Link:
        while link := pop(self.idle):
            if link.is_reusable():
                link.deadline = deadline
                return link
            link.close()
        try:
            return self.connect(self.peers(), deadline)
        except NoAnswerError as error:
            raise NotSentError(str(error)) from error

    def check_alive(self, peer: Peer, deadline: float) -> None:
        try:
            with contextlib.closing(self.connect([peer], deadline)) as probe:
                probe.send(f"GET /v3 HTTP/1.1\r\nHost: {self.host}\r\nConnection: close\r\n\r\n".encode())
                probe.receive()
        except NoAnswerError as failure:
            # A node that is stopping still finishes its requests.
            if not isinstance(failure.__cause__, ConnectionRefusedError):
                raise

    def post(self, path: str, headers: str, body: bytes, deadline: float, read: Callable[["Response"], T], method: str = "POST",
             check_wanted: Callable[[], None] | None = None) -> T:
        """Raises NoAnswerError. The socket is used again if `read` takes the whole body."""
        head = f"{method} {path} HTTP/1.1\r\nHost: {self.host}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n{headers}\r\n"
        response = None
        link = self.take(deadline)
        try:
            link.check_alive, link.check_wanted = functools.partial(self.check_alive, link.peer), check_wanted
            try:
                link.send(head.encode() + body)
            except NoAnswerError as failure:
                # A node refuses a body that is too large without reading it, and its answer says so.
                if not isinstance(failure.__cause__, ConnectionError):
                    raise
            response = Response(link)
            self.role = response.headers.get(ROLE)
            return read(response)
        except NoAnswerError:
            self.avoid(link.peer)
            raise
        finally:
            link.check_alive = link.check_wanted = None
            if response and response.is_read and response.stays_open and len(self.idle) < IDLE_SOCKETS_MAX:
                link.used_at = time.monotonic()
                self.idle.append(link)
            else:
                link.close()


class Response:
    """The parser of `http.client` would take a third of a small request's time."""

    def __init__(self, link: Link) -> None:
        self.link = link
        self.is_read = False
        received = b""
        while not (end := END_OF_HEAD.search(received)):
            received += self.receive()
            if not b"HTTP/".startswith(received[:5]) or len(received) > 2 * PART_BYTES:
                raise NoAnswerError("the response is not HTTP")
        self.input = io.BytesIO(received[end.end():])
        version, _, rest = received[:end.end()].lower().partition(b" ")
        self.status, self.headers = number(rest[:3], 10), dict(HEADER.findall(rest))
        self.stays_open = version == b"http/1.1" and b"close" not in self.headers.get(b"connection", b"")

    def receive(self) -> bytes:
        if not (received := self.link.receive()):
            raise NoAnswerError("the connection has ended too early")
        return received

    def refill(self) -> None:
        self.input = io.BytesIO(self.receive())

    def line(self) -> bytes:
        line = self.input.readline()
        while not line.endswith(b"\n"):
            if len(line) > PART_BYTES:
                raise NoAnswerError("the response is not HTTP")
            self.refill()
            line += self.input.readline()
        return line.rstrip()

    def exactly(self, length: int) -> Iterator[bytes]:
        while length:
            if part := self.input.read(min(length, PART_BYTES)):
                length -= len(part)
                yield part
            else:
                self.refill()

    def parts(self) -> Iterator[bytes]:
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
            yield self.input.read()
            yield from iter(self.link.receive, b"")
        self.is_read = True

    def skip(self) -> None:
        collections.deque(self.parts(), 0)


def number(digits: bytes, base: int) -> int:
    try:
        return abs(int(digits, base))
    except ValueError as error:
        reraise_interruption(error)
        raise NoAnswerError("the response is not HTTP") from None


class Cluster:
    def __init__(self, addresses: tuple[Address, ...], tls: ssl.SSLContext | None, *, prefers_leader: bool) -> None:
        self.nodes = [Node(address, tls if address.is_tls else None) for address in addresses]
        self.current = self.nodes[0]
        self.sqlite_version: tuple[int, ...] | None = None
        self.prefers_leader = prefers_leader
        self.next_search = 0.0

    def seek_leader(self, headers: str) -> None:
        """Moves from a follower to the leader. It uses no thread, because a fork would copy the locks that one holds in OpenSSL."""
        follower = self.current
        if not self.prefers_leader or follower.role != b"follower" or time.monotonic() < self.next_search:
            return
        self.next_search = time.monotonic() + SEARCH_INTERVAL_S
        deadline = time.monotonic() + SEARCH_S
        for node in self.nodes:
            if node is not follower and node.next_search <= (began := time.monotonic()) < deadline:
                node.role = None
                with contextlib.suppress(NoAnswerError):
                    node.post("/v3/pipeline", headers, b'{"baton":null,"requests":[{"type":"close"}]}', deadline, Response.skip)
                node.next_search = began + (time.monotonic() - began) * SEARCH_PAUSE_FACTOR
                if node.role == b"leader" and self.current is follower:
                    self.current = node
                    return

    def leave(self, node: Node) -> None:
        """Goes on to the next node, unless another thread has done so."""
        self.next_search = time.monotonic() + SEARCH_INTERVAL_S
        if self.current is node:
            self.current = self.nodes[(self.nodes.index(node) + 1) % len(self.nodes)]
        close_all(node.idle)


@functools.lru_cache(maxsize=64)
def cluster(addresses: tuple[Address, ...], tls: ssl.SSLContext | None, ca_file: str | None, cert_file: str | None, key_file: str | None,
            *, prefers_leader: bool) -> Cluster:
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
            reraise_interruption(error)
            raise sqlite3.InterfaceError(f"cannot load ca_file, cert_file or key_file: {error}") from error
    return Cluster(addresses, tls, prefers_leader=prefers_leader)


def pop(idle: collections.deque[Link]) -> Link | None:
    try:
        return idle.pop()
    except IndexError as error:
        reraise_interruption(error)
        return None


def close_all(idle: collections.deque[Link]) -> None:
    while link := pop(idle):
        link.close()
