"""Ferrolite under wrk and PostgreSQL under pgbench, behind one interface: the same SQL, random numbers, checks and statistics."""
import collections
import contextlib
import dataclasses
import glob
import json
import os
import random
import re
import tempfile
from collections.abc import Sequence

import pgserver
import rig
from rig import Failed, Node

SCRIPT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "contenders.lua")


@dataclasses.dataclass(frozen=True)
class Load:
    """One statement. Each `?` has a range (n, step): it is a random number from 1 to n, times step. Without SQL: a constant answer."""

    title: str
    sql: str = ""
    ranges: tuple[tuple[int, int], ...] = ()

    @property
    def inserts_into(self) -> str | None:
        return self.sql.split()[2] if self.sql.startswith("INSERT") else None


@dataclasses.dataclass(frozen=True)
class Result:
    requests: int
    rate: float
    p99_ms: float


def p99_ms(microseconds: dict[int, int]) -> float:
    """Takes a histogram."""
    left = sum(microseconds.values()) * 0.99
    for value in sorted(microseconds):
        if (left := left - microseconds[value]) <= 0:
            return value / 1e3
    raise Failed("no request was completed")


def uncorrected(histogram: dict[int, int], requests: int, duration: int, clients: int) -> dict[int, int]:
    """Undoes wrk's correction for coordinated omission, which pgbench does not make.

    For each latency, wrk adds one that is shorter by the mean interval between requests, and so on while they exceed that interval.
    """
    if sum(histogram.values()) == requests:
        return histogram
    interval = duration // (requests // clients)
    measured = {value: count - (histogram.get(value + interval, 0) if value > interval else 0) for value, count in histogram.items()}
    if sum(measured.values()) != requests:
        raise Failed(f"wrk reports {sum(measured.values())} latencies for {requests} requests: version 4.1 or 4.2 is needed")
    return measured


class Contender:
    """One server or a cluster. The first member takes the load."""

    key_column: str
    port: int

    def __init__(self, name: str, members: int) -> None:
        self.name, self.members = name, members

    def execute(self, sql: str) -> None:
        raise NotImplementedError

    def number(self, sql: str, member: int = 0) -> int:
        """Returns the result of a query on the member's own copy."""
        raise NotImplementedError

    def integers(self, sql: str) -> list[tuple[int, ...]]:
        """Returns the rows of a query."""
        raise NotImplementedError

    def generate(self, load: Load, clients: int, threads: int, seconds: int) -> Result:
        raise NotImplementedError

    def database_bytes(self) -> int:
        raise NotImplementedError

    def finish_loading(self) -> None:
        """Does the work that a bulk load has left for later."""

    def restart_in(self, group: rig.MemoryGroup) -> None:
        """Starts the server again with a memory limit, and none of its files in the page cache."""
        raise NotImplementedError

    def parents(self) -> list[int]:
        raise NotImplementedError

    def processes(self) -> dict[int, list[str]]:
        """Returns the fields of /proc/PID/stat after the name, for the servers and their children."""
        parents, found = self.parents(), {}
        for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError), open(f"/proc/{pid}/stat") as file:
                fields = file.read().rsplit(")", 1)[1].split()
                if pid in parents or int(fields[1]) in parents:
                    found[pid] = fields
        return found

    def cpu_seconds(self) -> float:
        """Includes the children that have ended."""
        return sum(int(ticks) for fields in self.processes().values() for ticks in fields[11:15]) / os.sysconf("SC_CLK_TCK")

    def pss_bytes(self) -> int:
        total = 0
        for pid in self.processes():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError), open(f"/proc/{pid}/smaps_rollup") as file:
                total += sum(int(line.split()[1]) * 1024 for line in file if line.startswith("Pss:"))
        return total


