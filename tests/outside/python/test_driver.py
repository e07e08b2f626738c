"""The driver on a healthy cluster, mostly beside `sqlite3`."""
import contextlib
import ctypes
import enum
import fnmatch
import gc
import math
import os
import random
import re
import signal
import socket
import sqlite3
import sys
import time
import tracemalloc

import ferrolite
import pytest
import sqlalchemy
from exact_values import check_values
from ferrolite._link import Link
from pynode import Node, certificate, free_port, users
from pyscript import ROOT, WAIT_S, output, wait

NUMBERS = "WITH RECURSIVE n(i) AS (VALUES(1) UNION ALL SELECT i + 1 FROM n LIMIT ?) "


class Size(enum.IntEnum):
    LARGE = 3


class Point:
    def __conform__(self, protocol):
        return "1;2"


VALUES = [None, True, Size.LARGE, -2**63, 2**63 - 1, 2**63, 1.0, -0.0, 1e300, 5e-324, float("inf"), float("-inf"), float("nan"), "", "x'41'",
          'a"\\\n\0é😀', "\ud800", b"", b"\0", b"\xff\0", b"abc", bytearray(b"a"), memoryview(b"ab"), Point(), object()]
STEPS = [
    *(("execute", "SELECT ?1, typeof(?1)", [value]) for value in VALUES),
    ("execute", "CREATE TABLE t(id INTEGER PRIMARY KEY, a UNIQUE, b pair(2))"),
    ("execute", "CREATE TABLE c(id REFERENCES t DEFERRABLE INITIALLY DEFERRED)"),
    ("execute", "INSERT INTO t(a, b) VALUES(:a, ':no' || @b) -- :nor", {"a": 1, "b": 2, "unused": 3}),
    ("execute", "INSERT INTO t(a) VALUES(:a)", {}),
    ("execute", "INSERT INTO t(a) VALUES(?)", [1]),
    ("execute", "INSERT INTO t(a) VALUES(?)", [1, 2]),
    ("execute", "INSERT INTO t(a) VALUES(?)", []),
    ("execute", "/* first */ insert INTO t(a) VALUES(2), (3) RETURNING id"),
    ("commit",),
    ("execute", "UPDATE t SET a = -a WHERE a > 1"),
    ("execute", 'SELECT last_insert_rowid(), changes(), b, a AS "a [pair]" FROM t'),
    ("rollback",),
    ("executemany", "INSERT INTO t(a) VALUES(?)", [[number] for number in range(10, 1210)]),
    ("executemany", "INSERT INTO t(a) VALUES(?)", [[5], [10], [6]]),
    ("executemany", "DELETE FROM t WHERE a = ?", []),
    ("executemany", "SELECT ?", [[1]]),
    ("execute", "SELECT count(*), sum(a) FROM t"),
    ("execute", "END TRANSACTION"),
    ("execute", "COMMIT"),
    ("execute", "ROLLBACK"),
    ("execute", "BEGIN IMMEDIATE"),
    ("execute", "BEGIN"),
    ("execute", "INSERT INTO c VALUES(-1)"),
    ("commit",),
    ("execute", "DELETE FROM c"),
    ("commit",),
    ("execute", "INSERT OR ROLLBACK INTO t(a) VALUES(1)"),
    ("execute", "SAVEPOINT s"),
    ("execute", "DELETE FROM t"),
    ("execute", "ROLLBACK TO s"),
    ("execute", "DELETE FROM t WHERE a > 9"),
    ("execute", "RELEASE s"),
    ("execute", "PRAGMA foreign_keys = OFF"),
    ("execute", "INSERT INTO c VALUES(-1)"),
    ("executescript", "INSERT INTO c VALUES(-2); BEGIN; INSERT INTO c VALUES(-3)"),
    ("rollback",),
    ("executescript", "INSERT INTO c VALUES(-4); SELECT nothing; INSERT INTO c VALUES(-5)"),
    ("execute", "SELECT * FROM c"),
    ("execute", "PRAGMA foreign_keys"),
    ("execute", "SELECT * FROM t WHERE 0"),
    ("execute", " -- nothing"),
    ("execute", "SELECT 1; SELECT 2"),
    ("execute", "SELECT * FROM missing"),
    ("close",),
    ("execute", "SELECT 1"),
]


