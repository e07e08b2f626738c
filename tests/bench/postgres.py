#!/usr/bin/env python3
"""Ferrolite beside PostgreSQL and beside the machine's limits, as Markdown tables.

    postgres.py --server target/release/ferrolite [--postgres BIN_DIR] [--other BIN] [--only insert,read,...] [--seconds 2] [--rounds 3]

Needs wrk and PostgreSQL 14 or newer (Debian: wrk postgresql), and for `large` root and 8 GB of disk. Data goes to $TMPDIR.

  insert   a durable insert on one node
  three    the same on three nodes; PostgreSQL has two streaming standbys with ANY 1
  read     a read by a random primary key
  indexes  an insert into a table with two indexes on random values
  large    reads and inserts at random keys, in a database ten times larger than --memory. That limit is a cgroup and includes the page
           cache. PostgreSQL's shared_buffers is a quarter of it
  limits   a bare fdatasync that overwrites a block, and a constant HTTP answer

Otherwise both have default settings. They get the same tables and SQL over TCP on loopback, from wrk and from pgbench with prepared
statements, with the same number of threads. Every response is checked, and every copy of a table must have the acknowledged rows.

The contenders take turns, and figures are medians of the rounds. A turn begins when all servers are idle and the disk is synced. It is
repeated if another contender works meanwhile, as in a checkpoint or an autovacuum. Progress goes to the standard error.
"""
import argparse
import concurrent.futures
import contextlib
import os
import statistics
import sys
import tempfile
import time

import pgserver
import rig
from bench import fdatasync_rate
from contenders import Contender, Ferrolite, Load, Postgres, Result
from rig import Failed

PARTS = ["insert", "three", "read", "indexes", "large", "limits"]
CLIENTS = (1, 16, 64)
ANY_NUMBER = (2**31 - 2, 1)
# The keys of the large table are this far apart, so that random keys fit between them.
GAP = 1 << 24
LARGE_ROW_BYTES = 500
IDLE_CORES = 0.05
TITLES = {"insert": "durable insert, one node", "three": "durable insert, three nodes", "read": "read by key, one node",
          "indexes": "insert, two indexes", "large read": "read by key, large database", "large insert": "insert at a random key, large database"}
CONSTANT = Load("constant HTTP answer")


def progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


