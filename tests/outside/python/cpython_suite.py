#!/usr/bin/env python3
"""Runs CPython's `test_sqlite3` with the driver in the place of `sqlite3`. Exactly the tests in cpython_differences.txt must fail.

With --redirect, each database is the redirected file instead, and the list is cpython_redirect_differences.txt.
"""
import contextlib
import fnmatch
import os
import sqlite3
import sys
import unittest
from pathlib import Path
from typing import Any

import test

HERE = Path(__file__).resolve().parent
sys.path[:0] = [str(HERE.parents[2] / it) for it in ("tests/support", "packaging/python")]
import ferrolite
from pynode import Node
from pyscript import arguments, folder_in_memory, run


class Results(unittest.TestResult):
    """Gives each test an empty database."""

    def __init__(self, url: str) -> None:
        super().__init__()
        self.url = url
        self.connections: list[object] = []
        self.names: set[str] = set()

    def connect(self, database: object, *more: Any, **options: Any) -> ferrolite.Connection:
        self.connections.append(ferrolite.connect(self.url, *more, **options))
        return self.connections[-1]

    def redirect(self) -> None:
        def connect(database: object, *more: Any, **options: Any) -> sqlite3.Connection:
            db = redirecting("app.db", *more, **options)
            self.connections.append(getattr(db, "_ferrolite", None))
            return db

        os.environ["RQLITE_HOST"] = self.url
        ferrolite.redirect("app.db")
        redirecting, sqlite3.connect = sqlite3.connect, connect

    def stopTest(self, case: unittest.TestCase) -> None:
        self.names.add(name_of(case))
        while self.connections:
            # A factory may have left it without one.
            if session := getattr(self.connections.pop(), "_session", None):
                session.rollback()
        db = ferrolite.connect(self.url)
        drops = db.execute("""SELECT format('DROP %s IF EXISTS "%w";', type, name) FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*'""")
        db.executescript("PRAGMA foreign_keys = OFF;" + "".join(sql for (sql,) in drops))


def name_of(case: unittest.TestCase) -> str:
    return getattr(case, "test_case", case).id().split(".", 3)[-1]


def main() -> int:
    parser = arguments(__doc__)
    parser.add_argument("tests", type=lambda path: Path(path).resolve(), help="Lib/test of CPython's source")
    parser.add_argument("--redirect", action="store_true")
    given = parser.parse_args()
    test.__path__ = [str(given.tests)]
    flags = [f"-write-lock-wait={3 if given.redirect else 1}s"]
    with folder_in_memory() as folder, contextlib.chdir(folder), Node(given.server, "serve", f"{folder}/data", flags) as node:
        results = Results(node.url)
        if given.redirect:
            results.redirect()
        else:
            vars(sqlite3).update(connect=results.connect, Connection=ferrolite.Connection, Cursor=ferrolite.Cursor, Row=ferrolite.Row)
        modules = [f"test.test_sqlite3.{path.stem}" for path in sorted(given.tests.glob("test_sqlite3/test_*.py"))]
        unittest.defaultTestLoader.loadTestsFromNames(modules).run(results)
    failures = {name_of(case): report for case, report in results.errors + results.failures}
    ran = results.names - {name_of(case) for case, _ in results.skipped}
    differences = HERE / ("cpython_redirect_differences.txt" if given.redirect else "cpython_differences.txt")
    patterns = [it for line in differences.read_text().splitlines() if not line.startswith("#") for it in line.split()]
    unsteady = {it.removeprefix("?") for it in patterns if it.startswith("?")}
    patterns = [it.removeprefix("?") for it in patterns]
    listed = {name for pattern in patterns for name in fnmatch.filter(ran, pattern)}
    surprises = [f"{name} fails:\n{failures[name]}" for name in sorted(failures.keys() - listed)]
    surprises += [f"{name} is listed, but passes" for name in sorted(listed - failures.keys() - unsteady)]
    surprises += [f"{pattern} names no test" for pattern in patterns if not fnmatch.filter(results.names, pattern)]
    print(*surprises, sep="\n")
    print(f"{len(ran - failures.keys())} tests pass, {len(failures)} differ, {len(results.names - ran)} skip themselves; {len(surprises)} surprises")
    return int(bool(surprises))


run(main)