@pytest.mark.parametrize("isolation_level", ["", "IMMEDIATE", None])
def test_each_step_does_what_it_does_in_sqlite3(connect, isolation_level):
    def outcome(db, method, *arguments):
        try:
            cursor = getattr(db, method)(*arguments)
            seen = cursor and (repr(cursor.fetchall()), cursor.description, cursor.rowcount, cursor.lastrowid)
        except (sqlite3.Error, OverflowError, UnicodeError) as error:
            seen = type(error), isinstance(error, sqlite3.IntegrityError) and (str(error), error.sqlite_errorname)
        with contextlib.suppress(sqlite3.ProgrammingError):
            db.cursor()
            return seen, db.in_transaction
        return seen

    ferrolite.register_converter("pair", lambda data: (data, data))
    options = {"isolation_level": isolation_level, "detect_types": sqlite3.PARSE_DECLTYPES | sqlite3.PARSE_COLNAMES}
    ours, theirs = connect(**options), sqlite3.connect(":memory:", **options)
    theirs.execute("PRAGMA foreign_keys = ON")
    for step in STEPS:
        assert outcome(ours, *step) == outcome(theirs, *step), step[:2]


@pytest.mark.parametrize("value", ["a", 1, True, 1.5, b"a", None])
def test_a_built_in_type_may_have_an_adapter(connect, monkeypatch, value):
    monkeypatch.setitem(sqlite3.adapters, (type(value), sqlite3.PrepareProtocol), lambda it: [*"xy"][it == value].encode() * 2)
    assert connect().execute("SELECT ?", [value]).fetchall() == [(b"yy",)]


def test_each_value_is_exact(connect):
    for isolation_level in (None, "IMMEDIATE"):
        with connect(isolation_level=isolation_level) as db:
            check_values(db)


def test_a_socket_is_used_again_only_while_it_is_open_and_silent():
    def connected():
        link = Link((socket.AF_INET, listener.getsockname()))
        stack.callback(link.close)
        link.connect(None, "")
        link.used_at = time.monotonic()
        other = stack.enter_context(listener.accept()[0])
        assert link.is_reusable()
        return link, other

    with contextlib.ExitStack() as stack, socket.create_server(("127.0.0.1", 0)) as listener:
        for spoil in (socket.socket.close, lambda it: it.send(b"HTTP/1.1 408")):
            link, other = connected()
            spoil(other)
            wait("the socket is spoilt", lambda link=link: not link.is_reusable())
        # A daemon closes all descriptors, and opens other files under their numbers.
        link, _ = connected()
        pipe = os.pipe()
        for descriptor in (*pipe, os.dup2(pipe[0], link.socket.fileno())):
            stack.callback(os.close, descriptor)
        assert not link.is_reusable()


def test_a_block_commits_or_rolls_back_and_rows_have_names(connect):
    db = connect()
    db.execute("CREATE TABLE t(a)")
    with db:
        assert db.execute(f"INSERT INTO t {NUMBERS} SELECT i FROM n", [3]).rowcount == 3
        assert connect().execute("SELECT count(*) FROM t").fetchone() == (0,)
    with pytest.raises(KeyError), db:
        db.execute("DELETE FROM t")
        raise KeyError
    db.row_factory = ferrolite.Row
    cursor = db.execute("SELECT a FROM t")
    assert (dict(cursor.fetchone()), cursor.fetchmany()[0]["A"], list(cursor), cursor.fetchone()) == ({"a": 1}, 2, [(3,)], None)


