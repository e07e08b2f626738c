#!/usr/bin/env python3
"""Transactions of clients that pause before each request, as applications do, beside PostgreSQL. Prints Markdown tables.

    pauses.py --server target/release/ferrolite [--postgres BIN_DIR] [--loads own,tpcb,hot] [--clusters one,three,far]
              [--modes postgres,immediate,deferred,concurrent] [--pauses 1,5,10] [--seconds 2]

Needs rustc and PostgreSQL 14 or newer. Data goes to $TMPDIR.

  own     32 clients: BEGIN, read an account of their own, update it, insert a history row with RETURNING id, COMMIT
  tpcb    32 clients: pgbench's TPC-B-like transaction at scale 1
  hot     16 clients read and rewrite one row, with the retry loop of docs/drivers.md. PostgreSQL reads with FOR UPDATE

  one     one node
  three   three nodes; PostgreSQL has two streaming standbys with ANY 1
  far     the same with a round trip of 50 ms between the nodes, for twice the time. By default only with pauses of 10 ms, and without `hot`

In `own` and `tpcb` a conflict is not retried, and one more client sends plain inserts to the history table, with the same pause.
One native generator (pauses.rs) drives both servers over TCP on loopback: the leader with Hrana over HTTP, and PostgreSQL with prepared
statements at its default isolation level. After each case the balances and history rows must be those that were acknowledged.
Progress goes to the standard error, with the processor time for each commit.
"""
import argparse
import contextlib
import dataclasses
import functools
import itertools
import os
import resource
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Callable
from typing import NamedTuple

import pgserver
import rig
from contenders import Contender, Ferrolite, Postgres
from rig import Failed

BEGINS = {"postgres": "BEGIN", "immediate": "BEGIN IMMEDIATE", "deferred": "BEGIN", "concurrent": "BEGIN CONCURRENT"}
CLUSTERS = {"one": "one node", "three": "three nodes", "far": "three nodes, 50 ms apart"}
ONE_WAY_US = 25_000
WARM_UP_S = 0.4
NUMBERS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {})"


@dataclasses.dataclass(frozen=True)
class Load:
    """In SQL, `#` is the number of the case, so that no case inherits tables or the server's knowledge of statements from another."""

    title: str
    clients: int
    # Tables with the columns `id` and `balance`, and their numbers of rows.
    balances: dict[str, int]
    steps: tuple[str, ...]
    history: str = ""
    plain: str = ""
    attempts: int = 1


OWN_INSERT = "INSERT INTO history# (aid, delta) VALUES (:client, :delta) RETURNING id"
LOADS = {
    "own": Load("Accounts of their own", 32, {"own#": 32},
                ("SELECT balance FROM own# WHERE id = :client", "UPDATE own# SET balance = :sum WHERE id = :client", OWN_INSERT),
                "{key}, aid INT, delta INT", OWN_INSERT),
    "tpcb": Load("TPC-B at scale 1", 32, {"accounts": 100_000, "tellers#": 10, "branches#": 1},
                 ("UPDATE accounts SET balance = balance + :delta WHERE id = :aid", "SELECT balance FROM accounts WHERE id = :aid",
                  "UPDATE tellers# SET balance = balance + :delta WHERE id = :tid", "UPDATE branches# SET balance = balance + :delta WHERE id = 1",
                  "INSERT INTO history# (tid, bid, aid, delta, mtime) VALUES (:tid, 1, :aid, :delta, CURRENT_TIMESTAMP)"),
                 "tid INT, bid INT, aid INT, delta INT, mtime TIMESTAMP", "INSERT INTO history# (aid, delta) VALUES (:aid, :delta)"),
    "hot": Load("One row that all read and rewrite", 16, {"hot#": 1},
                ("SELECT balance FROM hot# WHERE id = 1{lock}", "UPDATE hot# SET balance = :sum WHERE id = 1"), attempts=20),
}


class Outcome(NamedTuple):
    """A line of the generator."""

    kind: str
    end_us: int
    latency_us: int
    attempts: int
    id: int
    key: int
    delta: int


@dataclasses.dataclass(frozen=True)
class Result:
    rate: float
    failed: int
    ended: int
    most_attempts: int
    slowest_ms: float
    plain_ms: list[float]

    def cell(self) -> str:
        return f"{self.rate:,.0f}" + (f"; {100 * self.failed / self.ended:.3g} % fail" if self.failed else "")

    def plain(self) -> str:
        return " / ".join(f"{self.plain_ms[int(len(self.plain_ms) * share)]:.2f}" for share in (0.5, 0.99)) if self.plain_ms else "none"


