#!/usr/bin/env python3
"""What 1,000 connected edge replicas cost their source: ten real nodes, and light clients that check the chain of segments.

    edges.py --server target/release/ferrolite [--edges 1000] [--real 10] [--seconds 4] [--plain] [--idle-seconds 135] [--idle-only]

One node is the source, with TLS unless --plain is given. All share this machine, so the real nodes, which apply every write, take processor
time from the source. Meanwhile an idle replica with -metered-link runs in two network namespaces, which needs root and `ip`. It asks anew every
ten minutes, so only `--idle-only --idle-seconds 1800` counts everything. A run takes about five minutes.
"""
import argparse
import base64
import bisect
import contextlib
import json
import multiprocessing
import os
import resource
import statistics
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import rig
from light_edges import Crowd
from rig import Failed, Node

# isort: split
import pysite
from pynode import bench, certificate, login, users

BUDGET_MB = 256
ROWS = 10_000
ROUNDS = 3
WRITE = "UPDATE readings SET value = random() WHERE id = {n}"
WRITES_PER_S = 100
MONTH_S = 30 * 24 * 3600
USERS = [{"username": "van", "password": "secret", "perms": ["replicate"]}, {"username": "*", "perms": ["all"]}]
Row = list[str]


def source_in(folder: str, server: str, flags: list[str], is_plain: bool) -> Node:
    secure, tls = ([], None) if is_plain else certificate(folder, "EC")
    return Node(server, "serve", os.path.join(folder, "source"), [*users(os.path.join(folder, "users.json"), USERS), *secure, *flags], tls)


def edge_of(source: Node, name: str, *flags: str) -> Node:
    folder = os.path.dirname(source.data)
    trust = ["-follow-ca-cert", os.path.join(folder, "EC.pem")] if source.tls else []
    node = Node(source.server, "serve", os.path.join(folder, name), [*trust, *flags], name=name)
    node.source, node.variables = source.url, {"FERROLITE_FOLLOW_CREDENTIALS": "van:secret"}
    return node


def idle(server: str, seconds: int) -> Row:
    """Moves its thread to other network namespaces."""
    what = f"idle with `-metered-link`, through TLS, both directions with all headers, over {seconds} s"
    if not pysite.are_allowed():
        return [what, "LEFT OUT: it needs the privilege to make network namespaces", "30 MB a month"]
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        far, near = pysite.Site("10.0.0.2"), pysite.Site("10.0.0.1")
        near.connect(far, "wan")
        source = source_in(folder, server, [], True)
        source.flags += certificate(folder, "EC", f"IP:{near.address}")[0]
        source.host, source.port = near.address, 4001
        source.variables["FERROLITE_TRUST_NETWORK"] = "true"
        stack.callback(source.kill)
        source.launch()
        edge = edge_of(source, "boat", "-metered-link", "-follow-ca-cert", os.path.join(folder, "EC.pem"))
        edge.source = f"https://{near.address}:4001"
        rig.wait("the source listens", lambda: ":4001" in near.run("ss --listening --tcp --numeric"))
        far.enter()
        stack.enter_context(edge)

        def carried() -> int:
            counts = json.loads(far.run("ip -s -j link show dev wan"))[0]["stats64"]
            return int(counts["rx"]["bytes"] + counts["tx"]["bytes"])

        # The connections of the snapshot are closed by then.
        time.sleep(10)
        before = carried()
        time.sleep(seconds)
        rate, status = (carried() - before) / seconds, edge.ask("/status?key=edge")
        if status["state"] != "following" or status["age_seconds"] > 70:
            raise Failed(f"the idle replica does not follow: {status}")
        return [what, f"{rate:.1f} bytes/s, {rate * MONTH_S / 1e6:.1f} MB a month", "30 MB a month"]


def percentile(values: list[float], share: float) -> float:
    return sorted(values)[min(len(values) - 1, int(len(values) * share))]


class Steady:
    """Writes at a steady rate, and watches the source's memory."""

    def __init__(self, source: Node) -> None:
        self.source, self.is_over = source, threading.Event()
        # The index of each write, and when it was acknowledged.
        self.writes: list[tuple[int, float]] = []
        self.latencies: list[float] = []
        self.memory_max = 0

    def run(self) -> None:
        began = time.monotonic()
        with contextlib.closing(self.source.client()) as client:
            while not self.is_over.wait((due := began + len(self.writes) / WRITES_PER_S) - time.monotonic()):
                answer = client.run("/db/execute?raft_index", [WRITE.format(n=len(self.writes) % ROWS + 1)])
                self.writes.append((answer["raft_index"], time.monotonic()))
                self.latencies.append(time.monotonic() - due)
                self.memory_max = max(self.memory_max, self.source.memory()[0])

    @contextlib.contextmanager
    def running(self) -> Iterator["Steady"]:
        with ThreadPoolExecutor() as pool:
            writing = pool.submit(self.run)
            try:
                rig.wait("the first write is acknowledged", lambda: bool(self.writes) or writing.done())
                yield self
            finally:
                self.is_over.set()
            writing.result()

    def lags(self, followers: list[list[tuple[int, float]]]) -> list[float]:
        """For each write and follower, the time from the acknowledgement to the first arrival that includes the write."""
        lags = []
        for arrivals in followers:
            indexes = [index for index, _ in arrivals]
            lags += [max(0, arrivals[bisect.bisect_left(indexes, index)][1] - moment) for index, moment in self.writes]
        return lags