def test_an_idle_transaction_keeps_the_write_lock(connect, cluster):
    db = connect(isolation_level="IMMEDIATE")
    db.executescript("CREATE TABLE t(a); INSERT INTO t VALUES(1)")
    assert db.execute("UPDATE t SET a = a + 1 RETURNING a").fetchall() == [(2,)]
    with contextlib.closing(cluster.nodes[0].connect()) as rival:
        rival.request("POST", "/db/execute", '["UPDATE t SET a = a * 10"]', cluster.nodes[0].headers)
        # Longer than `-write-lock-idle`.
        time.sleep(7)
        db.commit()
        rival.getresponse().read()
    assert db.execute("SELECT a FROM t").fetchall() == [(20,)]


def test_autocommit_overrides_the_isolation_level(connect):
    db = connect(autocommit=False, isolation_level=None, check_same_thread=False)
    db.execute("CREATE TABLE t(a)")
    db.rollback()
    db.execute("CREATE TABLE t(a)")
    db.isolation_level, db.autocommit = "", True
    db.execute("INSERT INTO t VALUES(1)")
    db.rollback()
    assert connect().execute("SELECT a FROM t").fetchall() == [(1,)]
    with pytest.raises(AttributeError):
        db.misspelled_factory = bytes


@pytest.mark.parametrize(("script", "kept"), [
    ("INSERT INTO t VALUES(2); CREATE TRIGGER r DELETE ON t BEGIN SELECT ';BEGIN;'; END; -- COMMIT;", []),
    ("INSERT INTO t VALUES(2); COMMIT; BEGIN; INSERT INTO t VALUES(3)", [1, 2]),
    ("ROLLBACK; INSERT INTO t VALUES(2); BEGIN", [2]),
    ("PRAGMA foreign_keys = ON; PRAGMA defer_foreign_keys = OFF; INSERT INTO t VALUES(2)", []),
])
def test_a_script_is_a_part_of_the_transaction(connect, script, kept):
    connect().execute("CREATE TABLE t(a)")
    db = connect(autocommit=False)
    db.execute("INSERT INTO t VALUES(1)")
    db.executescript(script)
    db.rollback()
    assert [a for (a,) in db.execute("SELECT a FROM t")] == kept


@pytest.mark.parametrize("autocommit", [False, True])
@pytest.mark.parametrize("script", ["BEGIN; INSERT INTO t VALUES(2); COMMIT", "INSERT INTO t VALUES(2); VACUUM", "PRAGMA foreign_keys = OFF; DELETE FROM t"])
def test_a_script_that_cannot_run_in_the_transaction_is_an_error(connect, script, autocommit):
    connect().execute("CREATE TABLE t(a)")
    db = connect(autocommit=autocommit)
    db.execute("BEGIN" if autocommit else "SELECT 1")
    db.execute("INSERT INTO t VALUES(1)")
    with pytest.raises(ferrolite.OperationalError, match="a transaction"):
        db.executescript(script)
    db.execute("ROLLBACK")
    assert db.execute("SELECT a FROM t").fetchall() == []


@pytest.mark.parametrize("method", ["execute", "executescript"])
def test_foreign_keys_switch_before_the_first_statement_of_a_transaction(connect, method):
    db = connect(autocommit=False)
    getattr(db, method)("PRAGMA foreign_keys = OFF")
    assert db.execute("PRAGMA foreign_keys").fetchone() == (0,)
    with pytest.raises(ferrolite.OperationalError, match="no effect in a transaction"):
        getattr(db, method)("PRAGMA foreign_keys = ON")
    db.commit()
    db.executescript("BEGIN; CREATE TABLE t(a); COMMIT; PRAGMA foreign_keys = ON")
    assert db.execute("PRAGMA foreign_keys").fetchone() == (1,)


def test_a_rollback_that_comes_too_late_is_an_error(connect):
    db = connect(autocommit=False)
    db.executescript("CREATE TABLE t(a); COMMIT; INSERT INTO t VALUES(1)")
    with pytest.raises(ferrolite.OperationalError, match="cannot rollback"):
        db.rollback()
    assert (db.in_transaction, db.execute("SELECT a FROM t").fetchall()) == (True, [(1,)])


