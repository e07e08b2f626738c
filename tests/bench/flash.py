#!/usr/bin/env python3
"""The bytes that a node sends to its device for one small insert, and while it is idle.

    flash.py --server target/release/ferrolite [--other BIN] [--only 1,16,1s,5s,idle] [--inserts 20000] [--seconds 120]

Needs root. Each case has a new node on a loop device of its own with ext4, whose sector counter includes the file system's journal.
`1` and `16` are that many clients, which insert as fast as they can. `1s` and `5s` are one insert at that interval. These two and `idle`
run side by side for --seconds, which should span several of the kernel's writebacks (every 30 s).

The file system is synced before the first reading and before the last. A node can still owe work then, such as a checkpoint, so a second
figure includes a clean stop. Its fixed cost weighs more in a short run.
"""
import contextlib
import glob
import json
import os
import re
import selectors
import socket
import tempfile
import time
from collections.abc import Iterator

import rig
from rig import Failed, Node

CLIENTS = {"1": 1, "16": 16}
INTERVALS = {"1s": 1, "5s": 5}
CASES = [*CLIENTS, *INTERVALS, "idle"]
SETTLE_S = 2
# Columns of a block device's `stat`.
SECTORS_WRITTEN, FLUSHES = 6, 15


class Subject:
    """A node on a device of its own."""

    def __init__(self, node: Node, device: str) -> None:
        self.node, self.device, self.inserts, self.before = node, device, 0, 0

    def counter(self, column: int) -> int:
        with open(os.path.join(self.device, "stat")) as file:
            return int(file.read().split()[column])

    def written(self) -> int:
        rig.output("sync", "--file-system", self.node.data)
        return self.counter(SECTORS_WRITTEN) * 512

    def begin(self) -> None:
        self.before = self.written()

    def end(self) -> tuple[int, int]:
        """Returns the bytes since `begin`, without and with a clean stop."""
        while_running = self.written() - self.before
        rig.check_rows(self.node, self.inserts)
        if self.inserts and not while_running:
            raise Failed("the device counted no writes")
        self.node.stop()
        return while_running, self.written() - self.before

    def insert(self, count: int, clients: int, path: str = "/db/execute") -> None:
        """Uses bare sockets, because a slow load generator would make the node's batches smaller."""
        body = json.dumps([rig.INSERT])
        request = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        with contextlib.ExitStack() as stack:
            selector = stack.enter_context(selectors.DefaultSelector())
            sent, goal = min(clients, count), self.inserts + count
            for _ in range(sent):
                connection = stack.enter_context(socket.create_connection(("127.0.0.1", self.node.port)))
                selector.register(connection, selectors.EVENT_READ, bytearray())
                connection.sendall(request)
            while self.inserts < goal:
                if not (ready := selector.select(30)):
                    raise Failed(f"no response within 30 s\n{self.node.tail()}")
                for key, _ in ready:
                    if acknowledged(key.fileobj, key.data):
                        self.inserts += 1
                        if sent < count:
                            sent += 1
                            key.fileobj.sendall(request)

    def activity(self) -> tuple[float, dict[str, int]]:
        """Returns the processor time, and how often each thread went to sleep."""
        pid, sleeps = self.node.proc.pid, {}
        for path in glob.glob(f"/proc/{pid}/task/*/status"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError), open(path) as file:
                sleeps[path] = int(re.search(r"^voluntary_ctxt_switches:\s*(\d+)", file.read(), re.MULTILINE)[1])
        # The clock of clock_getcpuclockid(3). /proc counts in steps of 10 ms.
        return time.clock_gettime(~pid << 3 | 2), sleeps


def acknowledged(connection: socket.socket, received: bytearray) -> bool:
    """Reads a part of a response. Returns whether it is complete."""
    if not (data := connection.recv(4096)):
        raise Failed(f"the node closed a connection after {bytes(received)!r}")
    received += data
    head, end, body = received.partition(b"\r\n\r\n")
    if not end or len(body) < int(re.search(rb"(?i)content-length: *(\d+)", head)[1]):
        return False
    is_committed = head.startswith(b"HTTP/1.1 200") and b'"rows_affected":1' in body
    if not is_committed and not head.startswith(b"HTTP/1.1 202"):
        raise Failed(f"an insert failed: {bytes(received)!r}")
    received.clear()
    return True


