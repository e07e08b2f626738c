"""What the dialect adds to SQLAlchemy's own: its URL, its transactions, and `transact`."""
import contextlib
import contextvars
from concurrent.futures import ThreadPoolExecutor

import ferrolite
import pytest
from ferrolite._readers import CONTENDED
from ferrolite.sqlalchemy import transact
from pyexamples import examples_of
from pynode import free_port
from pyscript import wait
from sqlalchemy import (
    bindparam,
    create_engine,
    event,
    exc,
    func,
    insert,
    inspect,
    literal,
    select,
    text,
    update,
)
from sqlalchemy.orm import (
    DeclarativeBase,
    Mapped,
    Session,
    mapped_column,
    scoped_session,
    sessionmaker,
)

DEPOSIT = "UPDATE accounts SET balance = balance + 50 WHERE id = 1"


class Base(DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "accounts"
    id: Mapped[int] = mapped_column(primary_key=True)
    balance: Mapped[int]


@pytest.fixture
def engine(cluster, urls, settings):
    hosts = "&".join(f"host=localhost:{node.port}" for node in cluster.nodes)
    # Nothing listens at the first address.
    engine = create_engine(settings.as_app(f"sqlite+ferrolite://127.0.0.1:{free_port()}?{hosts}&timeout=90&tls={bool(settings.tls)}"))
    Base.metadata.create_all(engine)
    CONTENDED.clear()
    with Session(engine) as session, session.begin():
        session.add(Account(id=1, balance=0))
    yield engine
    engine.dispose()


BALANCE = select(Account.balance).where(Account.id == 1)


@pytest.fixture
def other(connect):
    return connect(isolation_level=None)


def is_locked(cluster):
    return "holding write lock" in str(cluster.leader().ask("/db/activity"))


def is_lost(caught):
    return isinstance(caught.value.orig, ferrolite.TransactionLostError)


def stored(engine):
    with engine.connect() as connection:
        return connection.execute(select(Account.id, Account.balance)).all()


@pytest.mark.parametrize("level", ["SERIALIZABLE", "READ COMMITTED"])
@pytest.mark.parametrize(("step", "locks"), [
    (lambda session: (session.get(Account, 1), inspect(session.connection()).get_columns("accounts")), False),
    (lambda session: session.get(Account, 1, with_for_update=True), True),
    (lambda session: (session.scalar(BALANCE), session.get(Account, 1, with_for_update=True)), True),
    (lambda session: session.execute(text("UPDATE accounts SET balance = 1")), True),
    (lambda session: (session.begin_nested(), session.connection()), True),
])
def test_a_transaction_takes_the_write_lock_only_when_it_needs_it(engine, cluster, level, step, locks):
    # The second time, the statement is cached and the connection is reused.
    for _ in range(2):
        with Session(engine.execution_options(isolation_level=level)) as session:
            step(session)
            assert is_locked(cluster) == locks
        with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
            connection.execute(text("UPDATE accounts SET balance = 0"))
            connection.scalar(BALANCE)
            assert not connection.connection.in_transaction


@pytest.mark.parametrize("level", ["", "IMMEDIATE", "EXCLUSIVE"])
def test_a_level_of_sqlite3_takes_no_lock_for_a_read(engine, cluster, level):
    engine = create_engine(engine.url, connect_args={"isolation_level": level})
    with engine.connect() as connection:
        connection.scalar(BALANCE)
        assert not is_locked(cluster)
        connection.scalar(BALANCE.with_for_update())
        assert is_locked(cluster)
    engine.dispose()


BETWEEN = pytest.mark.parametrize("between", [
    "SELECT 1", "PRAGMA table_info(accounts)", "PRAGMA user_version", "PRAGMA foreign_keys = ON", "CREATE TABLE log(a)", "VACUUM", "BEGIN",
    "CREATE INDEX i ON accounts(balance)", "ALTER TABLE accounts ADD note",
])


@BETWEEN
@pytest.mark.parametrize("query", ["SELECT * FROM accounts", "SELECT *, random(), datetime('now', 'subsec') FROM (SELECT id, balance FROM accounts)"])
@pytest.mark.parametrize(("has_rival", "options"), [(False, {}), (True, {}), (False, {"yield_per": 1}), (True, {"yield_per": 1})])
def test_after_any_statement_only_a_rival_causes_a_conflict(engine, other, between, query, has_rival, options):
    with pytest.raises(exc.OperationalError, match="another write") if has_rival else contextlib.nullcontext(), engine.begin() as connection:
        [row] = connection.execute(text(query), execution_options=options)
        connection.exec_driver_sql(between)
        if has_rival:
            other.execute(DEPOSIT)
        connection.execute(update(Account).values(balance=row.balance - 10))
    assert stored(engine) == [(1, 50 if has_rival else -10)]


@BETWEEN
def test_a_transaction_includes_its_reads(engine, other, between):
    with pytest.raises(exc.OperationalError) as caught, engine.begin() as connection:
        balance = connection.scalar(BALANCE)
        other.execute(DEPOSIT)
        assert connection.scalar(BALANCE) == balance
        connection.exec_driver_sql(between)
        connection.execute(update(Account).values(balance=balance - 10))
    assert is_lost(caught)
    assert stored(engine) == [(1, 50)]


def test_other_rows_cause_no_conflict_and_ids_have_no_gaps(engine, other):
    for _ in range(2):
        with Session(engine) as session, session.begin():
            account = session.get(Account, 1)
            other.execute("INSERT INTO accounts(balance) VALUES(7)")
            account.balance += 1
            session.add(Account(balance=8))
    assert stored(engine) == [(1, 2), (2, 7), (3, 8), (4, 7), (5, 8)]


def test_after_a_conflict_the_same_query_begins_a_concurrent_transaction(engine, other, cluster):
    with pytest.raises(exc.OperationalError), engine.begin() as connection:
        conflicting_once(other, [])(connection)
    for number in (2, 4):
        with engine.begin() as connection:
            connection.scalar(BALANCE)
            assert "BEGIN CONCURRENT" == connection.connection._session.reads.begin
            assert not is_locked(cluster)
            assert other.execute("INSERT INTO accounts(balance) VALUES(0)").lastrowid == number
            assert connection.execute(insert(Account).values(balance=0)).inserted_primary_key == (number + 1,)
            assert is_locked(cluster)


@pytest.mark.parametrize("is_in_url", [True, False])
def test_read_committed_leaves_reads_outside_as_sqlite3_does(engine, other, is_in_url):
    option = {"isolation_level": "READ COMMITTED"}
    engine = create_engine(engine.url.update_query_dict(option)) if is_in_url else create_engine(engine.url, **option)
    with engine.connect().execution_options(isolation_level="SERIALIZABLE") as connection:
        connection.scalar(BALANCE)
        assert connection.connection.in_transaction
    with engine.begin() as connection:
        assert (connection.get_isolation_level(), connection.scalar(BALANCE)) == ("READ COMMITTED", 0)
        other.execute(DEPOSIT)
        assert connection.scalar(BALANCE) == 50
        connection.exec_driver_sql(DEPOSIT)
    assert stored(engine) == [(1, 100)]
    engine.dispose()


def test_the_loser_of_a_race_to_insert_gets_an_integrity_error(engine, other, cluster):
    with Session(engine) as session:
        assert not session.get(Account, 2)
        other.execute("INSERT INTO accounts VALUES(2, 7)")
        session.add(Account(id=2, balance=0))
        with pytest.raises(exc.IntegrityError):
            session.commit()
        session.rollback()
        assert session.scalar(select(func.count(Account.id))) == 2
        other.execute("INSERT INTO accounts VALUES(3, 7)")
        session.add(Account(id=4, balance=0))
        with pytest.raises(exc.OperationalError):
            session.commit()
    assert not is_locked(cluster)
    assert stored(engine) == [(1, 0), (2, 7), (3, 7)]


@pytest.mark.parametrize(("rival", "goes_on"), [
    ("INSERT INTO accounts VALUES(2, 7)", True), ("INSERT INTO accounts VALUES(3, 7)", False), (f"INSERT INTO accounts VALUES(2, 7); {DEPOSIT}", False),
])
def test_get_or_create_goes_on_if_its_integrity_error_explains_the_conflict(engine, other, cluster, rival, goes_on):
    with contextlib.nullcontext() if goes_on else pytest.raises(exc.OperationalError), Session(engine) as session:
        account = session.get(Account, 1)
        assert not session.scalar(select(Account).where(Account.id > 1))
        other.executescript(rival)
        with contextlib.suppress(exc.IntegrityError), session.begin_nested():
            session.add(Account(id=2, balance=0))
        account.balance += session.get(Account, 2).balance
        session.commit()
    assert not is_locked(cluster)
    assert ((1, 7) in stored(engine), (2, 0) in stored(engine)) == (goes_on, False)


@pytest.mark.parametrize("options", [{}, {"isolation_level": "IMMEDIATE"}])
def test_a_migration_runs_after_a_read_as_with_sqlite3(engine, other, options):
    other.executescript("CREATE TABLE child(account REFERENCES accounts ON DELETE CASCADE); INSERT INTO child VALUES(1)")
    engine = create_engine(engine.url, connect_args=options, pool_pre_ping=True)
    with engine.connect() as connection:
        for sql in ("VACUUM", "PRAGMA foreign_keys = OFF", "DROP TABLE accounts", "PRAGMA user_version = 3", "BEGIN IMMEDIATE"):
            connection.scalar(text("SELECT count(*) FROM sqlite_schema"))
            connection.exec_driver_sql(sql)
        connection.rollback()
        for sql in ("SELECT name FROM sqlite_schema", "CREATE TABLE copy(a)", "INSERT INTO copy VALUES(1)", "DROP TABLE copy"):
            connection.exec_driver_sql(sql)
        connection.commit()
    assert other.execute("SELECT name, (SELECT count(*) FROM child), user_version FROM sqlite_schema, pragma_user_version").fetchall() == [("child", 1, 3)]
    engine.dispose()


def test_a_reader_outlives_its_node_unless_its_rows_have_changed(engine, other, cluster):
    other.execute("INSERT INTO accounts VALUES(2, 0)")
    with contextlib.ExitStack() as stack:
        reader, writer, locker, committer, outdated, streamer = (stack.enter_context(engine.connect()) for _ in range(6))
        for connection in (reader, writer, locker):
            connection.scalar(select(Account.balance).where(Account.id == 2))
        for connection in (committer, outdated, streamer.execution_options(yield_per=1)):
            connection.execute(BALANCE).all()
        other.execute(DEPOSIT)
        holders = {it.connection._session.holder.address for it in (reader, writer, locker, committer, outdated, streamer)}
        for node in cluster.nodes:
            if any(str(it).endswith(str(node.port)) for it in holders):
                node.kill()
        cluster.start()
        assert reader.scalar(BALANCE) == 50
        wait("the heartbeat notices", lambda: writer.connection._session.lost)
        writer.execute(insert(Account).values(balance=3))
        writer.commit()
        locker.scalar(BALANCE.with_for_update())
        assert is_locked(cluster)
        locker.commit()
        committer.commit()
        for connection in (outdated, outdated, streamer):
            with pytest.raises(exc.OperationalError) as caught:
                connection.scalar(BALANCE)
            assert is_lost(caught) and "rollback() between the reads" in str(caught.value)
    assert stored(engine) == [(1, 50), (2, 0), (3, 3)]


def add_one(it):
    balance = it.scalar(BALANCE) + 1
    it.execute(update(Account).where(Account.id == 1).values(balance=balance))
    return balance


@pytest.mark.parametrize("target", [lambda it: it, sessionmaker, lambda it: it.execution_options(isolation_level="AUTOCOMMIT")])
def test_transact_loses_no_update(engine, target):
    target = target(engine)
    with ThreadPoolExecutor(8) as threads:
        assert sorted(threads.map(lambda _: transact(target, add_one), range(40))) == list(range(1, 41))


def test_transact_leaves_nothing_of_a_failed_attempt_and_takes_the_lock_last(engine, cluster):
    def work(session, amount):
        assert (session.info, list(session.new), account.balance) == ({"user": 1}, [], 0)
        session.info["seen"] = True
        locks.append(is_locked(cluster))
        account.balance += amount
        session.add(Account(balance=amount))
        session.flush()
        session.add(Account(balance=amount))
        if len(locks) < 4:
            session.connection().connection._session.lose("its node has died")
        return amount

    locks = []
    session = scoped_session(sessionmaker(engine, info={"user": 1}, expire_on_commit=False))
    account = session.get(Account, 1)
    assert transact(session, work, amount=5) == 5
    session.remove()
    assert locks == [False, False, False, True]
    assert [balance for _, balance in stored(engine)] == [5, 5, 5]


def test_the_example_of_the_manual_works(engine):
    with Session(engine) as session:
        exec(examples_of("docs/python.md")["withdraw.py"], {"session": session, "Account": Account})  # noqa: S102
    assert stored(engine) == [(1, -10)]


def test_transact_reads_loaded_objects_again(engine, other):
    with Session(engine, expire_on_commit=False) as session:
        account = session.get(Account, 1)
        other.execute(DEPOSIT)
        transact(session, lambda _: setattr(account, "balance", account.balance + 1))
    assert stored(engine) == [(1, 51)]


@pytest.mark.parametrize("kind", ["connection", "session", "bound session"])
def test_transact_joins_no_transaction_that_a_statement_has_begun(engine, kind):
    with engine.connect() as connection, Session(engine if kind == "session" else connection) as session:
        first, target = session if kind == "session" else connection, connection if kind == "connection" else session
        first.scalar(BALANCE)
        if kind == "session":
            account = session.get(Account, 1)
            account.balance = 0
        transact(target, add_one)
        add_one(first)
        with pytest.raises(exc.InvalidRequestError, match="before transact"):
            transact(target, add_one)
    assert stored(engine) == [(1, 1)]


def conflicting_once(other, calls):
    def work(it):
        calls.append(it.scalar(BALANCE))
        if len(calls) == 1:
            # The rival is no part of the function.
            contextvars.Context().run(other.execute, DEPOSIT)
        add_one(it)
    return work


@pytest.mark.parametrize(("target", "inside"), [(sessionmaker, lambda it: it), (lambda it: it, lambda it: it), (lambda it: it, Session)])
def test_only_the_outermost_transact_repeats(engine, other, target, inside):
    outer, inner = [], []
    transact(target(engine), lambda it: outer.append(1) or transact(inside(it), conflicting_once(other, inner)))
    assert (outer, inner, stored(engine)) == ([1, 1], [0, 50], [(1, 51)])


@pytest.mark.parametrize("is_bound", [False, True])
def test_transact_does_not_repeat_in_a_transaction_of_the_application(engine, other, is_bound):
    calls = []
    with pytest.raises(exc.OperationalError), engine.connect() as connection:
        connection.begin()
        connection.exec_driver_sql("BEGIN CONCURRENT")
        transact(Session(connection) if is_bound else connection, conflicting_once(other, calls))
        connection.commit()
    assert (calls, stored(engine)) == ([0], [(1, 50)])


@pytest.mark.parametrize(("write", "is_repeated"), [("same session", True), ("committed", False), ("autocommit", False), ("cluster", False)])
def test_transact_repeats_nothing_that_is_stored(engine, other, tmp_path, write, is_repeated):
    def work(session):
        sql = text("INSERT INTO log VALUES(1)")
        if write == "same session":
            session.execute(sql, bind_arguments={"bind": log})
        else:
            with (log.execution_options(isolation_level="AUTOCOMMIT") if write == "autocommit" else log).begin() as connection:
                connection.execute(sql)
        session.scalar(BALANCE)
        calls.append(write)
        if len(calls) == 1:
            session.connection().connection._session.lose("its node has died")
        add_one(session)

    calls = []
    log = engine if write == "cluster" else create_engine(f"sqlite:///{tmp_path}/log.db")
    with log.begin() as connection:
        connection.exec_driver_sql("CREATE TABLE log(a)")
    with contextlib.nullcontext() if is_repeated else pytest.raises(exc.OperationalError):
        transact(sessionmaker(engine), work)
    with log.connect() as connection:
        assert (len(calls), connection.scalar(text("SELECT count(*) FROM log"))) == (1 + is_repeated, 1)
    log.dispose()


@pytest.mark.parametrize("is_local", [False, True])
@pytest.mark.parametrize("opened", [Session, lambda engine: engine.connect()])
def test_transact_rolls_back_after_an_error_also_on_plain_sqlite(engine, opened, is_local):
    def fail(it):
        add_one(it)
        raise KeyError

    if is_local:
        engine = create_engine("sqlite://")
        Base.metadata.create_all(engine)
        transact(engine, lambda it: it.execute(insert(Account).values(balance=0)))
    with opened(engine) as it:
        with pytest.raises(KeyError):
            transact(it, fail)
        assert transact(it, add_one) == 1
        it.begin()
        assert transact(it, add_one) == 2
        with pytest.raises(KeyError):
            transact(it, fail)
        assert it.scalar(BALANCE) == 2
        it.rollback()
    assert stored(engine) == [(1, 1)]
    engine.dispose()


def test_transact_repeats_despite_the_recipe_that_sends_its_own_begin(engine, other):
    engine = create_engine(engine.url)
    event.listen(engine, "connect", lambda driver, _: setattr(driver, "isolation_level", None))
    event.listen(engine, "begin", lambda connection: connection.exec_driver_sql("BEGIN"))
    transact(sessionmaker(engine), conflicting_once(other, []))
    assert stored(engine) == [(1, 51)]
    engine.dispose()


def test_a_released_savepoint_is_rolled_back_with_its_transaction(engine):
    with Session(engine) as session:
        with session.begin_nested():
            session.add(Account(id=2, balance=0))
        with pytest.raises(exc.IntegrityError), session.begin_nested():
            session.add(Account(id=1, balance=0))
        assert session.scalars(select(Account.id)).all() == [1, 2]
        session.rollback()
        assert session.scalars(select(Account.id)).all() == [1]


def test_yield_per_streams(engine):
    query = text("WITH RECURSIVE n(i) AS (VALUES(1) UNION ALL SELECT i + 1 FROM n LIMIT 300) SELECT hex(zeroblob(50000)) FROM n")
    with engine.connect() as connection:
        assert sum(len(row[0]) for row in connection.execution_options(yield_per=10).execute(query)) == 30_000_000


@pytest.mark.parametrize("url", ["", "/file.db", "localhost:1/name", "localhost:1?secure=true"])
def test_a_wrong_url_is_refused(url):
    with pytest.raises(exc.ArgumentError):
        create_engine(f"sqlite+ferrolite://{url}")


def test_a_commit_that_fails_leaves_no_transaction_in_the_pool(engine):
    with Session(engine) as session:
        session.execute(text("CREATE TABLE child(account REFERENCES accounts DEFERRABLE INITIALLY DEFERRED)"))
        session.execute(text("INSERT INTO child VALUES(2)"))
        with pytest.raises(exc.IntegrityError):
            session.commit()
    with Session(engine) as session:
        assert session.scalar(text("SELECT count(*) FROM child")) == 0


@pytest.mark.parametrize("opened", [Session, lambda engine: engine.connect()])
def test_a_failed_commit_fails_again(engine, opened):
    with opened(engine) as it:
        it.execute(text("DELETE FROM accounts"))
        (it.connection() if opened is Session else it).connection._session.lose("its node has died")
        for _ in range(2):
            with pytest.raises(exc.SQLAlchemyError):
                it.commit()
    with engine.begin() as connection:
        assert connection.scalar(select(Account.id)) == 1


def test_returning_an_uncommitted_script_to_the_pool_warns(engine):
    engine = create_engine(engine.url, connect_args={"autocommit": False})
    for end in ("rollback", "commit", "cursor"):
        raw = engine.raw_connection()
        raw.executescript("UPDATE accounts SET balance = balance + 1")
        getattr(raw, end)()
        with pytest.warns(RuntimeWarning, match="not committed") if end == "cursor" else contextlib.nullcontext():
            raw.close()
    connection = engine.connect()
    assert connection.scalar(select(Account.balance)) == 1
    connection.connection.executescript("DELETE FROM accounts")
    with pytest.warns(RuntimeWarning, match="not committed"):
        connection.close()
    engine.dispose()


@pytest.mark.parametrize("is_in_url", [True, False])
def test_the_options_of_the_driver_work_in_the_url_and_in_connect_args(engine, is_in_url):
    options = {"level": "auto", "isolation_level": "CONCURRENT", "timeout": 90, "detect_types": 1}
    options |= {"user": engine.url.username, "password": engine.url.password} if engine.url.username else {}
    url = engine.url._replace(username=None, password=None)
    engine = create_engine(url.update_query_dict({name: str(it) for name, it in options.items()})) if is_in_url else create_engine(url, connect_args=options)
    engine.connect().execution_options(isolation_level="AUTOCOMMIT").close()
    with engine.connect() as connection:
        assert (connection.scalar(text("SELECT 1")), connection.connection.isolation_level) == (1, "CONCURRENT")
    engine.dispose()


def test_regular_expressions_are_those_of_python(engine):
    with engine.connect() as connection:
        # All but the first use the statement that was compiled for another pattern.
        for pattern, expected in [(r"^\w+$", True), (r"\W", False), ("(?i)^é", True), (r"\bm", False)]:
            found = literal("Émile").regexp_match(pattern)
            assert connection.execute(select(found, ~found)).one() == (expected, not expected)
        named = select(bindparam("text", type_=literal("").type).regexp_match(bindparam("pattern")))
        assert connection.scalar(named, {"text": "a-b", "pattern": r"\W"})
        with pytest.raises(exc.OperationalError, match="other rows than in Python"):
            connection.scalar(named, {"text": "Émile", "pattern": r"\W"})