@pytest.mark.parametrize("script", ["CREATE TABLE t(a)", "CREATE TABLE t(a); SELECT missing", "PRAGMA user_version = 3"])
def test_closing_with_an_uncommitted_script_warns(connect, script):
    db = connect(autocommit=False)
    with contextlib.suppress(ferrolite.OperationalError):
        db.executescript(script)
    with pytest.warns(RuntimeWarning, match="not committed"):
        db.close()
    connect().execute("CREATE TABLE t(a)")


def test_a_conflict_loses_the_whole_transaction(connect):
    db, rival = connect(), connect(isolation_level=None)
    db.executescript("CREATE TABLE t(a); INSERT INTO t VALUES(1); BEGIN CONCURRENT; SELECT 1")
    db.execute("SELECT a FROM t")
    db.execute("INSERT INTO t VALUES(2)")
    rival.execute("UPDATE t SET a = 5")
    with pytest.raises(ferrolite.TransactionLostError):
        db.commit()
    assert (db.in_transaction, db.execute("SELECT a FROM t").fetchall()) == (False, [(5,)])


def conflict_at_commit(db, rival):
    db.execute("BEGIN CONCURRENT")
    db.execute("SELECT a FROM t")
    db.execute("INSERT INTO t VALUES('lost')")
    rival.execute("INSERT INTO t VALUES('rival')")


@pytest.mark.parametrize("autocommit", [False, ferrolite.LEGACY_TRANSACTION_CONTROL])
@pytest.mark.parametrize("then", [
    lambda db: db.rollback(), lambda db: db.execute("ROLLBACK"), lambda db: db.execute("SELECT 1"), lambda db: db.execute("BEGIN"),
    lambda db: db.executescript("SELECT 1"), lambda db: db.cursor(stream=True).execute("SELECT 1"),
])
def test_a_failed_commit_fails_until_a_rollback_or_a_statement(connect, autocommit, then):
    db, rival = connect(autocommit=autocommit), connect(isolation_level=None)
    rival.execute("CREATE TABLE t(a)")
    conflict_at_commit(db, rival)
    for commit in [db.commit, db.commit, lambda: db.execute("END"), lambda: db.executescript("COMMIT"), lambda: setattr(db, "autocommit", True)]:
        with pytest.raises(ferrolite.TransactionLostError, match="database is locked") as raised:
            commit()
        assert raised.value.sqlite_errorcode == sqlite3.SQLITE_BUSY
    then(db)
    db.commit()
    assert rival.execute("SELECT a FROM t").fetchall() == [("rival",)]


@pytest.mark.parametrize(("before", "stream"), [("", True), ("BEGIN", True), ("", False), ("BEGIN", False)])
def test_a_read_has_more_rows_than_a_response_and_takes_little_memory(connect, before, stream):
    db, count = connect(), 40_000
    query = NUMBERS + "SELECT i, printf('%.1000c', 'x') FROM n"
    db.execute(before)
    tracemalloc.start()
    try:
        total = 0
        for number, _ in db.cursor(stream=stream).execute(query, [count]):
            total += number if number % 10_000 else db.execute("SELECT ?", [number]).fetchone()[0]
        assert total == count * (count + 1) // 2
        assert tracemalloc.get_traced_memory()[1] < 4_000_000
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("isolation_level", [None, "CONCURRENT"])
def test_a_write_returns_more_than_a_response_holds(connect, isolation_level):
    for attempt in range(10):
        try:
            with connect(isolation_level=isolation_level) as db:
                db.execute("CREATE TABLE IF NOT EXISTS t(a)")
                assert db.execute("INSERT INTO t VALUES(1) RETURNING zeroblob(13000000)").fetchall() == [(bytes(13_000_000),)]
                assert len(db.execute("VALUES(zeroblob(9000000)), (zeroblob(9000000))").fetchall()) == 2
                # After another write, the commit is validated.
                connect().execute(f"CREATE TABLE other{attempt}(a)")
            break
        except ferrolite.OperationalError as error:
            # Validation has a time limit, which a busy host can miss.
            if attempt == 9 or "checking this transaction against them takes more than" not in str(error):
                raise
    assert db.execute("SELECT a FROM t").fetchall() == [(1,)]


