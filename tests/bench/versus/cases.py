"""The rows of the comparison."""
import dataclasses

from . import data, tpcc

READS = {"key": "by key", "last": "a customer's last 20 orders", "join": "join of 50 rows", "sum": "sum of 500 scattered rows", "range": "1,000 rows in order"}
# What acknowledged requests of a workload add to.
SUMS = {"insert": "SELECT count(*) FROM events", "indexes": "SELECT count(*) FROM indexed", "shop": "SELECT count(*) FROM shop_sale",
        "tpcc": "SELECT (SELECT sum(d_next_o_id) FROM district) + (SELECT sum(w_ytd) FROM warehouse)",
        "application": "SELECT " + " + ".join(f"(SELECT sum(version) FROM {table})" for table in data.APPLICATION_TABLES[::5]),
        **dict.fromkeys(("update", "update-20"), "SELECT sum(version) FROM orders"),
        **dict.fromkeys(("own", "own-insert", "hot", "one-row"), "SELECT sum(balance) FROM own"),
        **dict.fromkeys(("tpcb", "tpcb-batch"), "SELECT sum(balance) FROM branches")}
# Workloads beside a row's own: the name, the connections, and the microseconds between two requests. The updates have many connections, so
# that a slow server gets no fewer.
UPDATES, KEY_READS, REPORTS = "update:16:5000", "key:1:1000", "report:1:0"
CONCURRENT, IMMEDIATE = "BEGIN CONCURRENT", "BEGIN IMMEDIATE"


@dataclasses.dataclass(frozen=True)
class Case:
    name: str
    group: str
    title: str
    data: data.Data
    # Of an import: the table.
    workload: str
    clients: int
    # Ferrolite's statement that begins an interactive transaction.
    begin: str = ""
    pause_ms: float = 0
    # Between two requests of a client.
    interval_ms: float = 0
    beside: tuple[str, ...] = ()
    is_hrana: bool = False
    nodes: int = 1
    # Between the nodes.
    round_trip_ms: int = 0
    # Multiplies its time.
    stretch: float = 1
    # Above 0, its time is divided into bursts, each after so long a silence.
    quiet_s: float = 0
    # The figure that is compared. See report.UNITS.
    figure: str = "rate"

    @property
    def is_python(self) -> bool:
        """Whether apps/ generates its load, instead of load/."""
        return self.group == "python"


def connections(count: int) -> str:
    return f"{count} connection" + "s" * (count > 1)


def on_three(case: Case) -> Case:
    return dataclasses.replace(case, name=f"{case.name}@3", title=f"{case.title}, three nodes", nodes=3)


def cases(memory_mib: int, times: int, pause_ms: float) -> list[Case]:
    """The group `more` runs only on request, and is not published."""
    orders, small, rowids = data.ORDERS, data.SMALL, data.rowids(memory_mib, times)
    # 200 updates a second take 20 s to fill the WAL for a checkpoint.
    beside_writes = Case("sum+same", "reads", "the sum, beside writes to its rows", orders, "sum", 8, beside=(UPDATES,), stretch=7)
    pause = Case("pause-write", "pauses", "a write, at a checkpoint", orders, "update-20", 1, interval_ms=10, beside=(KEY_READS,), stretch=7, figure="longest_ms")
    beside_report = dataclasses.replace(pause, name="pause-write+report", title="a write, beside a report", beside=(KEY_READS, REPORTS))
    concurrent = Case("tpcc", "transactions", "TPC-C", tpcc.DATA, "tpcc", 32, CONCURRENT, pause_ms, stretch=2)
    transact = Case("tpcc-transact", "python", "TPC-C through `transact`, 32 clients", tpcc.DATA, "tpcc", 32, pause_ms=pause_ms, stretch=2)
    inserts = [Case(f"insert-{n}", "inserts", connections(n), small, "insert", n) for n in (1, 16)]
    return [
        *(Case(name, "reads", title, orders, name, 8) for name, title in READS.items()),
        beside_writes,
        *(Case(f"{name}-small", "reads", f"{READS[name]}, small budget", data.ORDERS_SMALL_BUDGET, name, 8) for name in ("last", "sum")),
        pause,
        beside_report,
        dataclasses.replace(beside_report, name="pause-read+report", title="a read by key, beside a report", figure="longest_beside_ms"),
        concurrent,
        on_three(concurrent),
        dataclasses.replace(concurrent, name="tpcc-20ms", title="TPC-C with pauses of 20 ms", pause_ms=20, stretch=5),
        dataclasses.replace(concurrent, name="tpcc-default", title="TPC-C in the default mode", begin=IMMEDIATE),
        Case("own", "transactions", "each rewrites its own row", small, "own", 32, CONCURRENT, pause_ms),
        Case("application", "transactions", "300 tables, after quiet times", data.APPLICATION, "application", 32, CONCURRENT, pause_ms, stretch=0.5, quiet_s=7),
        transact,
        dataclasses.replace(transact, name="tpcc-transact-20ms", title="the same with pauses of 20 ms", pause_ms=20, stretch=4),
        Case("shop", "python", "a Django shop, 16 workers", data.SHOP, "shop", 16, pause_ms=20, stretch=2),
        *inserts,
        on_three(inserts[1]),
        Case("indexes", "inserts", "two random indexes", small, "indexes", 16),
        Case("rowid", "inserts", "random rowids, beyond memory", rowids, "rowid", 16, stretch=2),
        Case("uuid", "inserts", "UUID keys, beyond memory", data.uuids(memory_mib, times), "uuid", 16, stretch=2),
        Case("import", "imports", "500,000 rows of CSV", data.IMPORTS, "plain", 1),
        Case("import-index", "imports", "the same with a random index", data.IMPORTS, "indexed", 1),
        Case("dump", "imports", "a dump with two random indexes", data.EMPTY, "dumped", 1),
        dataclasses.replace(beside_writes, name="sum+same-small", group="more", title=f"{beside_writes.title}, small budget", data=data.ORDERS_SMALL_BUDGET),
        *(Case(f"key-{n}", "more", f"read by key, {connections(n)}", orders, "key", n) for n in (1, 64)),
        Case("key-hrana", "more", "read by key over Hrana", orders, "key", 8, is_hrana=True),
        Case("key-large", "more", "read by key beyond memory", rowids, "large-key", 16, stretch=2),
        Case("insert-64", "more", "inserts, 64 connections", small, "insert", 64),
        Case("insert-hrana", "more", "inserts over Hrana", small, "insert", 16, is_hrana=True),
        Case("hot", "more", "4 clients rewrite one row, 28 their own", small, "hot", 32, CONCURRENT, pause_ms),
        Case("one-row", "more", "16 clients rewrite one row", small, "one-row", 16, CONCURRENT, pause_ms),
        on_three(Case("far", "more", "own row and insert, round trips of 50 ms", small, "own-insert", 32, CONCURRENT, 10, round_trip_ms=50, stretch=2)),
        Case("tpcb", "more", "TPC-B-like, 32 clients", small, "tpcb", 32, CONCURRENT, pause_ms),
        Case("tpcb-batch", "more", "TPC-B-like in one request", small, "tpcb-batch", 16),
    ]
