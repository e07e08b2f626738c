"""A node of one of the two programs, the clients that reach it, and the invoices that they work on."""
import contextlib
import dataclasses
import functools
import os
import random
import sqlite3
import sys
from pathlib import Path

from pynode import Node
from pyscript import expect, output

TABLE = "CREATE TABLE invoices (id INTEGER PRIMARY KEY, customer TEXT NOT NULL, issued DATE, amount REAL, paid BOOLEAN, remark TEXT)"
INSERT = "INSERT INTO invoices VALUES (?, ?, ?, ?, ?, ?)"
WORDS = ["Müller", "north", "Søren", "delivery", "東京", "late", "Acme", "partial", "café", "refund"]

Row = tuple[int, str, str, float, int, str]


@functools.cache
def invoices(count: int) -> list[Row]:
    dice = random.Random(count)
    return [(at, " ".join(dice.choices(WORDS, k=2)), f"20{dice.randint(10, 25)}-{dice.randint(1, 12):02}-{dice.randint(1, 28):02}",
             dice.randint(1, 99_999) / 100, dice.randint(0, 1), " ".join(dice.choices(WORDS, k=dice.randint(1, 9)))) for at in range(1, count + 1)]


@functools.cache
def database(count: int) -> bytes:
    with contextlib.closing(sqlite3.connect(":memory:")) as db:
        db.execute(TABLE)
        db.executemany(INSERT, invoices(count))
        db.commit()
        return db.serialize()


@dataclasses.dataclass
class Subject:
    node: Node
    package: Path
    folder: Path
    work: Path
    is_old: bool

    def clear(self) -> None:
        tables = self.node.query("SELECT name FROM sqlite_schema WHERE type = 'table' ORDER BY rowid DESC")
        self.node.execute([*(f'DROP TABLE "{name}"' for name, in tables), TABLE], "?transaction")

    def fill(self, count: int) -> None:
        self.node.ask("/db/load", database(count))

    def file(self, name: str, text: str) -> str:
        (self.folder / name).write_text(text)
        return name

    def curl(self, path: str, file: str = "", *more: str) -> None:
        body = ["-XPOST", "-H", "Content-Type: application/json" if file.endswith(".body") else "Content-Type:", "-T", file] if file else []
        output("curl", "-fsS", "-o", "response", *body, *more, self.node.url + path, cwd=self.folder)
        with (self.folder / "response").open("rb") as response:
            start = response.read(2000)
        expect(b'"error"' not in start, f"{path}: {start!r}")

    def shell(self, *commands: str) -> None:
        output(self.node.server, "shell", "-bail", self.node.url, *commands, cwd=self.folder)

    def python(self, name: str, count: int) -> float:
        client = str(Path(__file__).with_name("client.py"))
        return float(output(sys.executable, "-B", client, self.node.url, name, str(count), env=os.environ | {"PYTHONPATH": str(self.package)}))

    def javascript(self, name: str, count: int) -> float:
        return float(output("node", "client.mjs", self.node.url, name, str(count), "plain" if self.is_old else "failover", cwd=self.work))