def test_a_stream_reports_errors_and_may_be_left(connect):
    cursor = connect().cursor(stream=True)
    with pytest.raises(ferrolite.OperationalError, match="no such table"):
        cursor.execute("SELECT * FROM missing")
    with pytest.raises(ferrolite.OperationalError, match="malformed JSON"):
        cursor.execute(NUMBERS + "SELECT json(iif(i < 20000, i, '{')) FROM n", [20_000]).fetchall()
    assert cursor.execute(NUMBERS + "SELECT i FROM n", [100_000]).fetchone() == (1,)
    assert cursor.execute(NUMBERS + "SELECT i FROM n", [0]).fetchall() == []
    assert cursor.execute(NUMBERS + "SELECT i FROM n", [2]).fetchall() == [(1,), (2,)]


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("fork", [os.fork, ctypes.PyDLL(None).fork], ids=["with hooks", "without"])
def test_a_child_process_shares_neither_sockets_nor_the_transaction(connect, fork, monkeypatch):
    # Without its hooks, Python itself hangs if another thread wakes up during the fork.
    monkeypatch.setattr(ferrolite._heartbeat, "start", lambda _: False)
    wait("the end of the heartbeat", lambda: not ferrolite._heartbeat.HEARTBEAT.running_in)
    db, writer = connect(), connect()
    db.execute("CREATE TABLE t(a)")
    writer.execute("INSERT INTO t VALUES(1)")
    rows = db.cursor(stream=True).execute(NUMBERS + "SELECT i FROM n", [30_000])
    is_right = False
    child = fork()
    try:
        answers = [db.execute("SELECT ?", [child + number]).fetchone()[0] for number in range(50)]
        if not child:
            writer.close()
        is_right = answers == list(range(child, child + 50)) and len(rows.fetchall()) == 30_000
    finally:
        if not child:
            os._exit(not is_right)
    assert (is_right, os.waitpid(child, 0)[1]) == (True, 0)
    writer.commit()
    assert db.execute("SELECT a FROM t").fetchall() == [(1,)]


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_fork_waits_for_a_heartbeat(connect, monkeypatch):
    def beat():
        states.append("beating")
        wait("the fork", lambda: ferrolite._heartbeat.HEARTBEAT.forking)
        states.append("done")

    states, db = [], connect()
    monkeypatch.setattr(ferrolite._heartbeat, "FORK_WAIT_S", WAIT_S)
    monkeypatch.setattr(db._session, "beat", beat)
    db.execute("SAVEPOINT s")
    wait("a heartbeat", lambda: states)
    if not (child := os.fork()):
        os._exit(states.count("beating") != states.count("done"))
    db.rollback()
    ferrolite._heartbeat.HEARTBEAT.before_fork()
    ferrolite._heartbeat.HEARTBEAT.in_parent()
    assert os.waitpid(child, 0)[1] == 0


@pytest.fixture
def patient_node(server, tmp_path):
    """A write lock that is left behind stays on this node."""
    with Node(server, "serve", str(tmp_path / "data"), ["-write-lock-idle=5m", "-transaction-idle=5m"]) as node:
        ferrolite.connect(node.url).execute("CREATE TABLE t(a)")
        yield node


def is_locked(node):
    return "holding write lock" in str(node.ask("/db/activity"))


