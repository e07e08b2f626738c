"""Random calls have the same results as on a file, begin and end the same transactions, and show a second connection the same data."""
import contextlib
import os
import random
import sqlite3
import sys

import ferrolite
import pytest
from ferrolite._redirect.remote import Session

SEED = int(os.environ.get("FERROLITE_TEST_SEED", "1"))
STEPS = int(os.environ.get("FERROLITE_TEST_STEPS", "150"))
# The attribute `autocommit` is new in Python 3.12.
MODES = [ferrolite.LEGACY_TRANSACTION_CONTROL, *([True, False] if sys.version_info >= (3, 12) else [])]
LEVELS = ["", "DEFERRED", "IMMEDIATE", "EXCLUSIVE", None]
SCHEMA = "CREATE TABLE t(id INTEGER PRIMARY KEY, a UNIQUE); CREATE TABLE child(id REFERENCES t ON DELETE CASCADE); CREATE TABLE log(a)"
WRITES = [
    "INSERT INTO t(a) VALUES({n})", "INSERT INTO t(a) VALUES({n})", "/* first */ replace INTO t(a) VALUES({n})", "INSERT OR ROLLBACK INTO t(a) VALUES({n})",
    "INSERT OR FAIL INTO t(a) VALUES({n}), (1), (2)", "WITH n(a) AS (VALUES({n})) INSERT INTO log SELECT a FROM n", "DELETE FROM t WHERE a < {n}",
    "UPDATE log SET a = a + 1", "INSERT INTO child VALUES({n})", "INSERT INTO missing VALUES(1)", "UPDATE t SET", "INSERT INTO log VALUES(json('{{'))",
]
DDL = ["CREATE TABLE other(a)", "DROP TABLE other", "CREATE INDEX IF NOT EXISTS i ON log(a)", "DROP INDEX IF EXISTS i", "ALTER TABLE other ADD b"]
PRAGMAS = [
    "PRAGMA user_version = {n}", "PRAGMA user_version", "PRAGMA foreign_keys = ON", "PRAGMA foreign_keys = OFF", "PRAGMA foreign_keys",
    "PRAGMA recursive_triggers = {bit}", "PRAGMA recursive_triggers", "PRAGMA table_info(scratch)",
]
SAVEPOINTS = ["SAVEPOINT a", 'SAVEPOINT "B"', "RELEASE a", "RELEASE SAVEPOINT b", "ROLLBACK TO A", "ROLLBACK TRANSACTION TO b"]
ENDS = ["BEGIN", "BEGIN IMMEDIATE", "COMMIT", "END", "ROLLBACK", "VACUUM"]
TEMPORARY = [
    "CREATE TEMP TABLE scratch AS SELECT a FROM t", "CREATE TABLE temp.scratch(a UNIQUE)", "INSERT INTO scratch VALUES({n})", "DROP TABLE scratch",
    "DELETE FROM temp.scratch WHERE a < {n}", "SELECT rowid, a FROM scratch ORDER BY 1", "INSERT INTO log SELECT a FROM scratch ORDER BY 1",
    "CREATE TEMP VIEW total AS SELECT count(*) FROM t", "SELECT * FROM total", "DROP VIEW total", "CREATE TEMPORARY TABLE child(id)",
    "DROP TABLE temp.child", "CREATE TEMP TRIGGER noting AFTER INSERT ON t BEGIN INSERT INTO log VALUES(new.a); END", "DROP TRIGGER noting",
    "SELECT name FROM sqlite_temp_master ORDER BY 1",
]
READS = ["SELECT * FROM t ORDER BY id", "SELECT count(*) FROM child", "SELECT last_insert_rowid()", "SELECT nothing"]
VIEW = """SELECT 'schema', name, sql FROM sqlite_master UNION ALL SELECT 't', id, a FROM t UNION ALL SELECT 'child', id, 0 FROM child
          UNION ALL SELECT 'log', a, 0 FROM log UNION ALL SELECT 'version', user_version, 0 FROM pragma_user_version ORDER BY 1, 2, 3"""


