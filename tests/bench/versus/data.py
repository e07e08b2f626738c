"""The data sets. Both servers get the same SQL, which computes the same rows. load/requests.rs knows their values."""
import dataclasses
import random
import string
from collections.abc import Iterator

# Stands for the type of a key that the server assigns.
SERIAL = "{serial}"
LETTERS = "".join(random.Random(1).choices(string.ascii_letters + string.digits, k=1000))
EVENTS = f"CREATE TABLE events (id {SERIAL}, name TEXT)"
GAP = 1 << 36
ORDER_ROWS, DUMP_ROWS = 500_000, 400_000
ORDER_COLUMNS = "(id INTEGER PRIMARY KEY, customer INTEGER, amount INTEGER, note TEXT, created BIGINT, version INTEGER)"


@dataclasses.dataclass(frozen=True)
class Data:
    name: str
    statements: list[str]
    # Queries for the number of rows that break a rule.
    conditions: dict[str, str] = dataclasses.field(default_factory=dict)
    # Queries that bring the data into a server's cache.
    warm_up: tuple[str, ...] = ()
    # Above 0, each server runs in a cgroup of this size.
    memory_mib: int = 0
    large_rows: int = 0
    # Above 0, it replaces --cache.
    cache_mib: int = 0
    # A query for the number of lost updates. Only PostgreSQL may have any.
    lost_updates: str = ""


def number(salt: int, low: int, high: int, of: str = "i") -> str:
    """A pseudo-random function of the row's number."""
    mixed = f"(({of}) * {48271 + 7919 * salt} % 2147483647 + {1_000_003 * salt})"
    return f"({mixed} * {mixed} % 2147483647 % {high - low + 1} + {low})"


def text(salt: int, shortest: int, longest: int = 0) -> str:
    length = f"CAST({number(salt + 50, shortest, longest)} AS INTEGER)" if longest else shortest
    return f"substr('{LETTERS[:100 + max(shortest, longest)]}', CAST({number(salt, 1, 100)} AS INTEGER), {length})"


def fill(table: str, rows: int, columns: str, rest: str = "", step: int = 50_000) -> Iterator[str]:
    """Inserts a row for each `i` from 1."""
    for first in range(1, rows + 1, step):
        numbers = f"SELECT CAST({first} AS BIGINT) UNION ALL SELECT i + 1 FROM n WHERE i < {min(first + step - 1, rows)}"
        yield f"WITH RECURSIVE n(i) AS ({numbers}) INSERT INTO {table} SELECT {columns} FROM n {rest}"


ORDERS = Data("orders", [
    EVENTS,
    "CREATE TABLE customers (id INTEGER PRIMARY KEY, name TEXT, address TEXT)",
    f"CREATE TABLE orders {ORDER_COLUMNS}",
    *fill("customers", 20_000, f"i, {text(1, 20)}, {text(2, 60)}"),
    *fill("orders", ORDER_ROWS, f"i, i * 7919 % 20000 + 1, i * 31 % 9973, {text(1, 170)}, 1700000000 + 60 * i, 0"),
    "CREATE INDEX orders_by_customer ON orders (customer, created)",
], warm_up=("SELECT sum(amount) FROM orders WHERE customer > 0",))
# The default budget of a machine with 1 GiB.
ORDERS_SMALL_BUDGET = dataclasses.replace(ORDERS, cache_mib=768)

IMPORTS = Data("imports", [
    *(f"CREATE TABLE {table} {ORDER_COLUMNS}" for table in ("plain", "indexed")),
    "CREATE INDEX indexed_by_customer ON indexed (customer, created)",
])

SHOP = Data("shop", [
    "CREATE TABLE shop_item (id INTEGER PRIMARY KEY, stock INTEGER NOT NULL)",
    f"CREATE TABLE shop_sale (id {SERIAL}, item_id INTEGER NOT NULL REFERENCES shop_item (id) DEFERRABLE INITIALLY DEFERRED)",
    "CREATE INDEX shop_sale_by_item ON shop_sale (item_id)",
    *fill("shop_item", 200, "i, 0"),
], lost_updates="SELECT count(*) + (SELECT sum(stock) FROM shop_item) FROM shop_sale")

# A dump creates its table itself.
EMPTY = Data("empty", [])