class Lab:
    def __init__(self, stack: contextlib.ExitStack, options: argparse.Namespace) -> None:
        self.options, self.light = options, options.edges - options.real
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        self.source = stack.enter_context(source_in(folder, options.server, ["-memory-budget", f"{BUDGET_MB}MB"], options.plain))
        numbers = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {})"
        self.write("CREATE TABLE readings (id INTEGER PRIMARY KEY, value, note)",
                   f"{numbers.format(ROWS)} INSERT INTO readings SELECT i, random(), randomblob(80) FROM n")
        self.real = [edge_of(self.source, f"real{number}", "-busy-poll", "0") for number in range(options.real)]
        for node in self.real:
            stack.callback(node.kill)
        self.pipe, theirs = multiprocessing.Pipe()
        settings = (self.source.port, None if options.plain else os.path.join(folder, "EC.pem"), login("van")["Authorization"])
        process = multiprocessing.get_context("fork").Process(target=lambda: Crowd(*settings, self.light).serve(theirs))
        process.start()
        theirs.close()
        stack.callback(process.kill)

    def crowd(self, *call: Any) -> Any:
        with contextlib.suppress(BrokenPipeError):
            self.pipe.send(call)
        if isinstance(answer := self.pipe.recv(), Failed):
            raise answer
        return answer

    def write(self, *statements: Any) -> int:
        self.source.execute(statements)
        return self.source.applied()

    def size(self) -> tuple[int, int]:
        """The threads of the source, and its memory without the code."""
        return len(os.listdir(f"/proc/{self.source.proc.pid}/task")), self.source.data_bytes()

    def rate(self) -> tuple[float, float]:
        """Writes a second, and the source's processor time for each in microseconds."""
        before = self.source.cpu_seconds()
        result = bench(self.options.server, self.source, "-insecure", "-reads", "0", "-write", WRITE, "-duration", f"{self.options.seconds}s")["all"]
        return result["requests_per_s"], (self.source.cpu_seconds() - before) / result["requests"] * 1e6

    def catch_up(self) -> None:
        index = self.write(WRITE.format(n=1))
        rig.wait("the light clients catch up", lambda: not self.crowd("behind", index), 600)
        for node in (node for node in self.real if node.is_running()):
            node.wait_until_ready()
            rig.wait("a real node catches up", lambda it=node: it.ask("/status?key=edge.applied_index") >= index, 120)

    def lag(self) -> Iterator[Row]:
        began, seconds = time.monotonic(), 4 * self.options.seconds
        cpu = self.source.cpu_seconds(), self.crowd("report")["cpu_s"]
        polled: list[list[tuple[int, float]]] = [[] for _ in self.real]
        clients = [node.client() for node in self.real]

        def poll() -> int:
            for client, arrivals in zip(clients, polled, strict=True):
                arrivals.append((client.ask("/status?key=edge.applied_index"), time.monotonic()))
            return min(arrivals[-1][0] for arrivals in polled)

        with Steady(self.source).running() as steady:
            rig.wait("the measurement ends", lambda: poll() and time.monotonic() > began + seconds, 2 * seconds + 60)
        shares = (self.source.cpu_seconds() - cpu[0]) / seconds, (self.crowd("report")["cpu_s"] - cpu[1]) / seconds
        rig.wait("a real node catches up", lambda: poll() >= steady.writes[-1][0])
        self.catch_up()
        for who, followers in (("light clients", self.crowd("arrivals", began)), ("real nodes, polled every 50 ms", polled)):
            lags = steady.lags(followers)
            yield [f"lag at {len(steady.writes) / seconds:.0f} writes/s: {who}",
                   f"p99 {percentile(lags, 0.99):.2f} s, median {percentile(lags, 0.5):.2f} s, at most {max(lags):.2f} s", "p99 under 1 s"]
        yield ["share of a core meanwhile", f"the source {shares[0]:.0%}, the light clients {shares[1]:.0%}", ""]

    def leave(self) -> None:
        self.crowd("leave")
        for node in self.real:
            node.kill()

    def come_back(self, is_log_gone: bool) -> Row:
        self.leave()
        with contextlib.closing(self.source.client()) as client:
            # More than the source keeps in memory. The log is dropped in whole files.
            for _ in range(20 if is_log_gone else 0):
                client.execute([["DELETE FROM readings WHERE id = -length(?)", base64.b64encode(os.urandom(750_000)).decode()]])
            for n in range(500):
                client.execute([WRITE.format(n=n + 1)])
            if is_log_gone:
                client.call("POST", "/snapshot?trailing_logs=1", "")
        before, began = self.crowd("report"), time.monotonic()
        with Steady(self.source).running() as steady:
            self.crowd("come")
            for node in self.real:
                node.launch()
            self.catch_up()
        seconds, counts = time.monotonic() - began, {name: value - before[name] for name, value in self.crowd("report").items()}
        if counts["snapshots"] < self.light * is_log_gone:
            raise Failed(f"only {counts['snapshots']} light clients have needed a snapshot")
        return [f"all return at once, {'after the log is gone' if is_log_gone else '500 writes behind'}",
                (f"current after {seconds:.1f} s: {counts['bytes'] / 1e6:.0f} MB, {counts['snapshots']} snapshots, {counts['refused']} told to wait, "
                 f"{counts['broken']} broken connections; resident memory at most {steady.memory_max / 1e6:.0f} MB; "
                 f"{len(steady.writes) / seconds:.0f} writes/s, p99 {percentile(steady.latencies, 0.99) * 1000:.0f} ms, none failed"),
                f"within the budget of {BUDGET_MB} MB; writes go on"]

    def check_equal(self) -> None:
        self.catch_up()
        contents = [node.query("SELECT * FROM readings", level="none") for node in (self.source, *self.real)]
        if any(content != contents[0] for content in contents):
            raise Failed("a real node has other rows than the source")

    def connect_light(self) -> None:
        index = self.write(WRITE.format(n=1))
        self.crowd("forget")
        self.crowd("come", 1)
        rig.wait("the first light client follows", lambda: self.crowd("behind", index) < self.light)
        self.crowd("come")
        self.catch_up()

    def connect_real(self) -> None:
        for node in self.real:
            node.start()
        self.catch_up()

    def rates(self) -> Iterator[Row]:
        """The speed of a shared machine drifts, so the runs with and without followers take turns."""
        alone, light, everyone = [], [], []
        for _ in range(ROUNDS):
            self.leave()
            alone.append(self.rate())
            self.connect_light()
            light.append(self.rate())
            self.connect_real()
            everyone.append(self.rate())
        base, base_cpu = map(statistics.mean, zip(*alone, strict=True))
        yield ["writes/s of 16 clients without them", f"{', '.join(f'{rate:.0f}' for rate, _ in alone)}; {base_cpu:.0f} us of the source for each", ""]
        for who, runs in ((f"{self.light} light clients", light), (f"those and {len(self.real)} real nodes", everyone)):
            rate, cpu = map(statistics.mean, zip(*runs, strict=True))
            yield [f"with {who}", f"{rate / base:.2f} of that; {cpu:.0f} us of the source for each", "0.8"]

    def measure(self) -> Iterator[Row]:
        # What writes alone make the source allocate does not count.
        self.rate()
        threads, memory = self.size()
        self.connect_light()
        self.rate()
        self.connect_real()
        yield from self.lag()
        connected, (threads_now, memory_now) = sum(edge["connected"] for edge in self.source.ask("/edges")["edges"]), self.size()
        if connected != self.options.edges:
            raise Failed(f"the source lists {connected} connected edge replicas")
        yield [f"threads of the source with {connected} connected", f"{threads_now}, and {threads} without them", "none for each"]
        yield ["memory of the source for each, with the shared segments", f"{(memory_now - memory) / connected / 1e3:.0f} kB", "under 100 kB"]
        yield from self.rates()
        self.catch_up()
        yield self.come_back(False)
        yield self.come_back(True)
        self.check_equal()


def main() -> None:
    parser = rig.arguments(__doc__)
    parser.add_argument("--edges", type=rig.positive, default=1000)
    parser.add_argument("--real", type=rig.positive, default=10, help="how many of them are real nodes")
    parser.add_argument("--seconds", type=rig.positive, default=4, help="of each measurement of the write rate; the lag takes four times that")
    parser.add_argument("--plain", action="store_true")
    parser.add_argument("--idle-seconds", type=rig.positive, default=135)
    parser.add_argument("--idle-only", action="store_true")
    options = parser.parse_args()
    if options.edges <= options.real:
        parser.error("--edges must be more than --real")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    rig.table(["what", "measured", "aim"], [])
    with contextlib.ExitStack() as stack:
        pool = stack.enter_context(multiprocessing.get_context("fork").Pool(1))
        idling = pool.apply_async(idle, (options.server, options.idle_seconds))
        for row in () if options.idle_only else Lab(stack, options).measure():
            print("|", " | ".join(row), "|", flush=True)
        print("|", " | ".join(idling.get()), "|")
        # An idle worker can miss the SIGTERM with which the block would end it.
        pool.close()
        pool.join()


if __name__ == "__main__":
    rig.run(main)