@pytest.mark.parametrize("failing", ["INSERT INTO t VALUES(missing)", "COMMIT"])
def test_a_dropped_connection_rolls_back_without_the_garbage_collector(patient_node, failing):
    with contextlib.ExitStack() as restore:
        restore.callback(gc.enable)
        gc.disable()
        db = ferrolite.connect([f"http://127.0.0.1:{free_port()}", patient_node.url])
        db.execute("INSERT INTO t VALUES(1)")
        db.executescript("CREATE TABLE c(id INTEGER PRIMARY KEY REFERENCES t(a) DEFERRABLE INITIALLY DEFERRED); CREATE UNIQUE INDEX i ON t(a)")
        db.execute("INSERT INTO c VALUES(2)")
        with contextlib.suppress(ferrolite.DatabaseError):
            db.execute(failing)
        assert is_locked(patient_node)
        del db
        wait("the end of the lock", lambda: not is_locked(patient_node), 20)


WRITER = "db = ferrolite.connect(url); db.execute('INSERT INTO t VALUES(1)')\n"
ENDINGS = {
    "plain": (WRITER, 0),
    "held by a thread": (WRITER + "threading.Thread(target=lambda db: time.sleep(999), args=[db], daemon=True).start()", 0),
    "Django": ("""from django import conf, db
conf.settings.configure(DATABASES={"default": {"ENGINE": "ferrolite.django", "NAME": url, "AUTOCOMMIT": False}})
db.connection.cursor().execute("INSERT INTO t VALUES(1)")""", 0),
    "SQLAlchemy": ("""import sqlalchemy
db = sqlalchemy.create_engine(url.replace("http", "sqlite+ferrolite")).connect()
db.exec_driver_sql("INSERT INTO t VALUES(1)")""", 0),
    "commit in an exit handler": (WRITER + "last = db.commit", 1),
    "commit in a finalizer": (WRITER + "class Store:\n    def __del__(self): db.commit()\nstore = Store()", 1),
    "child that exits": (WRITER + "if os.fork(): os.wait(); db.commit()", 1),
    "child that drops it": (WRITER + "if os.fork(): os.wait(); db.commit()\ndel db", 1),
}


@pytest.mark.parametrize(("program", "count"), ENDINGS.values(), ids=ENDINGS)
def test_a_process_ends_its_own_transaction_and_no_other(patient_node, program, count):
    start = "import atexit; last = int; atexit.register(lambda: last())\nimport ferrolite, os, sys, threading, time; url = sys.argv[1]\n"
    output(sys.executable, "-c", start + program, patient_node.url, timeout=WAIT_S)
    wait("the end of the lock", lambda: not is_locked(patient_node), 20)
    assert patient_node.query("SELECT count(*) FROM t") == [[count]]


# A socket that is dropped between two instructions is closed with a warning.
@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_the_exception_of_a_signal_handler_arrives_and_leaves_no_lock(patient_node):
    def interrupt(*_):
        raised.append(rng.choice([TimeoutError, BlockingIOError, ConnectionError, ValueError, IndexError, KeyError, RuntimeError, sqlite3.Error])())
        raise raised[0]

    rng = random.Random(1)
    db = ferrolite.connect(patient_node.url, isolation_level="IMMEDIATE")
    with contextlib.ExitStack() as restore:
        restore.callback(signal.signal, signal.SIGALRM, signal.signal(signal.SIGALRM, interrupt))
        # Python itself swallows an exception in the finalizers of other tests' garbage.
        gc.collect()
        for number in range(200):
            raised = []
            with pytest.raises(Exception) as caught:
                signal.setitimer(signal.ITIMER_REAL, rng.uniform(1e-5, 3e-3))
                while not raised:
                    db.execute("INSERT INTO t VALUES(:a)", {"a": number})
                    db.cursor(stream=True).execute("SELECT a FROM t")
                    db.rollback()
            assert [caught.value] == raised
            db.rollback()
            assert db.execute("SELECT ?, count(*) FROM t", [number]).fetchall() == [(number, 0)]
            wait("the end of the lock", lambda: not is_locked(patient_node))
    del caught
    raised.clear()
    gc.collect()


