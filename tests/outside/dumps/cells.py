"""Awkward values: for each column, its types, how a server is given a value, and what SQLite must hold."""

import datetime
import json
import random
import struct
import uuid
from collections.abc import Callable
from decimal import Decimal
from typing import NamedTuple

Cell = int | float | str | bytes | None
PIECES = ["\n", "\r\n", "\r", "\t", "\\", "\\N", "\\.", "\n\\.\n", "'", "''", '"', "`", ";", ";\n", "),(", "--", "/*", "*/", "$$",
          "%", "_", "\x1a", "\x08", "\x0b", "\x0c", " ", "NULL", "t", "007", "1e5", "x'00'", "\\x41", "é", "日本", "😀", "\ufeff", "a"]


class Column(NamedTuple):
    name: str
    of_server: str
    of_migration: str
    # Gives the SQL of a value, and the cell that is expected.
    make: Callable[[random.Random], tuple[str, Cell]]


def some_text(dice: random.Random, extra: list[str]) -> str:
    return "".join(dice.choices(PIECES + extra, k=dice.choice([0, 1, 1, 2, 9])))


def some_bytes(dice: random.Random) -> bytes:
    return dice.choice([b"", b"plain", bytes(range(256)), dice.randbytes(dice.randrange(9))])


def some_float(dice: random.Random) -> float:
    value = struct.unpack("d", dice.randbytes(8))[0]
    return dice.choice([0.1, 1e21, 5e-324, -2.5, 3.0, value if abs(value) < float("inf") else 1.0])


def some_time(dice: random.Random) -> datetime.datetime:
    moment = datetime.datetime(1971, 1, 1, tzinfo=datetime.UTC) + datetime.timedelta(seconds=dice.randrange(2_000_000_000))
    return moment.replace(microsecond=dice.choice([0, 500_000, 123_456]))


def same(cell: Cell) -> tuple[str, Cell]:
    return f"'{cell}'", cell


def integer(dice: random.Random) -> tuple[str, Cell]:
    return same(dice.choice([0, -1, 2**63 - 1, -(2**63), 2**53 + 1, dice.randrange(-999, 999)]))


def money(dice: random.Random) -> tuple[str, Cell]:
    amount = Decimal(dice.randrange(-(10**11), 10**11)) / 100
    return str(amount), float(amount)


def long_decimal(dice: random.Random) -> tuple[str, Cell]:
    return same(f"{dice.randrange(10**19, 10**20)}.{dice.randrange(10**9):09}1")


def document(dice: random.Random) -> str:
    return json.dumps({"k": [some_text(dice, []), None, 1.5]}, ensure_ascii=False)


def postgres_text(text: str) -> tuple[str, Cell]:
    return f"convert_from('\\x{text.encode().hex()}', 'UTF8')", text


def postgres_time(dice: random.Random) -> tuple[str, Cell]:
    # Before 1900, zones have offsets with seconds.
    moment = dice.choice([some_time(dice), datetime.datetime(1850, 3, 4, 5, 6, 7, tzinfo=datetime.UTC)])
    return same(f"{moment:%Y-%m-%d %H:%M:%S}" + f".{moment:%f}".rstrip("0").rstrip(".") + "+00:00")


def postgres_json(dice: random.Random) -> tuple[str, Cell]:
    sql, text = postgres_text(document(dice))
    return f"{sql}::jsonb", text


def mysql_text(text: str) -> tuple[str, Cell]:
    return f"convert(x'{text.encode().hex()}' using utf8mb4)", text


POSTGRES = [
    Column("body", "text", "TEXT", lambda dice: postgres_text(some_text(dice, []))),
    Column("whole", "bigint", "BIGINT", integer),
    Column("float", "double precision", "REAL", lambda dice: same(dice.choice([some_float(dice), float("inf"), float("-inf")]))),
    Column("money", "numeric(14,2)", "DECIMAL", money),
    Column("long", "numeric", "TEXT", long_decimal),
    Column("flag", "boolean", "BOOLEAN", lambda dice: dice.choice([("true", 1), ("false", 0)])),
    Column("raw", "bytea", "BLOB", lambda dice: (f"'\\x{(raw := some_bytes(dice)).hex()}'", raw)),
    Column("at", "timestamptz", "DATETIME", postgres_time),
    Column("day", "date", "DATE", lambda dice: same(f"{some_time(dice):%Y-%m-%d}")),
    Column("doc", "jsonb", "JSONB", postgres_json),
    Column("uid", "uuid", "TEXT", lambda dice: same(str(uuid.UUID(bytes=dice.randbytes(16))))),
    Column("mood", "mood", "TEXT", lambda dice: same(dice.choice(["sad", "ok"]))),
    Column("tags", "text[]", "TEXT", lambda dice: same('{a,"b c",NULL}')),
]
MYSQL = [
    Column("body", "text", "TEXT", lambda dice: mysql_text(some_text(dice, ["\0"]))),
    Column("whole", "bigint", "BIGINT", integer),
    Column("float", "double", "REAL", lambda dice: same(some_float(dice))),
    Column("money", "decimal(14,2)", "DECIMAL", money),
    Column("long", "decimal(30,10)", "TEXT", long_decimal),
    Column("huge", "bigint unsigned", "TEXT", lambda dice: same(str(2**64 - 1 - dice.randrange(9)))),
    Column("flag", "boolean", "BOOLEAN", lambda dice: dice.choice([("true", 1), ("false", 0)])),
    Column("bit", "bit(1)", "BOOLEAN", lambda dice: dice.choice([("b'1'", 1), ("b'0'", 0)])),
    Column("raw", "blob", "BLOB", lambda dice: (f"x'{(raw := some_bytes(dice)).hex()}'", raw)),
    Column("at", "timestamp(6) null", "DATETIME", lambda dice: same(f"{some_time(dice):%Y-%m-%d %H:%M:%S.%f}")),
    Column("doc", "json", "JSON", lambda dice: mysql_text(document(dice))),
    Column("mood", "enum('sad','ok')", "TEXT", lambda dice: same(dice.choice(["sad", "ok"]))),
]


def rows(columns: list[Column], dice: random.Random, count: int) -> list[list[tuple[str, Cell]]]:
    return [[("NULL", None) if dice.random() < 0.1 else column.make(dice) for column in columns] for _ in range(count)]