SMALL = Data("small", [
    EVENTS,
    f"CREATE TABLE indexed (id {SERIAL}, a INTEGER, b TEXT)",
    "CREATE INDEX indexed_a ON indexed (a)",
    "CREATE INDEX indexed_b ON indexed (b)",
    *fill("indexed (a, b)", 100_000, f"{number(1, 1, 2**31 - 1)}, CAST({number(2, 1, 2**31 - 1)} AS TEXT)"),
    "CREATE TABLE history (teller INTEGER, account INTEGER, amount INTEGER, at TIMESTAMP)",
    *(sql for table, rows in {"own": 1000, "branches": 1, "tellers": 10, "accounts": 100_000}.items()
      for sql in (f"CREATE TABLE {table} (id INTEGER PRIMARY KEY, balance BIGINT, filler TEXT)", *fill(table, rows, f"i, 0, {text(1, 84)}"))),
], {f"the balances of the {table}": f"SELECT count(*) WHERE (SELECT sum(balance) FROM {table}) <> (SELECT coalesce(sum(amount), 0) FROM history)"
    for table in ("branches", "tellers", "accounts")})

# See load/application.rs.
APPLICATION_TABLES = [f"app{table}" for table in range(300)]
APPLICATION = Data("application", ["; ".join((
    f"CREATE TABLE {table} (id INTEGER PRIMARY KEY, owner INTEGER NOT NULL, name TEXT NOT NULL, created BIGINT, version INTEGER)",
    *fill(table, 500, f"i, (i - 1) / 5 + 1, {text(1, 40)}, 1700000000 + 60 * i, 0"),
    f"CREATE INDEX {table}_by_owner ON {table} (owner, created)",
    f"CREATE INDEX {table}_by_name ON {table} (name)",
)) for table in APPLICATION_TABLES])


def write_orders(path: str) -> None:
    """Writes orders as CSV, with a header."""
    with open(path, "w") as file:
        file.write("id,customer,amount,note,created,version\n")
        file.writelines(f"{i},{i * 7919 % 20000 + 1},{i * 31 % 9973},{LETTERS[i % 100:][:170]},{1700000000 + 60 * i},0\n" for i in range(1, ORDER_ROWS + 1))


def write_dump(path: str, table: str) -> None:
    """Writes a table in the order of pg_dump: the rows come before the indexes. Both indexed columns have random values."""
    dice = random.Random(2)
    with open(path, "w") as file:
        file.write("--\n-- PostgreSQL database dump\n--\n\n"
                   f"CREATE TABLE {table} (id integer NOT NULL, customer integer, token text, note text);\n"
                   f"COPY {table} (id, customer, token, note) FROM stdin;\n")
        file.writelines(f"{i}\t{dice.randint(1, 50_000)}\t{dice.getrandbits(128):032x}\t{LETTERS[i % 100:][:100]}\n" for i in range(1, DUMP_ROWS + 1))
        file.write(f"\\.\nALTER TABLE ONLY {table} ADD CONSTRAINT {table}_pkey PRIMARY KEY (id);\n")
        file.writelines(f"CREATE INDEX {table}_by_{column} ON {table} USING btree ({column});\n" for column in ("customer", "token"))
        file.write("\n--\n-- PostgreSQL database dump complete\n--\n")


def rowids(memory_mib: int, times: int) -> Data:
    rows = times * (memory_mib << 20) // 500
    statements = [f"CREATE TABLE large (id {SERIAL}, name TEXT)", *fill("large", rows, f"i * {GAP}, '{LETTERS[:500]}'")]
    return Data(f"rowids-{rows}", statements, memory_mib=memory_mib, large_rows=rows)


def uuids(memory_mib: int, times: int) -> Data:
    """A row takes about 200 bytes, a quarter of them in the index.

    Keys arrive in random order within a sliding window. That loads quickly, and leaves the usual room in the pages of the index.
    """
    rows = times * (memory_mib << 20) // 200
    spacing = 2**32 // max(rows, 1)
    key = f"{{hex}}((i * {spacing} + {number(1, 0, 20_000 * spacing)}) % {2**32}{{hex end}} || '-0000-4000-8000-' || (100000000000 + i)"
    statements = ["CREATE TABLE large (id TEXT PRIMARY KEY, name TEXT)", *fill("large", rows, f"{key}, '{LETTERS[:100]}'", step=250_000)]
    return Data(f"uuids-{rows}", statements, memory_mib=memory_mib, large_rows=rows)
