"""`python -m ferrolite run` and `ferrolite.redirect`. This process is redirected too, so the module needs a run of its own."""
import _sqlite3
import contextlib
import math
import os
import shutil
import sqlite3
import subprocess
import sys
import threading
import time
from pathlib import Path

import ferrolite
import pytest
import sqlalchemy
from ferrolite._redirect.target import NOTE, Target
from pynode import Node
from pyscript import ROOT

BEFORE = dict(os.environ)
LONG = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 1e10) SELECT max(n) FROM c"
COUNT = "import sqlite3; print(sqlite3.connect('app.db').execute('SELECT count(*) FROM t').fetchone()[0])"
WRITES = [
    "INSERT INTO t VALUES(2, 'b')", "WITH x AS (SELECT 2) INSERT INTO t(a) SELECT * FROM x", "/* SELECT */ delete from t", "WITH x AS (SELECT 2) UPDATE t SET a = 2",
    "DROP TABLE t", "CREATE TABLE IF NOT EXISTS u(a)", "ALTER TABLE t ADD c", "PRAGMA user_version = 2", "REPLACE INTO t VALUES(2, 'b') RETURNING a",
]


class Older(_sqlite3.Connection):
    """It is defined before the redirection."""

    def one(self):
        return self.execute("SELECT a FROM t").fetchone()


@pytest.fixture(scope="module")
def variables(cluster, settings):
    urls = [node.url for node in cluster.nodes]
    login = {"RQLITE_USER": f"app:{settings.password('app')}"} if settings.needs_login else {}
    return settings.trust | login | {"RQLITE_HOST": urls[1], "FERROLITE_HOSTS": ",".join(urls)}


@pytest.fixture(scope="module")
def file(variables, tmp_path_factory):
    path = tmp_path_factory.mktemp("redirected") / "app.db"
    os.environ.update(variables)
    ferrolite.redirect(path)
    return path


@pytest.fixture
def opened(file, connect, monkeypatch):
    monkeypatch.chdir(file.parent)
    connect().executescript("CREATE TABLE t(a, b); INSERT INTO t VALUES(1, 'Ä'); PRAGMA user_version = 0")
    with contextlib.ExitStack() as stack:
        yield lambda name="app.db", *more, **options: stack.enter_context(contextlib.closing(sqlite3.connect(name, *more, **options)))


@pytest.fixture
def run(variables, opened, tmp_path):
    def run(*command, prefix=(sys.executable, "-m", "ferrolite", "run", "app.db", "--"), **more):
        return subprocess.run([*prefix, *command], cwd=tmp_path, env=BEFORE | variables | more, capture_output=True, text=True, stdin=subprocess.DEVNULL, check=False)
    return run


def is_unchanged(db):
    return (db.execute("SELECT * FROM t").fetchall(), db.execute("SELECT count(*) FROM sqlite_master").fetchone(), db.execute("PRAGMA user_version").fetchone()) == (
        [(1, "Ä")], (1,), (0,))


def test_children_inherit_it_and_run_their_own_sitecustomize(run, tmp_path):
    (tmp_path / "own").mkdir()
    (tmp_path / "own/sitecustomize.py").write_text("print('own')")
    done = run("sh", "-c", 'mkdir d; cd d; "$0" -c "$1"; exit 3', sys.executable, COUNT.replace("app.db", "../app.db"), PYTHONPATH=str(tmp_path / "own"))
    assert (done.returncode, done.stdout.split()[-2:], done.stderr) == (3, ["own", "1"], "")
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "bare"], check=True, env=BEFORE)
    assert run(tmp_path / "bare/bin/python", "-c", COUNT).stdout == "1\n"
    assert run("-c", f"import ferrolite, os, sys; ferrolite.redirect('app.db'); os.spawnl(os.P_WAIT, sys.executable, sys.executable, '-c', {COUNT!r})", prefix=[sys.executable]).stdout == "1\n"


def test_a_child_loads_the_driver_only_when_it_connects_even_at_its_exit(run):
    program = f"import atexit, sqlite3, sys, threading; print('ssl' in sys.modules); atexit.register(exec, {COUNT!r}, {{}})"
    assert run(sys.executable, "-c", program).stdout == "False\n1\n"


