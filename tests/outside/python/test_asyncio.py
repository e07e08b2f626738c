"""SQLAlchemy's asyncio extension. The cluster would keep an abandoned transaction for longer than these tests wait."""
import asyncio
import contextlib
import gc
import http.client
import itertools
import json
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import anyio
import ferrolite
import pytest
from ferrolite._asyncio import Worker
from ferrolite._link import Link
from ferrolite.sqlalchemy import transact
from pynode import free_port
from pyscript import WAIT_S, output, serving, wait
from pysettings import AUTH
from sqlalchemy import event, exc, inspect, select, text, update
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from test_sqlalchemy import Account

pytestmark = pytest.mark.anyio
# A node answers over 48 first logins at once with 429, which the driver does not retry.
OWN_FLAGS = [*AUTH]
DEPOSIT = text("UPDATE accounts SET balance = balance + 1")
ENDLESS = text("WITH RECURSIVE n(i) AS (VALUES(1) UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n")


@pytest.fixture
def url(cluster, connect, settings):
    connect().executescript("CREATE TABLE accounts(id INTEGER PRIMARY KEY, balance); INSERT INTO accounts VALUES(1, 0)")
    return settings.as_app(f"sqlite+ferrolite://?timeout=90&tls={bool(settings.tls)}") + "".join(f"&host=localhost:{node.port}" for node in cluster.nodes)


@pytest.fixture
async def engine(url):
    engine = create_async_engine(url, pool_pre_ping=True)
    yield engine
    assert engine.pool.checkedout() == 0
    await engine.dispose()
    wait("the threads end", lambda: not any(thread.name.startswith("ferrolite") for thread in threading.enumerate()))


def activity(cluster):
    return cluster.nodes[0].ask("/db/activity")["activity"]


async def until(what, probe):
    await asyncio.to_thread(wait, what, probe, 20)


async def test_a_session_locks_nests_and_streams(engine):
    async with AsyncSession(engine) as session:
        await session.get(Account, 1, with_for_update=True)
        assert await session.run_sync(lambda it: it.connection().connection.in_transaction)
        async with session.begin_nested():
            session.add_all(Account(id=number, balance=0) for number in range(2, 100))
        with pytest.raises(exc.IntegrityError):
            async with session.begin_nested():
                await session.execute(text("UPDATE accounts SET id = 1"))
        assert [it async for it in await session.stream_scalars(select(Account.id))] == list(range(1, 100))
    async with engine.execution_options(isolation_level="AUTOCOMMIT").connect() as connection:
        assert (await connection.execute(DEPOSIT)).rowcount == 1
    async with engine.connect() as connection:
        assert (await connection.execute(select(Account))).all() == [(1, 1)]
        assert await connection.run_sync(lambda it: inspect(it).get_table_names()) == ["accounts"]


@pytest.mark.parametrize("target", [lambda it: it, async_sessionmaker])
async def test_transact_loses_no_update(engine, target):
    async def deposit(it, amount):
        balance = await it.scalar(select(Account.balance)) + amount
        await transact(it, lambda inner: inner.execute(update(Account).values(balance=balance)))
        return balance

    assert sorted(await asyncio.gather(*(transact(target(engine), deposit, 1) for _ in range(12)))) == list(range(1, 13))


async def test_transact_repeats_nothing_that_is_stored(engine):
    async def work(session):
        await transact(engine, lambda it: it.execute(DEPOSIT))
        await session.execute(DEPOSIT)
        await session.run_sync(lambda it: it.connection().connection._session.lose("its node has died"))

    async with AsyncSession(engine) as session:
        with pytest.raises(exc.OperationalError):
            await transact(session, work)
        assert await session.scalar(select(Account.balance)) == 1


@pytest.mark.parametrize("is_repeated", [False, True])
@pytest.mark.parametrize("moment", ["lock", "statement", "stream", "pause", "commit"])
async def test_a_cancellation_leaves_nothing_behind(engine, cluster, connect, monkeypatch, moment, is_repeated):
    def send(link, data, send=Link.send):
        send(link, data)
        if b"COMMIT" in data:
            has_sent_commit.set()

    async def work():
        with scope:
            async with AsyncSession(engine) as session, session.begin():
                await session.execute(DEPOSIT)
                has_written.set()
                if moment == "statement":
                    await session.execute(ENDLESS)
                if moment == "stream":
                    await session.stream(ENDLESS)
                await may_commit.wait()

    # A scope of anyio also cancels each await of the cleanup.
    scope = anyio.CancelScope()
    has_written = asyncio.Event()
    may_commit = asyncio.Event()
    has_sent_commit = threading.Event()
    monkeypatch.setattr(Link, "send", send)
    other = connect()
    if moment == "lock":
        other.execute("UPDATE accounts SET balance = 0")
    task = asyncio.create_task(work())
    if moment == "lock":
        await until("the task waits for the lock", lambda: len(activity(cluster)) == 2)
    else:
        await has_written.wait()
    # The task must end without any response.
    with contextlib.ExitStack() as frozen:
        for node in cluster.nodes:
            frozen.enter_context(node.paused())
        if moment == "commit":
            may_commit.set()
            await until("the commit is sent", has_sent_commit.is_set)
        (scope if is_repeated else task).cancel()
        if moment == "pause" and not is_repeated:
            frozen.close()  # This is an ordinary rollback, which the task awaits.
        await until("the task ends", task.done)
    assert task.cancelled() or scope.cancelled_caught
    await until("its transaction ends", lambda: len(activity(cluster)) == other.in_transaction)
    other.rollback()
    async with engine.begin() as connection:
        assert await connection.scalar(select(Account.balance).with_for_update()) == (moment == "commit")