class Bench:
    """One contender, and the cases that run on it."""

    def __init__(self, contender: Contender, generator: str, stretch: int) -> None:
        self.contender, self.generator, self.stretch = contender, generator, stretch
        self.is_postgres = isinstance(contender, Postgres)
        self.cases = itertools.count(1)
        self.tables: set[str] = set()

    def create(self, load: Load, named: Callable[[str], str]) -> None:
        for table, rows in load.balances.items():
            if (name := named(table)) not in self.tables:
                self.tables.add(name)
                self.contender.execute(f"CREATE TABLE {name} (id INTEGER PRIMARY KEY, balance BIGINT, filler TEXT)")
                self.contender.execute(f"{NUMBERS.format(rows)} INSERT INTO {name} SELECT i, 0, '{' ' * 84 * (rows > 1000)}' FROM n")
                if rows > 1000:
                    self.contender.finish_loading()
        if load.history:
            self.contender.execute(named(f"CREATE TABLE history# ({load.history})"))

    def check(self, load: Load, named: Callable[[str], str], outcomes: list[Outcome], before: dict[str, int]) -> None:
        moved = sum(outcome.delta for outcome in outcomes if outcome.kind == "commit")
        for table, total in self.sums(load, named).items():
            if total - before[table] != moved:
                raise Failed(f"{self.contender.name}: {named(table)} has grown by {total - before[table]}, but {moved} was committed")
        if load.history:
            has_ids = "RETURNING" in load.plain
            expected = sorted((each.id * has_ids, each.key, each.delta) for each in outcomes if each.kind != "fail")
            found = sorted(self.contender.integers(named(f"SELECT {'id' if has_ids else 0}, aid, delta FROM history#")))
            if found != expected:
                raise Failed(f"{self.contender.name}: the history has {len(found)} rows, and {len(expected)} were acknowledged. "
                             f"These (id, account, amount) are on one side only: {sorted(set(found) ^ set(expected))[:10]}")

    def sums(self, load: Load, named: Callable[[str], str]) -> dict[str, int]:
        return {table: self.contender.integers(named(f"SELECT sum(balance) FROM {table}"))[0][0] for table in load.balances}

    def run(self, load: Load, begin: str, pause_ms: float, seconds: float) -> tuple[Result, str]:
        """Also returns the processor time that the case took."""
        case = str(next(self.cases))

        def named(sql: str) -> str:
            return sql.replace("#", case).format(key=self.contender.key_column, lock=" FOR UPDATE" * self.is_postgres)

        self.create(load, named)
        before = self.sums(load, named)
        start_us, end_us = (round(each * self.stretch * 1e6) for each in (WARM_UP_S, WARM_UP_S + seconds))
        cpu = self.cpu_seconds()
        text = rig.output(self.generator, "postgres" if self.is_postgres else "hrana",
                          *map(str, (self.contender.port, load.clients, round(pause_ms * 1000), end_us, load.attempts)),
                          *map(named, (load.plain, begin, *load.steps, "COMMIT")))
        servers, clients = (after - earlier for after, earlier in zip(self.cpu_seconds(), cpu))
        outcomes = [Outcome(kind, *map(int, numbers)) for kind, *numbers in map(str.split, text.splitlines())]
        self.check(load, named, outcomes, before)
        # Without retries, what fails after the end was cut off.
        ended = [each for each in outcomes if each.kind != "plain" and (each.end_us <= end_us or load.attempts > 1)]
        commits = [each for each in outcomes if each.kind == "commit"]
        result = Result(sum(start_us < each.end_us <= end_us for each in commits) / (end_us - start_us) * 1e6,
                        sum(each.kind == "fail" for each in ended), len(ended), max((each.attempts for each in ended), default=0),
                        max((each.latency_us for each in ended), default=0) / 1e3,
                        sorted(each.latency_us / 1e3 for each in outcomes if each.kind == "plain" and each.end_us > start_us))
        return result, f"servers {servers / max(len(commits), 1) * 1e6:,.0f} us, generator {clients / max(len(commits), 1) * 1e6:,.0f} us"

    def cpu_seconds(self) -> tuple[float, float]:
        return self.contender.cpu_seconds(), sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def delayed(stack: contextlib.ExitStack, generator: str, port: int) -> int:
    """Returns a port that leads to `port`, with a delay in both directions."""
    listen = rig.free_port()
    relay = stack.enter_context(subprocess.Popen([generator, "relay", str(listen), str(port), str(ONE_WAY_US)], stdout=subprocess.PIPE))
    stack.callback(relay.kill)
    if not relay.stdout or not relay.stdout.readline():
        raise Failed("the relay did not start")
    return listen


Row = tuple[str, float]
Results = dict[str, dict[Row, dict[str, Result]]]


