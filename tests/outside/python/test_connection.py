"""What belongs to a connection: its temporary objects, its PRAGMAs, its factories, and copies of its database."""
import contextlib
import re
import sqlite3
import threading

import ferrolite
import pytest
import sqlalchemy
from pyscript import wait

ENDLESS = "WITH RECURSIVE n(i) AS (VALUES(1) UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n"
VALUES = "(NULL), (-9223372036854775808), (0.1 + 0.2), (9e999), (''), ('é' || char(0) || ''''), (CAST(x'fc' AS TEXT)), (x''), (x'00ff')"
EXACTLY = "SELECT rowid, typeof(a), iif(typeof(a) = 'real', a, hex(a)) FROM {} ORDER BY 1"


def is_locked(cluster):
    return "holding write lock" in str(cluster.leader().ask("/db/activity"))


@pytest.fixture
def other(connect):
    other = connect(isolation_level=None)
    other.executescript("CREATE TABLE orders(id INTEGER PRIMARY KEY); INSERT INTO orders VALUES(1)")
    return other


def test_a_temporary_table_holds_no_lock_and_no_snapshot(connect, other, cluster):
    db = connect()
    db.execute("CREATE TEMP TABLE wanted AS VALUES(1), (2)")
    assert not (db.in_transaction or is_locked(cluster))
    other.execute("INSERT INTO orders VALUES(2)")
    assert db.execute("SELECT count(*) FROM orders WHERE id IN wanted").fetchall() == [(2,)]
    db.execute("CREATE TABLE copy AS SELECT * FROM wanted")
    db.close()
    assert other.execute("SELECT * FROM copy").fetchall() == [(1,), (2,)]


def test_a_temporary_table_waits_for_no_writer(connect, other, cluster):
    other.executescript("BEGIN IMMEDIATE; DELETE FROM orders")
    with connect() as db:
        db.execute("CREATE TEMP TABLE copy AS SELECT * FROM orders")
        db.execute("INSERT INTO copy VALUES(2)")
    assert db.execute("SELECT * FROM copy").fetchall() == [(1,), (2,)]
    assert is_locked(cluster)


@pytest.mark.parametrize("options", [{}, {"autocommit": False}])
def test_a_snapshot_begins_with_the_first_use_of_a_permanent_table(connect, other, options):
    db = connect(**options)
    db.execute("CREATE TEMP TABLE wanted(id)")
    db.executemany("INSERT INTO wanted VALUES(?)", [[2], [3]])
    assert db.execute("SELECT count(*) FROM wanted").fetchall() == [(2,)]
    for number in (2, 3):
        other.execute("INSERT INTO orders VALUES(?)", [number])
        assert db.execute("SELECT id FROM orders WHERE id IN wanted").fetchall() == [(2,)]
    db.rollback()
    assert db.execute("SELECT name FROM temp.sqlite_master").fetchall() == ([] if options else [("wanted",)])


def test_temporary_objects_outlast_commits_and_their_node_exactly(connect, other, cluster):
    def fill(db):
        db.executescript(f"""
            CREATE TEMP TABLE "a ""b" (a, twice AS (2)); INSERT INTO "a ""b" VALUES (0), {VALUES}; DELETE FROM "a ""b" WHERE a = 0;
            CREATE TEMP TABLE keyed(a PRIMARY KEY) WITHOUT ROWID; CREATE UNIQUE INDEX i ON keyed(abs(a)); INSERT INTO keyed VALUES(1);
            CREATE TEMP TABLE counted(id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO counted VALUES(7); DELETE FROM counted""")

    def look(db):
        with pytest.raises(sqlite3.IntegrityError):
            db.execute("INSERT INTO keyed VALUES(-1)")
        db.execute("INSERT INTO keyed VALUES(2), (3)")
        counters = db.execute("SELECT last_insert_rowid(), changes() FROM keyed").fetchall()
        return counters, db.execute(EXACTLY.format('"a ""b"')).fetchall(), db.execute("INSERT INTO counted DEFAULT VALUES").lastrowid, db.total_changes

    with contextlib.closing(sqlite3.connect(":memory:", isolation_level=None)) as theirs:
        fill(theirs)
        fill(ours := connect(isolation_level=None))
        cluster.leader().kill()
        assert look(ours) == look(theirs)