class Ferrolite(Contender):
    key_column = "id INTEGER PRIMARY KEY"

    def __init__(self, stack: contextlib.ExitStack, name: str, server: str, members: int, flags: Sequence[str] = (), route: rig.Route | None = None) -> None:
        super().__init__(name, members)
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        self.nodes: list[Node] = rig.cluster(stack, server, [os.path.join(folder, f"n{number}") for number in range(members)], flags, route)
        self.port = self.nodes[0].port

    def execute(self, sql: str) -> None:
        with contextlib.closing(self.nodes[0].client()) as client:
            client.execute([sql])

    def number(self, sql: str, member: int = 0) -> int:
        with contextlib.closing(self.nodes[member].client()) as client:
            return client.query(sql, level="none")[0][0]

    def integers(self, sql: str) -> list[tuple[int, ...]]:
        with contextlib.closing(self.nodes[0].client()) as client:
            return list(map(tuple, client.query(sql)))

    def generate(self, load: Load, clients: int, threads: int, seconds: int) -> Result:
        body = "[[" + ",".join([json.dumps(load.sql), *["?#"] * len(load.ranges)]) + "]]"
        if not load.sql:
            path, body, expected = "/readyz?noleader", "", "ok"
        elif load.inserts_into:
            path, expected = "/db/execute", '"rows_affected":1'
        else:
            path, expected = "/db/query", '"values":[["'
        text = rig.wrk(self.nodes[0], path, SCRIPT, threads, clients, seconds, random.getrandbits(40), body, expected,
                       *(number for pair in load.ranges for number in pair))
        requests, duration = map(int, re.search(r"completed: (\d+) (\d+)", text).groups())
        histogram = {int(value): int(count) for value, count in re.findall(r"latency: (\d+) (\d+)", text)}
        return Result(requests, requests / duration * 1e6, p99_ms(uncorrected(histogram, requests, duration, clients)))

    def database_bytes(self) -> int:
        return self.number("PRAGMA page_count") * self.number("PRAGMA page_size")

    def restart_in(self, group: rig.MemoryGroup) -> None:
        node = self.nodes[0]
        if status := node.terminate(120):
            raise Failed(f"the node stopped with status {status}\n{node.tail()}")
        rig.evict(node.data)
        with group.entered():
            node.launch()
        node.wait_until_ready()

    def parents(self) -> list[int]:
        return [node.proc.pid for node in self.nodes]


class Postgres(Contender):
    key_column = "id BIGINT GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY"

    def __init__(self, stack: contextlib.ExitStack, programs: str, members: int, route: rig.Route | None = None) -> None:
        super().__init__("PostgreSQL", members)
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        self.primary = stack.enter_context(pgserver.running(programs, os.path.join(folder, "primary")))
        self.port = self.primary.port
        source = route(self.port) if route else self.port
        standbys = [stack.enter_context(pgserver.running(programs, os.path.join(folder, f"standby{number}"), source))
                    for number in range(1, members)]
        self.servers = [self.primary, *standbys]
        if standbys:
            self.execute(f"ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 ({', '.join(standby.name for standby in standbys)})'")
            self.execute("SELECT pg_reload_conf()")
            in_quorum = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'quorum'"
            rig.wait_until(lambda: self.number(in_quorum) == len(standbys), "PostgreSQL's standbys are not synchronous")

    def execute(self, sql: str) -> None:
        self.primary.sql(sql)

    def number(self, sql: str, member: int = 0) -> int:
        return int(self.servers[member].sql(sql))

    def integers(self, sql: str) -> list[tuple[int, ...]]:
        return [tuple(map(int, line.split("|"))) for line in self.primary.sql(sql).splitlines()]

    def generate(self, load: Load, clients: int, threads: int, seconds: int) -> Result:
        lines, sql = [], load.sql
        for number, (highest, step) in enumerate(load.ranges):
            lines.append(f"\\set p{number} random(1, {highest}) * {step}")
            sql = sql.replace("?", f":p{number}", 1)
        # \gset fails unless there is one row.
        lines.append(sql + (";" if load.inserts_into else " \\gset"))
        with tempfile.TemporaryDirectory() as folder:
            rig.output(*self.primary.pgbench, "-n", "-M", "prepared", "-c", str(clients), "-j", str(threads), "-T", str(seconds),
                       "--random-seed=rand", "--log", "-f", "-", input="\n".join(lines) + "\n", cwd=folder)
            log = []
            for path in glob.glob(os.path.join(folder, "pgbench_log*")):
                with open(path) as file:
                    log += [(int(fields[4]) + int(fields[5]) / 1e6, fields[2]) for fields in map(str.split, file)]
        if len(log) < 2 * clients or not all(latency.isdigit() for _, latency in log):
            raise Failed(f"pgbench: transactions failed, or too few were completed ({len(log)})")
        # Each connection is a new process with cold caches. A long run would hide that, so the first quarter does not count.
        first, last = min(log)[0], max(log)[0]
        warm = first + (last - first) / 4
        histogram = collections.Counter(int(latency) for ended, latency in log if ended > warm)
        return Result(len(log), histogram.total() / (last - warm), p99_ms(histogram))

    def database_bytes(self) -> int:
        return self.number("SELECT pg_database_size('postgres')")

    def finish_loading(self) -> None:
        self.execute("VACUUM ANALYZE")
        self.execute("CHECKPOINT")

    def restart_in(self, group: rig.MemoryGroup) -> None:
        self.primary.stop("fast")
        rig.evict(self.primary.data)
        with group.entered():
            self.primary.start(f"shared_buffers={group.limit // 4 >> 10}kB")

    def parents(self) -> list[int]:
        return [pid for server in self.servers if (pid := server.pid())]
