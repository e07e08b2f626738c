"""Many light edge replicas in one process, for edges.py. They speak the protocol and check the chain of segments, but apply nothing.

Each segment must continue what its client has, by index, term and hash. All clients must get the same hash for an index, and the same bytes
for a name. A light client keeps no pages, so each of its snapshots is the whole database.
"""
import contextlib
import functools
import heapq
import itertools
import json
import random
import select
import socket
import ssl
import struct
import time
import zlib
from collections.abc import Generator
from multiprocessing.connection import Connection
from typing import Any

from rig import Failed

# As a real edge replica pauses after a failure.
PAUSE_MIN_S, PAUSE_MAX_S = 0.25, 10
Mark = tuple[int, int, str]
# It yields the events for which it waits, or a pause in seconds.
Task = Generator[int | float, None, Any]


@functools.lru_cache(maxsize=1024)
def describe(head: bytes) -> tuple[str, Mark, Mark]:
    """The name of a segment, the entry before it, and its last one."""
    fields = json.loads(head)
    first, last, before_term, term, *_, last_hash = fields["name"].rsplit("/", 1)[1].split("-")
    return fields["name"], (int(first) - 1, int(before_term), fields["before_hash"] or ""), (int(last), int(term), last_hash)


class Follower:
    def __init__(self, crowd: "Crowd", number: int) -> None:
        self.crowd, self.name = crowd, f"light{number}"
        self.at: Mark | None = None
        self.is_following = False
        self.arrivals: list[tuple[int, float]] = []
        self.socket: socket.socket | None = None
        self.input = bytearray()
        self.task = self.live()

    def live(self) -> Task:
        pause = PAUSE_MIN_S
        while True:
            try:
                yield from self.connect()
                while (yield from self.ask()):
                    pause = PAUSE_MIN_S
                self.crowd.counts["refused"] += 1
            except OSError:
                self.crowd.counts["broken"] += 1
            self.close()
            yield pause * random.uniform(0.5, 1)
            pause = min(2 * pause, PAUSE_MAX_S)

    def close(self) -> None:
        if self.socket:
            self.crowd.by_file.pop(self.socket.fileno(), None)
            self.socket.close()
        self.socket, self.input, self.is_following = None, bytearray(), False

    def connect(self) -> Task:
        self.socket = socket.socket()
        self.socket.setblocking(False)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.connect_ex(("127.0.0.1", self.crowd.port))
        self.crowd.watch(self)
        yield select.EPOLLOUT
        if self.crowd.tls:
            self.socket.getpeername()
            self.socket = self.crowd.tls.wrap_socket(self.socket, server_hostname="localhost", do_handshake_on_connect=False)
            while True:
                with contextlib.suppress(ssl.SSLWantReadError):
                    return self.socket.do_handshake()
                yield select.EPOLLIN

    def fill(self) -> Task:
        while True:
            yield select.EPOLLIN
            try:
                # This is more than a record of TLS, so no bytes stay behind in its buffer.
                data = self.socket.recv(1 << 17)
            except (ssl.SSLWantReadError, BlockingIOError):
                continue
            if not data:
                raise ConnectionResetError
            self.input += data
            self.crowd.counts["bytes"] += len(data)
            return

    def until(self, end: bytes) -> Task:
        while (at := self.input.find(end)) < 0:
            yield from self.fill()
        text = bytes(self.input[:at])
        del self.input[:at + len(end)]
        return text

    def ask(self) -> Task:
        """Reads one answer. Returns whether it was of use."""
        crowd = self.crowd
        line = "POST /db/edge/snapshot?key=1&page_bytes=4096"
        if self.at:
            line = f"GET /db/edge/log?cluster={crowd.cluster}&after={':'.join(map(str, self.at))}&name={self.name}&version=light"
        self.socket.sendall(f"{line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {crowd.login}\r\nContent-Length: 0\r\n\r\n".encode())
        head = yield from self.until(b"\r\n\r\n")
        if head.startswith(b"HTTP/1.1 503"):
            return False
        if not head.startswith(b"HTTP/1.1 200") or b"chunked" not in head:
            raise Failed(f"{line}: {head!r} {bytes(self.input)!r}")
        frames, was_following = bytearray(), self.at is not None
        while True:
            size = int((yield from self.until(b"\r\n")), 16)
            while len(self.input) < size + 2:
                yield from self.fill()
            frames += self.input[:size]
            del self.input[:size + 2]
            if not size:
                return was_following or self.at is not None
            while len(frames) >= 5 and len(frames) >= (end := 5 + int.from_bytes(frames[1:5], "little")):
                self.take(chr(frames[0]), bytes(frames[5:end]))
                del frames[:end]

    def take(self, kind: str, payload: bytes) -> None:
        crowd = self.crowd
        if kind == "S":
            name, before, last = describe(payload[:payload.index(b"\n")])
            # A segment may begin earlier. Then only its range can be checked.
            contradicts = before[0] == self.at[0] and any(a and b and a != b for a, b in zip(before, self.at, strict=True))
            if contradicts or not before[0] <= self.at[0] < last[0] or crowd.marks.setdefault(last[0], last) != last:
                raise Failed(f"{self.name} has {self.at}, and has got the segment from {before} to {last}")
            check = zlib.crc32(payload)
            if crowd.checks.setdefault((name, payload[-32:]), check) != check:
                raise Failed(f"two segments {name} have the same checksum and other bytes")
            self.at = last
            self.arrivals.append((last[0], time.monotonic()))
        elif kind == "B":
            self.is_following = True
        elif kind == "G":
            self.at, self.is_following = None, False
        elif kind == "H":
            crowd.cluster = json.loads(payload)["cluster"]
        elif kind == "E":
            # Behind the checksum, and the IDs of the copy and the cluster.
            self.at = (*struct.unpack_from("<QQ", payload, 64), "")
            crowd.counts["snapshots"] += 1
        elif kind == "X":
            raise Failed(f"the source says that {self.name} has another history at {self.at}")