def random_call(rng, groups, theirs):
    def sql(groups=groups):
        return rng.choice(rng.choice(groups)).format(n=rng.randrange(12), bit=rng.randrange(2))

    [kind] = rng.choices(["execute", "executescript", "executemany", "commit", "rollback", "setattr"], [24, 5, 1, 3, 2, 1])
    if kind == "setattr":
        return kind, *rng.choice([("isolation_level", rng.choice(LEVELS)), *([("autocommit", rng.choice(MODES))] if len(MODES) > 1 else [])])
    if kind == "executemany":
        return kind, f"INSERT INTO {rng.choice(['t', 'log', 'scratch'])}(a) VALUES(?)", [[rng.randrange(30)] for _ in range(3)]
    if kind in ("commit", "rollback"):
        return (kind,)
    statements = [sql() for _ in range(1 if kind == "execute" else rng.randrange(1, 5))]
    # The driver accepts these in a transaction of `autocommit=False` that has done nothing.
    if (theirs.in_transaction or getattr(theirs, "autocommit", 0) is False) and any(it.startswith(("BEGIN", "VACUUM")) for it in statements):
        return "executescript", ";".join(["INSERT INTO log VALUES(0)", *(it.replace("IMMEDIATE", "") for it in statements)])
    return kind, ";".join(statements)


def outcome(db, method, *arguments):
    try:
        cursor = setattr(db, *arguments) if method == "setattr" else getattr(db, method)(*arguments)
        return cursor and (cursor.fetchall(), cursor.lastrowid)
    except sqlite3.Error as error:
        return type(error), error.sqlite_errorname, str(error) if "transaction" in str(error) else ""


@pytest.mark.parametrize("isolation_level", LEVELS)
@pytest.mark.parametrize("autocommit", MODES)
def test_random_calls_do_what_they_do_on_a_file(connect, tmp_path, monkeypatch, autocommit, isolation_level):
    # Some run with the transactions of the redirection.
    if isolation_level in ("DEFERRED", None):
        monkeypatch.setattr(ferrolite.Connection, "_session_class", Session)
    rng = random.Random(f"{SEED} {autocommit} {isolation_level}")
    # A cached statement would begin a transaction although it no longer compiles.
    options = {"isolation_level": isolation_level, "cached_statements": 0} | ({"autocommit": autocommit} if len(MODES) > 1 else {})
    with contextlib.closing(sqlite3.connect(tmp_path / "db")) as their_second:
        our_second = connect()
        for db in (our_second, their_second):
            db.executescript(f"PRAGMA journal_mode = WAL; PRAGMA user_version = 0; {SCHEMA}")
        for temporary in ([], [TEMPORARY] * 3):
            groups, calls = [WRITES, WRITES, DDL, PRAGMAS, SAVEPOINTS, ENDS, READS, *temporary], []
            with contextlib.closing(sqlite3.connect(tmp_path / "db", **options)) as theirs, contextlib.closing(connect(foreign_keys=False, **options)) as ours:
                for _ in range(STEPS):
                    calls.append(call := random_call(rng, groups, theirs))
                    expected = outcome(theirs, *call)
                    if not call[0].startswith("execute") and expected:
                        # After SQL has ended the transaction of `autocommit=False`, `sqlite3` refuses these for good. The driver begins the next one.
                        theirs.execute("BEGIN")
                        ours.commit()
                        expected = outcome(theirs, *call)
                    found = outcome(ours, *call)
                    assert found == expected, calls[-12:]
                    assert ours.in_transaction == theirs.in_transaction, calls[-12:]
                    assert our_second.execute(VIEW).fetchall() == their_second.execute(VIEW).fetchall(), calls[-12:]
                outcome(ours, "execute", "ROLLBACK")
            assert our_second.execute(VIEW).fetchall() == their_second.execute(VIEW).fetchall()