@pytest.mark.parametrize("options", [{}, {"isolation_level": "IMMEDIATE"}])
def test_a_reader_takes_the_write_lock_only_if_it_asks_for_it(patient_node, options):
    engine = sqlalchemy.create_engine(patient_node.url.replace("http", "sqlite+ferrolite"), connect_args={"autocommit": False, **options})
    query = sqlalchemy.select(sqlalchemy.text("a FROM t"))
    with engine.begin() as connection:
        connection.execute(query)
        assert is_locked(patient_node) == bool(options)
        connection.execute(query.with_for_update())
        assert is_locked(patient_node)
        connection.exec_driver_sql("INSERT INTO t VALUES(1)")
    assert ferrolite.connect(patient_node.url).execute("SELECT a FROM t").fetchall() == [(1,)]


@pytest.mark.parametrize("first", ["SELECT a FROM t", "PRAGMA table_info(t)", "SAVEPOINT a"])
def test_a_reader_takes_no_lock_under_the_mode_exclusive(server, tmp_path, first):
    with Node(server, "serve", str(tmp_path / "data"), ["-transaction-mode=exclusive"]) as node:
        node.execute(["CREATE TABLE t(a)"])
        with contextlib.closing(ferrolite.connect(node.url, autocommit=False)) as db:
            db.execute(first)
            db.execute("SELECT a FROM t")
            assert not is_locked(node)


def test_a_conflict_names_the_option_that_prevents_it(patient_node):
    db = ferrolite.connect(patient_node.url, autocommit=False)
    db.execute("SELECT count(*) FROM t")
    patient_node.execute(["INSERT INTO t VALUES(1)"])
    for step in (lambda: db.execute("INSERT INTO t VALUES(2)"), db.commit):
        with pytest.raises(ferrolite.TransactionLostError, match=r"database is locked.*isolation_level=IMMEDIATE"):
            step()


def test_an_edge_replica_serves_local_reads_and_names_the_option_for_them(patient_node, server, tmp_path):
    edge = Node(server, "serve", str(tmp_path / "edge"), name="edge")
    edge.source = patient_node.url
    with edge:
        for level in ("none", "auto"):
            assert ferrolite.connect(edge.url, level=level).execute("SELECT 1").fetchall() == [(1,)]
            with sqlalchemy.create_engine(f"{edge.url.replace('http', 'sqlite+ferrolite')}?level={level}&timeout=3").begin() as connection:
                assert [connection.exec_driver_sql(f"SELECT {n}").scalar() for n in (1, 2)] == [1, 2]
        for autocommit, stream in [(True, False), (True, True), (False, False)]:
            with pytest.raises(ferrolite.OperationalError, match="option level"):
                ferrolite.connect(edge.url, timeout=math.inf, autocommit=autocommit).cursor(stream=stream).execute("SELECT a FROM t")
        assert ferrolite.connect([edge.url, patient_node.url]).execute("SELECT a FROM t").fetchall() == []


def test_the_manual_names_what_sqlite3_has_and_the_driver_lacks():
    patterns = re.findall(r"`([\w*]+)`", (ROOT / "docs/python.md").read_text())
    missing = set(dir(sqlite3.Connection)) - set(dir(ferrolite.Connection))
    assert [name for name in missing if name[0] != "_" and not any(fnmatch.fnmatch(name, it) for it in patterns)] == []


def test_its_keys_evict_no_others_and_raise_no_alarm(server, tmp_path):
    with Node(server, "serve", str(tmp_path / "data"), ["-idempotency-keys-max=1000"]) as node:
        def write_once():
            assert node.call("POST", "/db/execute", ["INSERT INTO t VALUES('once')"], {"Idempotency-Key": "for a day"})[0] == 200

        db = ferrolite.connect(node.url, isolation_level=None)
        db.execute("CREATE TABLE t(a)")
        write_once()
        for number in range(2500):
            db.execute("INSERT INTO t VALUES(?)", [number])
        write_once()
        assert db.execute("SELECT count(*) FROM t").fetchone() == (2501,)
        assert (node.ask("/status?key=idempotency.keys"), node.metric("ferrolite_alarms")) == (1, 0)