def test_what_bypasses_it_fails(run, opened, tmp_path):
    assert "file is not a database" in run(sys.executable, "-I", "-c", COUNT).stderr
    assert "file is not a database" in run("-c", COUNT, prefix=[sys.executable]).stderr
    assert "neither RQLITE_HOST" in run("env", "RQLITE_HOST=", "FERROLITE_HOSTS=", sys.executable, "-c", COUNT).stderr
    with pytest.raises(sqlite3.DatabaseError, match="not a database"):
        opened(":memory:").execute("ATTACH 'app.db' AS app")
    with pytest.raises(sqlite3.DatabaseError, match="not authorized"):
        _sqlite3.Cursor(opened()).execute("CREATE TABLE u(a)")
    with pytest.raises(sqlite3.OperationalError, match="in use"):
        opened(":memory:").backup(opened())
    for names in (("app.db", tmp_path / "copy"), (__file__, "app.db")):
        with pytest.raises(OSError, match="Ferrolite cluster"):
            shutil.copy2(*names)
    assert Path("app.db").read_bytes().startswith(NOTE)
    assert "was deleted" in run(sys.executable, "-c", f"import os; os.remove('app.db'); {COUNT}").stderr


@pytest.mark.parametrize("name", ["app.db", "app.db-wal", "app.db-journal"])
def test_a_file_with_data_stops_the_start_and_stays(run, tmp_path, name):
    (tmp_path / name).write_bytes(b"x")
    done = run("echo", "started")
    assert (done.returncode, done.stdout, f"{name} " in done.stderr, "aside" in done.stderr) == (1, "", True, True)
    assert [(it.name, it.read_bytes()) for it in tmp_path.iterdir()] == [(name, b"x")]


def test_bad_commands_and_variables_are_named(run):
    assert run("run", "app.db", prefix=[sys.executable, "-m", "ferrolite"]).returncode == 2
    assert run("no such command").returncode == 127
    for name, value in (("RQLITE_HOST", "ftp://a:secret@x"), ("RQLITE_USER", "app"), ("FERROLITE_CA_CERT", "missing.pem")):
        done = run("true", **{name: value})
        assert (done.returncode, name in done.stderr, "secret" in done.stderr) == (1, True, False)


def test_another_cluster_is_not_used_in_silence(run, variables, tmp_path):
    hosts = variables["FERROLITE_HOSTS"].split(",")
    assert "neither RQLITE_HOST" in run("true", RQLITE_HOST="", FERROLITE_HOSTS="").stderr
    assert run("true", RQLITE_HOST=hosts[2], FERROLITE_HOSTS="").returncode == 0
    assert run(sys.executable, "-c", COUNT, RQLITE_HOST=hosts[0], FERROLITE_HOSTS="").stdout == "1\n"
    assert "has meant the cluster at" in run("true", RQLITE_HOST=hosts[2], FERROLITE_HOSTS="").stderr
    assert run(sys.executable, "-c", COUNT).stdout == "1\n"
    assert run("true", RQLITE_HOST=hosts[2], FERROLITE_HOSTS="").returncode == 0


def test_a_deferred_transaction_takes_no_lock_in_the_mode_exclusive(run, server, tmp_path):
    with Node(server, "serve", str(tmp_path / "data"), ["-transaction-mode=exclusive"]) as node:
        done = run(sys.executable, "-c", """if True:
            import sqlite3
            db, rival = sqlite3.connect("app.db"), sqlite3.connect("app.db", timeout=0)
            db.execute("CREATE TABLE t(a)")
            for begin, end in (("BEGIN", "COMMIT"), ("begin deferred transaction", "END"), ("SAVEPOINT a", "RELEASE a")):
                for send in (db.execute, db.executescript):
                    send(begin)
                    db.execute("SELECT * FROM t")
                    with rival:
                        rival.execute("INSERT INTO t VALUES(1)")
                    print(db.execute("SELECT count(*) FROM t").fetchone()[0], db.execute(end).connection.in_transaction)""",
            RQLITE_HOST=node.url, FERROLITE_HOSTS="", RQLITE_USER="")
    assert done.stdout == "".join(f"{count} False\n" for count in range(6)), done.stderr