def measure(options: argparse.Namespace, generator: str, cluster: str, results: Results) -> None:
    is_far, members = cluster == "far", 1 if cluster == "one" else 3
    with contextlib.ExitStack() as stack:
        route = functools.partial(delayed, stack, generator) if is_far else None
        benches: dict[str, Bench] = {}
        if "postgres" in options.modes:
            benches["postgres"] = Bench(Postgres(stack, options.postgres, members, route), generator, 1 + is_far)
        if options.modes != ["postgres"]:
            ours = Ferrolite(stack, "Ferrolite", options.server, members, options.flags, route)
            print(f"{CLUSTERS[cluster]}: the leader is process {ours.parents()[0]} at port {ours.port}", file=sys.stderr)
            benches["ours"] = Bench(ours, generator, 1 + is_far)
        for name in options.loads or [name for name in LOADS if not (is_far and name == "hot")]:
            load = LOADS[name]
            for pause in options.pauses or ([10] if is_far else [1, 5, 10]):
                row = results.setdefault(name, {}).setdefault((cluster, pause), {})
                for side, bench in benches.items() if name == "own" else ():
                    row[f"{side} alone"], _ = bench.run(dataclasses.replace(load, clients=0), "BEGIN", pause, options.seconds / 4)
                for mode in options.modes:
                    if (name, mode) != ("hot", "deferred"):
                        row[mode], cpu = benches.get(mode, benches.get("ours")).run(load, BEGINS[mode], pause, options.seconds)
                        print(f"{name}, {CLUSTERS[cluster]}, {pause:g} ms, {mode}: {row[mode].cell()}; plain write {row[mode].plain()} ms; {cpu}",
                              file=sys.stderr, flush=True)


def report(results: Results) -> None:
    def table(title: str, rows: dict[Row, dict[str, Result]], *columns: tuple[str, tuple[str, ...], Callable[..., str]]) -> None:
        """A column has a heading, the results that it needs, and a function of them. It is left out if no row has those."""
        shown = [column for column in columns if any(row.keys() >= set(column[1]) for row in rows.values())]
        print(f"\n{title}")
        rig.table(["cluster", "pause", *(heading for heading, _, _ in shown)], [
            [CLUSTERS[cluster], f"{pause:g} ms", *(cell(*map(row.get, needs)) if row.keys() >= set(needs) else "" for _, needs, cell in shown)]
            for (cluster, pause), row in rows.items()])

    def ratio(ours: Result, theirs: Result) -> str:
        return f"**{ours.rate / theirs.rate:.2f}**" if theirs.rate else ""

    def slowdown(beside: Result, alone: Result) -> str:
        medians = [result.plain_ms[len(result.plain_ms) // 2] for result in (beside, alone) if result.plain_ms]
        return f"**{medians[0] / medians[1]:.2f}**" if len(medians) == 2 else ""

    headings = {mode: "PostgreSQL" if mode == "postgres" else f"`{begin}`" for mode, begin in BEGINS.items()}
    rates = [(heading, (mode,), Result.cell) for mode, heading in headings.items()]
    for name, rows in results.items():
        title = f"{LOADS[name].title}, {LOADS[name].clients} clients: transactions per second."
        if name == "hot":
            table(f"{title} One fails after {LOADS[name].attempts} attempts.", rows, *rates, ("concurrent / immediate", ("concurrent", "immediate"), ratio),
                  ("most attempts", ("concurrent",), lambda result: str(result.most_attempts)),
                  ("slowest in ms, concurrent / immediate", ("concurrent", "immediate"), lambda *both: " / ".join(f"{each.slowest_ms:.0f}" for each in both)))
        else:
            table(title, rows, *rates, ("concurrent / PostgreSQL", ("concurrent", "postgres"), ratio))
        if name == "own":
            table("The plain insert, alone and beside these transactions: p50 / p99 in ms.", rows,
                  ("PostgreSQL alone", ("postgres alone",), Result.plain), ("PostgreSQL", ("postgres",), Result.plain),
                  ("Ferrolite alone", ("ours alone",), Result.plain),
                  *((heading, (mode,), Result.plain) for mode, heading in headings.items() if mode != "postgres"),
                  ("p50, concurrent / alone", ("concurrent", "ours alone"), slowdown))


def main() -> None:
    parser = rig.arguments(__doc__)
    pgserver.add_argument(parser)
    parser.add_argument("--loads", type=rig.some_of(list(LOADS)), metavar=",".join(LOADS))
    parser.add_argument("--clusters", type=rig.some_of(list(CLUSTERS)), default=list(CLUSTERS), metavar=",".join(CLUSTERS))
    parser.add_argument("--modes", type=rig.some_of(list(BEGINS)), default=list(BEGINS), metavar=",".join(BEGINS))
    parser.add_argument("--pauses", type=lambda text: [float(each) for each in text.split(",")], metavar="MS,MS")
    parser.add_argument("--seconds", type=rig.positive, default=2, help="of a case, after its warm-up")
    parser.add_argument("--flags", type=shlex.split, default=[], help="for every node, as --flags='-name value'")
    options = parser.parse_args()
    rig.need("rustc", "rustc")
    version = pgserver.version(options.postgres) + ", " if "postgres" in options.modes else ""
    rig.need_disk()
    results: Results = {}
    with tempfile.TemporaryDirectory() as folder:
        generator = os.path.join(folder, "pauses")
        rig.output("rustc", "--edition=2024", "-Copt-level=1", "-o", generator, os.path.join(os.path.dirname(os.path.abspath(__file__)), "pauses.rs"))
        try:
            for cluster in options.clusters:
                measure(options, generator, cluster, results)
        finally:
            # A failure does not cost the figures before it.
            print(f"{version}{len(os.sched_getaffinity(0))} cores, {options.seconds} s for each case.")
            report(results)


if __name__ == "__main__":
    rig.run(main)