def test_a_transaction_over_the_size_limit_is_not_one_to_retry(server, tmp_path):
    with Node(server, "serve", str(tmp_path / "data"), ["-memory-budget=64MB"]) as node, contextlib.closing(ferrolite.connect(node.url)) as db:
        db.execute("CREATE TABLE t(a)")
        for fails in (lambda: db.executemany("INSERT INTO t VALUES(?)", [["x" * 1_000_000]] * 13), db.commit, db.commit):
            with pytest.raises(sqlite3.OperationalError, match=r"12 MiB.*split it") as raised:
                fails()
            assert not isinstance(raised.value, ferrolite.TransactionLostError)
        assert db.execute("SELECT a FROM t").fetchall() == []


def test_a_request_that_is_too_large_advises_no_retry(server, tmp_path):
    with Node(server, "serve", str(tmp_path / "data"), ["-http-max-body-size=1MiB"]) as node, ferrolite.connect(node.url, autocommit=False) as db:
        db.execute("CREATE TABLE t(a)")
        with pytest.raises(ferrolite.OperationalError, match="413") as refusal:
            db.execute("INSERT INTO t VALUES(?)", [bytes(1 << 20)])
        assert refusal.type is ferrolite.OperationalError
        assert db.execute("SELECT a FROM t").fetchall() == []


def test_users_and_tls(server, tmp_path):
    flags, context = certificate(tmp_path, "EC")
    flags += users(tmp_path / "users.json", [
        {"username": "app", "password": "p@ss:é", "perms": ["query", "execute"]},
        {"username": "reader", "password": "secret", "perms": ["query"]},
        {"username": "*", "perms": ["ready"]},
    ])
    with Node(server, "serve", str(tmp_path / "data"), flags, context) as node:
        trusting = {"ca_file": tmp_path / "EC.pem", "isolation_level": None}
        ferrolite.connect(node.url, user="app", password="p@ss:é", **trusting).execute("CREATE TABLE t(a)")
        with ferrolite.connect(node.url.replace("//", "//app:p%40ss%3A%C3%A9@"), ssl_context=context) as db:
            db.execute("INSERT INTO t VALUES(1)")
        reader = ferrolite.connect(node.url, user="reader", password="secret", **trusting)
        assert reader.cursor(stream=True).execute("SELECT a FROM t").fetchall() == [(1,)]
        with pytest.raises(ferrolite.DatabaseError, match="not authorized"):
            reader.execute("DELETE FROM t")
        with pytest.raises(ferrolite.OperationalError, match="wrong name or password"):
            ferrolite.connect(node.url, user="app", password="wrong", **trusting).execute("SELECT 1")
        with pytest.raises(ferrolite.OperationalError, match="CERTIFICATE_VERIFY_FAILED"):
            ferrolite.connect(node.url, timeout=0).execute("SELECT 1")


@pytest.mark.parametrize("nodes", ["", [], "localhost:4001", "db.sqlite3", "http://a:secret@localhost:x", "http://localhost/db", "http://localhost,"])
def test_a_wrong_url_is_refused_without_its_password(nodes):
    with pytest.raises(ferrolite.InterfaceError, match="list of nodes") as refusal:
        ferrolite.connect(nodes)
    assert "secret" not in str(refusal.value)


def test_a_write_that_reaches_no_node_is_known_not_to_be_applied():
    ports = [free_port(), free_port()]
    with pytest.raises(ferrolite.OperationalError, match=f"{ports[0]}.*refused.*{ports[1]}") as failure:
        ferrolite.connect([f"http://127.0.0.1:{port}" for port in ports], timeout=0.2).execute("CREATE TABLE t(a)")
    assert not isinstance(failure.value, ferrolite.OutcomeUnknownError)