async def test_a_task_can_be_cancelled_in_each_call_of_the_driver(engine, cluster, monkeypatch):
    def call(worker, work, call=Worker.call):
        if next(calls) == fatal_call:
            task.cancel()
        return call(worker, work)

    async def work():
        async with AsyncSession(engine) as session, session.begin():
            await session.get(Account, 1, with_for_update=True)
            async with session.begin_nested():
                await session.execute(DEPOSIT)

    monkeypatch.setattr(Worker, "call", call)
    for fatal_call in itertools.count():
        calls = itertools.count()
        task = asyncio.create_task(work())
        with contextlib.suppress(asyncio.CancelledError):
            await task
            assert fatal_call > 6
            break
    await until("all transactions end", lambda: not activity(cluster))


async def driver_of(connection):
    return (await connection.get_raw_connection()).driver_connection


async def test_a_cursor_of_the_driver_is_an_async_iterator(engine):
    async with engine.connect() as connection:
        cursor = await (await driver_of(connection)).execute("SELECT value FROM json_each(?)", [str(list(range(600)))])
        assert [row async for row in cursor] == [(n,) for n in range(600)]


@pytest.mark.parametrize("obstacle", ["refused", "slow to connect", "locked"])
@pytest.mark.parametrize("way", ["statement", "script", "commit"])
async def test_a_cancelled_write_is_not_sent_later(engine, cluster, connect, monkeypatch, way, obstacle):
    def take(node, deadline, take=ferrolite._nodes.Node.take):
        has_tried.set()
        if obstacle == "refused" and not is_over.is_set():
            raise ferrolite._nodes.NotSentError("refused")
        is_over.wait(WAIT_S)
        return take(node, deadline)

    has_tried, is_over, other = threading.Event(), threading.Event(), connect(isolation_level="EXCLUSIVE")
    async with engine.connect() as connection:
        driver = await driver_of(connection)
        if way == "commit":
            await connection.execute(DEPOSIT)
        else:
            await connection.execution_options(isolation_level="AUTOCOMMIT")
        if obstacle == "locked" and way != "commit":
            other.execute("UPDATE accounts SET id = 1")
            has_tried.set()
        else:
            monkeypatch.setattr(ferrolite._nodes.Node, "take", take)
        write = {"statement": lambda: connection.execute(DEPOSIT), "script": lambda: driver.executescript(DEPOSIT.text), "commit": connection.commit}
        task = asyncio.create_task(write[way]())
        await until("the write has begun", lambda: has_tried.is_set() and (not other.in_transaction or len(activity(cluster)) == 2))
        task.cancel()
        is_over.set()
        with pytest.raises(asyncio.CancelledError):
            await task
        await until("the write ends", lambda: len(activity(cluster)) == other.in_transaction)
        other.rollback()
    await engine.dispose()
    await until("its thread ends", lambda: not any(thread.name.startswith("ferrolite") for thread in threading.enumerate()))
    assert other.execute("SELECT balance FROM accounts").fetchall() == [(0,)]


async def test_the_driver_can_be_awaited(engine):
    event.listen(engine.sync_engine, "connect", lambda db, _: db.run_async(lambda driver: driver.execute("PRAGMA foreign_keys = OFF")))
    async with engine.connect() as connection:
        driver = await driver_of(connection)
        driver.row_factory = ferrolite.Row
        assert (await (await driver.execute("PRAGMA foreign_keys")).fetchone())["foreign_keys"] == 0
        await driver.executescript(DEPOSIT.text)
        assert await connection.run_sync(lambda _: driver.execute("SELECT balance FROM accounts").fetchall()) == [(1,)]
        assert (await driver.executemany(DEPOSIT.text, [(), ()])).rowcount == 2
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(driver.execute(ENDLESS.text), 0.1)
        for _ in range(2):
            with pytest.raises(ferrolite.TransactionLostError):
                await driver.commit()
        assert await connection.scalar(select(Account.balance)) == 1


async def test_an_abandoned_connection_rolls_back(engine, cluster):
    async def abandon():
        await (await engine.connect()).execute(DEPOSIT)
        gc.collect()

    with pytest.warns(exc.SAWarning, match="garbage collector"):
        await abandon()
    await until("its transaction ends", lambda: not activity(cluster))


FORK_AND_EXIT = """
import asyncio, os, sys
from sqlalchemy.ext.asyncio import create_async_engine
connection = asyncio.run(create_async_engine(sys.argv[1]).connect().start())
if os.fork():
    sys.exit(bool(os.wait()[1]))
asyncio.run(connection.exec_driver_sql("DELETE FROM accounts"))
"""


def test_a_forked_process_writes_and_exits_without_closing(url, cluster):
    output(sys.executable, "-c", FORK_AND_EXIT, url, timeout=WAIT_S)
    wait("its transaction ends", lambda: not activity(cluster), 20)


def test_a_hundred_writers_of_fastapi_outlive_the_leader(url, cluster, connect, tmp_path):
    def deposit():
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=WAIT_S)) as client:
            client.request("POST", "/")
            return json.load(client.getresponse())

    port = free_port()
    leader = cluster.leader()
    command = [sys.executable, "-m", "uvicorn", "fastapi_site:app", "--port", str(port)]
    with serving(command, tmp_path / "log", "127.0.0.1", port, env=os.environ | {"FERROLITE_URL": url}), ThreadPoolExecutor(100) as clients:
        assert sorted(clients.map(lambda _: deposit(), range(100))) == list(range(1, 101))
        responses = [clients.submit(deposit) for _ in range(100)]
        responses[0].result()
        leader.kill()
        balances = [it.result() for it in responses if it.result()] + [deposit()]
    [(stored,)] = connect().execute("SELECT balance FROM accounts")
    assert sorted(balances) == list(range(101, stored + 1))