SCENES = {
    "name beyond ASCII": "CREATE TABLE ग्राहक(a); CREATE TEMP TABLE s(a); INSERT INTO s VALUES(1); INSERT INTO ग्राहक SELECT * FROM s; INSERT INTO t VALUES(1); COMMIT; "
                         "> SELECT * FROM ग्राहक",
    "new table": "CREATE TEMP TABLE s(a); INSERT INTO s VALUES(1); INSERT INTO s VALUES(2); > CREATE TABLE n(a); INSERT INTO n VALUES(1); INSERT INTO t VALUES(1); "
                 "COMMIT; > SELECT * FROM n",
    "only temporary writes": "CREATE TEMP TABLE s(a); INSERT INTO s VALUES(1); INSERT INTO s SELECT * FROM t; SELECT * FROM t; > INSERT INTO t VALUES(1); "
                             "> CREATE TABLE n(a); COMMIT; SELECT * FROM s",
    "words that name no table": "CREATE TEMP TABLE s(t); INSERT INTO s(t) VALUES('view'); CREATE INDEX i ON s(t); > INSERT INTO t VALUES(1); SELECT * FROM t, s",
    "hidden table of a trigger": "CREATE TEMP TRIGGER g AFTER INSERT ON t BEGIN INSERT INTO log VALUES(new.a); END; CREATE TEMP TABLE t(a); INSERT INTO main.t VALUES(1); "
                                 "INSERT INTO t VALUES(2); COMMIT; SELECT * FROM log",
    "dropped table of a trigger": "CREATE TEMP TRIGGER g AFTER INSERT ON t BEGIN INSERT INTO log VALUES(new.a); END; > DROP TABLE t; INSERT INTO log VALUES(1); COMMIT; "
                                  "> CREATE TABLE t(a); INSERT INTO t VALUES(2); COMMIT; SELECT * FROM log",
    "empty counters": "CREATE TABLE n(id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO n VALUES(7); COMMIT; CREATE TEMP TABLE s(id INTEGER PRIMARY KEY AUTOINCREMENT); "
                      "DROP TABLE s; DELETE FROM sqlite_sequence; COMMIT; SELECT * FROM main.sqlite_sequence",
    "query_only": "CREATE TEMP TABLE s(a); INSERT INTO t VALUES(1); INSERT INTO s VALUES(2); PRAGMA query_only = 1; COMMIT; SELECT * FROM s, t; DELETE FROM s; "
                  "DELETE FROM t; ROLLBACK; PRAGMA query_only; PRAGMA query_only = 0; DELETE FROM s",
    "foreign keys": "PRAGMA foreign_keys = 1; CREATE TEMP TABLE c(id REFERENCES p); CREATE TEMP TABLE p(id INTEGER PRIMARY KEY, next REFERENCES p); "
                    "INSERT INTO p WITH r(i) AS (SELECT 1 UNION SELECT i + 1 FROM r LIMIT 1000) SELECT i, nullif(i + 1, 1001) FROM r; INSERT INTO c VALUES(1); COMMIT; "
                    "SELECT count(*) FROM c, p; INSERT INTO c VALUES(0); INSERT INTO c VALUES(2); COMMIT; DROP TABLE c; DROP TABLE p",
}


@pytest.mark.parametrize("scene", SCENES)
def test_temporary_objects_do_what_they_do_on_a_file(connect, tmp_path, scene):
    """A statement after > is that of another connection."""
    def outcomes(db, other):
        other.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t(a); CREATE TABLE log(a)")
        for sql in re.split("; (?!END)", SCENES[scene]):
            try:
                yield sql, (other if sql[0] == ">" else db).execute(sql.removeprefix("> ")).fetchall()
            except sqlite3.Error as error:
                yield sql, error.sqlite_errorname

    with contextlib.closing(sqlite3.connect(tmp_path / "db")) as db, contextlib.closing(sqlite3.connect(tmp_path / "db", isolation_level=None)) as other:
        assert [*outcomes(connect(foreign_keys=False), connect(isolation_level=None))] == [*outcomes(db, other)]