@contextlib.contextmanager
def subject(server: str) -> Iterator[Subject]:
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        image, mount = os.path.join(folder, "image"), os.path.join(folder, "mount")
        rig.make_ext4(image, 2 << 30)
        device = stack.enter_context(rig.mounted(image, mount))
        [node] = rig.cluster(stack, server, [os.path.join(mount, "data")])
        node.execute([rig.TABLE])
        yield Subject(node, device)


def per_insert(this: Subject) -> str:
    return "{:.2f} kB ({:.2f})".format(*(total / this.inserts / 1e3 for total in this.end()))


def fast(server: str, clients: int, inserts: int) -> dict[str, str]:
    with subject(server) as this:
        this.begin()
        began, flushes = time.monotonic(), this.counter(FLUSHES)
        this.insert(inserts, clients)
        # Concurrent inserts share a sync and its blocks, so the bytes depend on the size of the batches.
        pace = f"{inserts / (time.monotonic() - began):,.0f}; {inserts / max(1, this.counter(FLUSHES) - flushes):.1f}"
        return {f"per insert, {clients} client(s), {inserts:,} inserts": per_insert(this),
                f"inserts a second; inserts per flush, {clients} client(s)": pace}


def slow(servers: list[str], cases: list[str], seconds: int) -> list[dict[str, str]]:
    """Returns the figures of each server."""
    results: list[dict[str, str]] = [{} for _ in servers]
    with contextlib.ExitStack() as stack:
        subjects = [(case, stack.enter_context(subject(server)), result) for case in cases for server, result in zip(servers, results)]
        time.sleep(SETTLE_S)
        for _, this, _ in subjects:
            this.begin()
        before = {this: this.activity() for case, this, _ in subjects if case == "idle"}
        began = time.monotonic()
        for second in range(seconds):
            for case, this, _ in subjects:
                if case in INTERVALS and second % INTERVALS[case] == 0:
                    this.insert(1, 1)
            time.sleep(max(0, began + second + 1 - time.monotonic()))
        after = {this: this.activity() for this in before}
        elapsed = time.monotonic() - began
        for case, this, result in subjects:
            if case in INTERVALS:
                result[f"per insert, one every {INTERVALS[case]} s, {this.inserts} inserts"] = per_insert(this)
                continue
            while_running, with_stop = this.end()
            (cpu_before, sleeps_before), (cpu, sleeps) = before[this], after[this]
            wakeups = sum(count - sleeps_before.get(thread, 0) for thread, count in sleeps.items())
            result[f"idle, per hour, from {seconds} s"] = f"{while_running / elapsed * 3.6:.0f} kB (and {(with_stop - while_running) / 1e3:.0f} once)"
            result["idle, CPU time"] = f"{(cpu - cpu_before) / elapsed:.3%} of a core"
            result["idle, wake-ups a second"] = f"{wakeups / elapsed:.1f}"
    return results


def main() -> None:
    parser = rig.arguments(__doc__)
    parser.add_argument("--other", type=rig.program, metavar="BIN", help="a second build to measure")
    parser.add_argument("--only", type=rig.some_of(CASES), default=CASES, metavar=",".join(CASES))
    parser.add_argument("--inserts", type=rig.positive, default=20_000, help="of each fast case")
    parser.add_argument("--seconds", type=rig.positive, default=120, help="of the slow cases")
    options = parser.parse_args()
    rig.need_loop_devices()
    servers = [options.server, options.other] if options.other else [options.server]
    results: list[dict[str, str]] = [{} for _ in servers]
    for case in options.only:
        if case in CLIENTS:
            for server, result in zip(servers, results):
                result |= fast(server, CLIENTS[case], options.inserts)
    if cases := [case for case in options.only if case not in CLIENTS]:
        for result, more in zip(results, slow(servers, cases, options.seconds)):
            result |= more
    rig.table(["written to the device (with a clean stop)", *["Ferrolite", "other build"][:len(servers)]],
              [[name, *(result[name] for result in results)] for name in results[0]])


if __name__ == "__main__":
    rig.run(main)