def test_addresses_are_read_as_the_shell_reads_them():
    def urls(node, hosts="", ca=""):
        return Target("a", {"RQLITE_HOST": node, "FERROLITE_HOSTS": hosts, "FERROLITE_CA_CERT": ca}).urls()

    assert urls("http://b:2", "http://a:1, http://b:2") == ["http://b:2", "http://a:1"]
    assert urls("http://other", "http://a:1") == ["http://other:4001"]
    assert urls("//[::1]/", ca="ca.pem") == ["https://[::1]:4001"]


def test_all_names_of_the_file_mean_the_cluster_and_no_others(opened, file, tmp_path):
    (tmp_path / "soft").symlink_to(file)
    (tmp_path / "hard").hardlink_to(file)
    for name in (file, b"app.db", f"../{file.parent.name}/./app.db", tmp_path / "soft", tmp_path / "hard", file.as_uri(), "file:a%70p.db?cache=shared#x", f"file://localhost{file}"):
        assert is_unchanged(opened(name, uri=True)), name
    for name in (":memory:", "", tmp_path / "app.db", "file:app.db?mode=memory"):
        db = opened(name, uri=True)
        assert (type(db), db.execute("SELECT * FROM sqlite_master").fetchall()) == (_sqlite3.Connection, [])


@pytest.mark.parametrize("name", ["app.db", ":memory:"])
def test_classes_factories_and_rows_are_those_of_sqlite3(opened, name):
    class Cursor(sqlite3.Cursor):
        def execute(self, sql):
            return sqlite3.Cursor.execute(self, sql.replace("?", "2"))

    class Connection(sqlite3.dbapi2.Connection):
        def __init__(self, *arguments, **options):
            sqlite3.Connection.__init__(self, *arguments, **options)
            self.row_factory = sqlite3.Row

        def cursor(self):
            return super().cursor(Cursor)

    for db in (opened(name, factory=Connection), Connection(name)):
        assert db.execute("SELECT count(*) AS n FROM sqlite_master").fetchone()["N"] == (name == "app.db")
        row = next(db.cursor().execute('SELECT ? AS "a""b"'))
        assert (type(db), type(row), dict(row)) == (Connection, sqlite3.Row, {'a"b': 2})
        db.close()
    plain = opened(name)
    cursor = plain.execute("SELECT 1 AS x")
    assert isinstance(plain, sqlite3.Connection) and not isinstance(plain, Connection) and isinstance(cursor, sqlite3.Cursor)
    assert (cursor.connection, sqlite3.Row(cursor, cursor.fetchone())["x"]) == (plain, 1)
    assert opened(factory=Older).one() == (1,)
    for plain.row_factory in (_sqlite3.Row, type("Own", (sqlite3.Row,), {}), lambda *both: sqlite3.Row(*both)):
        row = plain.execute("SELECT 1 AS x").fetchone()
        assert isinstance(row, sqlite3.Row) and row["x"] == 1


def test_the_defaults_are_those_of_sqlite3(opened, file):
    db, other = opened(), opened(timeout=0.1)
    assert [db.execute(f"PRAGMA {it}").fetchone() for it in ("foreign_keys", "busy_timeout", "database_list")] == [(0,), (5000,), (0, "main", str(file.resolve()))]
    db.execute("BEGIN IMMEDIATE")
    with pytest.raises(sqlite3.OperationalError, match="database is locked"):
        other.execute("BEGIN IMMEDIATE")
    thread = threading.Thread(target=lambda: errors.append(pytest.raises(sqlite3.ProgrammingError, db.commit)))
    errors = []
    thread.start()
    thread.join()
    assert "same thread" in str(errors[0].value)


def test_with_auto_vacuum_the_count_of_pages_falls(opened):
    db = opened(isolation_level=None)
    db.execute("PRAGMA auto_vacuum = FULL")
    before = db.execute("PRAGMA page_count").fetchone()
    db.executescript("INSERT INTO t VALUES(2, zeroblob(100000)); DELETE FROM t WHERE a = 2")
    assert db.execute("PRAGMA page_count").fetchone() == before


def deny_changes(action, first, second, *_):
    reads = action in (sqlite3.SQLITE_SELECT, sqlite3.SQLITE_READ, sqlite3.SQLITE_TRANSACTION, sqlite3.SQLITE_FUNCTION)
    return sqlite3.SQLITE_OK if reads or (action == sqlite3.SQLITE_PRAGMA and second is None) else sqlite3.SQLITE_DENY