def test_a_parameter_may_have_any_letters(connect):
    assert connect().execute("\ufeffSELECT :नाम, :a$b", {"नाम": 1, "a$b": 2}).fetchall() == [(1, 2)]


@pytest.mark.parametrize("isolation_level", ["", None])
def test_executemany_has_run_each_row_before_it_takes_the_next(connect, other, isolation_level):
    def hiding_errors():
        yield [1]
        with contextlib.suppress(sqlite3.IntegrityError):
            db.execute("SELECT 1")
        yield [9]

    db, insert = connect(isolation_level=isolation_level), "INSERT INTO orders VALUES(?)"
    with pytest.raises(sqlite3.ProgrammingError):
        db.executemany(insert, [[2], [object()], [9]])
    with pytest.raises(ZeroDivisionError):
        db.executemany(insert, ([3 // it] for it in (1, 0)))
    assert db.executemany(insert, ([it] for it in (4, 5, 4, 5) if not db.execute("SELECT 1 FROM orders WHERE id = ?", [it]).fetchone())).rowcount == 2
    with pytest.raises(sqlite3.OperationalError, match="earlier row"):
        db.executemany(insert, hiding_errors())
    db.commit()
    assert other.execute("SELECT * FROM orders").fetchall() == [(1,), (2,), (3,), (4,), (5,)]


def test_a_commit_fails_if_a_temporary_table_cannot_outlast_it(connect, other):
    db, create = connect(), "CREATE TEMP TABLE copy AS SELECT zeroblob(4000000) FROM (VALUES(1), (2))"
    with pytest.raises(ferrolite.OperationalError, match="too large"):
        db.execute(create)
    with pytest.raises(ferrolite.OperationalError, match="too large"):
        db.executescript(f"{create}; INSERT INTO orders VALUES(3)")
    db.executescript(f"{create}; INSERT INTO orders VALUES(2); DROP TABLE copy")
    db.execute("DELETE FROM orders")
    db.execute(create)
    with pytest.raises(ferrolite.OperationalError, match="too large"):
        db.commit()
    assert other.execute("SELECT count(*) FROM orders").fetchone() == (2,)
    db.execute("DROP TABLE copy")
    db.commit()
    assert other.execute("SELECT count(*) FROM orders").fetchone() == (0,)


def test_a_refused_commit_keeps_the_temporary_table(connect, other):
    other.execute("CREATE TABLE items(id REFERENCES orders DEFERRABLE INITIALLY DEFERRED)")
    db = connect()
    db.execute("INSERT INTO items VALUES(2)")
    db.execute("CREATE TEMP TABLE missing AS SELECT id FROM items")
    with pytest.raises(ferrolite.IntegrityError):
        db.commit()
    with db:
        db.execute("INSERT INTO orders SELECT id FROM missing")
    assert db.execute("SELECT * FROM missing JOIN orders USING(id)").fetchall() == [(2,)]


def test_sqlalchemy_stores_ddl_beside_a_temporary_table_at_once(urls, other):
    engine = sqlalchemy.create_engine("sqlite+ferrolite://localhost", creator=lambda: ferrolite.connect(urls))
    with engine.connect() as connection:
        for sql in ("SELECT * FROM orders", "CREATE TEMP TABLE wanted AS VALUES(1)", "SELECT * FROM wanted", "CREATE TABLE copy AS SELECT * FROM wanted"):
            connection.exec_driver_sql(sql)
        connection.rollback()
        assert connection.exec_driver_sql("SELECT * FROM wanted").all() == other.execute("SELECT * FROM copy").fetchall() == [(1,)]
    engine.dispose()


def test_pragmas_outlast_a_transaction_that_is_lost_with_all_nodes(connect, other, cluster):
    db = connect(foreign_keys=False)
    db.execute("PRAGMA legacy_alter_table = ON")
    db.execute("DELETE FROM orders")
    db.execute("PRAGMA recursive_triggers = ON")
    for node in cluster.nodes:
        node.kill()
    cluster.start()
    with pytest.raises(ferrolite.TransactionLostError):
        db.commit()
    assert [db.execute(f"PRAGMA {name}").fetchone()[0] for name in ("foreign_keys", "legacy_alter_table", "recursive_triggers")] == [0, 1, 1]


@pytest.mark.parametrize(("sql", "is_open"), [("BEGIN IMMEDIATE", False), ("INSERT INTO orders VALUES(3)", True)])
def test_a_wait_for_the_lock_ends_and_leaves_it_to_its_holder(connect, other, sql, is_open):
    holder, db = connect(lock_timeout=5), connect(lock_timeout=600)
    assert db.execute("PRAGMA busy_timeout = 10").fetchall() == [(10,)]
    holder.execute("BEGIN EXCLUSIVE")
    with pytest.raises(ferrolite.OperationalError, match=r"^database is locked$") as raised:
        db.execute(sql)
    assert (raised.value.sqlite_errorcode, db.in_transaction) == (sqlite3.SQLITE_BUSY, is_open)
    with holder:
        holder.execute("INSERT INTO orders VALUES(2)")
    db.execute("PRAGMA busy_timeout = 60000")
    with db:
        db.execute(sql)
    assert other.execute("SELECT count(*) FROM orders").fetchone() == (2 + is_open,)


def test_an_election_is_no_wait_for_the_lock(connect, other, cluster):
    db = connect(lock_timeout=0)
    cluster.leader().kill()
    with db:
        db.execute("DELETE FROM orders")
    assert other.execute("SELECT * FROM orders").fetchall() == []


def test_invalid_text_is_an_error_unless_a_factory_takes_its_bytes(connect, other):
    db, query = connect(), "SELECT CAST(x'4dfc' AS TEXT) AS name, 'é', x'fc'"
    for stream in (False, True):
        db.text_factory = str
        with pytest.raises(ferrolite.OperationalError, match="Could not decode to UTF-8 column 'name'"):
            next(db.cursor(stream=stream).execute(query))
        for db.text_factory in (bytes, lambda data: data.decode("latin-1")):
            expected = (db.text_factory(b"M\xfc"), db.text_factory("é".encode()), b"\xfc")
            assert repr(db.cursor(stream=stream).execute(query).fetchall()) == repr([expected])
    db.execute("UPDATE orders SET id = 2")
    assert db.execute(query).fetchone()[0] == "Mü"


def test_a_subclass_has_attributes_and_rows_of_sqlite3(connect, other):
    class Named(ferrolite.Connection):
        def __init__(self, *arguments, **options):
            super().__init__(*arguments, **options)
            self.name, self.row_factory = "shop", sqlite3.Row

    db = connect(factory=Named)
    row = db.execute('SELECT id, 2 AS "a""b", 3 AS id FROM orders').fetchone()
    assert (db.name, type(row), row.keys(), row["ID"], tuple(row)) == ("shop", sqlite3.Row, ["id", 'a"b', "id"], 1, (1, 2, 3))


def test_total_changes_counts_scripts_and_the_rows_before_an_error(connect, other):
    db = connect()
    db.executescript("INSERT INTO orders VALUES(2), (3); CREATE TABLE copy AS SELECT * FROM orders; BEGIN; DELETE FROM copy; COMMIT")
    with pytest.raises(ferrolite.IntegrityError):
        db.executemany("INSERT INTO orders VALUES(?)", [[4], [1]])
    assert db.total_changes == 6


@pytest.mark.parametrize("statements", [
    ["DELETE FROM parents", "PRAGMA foreign_keys = OFF"],
    ["DELETE FROM parents", "DROP TABLE children"],
    ["BEGIN", "CREATE TRIGGER g AFTER INSERT ON main.orders BEGIN DELETE FROM children; END", "INSERT INTO orders VALUES(2)", "ROLLBACK"],
    ["CREATE VIRTUAL TABLE words USING fts5(body)"],
    ["INSERT OR/**/FAIL INTO parents VALUES(2), (1)"],
])
def test_total_changes_fails_although_the_schema_no_longer_shows_why(connect, other, statements):
    other.executescript("CREATE TABLE parents(id INTEGER PRIMARY KEY); INSERT INTO parents VALUES(1);"
                        "CREATE TABLE children(parent REFERENCES parents ON DELETE/**/CASCADE); INSERT INTO children VALUES(1)")
    db = connect(isolation_level=None, foreign_keys=True)
    for sql in statements:
        with contextlib.suppress(ferrolite.IntegrityError):
            db.execute(sql)
    with pytest.raises(ferrolite.NotSupportedError, match="total_changes is unknown"):
        _ = db.total_changes


@pytest.mark.parametrize("then", ["SELECT 1", "ALTER TABLE orders RENAME TO sales", "DROP TABLE orders"])
def test_total_changes_fails_rather_than_omit_the_rows_of_a_trigger(connect, other, then):
    db = connect()
    db.executescript("CREATE TABLE audit(id); CREATE TRIGGER g AFTER DELETE ON orders BEGIN INSERT INTO audit VALUES(old.id); END")
    db.execute("INSERT INTO audit VALUES(7)")
    assert db.total_changes == 1
    db.execute("DELETE FROM orders")
    db.execute(then)
    with pytest.raises(ferrolite.NotSupportedError, match="total_changes is unknown"):
        _ = db.total_changes


@pytest.mark.parametrize(("isolation_level", "sql"), [(None, ENDLESS), (None, f"INSERT INTO orders {ENDLESS}"), ("", f"INSERT INTO orders {ENDLESS}")])
def test_interrupt_ends_a_statement(connect, other, cluster, isolation_level, sql):
    def interrupt():
        wait("the statement", lambda: "RECURSIVE" in str(cluster.leader().ask("/db/activity")))
        db.interrupt()

    db = connect(isolation_level=isolation_level)
    db.interrupt()
    (thread := threading.Thread(target=interrupt)).start()
    with pytest.raises(ferrolite.OperationalError, match=r"^interrupted$") as raised:
        db.execute(sql)
    thread.join()
    assert (raised.value.sqlite_errorcode, db.in_transaction, db.execute("SELECT * FROM orders").fetchall()) == (sqlite3.SQLITE_INTERRUPT, False, [(1,)])


def test_a_dump_and_a_backup_have_one_snapshot(connect, other, tmp_path):
    other.executescript(f"""
        CREATE TABLE t(a); INSERT INTO t VALUES (0), {VALUES}; DELETE FROM t WHERE a = 0; CREATE INDEX i ON t(a); CREATE VIEW v AS SELECT 5;
        CREATE TABLE counted(id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO counted VALUES(7); DELETE FROM counted;
        CREATE TRIGGER r INSERT ON counted BEGIN DELETE FROM orders; END; PRAGMA user_version = 3;
        CREATE VIRTUAL TABLE words USING fts5(a); INSERT INTO words VALUES('green tea')""")
    db = connect()
    with contextlib.closing(sqlite3.connect(tmp_path / "copy")) as copy:
        db.backup(copy)
        for sql in (EXACTLY.format("t"), "SELECT * FROM v, words('tea'), sqlite_sequence, pragma_user_version", "SELECT sql FROM sqlite_master ORDER BY name"):
            assert copy.execute(sql).fetchall() == db.execute(sql).fetchall()
        assert copy.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        copy.deserialize(db.serialize())
        copy.execute("INSERT INTO counted DEFAULT VALUES")
        assert copy.execute("SELECT id, (SELECT count(*) FROM orders) FROM counted").fetchall() == [(8, 0)]
    other.executescript("DROP TABLE t; DROP TABLE words")
    lines = db.iterdump()
    first = [next(lines), next(lines)]
    other.execute("DELETE FROM orders")
    with contextlib.closing(sqlite3.connect(":memory:")) as copy:
        copy.executescript("".join([*first, *lines]))
        assert copy.execute("SELECT * FROM orders").fetchall() == [(1,)]
