"""The driver's `transact` repeats what is lost, and nothing that may be stored."""
import concurrent.futures
import contextlib

import ferrolite
import pytest
from ferrolite._retry import ATTEMPTS_MAX
from ferrolite._session import APPLIED_BEFORE, Session
from pyexamples import examples_of
from rivals import Rival
from test_failover import Proxy


@pytest.fixture
def rival(cluster, connect):
    connect().executescript("CREATE TABLE stock(count); INSERT INTO stock VALUES(0); CREATE TABLE log(a)")
    return Rival(cluster)


def begins_of(db):
    begins = []
    db.set_trace_callback(lambda sql: sql.startswith("BEGIN ") and begins.append(sql.split()[1]))
    return begins


@pytest.mark.parametrize("options", [{}, {"isolation_level": None}, {"autocommit": True}, {"autocommit": False}])
def test_the_lock_comes_last(connect, rival, options):
    def sell(db, count, *, price):
        rival.add(db, count, conflicts=begins[-1] == "CONCURRENT")
        return count * price

    db = connect(**options)
    begins = begins_of(db)
    assert ferrolite.transact(db, sell, 2, price=5) == 10
    assert (begins, rival.count()) == (["CONCURRENT"] * 3 + ["EXCLUSIVE"], 302)


def test_rivals_lose_no_update(connect, rival):
    def add(db):
        [(count,)] = db.execute("SELECT count FROM stock")
        db.execute("UPDATE stock SET count = ?", [count + 1])

    with concurrent.futures.ThreadPoolExecutor(6) as pool:
        list(pool.map(lambda db: [ferrolite.transact(db, add) for _ in range(10)], [connect() for _ in range(6)]))
    assert rival.count() == 60


def test_other_errors_roll_back_at_once(connect, rival):
    db = connect()
    begins = begins_of(db)
    with pytest.raises(ZeroDivisionError):
        ferrolite.transact(db, lambda db: db.execute("UPDATE stock SET count = 1").rowcount / 0)
    assert (len(begins), rival.count(), db.in_transaction) == (1, 0, False)


def test_the_attempts_are_bounded(cluster, connect, rival):
    def lose(db):
        db.execute("SELECT 1")
        proxy.spoil("response dropped", "UPDATE")
        db.execute("UPDATE stock SET count = 1")

    with Proxy(cluster.nodes) as proxy, pytest.raises(ferrolite.TransactionLostError):
        ferrolite.transact(connect(proxy.url), lose)
    assert (proxy.faults, rival.count()) == (ATTEMPTS_MAX, 0)


def test_a_commit_that_was_applied_before_is_not_repeated(connect, rival, monkeypatch):
    def ask(session, attempts, held, request, key=None, ask=Session.ask):
        outcome = ask(session, attempts, held, request, key)
        return outcome._replace(error={"code": "SQLITE_ERROR", "message": APPLIED_BEFORE[0]}) if "COMMIT" in request else outcome

    monkeypatch.setattr(Session, "ask", ask)
    with pytest.raises(ferrolite.OutcomeUnknownError):
        ferrolite.transact(connect(), lambda db: db.execute("UPDATE stock SET count = count + 1"))
    assert rival.count() == 1


def test_an_unknown_outcome_is_not_repeated(cluster, connect, rival):
    with Proxy(cluster.nodes) as proxy, pytest.raises(ferrolite.OutcomeUnknownError):
        proxy.spoil("response dropped", "COMMIT", 1000)
        ferrolite.transact(connect(proxy.url, timeout=0.3), lambda db: db.execute("UPDATE stock SET count = count + 1"))
    assert rival.count() == 1


@pytest.mark.parametrize("reaction", ["nothing", "rollback", "another error"])
def test_a_loss_that_the_function_catches_is_repeated(cluster, connect, rival, reaction):
    def work(db):
        db.execute("SELECT 1")
        try:
            db.execute("UPDATE stock SET count = count + 1")
        except ferrolite.Error:
            if reaction == "rollback":
                db.rollback()
            if reaction == "another error":
                raise ValueError from None

    with Proxy(cluster.nodes) as proxy:
        proxy.spoil("response dropped", "UPDATE")
        ferrolite.transact(connect(proxy.url), work)
    assert (proxy.faults, rival.count()) == (1, 1)


@pytest.mark.parametrize("how", ["commit", "autocommit", "transact", "open transaction"])
def test_nothing_is_repeated_after_an_earlier_write(connect, rival, how):
    def log(db):
        db.execute("INSERT INTO log VALUES(1)")

    def work(db):
        if how == "commit":
            log(db)
            db.commit()
            db.execute("BEGIN CONCURRENT")
        elif how == "transact":
            ferrolite.transact(other, log)
        else:
            log(other)
        rival.add(db, 1, conflicts=True)

    other = connect(isolation_level=None if how == "autocommit" else "CONCURRENT")
    with pytest.raises(ferrolite.TransactionLostError):
        ferrolite.transact(connect(), work)
    other.commit()
    assert (rival.count(), other.execute("SELECT count(*) FROM log").fetchone()) == (100, (1,))


def test_only_the_outermost_call_repeats(connect, rival):
    def outer(db):
        runs.append("outer")
        with contextlib.suppress(ZeroDivisionError):
            ferrolite.transact(db, lambda db: db.execute("INSERT INTO log VALUES(1)").rowcount / 0)
        ferrolite.transact(db, inner)

    def inner(db):
        runs.append("inner")
        rival.add(db, 1, conflicts=len(runs) == 2)

    db, runs = connect(), []
    ferrolite.transact(db, outer)
    assert (runs, rival.count(), db.execute("SELECT * FROM log").fetchall()) == (["outer", "inner"] * 2, 101, [])


def test_what_would_not_be_committed_is_refused(connect):
    async def later(db):
        pass

    db = connect(autocommit=False)
    with pytest.raises(TypeError, match="coroutine"):
        ferrolite.transact(db, later)
    db.execute("SELECT 1")
    with pytest.raises(ferrolite.ProgrammingError, match="before transact"):
        ferrolite.transact(db, print)


def test_the_example_of_the_manual(connect, urls):
    db = connect()
    db.executescript("CREATE TABLE accounts(id, balance); INSERT INTO accounts VALUES(1, 10)")
    exec(examples_of("docs/python.md")["deposit.py"].replace("http://localhost:4001", urls[0]), {})  # noqa: S102
    assert db.execute("SELECT balance FROM accounts").fetchall() == [(15,)]
