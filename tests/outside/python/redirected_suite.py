"""A plugin for the tests of other projects, whose databases come and go: each file that matches SUITE_FILES is the redirected one, emptied for each test."""
import contextlib
import fnmatch
import os
import sqlite3

import pytest

FILE, connect = os.environ["FERROLITE_REDIRECT"], sqlite3.connect
sqlite3.connect = lambda name, *more, **options: connect(FILE if fnmatch.fnmatch(name, os.environ["SUITE_FILES"]) else name, *more, **options)


@pytest.fixture(autouse=True)
def empty_database():
    with contextlib.closing(connect(FILE, timeout=30)) as db:
        drops = db.execute("""SELECT format('DROP %s IF EXISTS "%w";', type, name) FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*'""")
        db.executescript("".join(sql for (sql,) in drops))