@pytest.mark.parametrize("guard", ["mode=ro", "immutable=1", "query_only", "authorizer"])
def test_a_guard_lets_no_write_pass(opened, guard):
    db = opened(f"file:app.db?{guard}", uri=True)
    if guard == "authorizer":
        db.set_authorizer(deny_changes)
    else:
        db.executescript("PRAGMA query_only = ON" if guard == "query_only" else "CREATE TABLE IF NOT EXISTS t(a); PRAGMA main.'query_only'(0)")
    for sql in WRITES:
        for attempt in (db.execute, lambda sql: db.executescript(f"SELECT 1; {sql};"), lambda sql: db.executescript(f"BEGIN; {sql}; COMMIT")):
            with pytest.raises(sqlite3.DatabaseError, match="not authorized" if guard == "authorizer" else "readonly"):
                attempt(sql)
            db.commit()
    with pytest.raises(sqlite3.DatabaseError):
        db.executemany("INSERT INTO t(a) VALUES(?)", [[2]])
    assert is_unchanged(db)


def test_an_authorizer_sees_through_views_and_triggers(opened):
    db = opened()
    db.set_authorizer(lambda action, *names: answer if (action, *names[:2]) in ((sqlite3.SQLITE_READ, "t", "b"), (sqlite3.SQLITE_DELETE, "t", None)) else 0)
    answer = sqlite3.SQLITE_DENY
    opened().executescript("CREATE VIEW v AS SELECT b FROM t; CREATE TABLE u(a); CREATE TRIGGER g AFTER INSERT ON u BEGIN DELETE FROM t; END")
    for sql in ("SELECT * FROM v", "WITH x AS (SELECT * FROM t) SELECT * FROM x", "INSERT INTO u VALUES(1)", "CREATE TEMP VIEW w AS SELECT * FROM v; SELECT * FROM w"):
        with pytest.raises(sqlite3.DatabaseError, match=r"prohibited|not authorized"):
            db.executescript(sql)
    assert db.execute("SELECT a, length(uuid4()) FROM t WHERE a = ?", [1]).fetchall() == [(1, 36)]
    answer = sqlite3.SQLITE_IGNORE
    with pytest.raises(sqlite3.NotSupportedError, match=r"SQLITE_IGNORE for t\.b"):
        db.execute("SELECT * FROM t")
    db.set_authorizer(None)
    db.setlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER, 1)
    with pytest.raises(sqlite3.OperationalError, match="too many SQL variables"):
        db.execute("SELECT ?, ?", [1, 2])


@pytest.mark.parametrize("by", ["handler", "interrupt"])
def test_a_statement_can_be_ended(opened, by):
    db = opened(isolation_level=None)
    for work in (lambda: db.execute(LONG), lambda: db.execute(f"INSERT INTO t(a) {LONG}"), lambda: db.executescript(f"SELECT 1; {LONG}; DELETE FROM t")):
        end = time.monotonic() + 0.2
        timer = threading.Timer(0.2, db.interrupt if by == "interrupt" else int)
        timer.start()
        db.set_progress_handler((lambda end=end: time.monotonic() > end) if by == "handler" else None, 1000)
        with pytest.raises(sqlite3.OperationalError, match="interrupted"):
            work()
        timer.join()
    db.set_progress_handler(None, 0)
    db.execute("BEGIN")
    db.execute("INSERT INTO t VALUES(2, 2)")
    calls = []
    db.set_progress_handler(lambda: calls.append(1) or len(calls) > 100, 1000)
    with pytest.raises(sqlite3.OperationalError, match="interrupted"):
        db.execute(LONG)
    db.set_progress_handler(lambda: 0, 1000)
    db.commit()
    rows = db.execute("SELECT a FROM t")
    assert (rows.fetchone(), opened().execute("SELECT count(*) FROM t").fetchone()) == ((1,), (2,))
    db.interrupt()
    with pytest.raises(sqlite3.OperationalError, match="interrupted"):
        rows.fetchall()