class Crowd:
    """Its methods `come`, `leave`, `forget`, `behind`, `arrivals` and `report` are called through a pipe."""

    def __init__(self, port: int, authority: str | None, login: str, count: int) -> None:
        self.port, self.login, self.cluster = port, login, ""
        self.tls = ssl.create_default_context(cafile=authority) if authority else None
        if self.tls:
            # A real edge replica offers it first. Some systems default to P-384, which costs ten times as much.
            self.tls.set_ecdh_curve("X25519")
        self.followers = [Follower(self, number) for number in range(count)]
        self.counts = dict.fromkeys(("bytes", "snapshots", "refused", "broken"), 0)
        self.marks: dict[int, Mark] = {}
        self.checks: dict[tuple[str, bytes], int] = {}
        self.poll = select.epoll()
        self.by_file: dict[int, Follower] = {}
        self.events: dict[Follower, int] = {}
        self.timers: list[tuple[float, int, Follower]] = []
        self.numbers = itertools.count()

    def watch(self, follower: Follower) -> None:
        self.by_file[follower.socket.fileno()], self.events[follower] = follower, select.EPOLLOUT
        self.poll.register(follower.socket, select.EPOLLOUT)

    def step(self, follower: Follower) -> None:
        wish = next(follower.task)
        if isinstance(wish, float):
            heapq.heappush(self.timers, (time.monotonic() + wish, next(self.numbers), follower))
        elif wish != self.events[follower]:
            self.events[follower] = wish
            self.poll.modify(follower.socket, wish)

    def serve(self, pipe: Connection) -> None:
        self.poll.register(pipe, select.EPOLLIN)
        try:
            while True:
                for file, _ in self.poll.poll(0.05):
                    if file == pipe.fileno():
                        name, *arguments = pipe.recv()
                        pipe.send(getattr(self, name)(*arguments))
                    elif follower := self.by_file.get(file):
                        self.step(follower)
                while self.timers and self.timers[0][0] <= time.monotonic():
                    self.step(heapq.heappop(self.timers)[2])
        except Failed as failure:
            pipe.send(failure)

    def come(self, count: int | None = None) -> None:
        """Connects the first ones, or all. One that has no place in the log yet takes that of the first."""
        for follower in self.followers[:count]:
            follower.at = follower.at or self.followers[0].at
            if not follower.socket:
                self.step(follower)

    def leave(self) -> None:
        self.timers.clear()
        for follower in self.followers:
            follower.close()
            follower.task = follower.live()

    def forget(self) -> None:
        """All but the first lose their place in the log, so that they need not fetch what they miss."""
        for follower in self.followers[1:]:
            follower.at = None

    def behind(self, index: int) -> int:
        return sum(not (follower.is_following and follower.at[0] >= index) for follower in self.followers)

    def arrivals(self, since: float) -> list[list[tuple[int, float]]]:
        return [[arrival for arrival in follower.arrivals if arrival[1] >= since] for follower in self.followers]

    def report(self) -> dict[str, float]:
        return self.counts | {"cpu_s": time.process_time()}
