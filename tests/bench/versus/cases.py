"""The rows of the comparison."""
import dataclasses

from . import data, tpcc

READS = {"key": "by key", "last": "a customer's last 20 orders", "join": "join of 50 rows", "sum": "sum of 500 scattered rows", "range": "1,000 rows in order"}
BESIDE = {"": ("", ""), "+other": ("insert", ", beside writes to another table"), "+same": ("update", ", beside writes to its rows")}
# What acknowledged requests of a workload add to.
SUMS = {"insert": "SELECT count(*) FROM events", "update": "SELECT sum(version) FROM orders", "indexes": "SELECT count(*) FROM indexed",
        "tpcc": "SELECT (SELECT sum(d_next_o_id) FROM district) + (SELECT sum(w_ytd) FROM warehouse)",
        **dict.fromkeys(("own", "own-insert", "hot", "one-row"), "SELECT sum(balance) FROM own"),
        **dict.fromkeys(("tpcb", "tpcb-batch"), "SELECT sum(balance) FROM branches")}
CONCURRENT, IMMEDIATE = "BEGIN CONCURRENT", "BEGIN IMMEDIATE"


@dataclasses.dataclass(frozen=True)
class Case:
    name: str
    group: str
    title: str
    data: data.Data
    workload: str
    clients: int
    # Ferrolite's statement that begins an interactive transaction.
    begin: str = ""
    pause_ms: float = 0
    # A workload of which other clients send 200 requests a second.
    beside: str = ""
    is_hrana: bool = False
    # Between the nodes. Above 0, it runs only on three.
    round_trip_ms: int = 0
    # Multiplies its time.
    stretch: int = 1


def connections(count: int) -> str:
    return f"{count} connection" + "s" * (count > 1)


def cases(memory_mib: int, times: int, pause_ms: float) -> list[Case]:
    """The group `more` runs only on request."""
    small, rowids, uuids = data.SMALL, data.rowids(memory_mib, times), data.uuids(memory_mib, times)
    return [
        *(Case(name + suffix, "reads", title + more, data.ORDERS, name, 8, beside=beside)
          for suffix, (beside, more) in BESIDE.items() for name, title in READS.items()),
        Case("tpcc", "transactions", "TPC-C", tpcc.DATA, "tpcc", 32, CONCURRENT, pause_ms, stretch=4),
        Case("tpcc-default", "transactions", "TPC-C in the default mode", tpcc.DATA, "tpcc", 32, IMMEDIATE, pause_ms, stretch=4),
        Case("hot", "transactions", "4 clients rewrite one row, 28 their own", small, "hot", 32, CONCURRENT, pause_ms),
        Case("own", "transactions", "all rewrite their own row", small, "own", 32, CONCURRENT, pause_ms),
        *(Case(f"insert-{n}", "inserts", connections(n), small, "insert", n) for n in (1, 16, 64)),
        Case("indexes", "inserts", "two random indexes", small, "indexes", 16),
        Case("rowid", "inserts", "random rowids, beyond memory", rowids, "rowid", 16, stretch=2),
        Case("uuid", "inserts", "UUID keys, beyond memory", uuids, "uuid", 16, stretch=2),
        *(Case(f"key-{n}", "more", f"read by key, {connections(n)}", data.ORDERS, "key", n) for n in (1, 64)),
        Case("key-hrana", "more", "read by key over Hrana, 8 connections", data.ORDERS, "key", 8, is_hrana=True),
        Case("key-large", "more", "read by key beyond memory, 16 connections", rowids, "large-key", 16, stretch=2),
        Case("insert-hrana", "more", "insert over Hrana, 16 connections", small, "insert", 16, is_hrana=True),
        *(Case(f"indexes-{n}", "more", f"two random indexes, {connections(n)}", small, "indexes", n) for n in (1, 64)),
        Case("own-insert", "more", "32 clients rewrite their own row and insert one", small, "own-insert", 32, CONCURRENT, pause_ms),
        Case("own-insert-10", "more", "the same with pauses of 10 ms", small, "own-insert", 32, CONCURRENT, 10),
        Case("own-insert-default", "more", "the same with pauses of 10 ms, default mode", small, "own-insert", 32, IMMEDIATE, 10),
        Case("own-insert-far", "more", "own row and insert, pauses of 10 ms, 50 ms between nodes and back", small, "own-insert", 32, CONCURRENT, 10,
             round_trip_ms=50, stretch=2),
        Case("one-row", "more", "16 clients rewrite one row", small, "one-row", 16, CONCURRENT, pause_ms),
        Case("tpcb", "more", "TPC-B-like, 32 clients", small, "tpcb", 32, CONCURRENT, pause_ms),
        Case("tpcb-1", "more", "TPC-B-like, default mode, 1 client without pauses", small, "tpcb", 1, IMMEDIATE),
        Case("tpcb-batch", "more", "TPC-B-like in one request, 16 connections", small, "tpcb-batch", 16),
    ]