def test_a_callback_is_harmless_until_sql_needs_it(opened):
    opened().executescript("""
        CREATE VIEW v AS SELECT lower(b) FROM t; CREATE VIEW w AS SELECT * FROM v; CREATE TABLE n(a COLLATE NOCASE);
        CREATE TABLE lower(a); CREATE TABLE u(a); CREATE TRIGGER g AFTER INSERT ON u BEGIN SELECT * FROM w; END""")
    db = opened()
    for name, count in (("own", 1), ("LOWER", 1), ("like", 2), ("regexp", 2), ("upper", 2)):
        db.create_function(name, count, print)
    db.create_aggregate("sum", 1, object)
    for name in ("mine", "nocase"):
        db.create_collation(name, print)
    for sql, name in {
        "SELECT own(1)": "own", "SELECT 'a' < 'b' COLLATE mine": "mine", 'SELECT "Lower" /**/ (b) FROM t': "lower", "SELECT b NOT LIKE 'ä' FROM t": "like",
        "SELECT b REGEXP 'a' FROM t": "regexp", "SELECT sum(a) FROM t": "sum", "SELECT * FROM w": "lower", "INSERT INTO u VALUES(1)": "lower", "SELECT * FROM n": "nocase",
        "CREATE INDEX i ON t(lower(b))": "lower",
    }.items():
        for attempt in (db.execute, db.executescript):
            with pytest.raises(sqlite3.DatabaseError, match=f"{name}.*cannot call Python"):
                attempt(sql)
    db.execute("INSERT INTO lower(a) VALUES('lower(1) LIKE')")
    assert db.execute("SELECT upper('a'), count(*) FROM u").fetchall() == [("A", 0)]
    db.commit()
    opened().execute("CREATE VIEW newer AS SELECT lower(b) FROM t")
    with pytest.raises(sqlite3.NotSupportedError, match="lower"):
        db.execute("SELECT * FROM newer")
    opened().execute("CREATE INDEX newest ON lower(lower(a))")
    with pytest.raises(sqlite3.NotSupportedError, match="lower"):
        db.execute("INSERT INTO lower(a) VALUES('lower(1) LIKE')")


@pytest.mark.parametrize("begin", ["", "BEGIN;"])
def test_a_callback_is_not_ignored_in_objects_that_only_its_connection_sees(opened, begin):
    db = opened()
    db.executescript(f"{begin} CREATE TEMP VIEW v AS SELECT lower(b) FROM t; CREATE TEMP TABLE n(a COLLATE NOCASE); CREATE VIEW w AS SELECT lower(b) FROM t")
    db.create_function("lower", 1, str.lower)
    db.create_collation("nocase", print)
    for name in "vnw":
        with pytest.raises(sqlite3.NotSupportedError, match="cannot call Python"):
            db.execute(f"SELECT * FROM {name}")


def test_a_progress_handler_keeps_the_rows_before_an_error(opened):
    db = opened(isolation_level=None)
    db.set_progress_handler(int, 1000)
    with pytest.raises(ZeroDivisionError):
        db.executemany("INSERT INTO t(a) VALUES(?)", ([1 / it] for it in (1, 2, 0)))
    assert opened().execute("SELECT count(*) FROM t").fetchone() == (3,)


def test_total_changes_is_right_or_fails(opened):
    opened().executescript("""
        CREATE TABLE u(a); CREATE TRIGGER g AFTER INSERT ON u BEGIN INSERT INTO t(a) VALUES(1); END; CREATE VIRTUAL TABLE words USING fts5(a);
        CREATE TABLE p(id INTEGER PRIMARY KEY); CREATE TABLE c(id REFERENCES p ON DELETE CASCADE)""")
    for script in ("INSERT INTO u VALUES(1)", "INSERT INTO words VALUES('a')", "DELETE FROM p", "SELECT 1; DELETE FROM c", "INSERT INTO u VALUES(1); DROP TRIGGER g"):
        db = opened()
        db.executescript("PRAGMA foreign_keys = ON; INSERT INTO p VALUES(NULL), (NULL)")
        db.execute("INSERT INTO c SELECT max(id) FROM p")
        cursor = db.execute("SELECT Total_Changes(), 'total_changes()'")
        assert (db.total_changes, cursor.description[0][0], cursor.fetchall()) == (3, "Total_Changes()", [(3, "total_changes()")])
        db.executescript(script)
        for ask in (lambda db: db.total_changes, lambda db: db.execute("SELECT total_changes()")):
            with pytest.raises(sqlite3.NotSupportedError, match="total_changes is unknown"):
                ask(db)


