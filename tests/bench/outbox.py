#!/usr/bin/env python3
"""What the outbox of an edge replica achieves and costs.

    outbox.py --server target/release/ferrolite [--only drain,flash,memory] [--writes 5000] [--backlog 1000000]

drain   A backlog of --writes goes to three members in TMPDIR, over a round trip of 300 ms. The time includes the device's start.
flash   The bytes that an offline device sends to ext4 for one write, counted as in flash.py. Needs root.
memory  The anonymous memory of an offline device with a thousand waiting writes, and with --backlog. Its files are in /dev/shm.
"""
import argparse
import contextlib
import os
import queue
import socket
import sys
import tempfile
import threading
import time
import uuid
from collections.abc import Iterator

import rig
from flash import Subject
from pyscript import ROOT, expect, folder_in_memory
from rig import Node

sys.path.append(str(ROOT / "tests/outside/edge"))
from link import Link

ROUND_TRIP_S = 0.3
# Within one tick of the kernel's clock, writes would share the update of their file's time.
FLASH_PAUSE_S = 0.01
CLIENTS = 4
Rows = Iterator[list[str]]


class LongLink(Link):
    def carry(self, source: socket.socket, sink: socket.socket, is_downward: bool) -> None:
        under_way: queue.Queue[tuple[float, bytes]] = queue.Queue()

        def receive() -> None:
            with contextlib.suppress(OSError):
                while data := source.recv(65536):
                    under_way.put((time.monotonic() + ROUND_TRIP_S / 2, data))
            under_way.put((0, b""))

        threading.Thread(target=receive, daemon=True).start()
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for due, data in iter(under_way.get, (0, b"")):
                time.sleep(max(0, due - time.monotonic()))
                sink.sendall(data)
        with self.changed:
            self.end({source, sink})


def offline(stack: contextlib.ExitStack, server: str, card: str, members: int = 1) -> tuple[Node, Link, Node]:
    """Returns the leader, the link, which is cut, and a device with its data in `card`."""
    folder = stack.enter_context(tempfile.TemporaryDirectory())
    hub = rig.cluster(stack, server, [os.path.join(folder, str(number)) for number in range(members)])[0]
    hub.execute([rig.TABLE])
    link = LongLink(hub.port)
    van = Node(server, "serve", os.path.join(card, "van"), ["-outbox", "1GiB"], name="van")
    van.source, van.log = link.url, os.path.join(folder, "van.log")
    stack.enter_context(van)
    link.cut()
    return hub, link, van


def waiting(van: Node) -> int:
    return van.ask("/status?key=outbox.waiting")


def fill(van: Node, writes: int) -> None:
    Subject(van, "").insert(writes - waiting(van), CLIENTS, "/db/outbox")
    expect(waiting(van) == writes, f"{waiting(van)} writes wait, not {writes}")


def drain(stack: contextlib.ExitStack, options: argparse.Namespace) -> Rows:
    hub, link, van = offline(stack, options.server, stack.enter_context(folder_in_memory()), 3)
    fill(van, options.writes)
    van.stop()
    link.allow()
    began = time.monotonic()
    van.start()
    rig.wait("the outbox is empty", lambda: waiting(van) == 0, 600)
    rate = options.writes / (time.monotonic() - began)
    rig.check_rows(hub, options.writes)
    yield [f"a backlog of {options.writes:,} drains", f"{rate:,.0f} writes a second", "at least 200"]


def flash(stack: contextlib.ExitStack, options: argparse.Namespace) -> Rows:
    rig.need_loop_devices()
    folder = stack.enter_context(tempfile.TemporaryDirectory())
    image, card = os.path.join(folder, "image"), os.path.join(folder, "card")
    rig.make_ext4(image, 2 << 30)
    device = stack.enter_context(rig.mounted(image, card))
    van = offline(stack, options.server, card)[2]
    subject, writes = Subject(van, device), max(1, options.writes // 10)
    fill(van, writes)
    for has_key in (False, True):
        before = subject.written()
        for _ in range(writes):
            response = van.call("POST", "/db/outbox", [rig.INSERT], {"Idempotency-Key": str(uuid.uuid4())} if has_key else {})
            expect(response[0] == 202, f"a write was refused: {response}")
            time.sleep(FLASH_PAUSE_S)
        yield ["flash for a write" + " with a key" * has_key, f"{(subject.written() - before) / writes / 1e3:.1f} kB", "at most 13"]


def memory(stack: contextlib.ExitStack, options: argparse.Namespace) -> Rows:
    van = offline(stack, options.server, stack.enter_context(folder_in_memory()))[2]
    # The middle size tells growth from the warming up of workers and caches.
    for writes in sorted({1000, options.backlog // 10, options.backlog}):
        fill(van, writes)
        busy = van.data_bytes()
        van.stop()
        van.start()
        rig.wait("the device has tried to send", lambda: van.ask("/status?key=outbox")["error"] or not waiting(van))
        yield [f"memory with {writes:,} waiting (after a restart)", f"{busy / 1e6:.1f} MB ({van.data_bytes() / 1e6:.1f})", "equal"]


def main() -> None:
    parts = {part.__name__: part for part in (drain, flash, memory)}
    parser = rig.arguments(__doc__)
    parser.add_argument("--only", type=rig.some_of(list(parts)), default=list(parts), metavar=",".join(parts))
    parser.add_argument("--writes", type=rig.positive, default=5000, help="to drain; flash takes a tenth")
    parser.add_argument("--backlog", type=rig.positive, default=1_000_000)
    options = parser.parse_args()
    rows: list[list[str]] = []
    for name in options.only:
        with contextlib.ExitStack() as stack:
            rows += parts[name](stack, options)
    rig.table(["outbox", "measured", "aim"], rows)


if __name__ == "__main__":
    rig.run(main)