class Race:
    """Runs loads, and keeps their figures."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.results: dict[tuple[str, str, int], list[Result]] = {}
        self.memory: dict[tuple[str, str], tuple[int, int]] = {}
        self.syncs: list[float] = []
        self.notes: list[str] = []
        self.disturbed = 0
        self.contenders: list[Contender] = []
        # The least and the most rows that the table can have.
        self.rows: dict[Contender, tuple[int, int]] = {}

    def start(self, stack: contextlib.ExitStack, part: str) -> None:
        """Each part has new servers, so that none leaves work or memory to the next."""
        members = 3 if part == "three" else 1
        self.contenders = [Ferrolite(stack, "Ferrolite", self.options.server, members)]
        if self.options.other:
            self.contenders.append(Ferrolite(stack, "other build", self.options.other, members))
        if part != "limits":
            self.contenders.append(Postgres(stack, self.options.postgres, members))

    def create(self, table: str, columns: str, *more: str, rows: int = 0, fill: str = "") -> None:
        """`fill` is the rest of an INSERT that selects from the numbers `i`."""
        def create(contender: Contender) -> None:
            for sql in (f"CREATE TABLE {table} ({contender.key_column}, {columns})", *more):
                contender.execute(sql)
            for first in range(1, rows + 1, 20_000):
                numbers = f"SELECT CAST({first} AS BIGINT) UNION ALL SELECT i + 1 FROM n WHERE i < {min(first + 19_999, rows)}"
                contender.execute(f"WITH RECURSIVE n(i) AS ({numbers}) INSERT INTO {table} {fill} FROM n")
            contender.finish_loading()
            check_rows(contender, table, rows, rows)
            self.rows[contender] = (rows, rows)

        # Not a `with`, which would finish the loading after a signal.
        pool = concurrent.futures.ThreadPoolExecutor()
        try:
            list(pool.map(create, self.contenders))
        finally:
            pool.shutdown(wait=False)

    def cpu_seconds(self, but: Contender | None = None) -> float:
        return sum(contender.cpu_seconds() for contender in self.contenders if contender is not but)

    def settle(self) -> None:
        def is_idle() -> bool:
            before = self.cpu_seconds()
            time.sleep(0.25)
            return self.cpu_seconds() - before <= IDLE_CORES * 0.25

        rig.wait_until(is_idle, "the servers are still busy without a load")
        rig.output("sync", "--file-system", tempfile.gettempdir())

    def generate(self, contender: Contender, load: Load, clients: int, seconds: int) -> Result:
        result = contender.generate(load, clients, min(clients, self.options.threads), seconds)
        if load.inserts_into:
            # A generator can stop with a request in flight on each connection.
            least, most = self.rows[contender]
            self.rows[contender] = (least + result.requests, most + result.requests + clients)
        return result

    def turn(self, contender: Contender, load: Load, clients: int) -> None:
        for _ in range(3):
            self.settle()
            before = self.cpu_seconds(but=contender)
            result = self.generate(contender, load, clients, self.options.seconds)
            if self.cpu_seconds(but=contender) - before <= IDLE_CORES * self.options.seconds:
                break
            progress("another contender was working")
        else:
            self.disturbed += 1
        self.results.setdefault((load.title, contender.name, clients), []).append(result)
        progress(f"{load.title}, {clients} connection(s), {contender.name}: {result.rate:.0f}/s, p99 {result.p99_ms:.2f} ms")

    def weigh(self, contender: Contender, load: Load) -> None:
        """Has a turn of its own, because reading the memory maps slows the server."""
        with concurrent.futures.ThreadPoolExecutor() as pool:
            running = pool.submit(self.generate, contender, load, max(CLIENTS), 2)
            time.sleep(1.5)
            busy = contender.pss_bytes()
            running.result()
        self.settle()
        self.memory[load.title, contender.name] = (busy, contender.pss_bytes())

    def measure(self, load: Load, warm_up: int = 1) -> None:
        contenders = list(self.contenders)
        for contender in contenders:
            self.generate(contender, load, 16, warm_up)
        for _ in range(self.options.rounds):
            for clients in CLIENTS:
                for contender in contenders:
                    self.turn(contender, load, clients)
            contenders.reverse()
        for contender in contenders:
            if load.sql:
                self.weigh(contender, load)
            if load.inserts_into:
                check_rows(contender, load.inserts_into, *self.rows[contender])


def check_rows(contender: Contender, table: str, least: int, most: int) -> None:
    count = f"SELECT count(*) FROM {table}"
    if not least <= (rows := contender.number(count)) <= most:
        raise Failed(f"{contender.name}: {table} has {rows} rows after {least} acknowledged inserts")
    for member in range(1, contender.members):
        def has_rows(member: int = member) -> bool:
            # A standby may not even have the table yet.
            with contextlib.suppress(Failed):
                return contender.number(count, member) >= rows
            return False

        rig.wait_until(has_rows, f"{contender.name}: a replica lacks rows of {table}")


def inserts(race: Race, part: str) -> None:
    race.create("t", "name TEXT")
    race.measure(Load(TITLES[part], "INSERT INTO t (name) VALUES (?)", (ANY_NUMBER,)))


def reads(race: Race) -> None:
    rows = race.options.rows
    race.create("t", "name TEXT", rows=rows, fill="(id, name) SELECT i, 'name ' || i")
    race.measure(Load(TITLES["read"], "SELECT name FROM t WHERE id = ?", ((rows, 1),)))


def indexes(race: Race) -> None:
    race.create("t", "a INTEGER, b TEXT", "CREATE INDEX t_a ON t (a)", "CREATE INDEX t_b ON t (b)", rows=race.options.rows,
                fill="(a, b) SELECT i * 1327217885 % 2147483647, CAST(i * 889516852 % 2147483647 AS TEXT)")
    race.measure(Load(TITLES["indexes"], "INSERT INTO t (a, b) VALUES (?, ?)", (ANY_NUMBER, ANY_NUMBER)))


def large(race: Race, groups: list[rig.MemoryGroup]) -> None:
    limit = groups[0].limit
    rows, padded = race.options.times * limit // LARGE_ROW_BYTES, f"format('%{LARGE_ROW_BYTES}s', CAST({{}} AS TEXT))"
    progress(f"loading {rows:,} rows")
    began = time.monotonic()
    race.create("t", "name TEXT", rows=rows, fill=f"(id, name) SELECT i * {GAP}, {padded.format('i')}")
    progress(f"loaded in {time.monotonic() - began:.0f} s")
    sizes = {contender.name: contender.database_bytes() for contender in race.contenders}
    if min(sizes.values()) < race.options.times * limit:
        raise Failed(f"a database is too small: {sizes}")
    try:
        for contender, group in zip(race.contenders, groups):
            contender.restart_in(group)
        race.measure(Load(TITLES["large read"], "SELECT name FROM t WHERE id = ?", ((rows, GAP),)), warm_up=3 * race.options.seconds)
        race.measure(Load(TITLES["large insert"], f"INSERT INTO t (id, name) VALUES (?, {padded.format('?')})", ((rows * GAP, 1), ANY_NUMBER)))
    finally:
        if killed := [contender.name for contender, group in zip(race.contenders, groups) if group.kills()]:
            raise Failed(f"{' and '.join(killed)} ran out of memory within {race.options.memory} MiB: raise --memory")
    # Counting the rows has read more than the limit. A group that is not full then has not been charged for the page cache.
    if any(group.used() < limit / 2 for group in groups):
        raise Failed(f"the page cache is not within the memory limit: the groups use {[group.used() for group in groups]} bytes")
    race.notes.append(f"The large database has {rows:,} rows of {LARGE_ROW_BYTES} bytes: "
                      + ", ".join(f"{name} {size / 2**20:,.0f} MiB" for name, size in sizes.items())
                      + f". Each server may use {race.options.memory} MiB with its page cache; shared_buffers is {limit // 4 >> 20} MiB.")


def limits(race: Race) -> None:
    race.measure(CONSTANT)
    with tempfile.TemporaryDirectory() as folder:
        race.settle()
        race.syncs = [fdatasync_rate(folder, 1) for _ in range(race.options.rounds)]


def report(race: Race, version: str) -> None:
    def median(title: str, name: str, clients: int, figure: str) -> float:
        return statistics.median(getattr(result, figure) for result in race.results[title, name, clients])

    def rates(title: str, name: str, clients: int) -> str:
        ours, theirs = (median(title, who, clients, "rate") for who in (name, "PostgreSQL"))
        return f"**{ours / theirs:.2f}** ({ours:,.0f} / {theirs:,.0f})"

    options, head = race.options, list(map(str, CLIENTS))
    builds = {"Ferrolite": "", "other build": ", other build"} if options.other else {"Ferrolite": ""}
    lines = [(title, name, title + suffix) for title in TITLES.values() for name, suffix in builds.items()
             if (title, name) in race.memory and (title, "PostgreSQL") in race.memory]
    if not lines and not race.syncs:
        return
    print(f"{version}, {len(os.sched_getaffinity(0))} cores, up to {options.threads} generator thread(s), "
          f"medians of {options.rounds} round(s) of {options.seconds} s.")
    if lines:
        print("\nRequests per second: the ratio (Ferrolite / PostgreSQL).")
        rig.table(["connections", *head], [[label, *(rates(title, name, clients) for clients in CLIENTS)] for title, name, label in lines])
        print("\nLatency p99 in ms, and memory in MB (PSS of all processes of all nodes, without the page cache): Ferrolite / PostgreSQL.")
        rig.table(["connections", *head, f"memory with {max(CLIENTS)}", "memory afterwards"], [[
            label, *(" / ".join(f"{median(title, who, clients, 'p99_ms'):.2f}" for who in (name, "PostgreSQL")) for clients in CLIENTS),
            *(f"{ours / 1e6:.0f} / {theirs / 1e6:.0f}" for ours, theirs in zip(race.memory[title, name], race.memory[title, "PostgreSQL"])),
        ] for title, name, label in lines])
    if race.syncs:
        syncs = statistics.median(race.syncs)
        rig.table(["limits, per second", *head], [
            ["bare `fdatasync`", f"{syncs:,.0f} ({1e6 / syncs:.0f} us)", "", ""],
            *([CONSTANT.title + suffix, *(f"{median(CONSTANT.title, name, clients, 'rate'):,.0f}" for clients in CLIENTS)]
              for name, suffix in builds.items())])
    if race.disturbed:
        race.notes.append(f"In {race.disturbed} turn(s), another contender used more than {IDLE_CORES:.0%} of a core in all three tries.")
    for note in race.notes:
        print(f"\n{note}")


def main() -> None:
    parser = rig.arguments(__doc__)
    pgserver.add_argument(parser)
    parser.add_argument("--other", type=rig.program, metavar="BIN", help="a second build to measure")
    parser.add_argument("--only", type=rig.some_of(PARTS), default=PARTS, metavar=",".join(PARTS))
    parser.add_argument("--seconds", type=rig.positive, default=2, help="of a turn")
    parser.add_argument("--rounds", type=rig.positive, default=3)
    parser.add_argument("--threads", type=int, choices=(1, 2, 4, 8, 16), default=2, help="of each load generator")
    parser.add_argument("--rows", type=rig.positive, default=100_000, help="in the tables of `read` and `indexes`")
    parser.add_argument("--memory", type=rig.positive, default=256, help="MiB for each server of `large`")
    parser.add_argument("--times", type=rig.positive, default=10, help="how much larger than that its database is")
    options = parser.parse_args()
    rig.need("wrk", "wrk")
    version = pgserver.version(options.postgres)
    rig.need_disk()
    race = Race(options)
    with contextlib.ExitStack() as outer:
        # Made first, so that a machine without cgroups fails at once.
        groups = [rig.MemoryGroup(outer, options.memory << 20) for _ in range(3 if options.other else 2) if "large" in options.only]
        parts = {"insert": lambda: inserts(race, "insert"), "three": lambda: inserts(race, "three"), "read": lambda: reads(race),
                 "indexes": lambda: indexes(race), "large": lambda: large(race, groups), "limits": lambda: limits(race)}
        try:
            for part in options.only:
                with contextlib.ExitStack() as stack:
                    race.start(stack, part)
                    parts[part]()
        finally:
            # A failure does not cost the figures before it.
            report(race, version)


if __name__ == "__main__":
    rig.run(main)