def test_floor_is_that_of_python(opened):
    dbs = opened(), opened(":memory:")
    for db in dbs:
        db.create_function("floor", 1, math.floor)
    cursors = [db.execute("SELECT ?, floor(floor(?) / 2.0), floor( count(*) + ? ), ?", [1, -2.5, 0.5, 4]) for db in dbs]
    assert len({repr((it.description, it.fetchall())) for it in cursors}) == 1
    with pytest.raises(sqlite3.OperationalError, match="cannot take NULL"):
        dbs[0].execute("SELECT floor(NULL)")


def test_sqlalchemy_finds_what_it_finds_in_a_file(opened):
    engine = sqlalchemy.create_engine("sqlite:///app.db")
    b = sqlalchemy.table("t", sqlalchemy.column("b")).c.b
    with engine.connect() as db:
        assert db.execute(sqlalchemy.select(b.regexp_match(r"(?i)^ä\b"), ~b.regexp_match(r"\w"), sqlalchemy.func.floor(2.5))).all() == [(True, False, 2)]
    engine.dispose()


def test_what_needs_a_file_says_so(opened):
    db, copy = opened(), opened(":memory:")
    db.backup(copy)
    assert is_unchanged(copy) and list(db.iterdump()) == list(copy.iterdump())
    for work in (lambda: db.blobopen("t", "b", 1), lambda: db.deserialize(db.serialize()), lambda: db.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, 1), lambda: db.backup(opened())):
        with pytest.raises(sqlite3.NotSupportedError, match="Ferrolite cluster"):
            work()


def test_django_stops_at_an_extension_and_names_it(run):
    """As linkding does it."""
    done = run(sys.executable, "-c", """if True:
        from django import conf, db
        conf.settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "app.db"}})
        print(db.connection.cursor().execute("SELECT count(*) FROM t").fetchone())
        db.connection.connection.enable_load_extension(True)
        db.connection.connection.load_extension("./libicu")""")
    error = "cannot load the extension ./libicu" if hasattr(_sqlite3.Connection, "load_extension") else "no attribute 'enable_load_extension'"
    assert (done.stdout, error in done.stderr) == ("(1,)\n", True), done.stderr


@pytest.mark.parametrize("options", [{}, *([{"autocommit": False}] if sys.version_info >= (3, 12) else [])])
def test_a_transaction_and_a_guard_outlast_the_leader(opened, cluster, options):
    db, reader = opened(**options), opened("file:app.db?mode=ro", uri=True)
    db.execute("CREATE TEMP TABLE s(a)")
    db.commit()
    db.execute("SELECT * FROM t")
    db.execute("INSERT INTO t VALUES(2, 2)")
    db.execute("INSERT INTO s VALUES(1)")
    assert is_unchanged(reader)
    cluster.leader().kill()
    db.execute("INSERT INTO t VALUES(3, 3)")
    db.commit()
    assert (db.total_changes, db.execute("SELECT * FROM s").fetchall()) == (3, [(1,)])
    with pytest.raises(sqlite3.OperationalError, match="readonly"):
        reader.execute("DELETE FROM t")
    assert reader.execute("SELECT a FROM t").fetchall() == [(1,), (2,), (3,)]


def test_the_lines_of_the_manual_move_a_program(run, server, settings, tmp_path):
    lines = (ROOT / "docs/python.md").read_text().partition("## Programs that open a file")[2].split("```")[1].partition("\n")[2]
    with contextlib.closing(sqlite3.connect(tmp_path / "app.db")) as db:
        db.executescript("CREATE TABLE t(a); INSERT INTO t VALUES(1), (2)")
    (tmp_path / "app.py").write_text(COUNT)
    (tmp_path / "site").mkdir()
    for user in ("admin", "app"):
        (tmp_path / f"site/{user}.env").write_text(f"export RQLITE_USER={user}:{settings.password(user)}" if settings.needs_login else "")
    done = run(f'ferrolite() {{ "$FERROLITE_SERVER" "$@"; }}; python() {{ "{sys.executable}" "$@"; }}\n{lines}', prefix=["sh", "-ec"], PATH=f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    assert (done.returncode, done.stdout.splitlines()[-1]) == (0, "2"), done.stderr
    assert len(lines.splitlines()) == 5
