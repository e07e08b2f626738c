"""The driver for SQLAlchemy's asyncio extension, which calls it from greenlets that can await.

Each connection has a thread of its own. In a shared pool, those that wait for the write lock could leave no thread for its holder.
"""
import asyncio
import atexit
import contextvars
import functools
import importlib
import inspect
import itertools
import os
import queue
import threading
import time
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from concurrent import futures
from typing import Any, Self, TypeVar

from sqlalchemy.util import await_only

import ferrolite
from ferrolite._attempts import Call

T = TypeVar("T")

INTERRUPT_INTERVAL_S = 0.25
EXIT_WAIT_S = 2


class Worker:
    """A thread that runs jobs in their order, and closes its connection at the end."""

    def __init__(self) -> None:
        self.driver: ferrolite.Connection | None = None
        self.is_stopping = False
        self.start()
        WORKERS.add(self)

    def start(self) -> None:
        self.pid = os.getpid()
        self.jobs: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self.thread = threading.Thread(target=self.run, name="ferrolite-connection", daemon=True)
        self.thread.start()

    def run(self) -> None:
        while job := self.jobs.get():
            job()
            del job  # An idle thread must not keep a result, or an abandoned connection, alive.
        if self.driver:
            self.driver.close()

    async def call(self, work: Callable[[], T]) -> T:
        """The work is done even if the caller is cancelled, because it may be a rollback. But it then sends no statement."""
        def job() -> None:
            try:
                outcome.set_result(self.driver._session.perform(call, work) if self.driver else work())
            except BaseException as error:  # noqa: BLE001
                outcome.set_exception(error)

        def interrupt() -> None:
            # Most statements end by themselves. And a cancellation that overtakes a request for the write lock leaves it taken for seconds.
            # It is repeated, because the statement may not have arrived yet.
            while futures.wait([outcome], INTERRUPT_INTERVAL_S).not_done:
                call.interrupt()

        if self.is_stopping:
            raise ferrolite.ProgrammingError("Cannot operate on a closed database.")
        # No thread survives a fork.
        if self.pid != os.getpid():
            self.start()
        outcome: futures.Future[T] = futures.Future()
        outcome.set_running_or_notify_cancel()
        waiter = asyncio.wrap_future(outcome)
        call = Call(waiter.cancelled)
        # The driver reports to the `transact` of the caller's context.
        self.jobs.put(functools.partial(contextvars.copy_context().run, job))
        try:
            return await waiter
        except asyncio.CancelledError:
            if self.driver:
                self.jobs.put(self.driver._session.after_cancellation)
                threading.Thread(target=interrupt, name="ferrolite-interrupt", daemon=True).start()
            raise

    def stop(self) -> None:
        """Never blocks, so the garbage collector and a cancelled task may call it."""
        self.is_stopping = True
        self.jobs.put(None)


WORKERS: weakref.WeakSet[Worker] = weakref.WeakSet()


@atexit.register
def stop_workers() -> None:
    """Gives open transactions a moment to roll back, or their write lock would outlast the process."""
    workers = [worker for worker in WORKERS if worker.pid == os.getpid()]
    deadline = time.monotonic() + EXIT_WAIT_S
    for worker in workers:
        worker.stop()
    for worker in workers:
        worker.thread.join(deadline - time.monotonic())


class AsyncConnection:
    """It has the methods and attributes of `ferrolite.Connection`, but the event loop goes on while it waits."""

    def __init__(self, connect: Callable[[], ferrolite.Connection]) -> None:
        self._worker = Worker()
        weakref.finalize(self, self._worker.stop)
        try:
            # Connecting sends nothing, but it may load certificates.
            self._driver = self._worker.driver = self._call(connect)
        except BaseException:
            self.terminate()
            raise

    @property
    def driver_connection(self) -> "Awaited":
        return Awaited(self._worker, self._driver, self)

    def run_async(self, work: Callable[["Awaited"], Awaitable[T]]) -> T:
        async def outside_of_greenlet() -> T:
            return await work(self.driver_connection)

        return await_only(outside_of_greenlet())

    def _call(self, work: Callable[..., T], *arguments: Any) -> T:
        return await_only(self._worker.call(functools.partial(work, *arguments)))

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._driver, name)
        return functools.partial(self._call, value) if inspect.ismethod(value) else value

    def __setattr__(self, name: str, value: Any) -> None:
        if name.startswith("_"):
            super().__setattr__(name, value)
        else:
            # A change of `isolation_level` or `autocommit` may commit.
            self._call(setattr, self._driver, name, value)

    def cursor(self, *, stream: bool = False) -> "AsyncCursor":
        return AsyncCursor(self, self._driver.cursor(stream=stream))

    def execute(self, *arguments: Any) -> "AsyncCursor":
        return self.cursor().execute(*arguments)

    def close(self) -> None:
        try:
            if not self._worker.is_stopping:
                self._call(self._driver.close)
        finally:
            self.terminate()

    def terminate(self) -> None:
        self._worker.stop()


class Awaited:
    """A connection or cursor of the driver whose methods are coroutines. Within `run_sync`, a connection acts as its `adapter`."""

    def __init__(self, worker: Worker, target: object, adapter: AsyncConnection | None = None) -> None:
        vars(self).update(_worker=worker, _target=target, _adapter=adapter)

    def _is_synchronous(self) -> bool:
        return bool(self._adapter) and type(importlib.import_module("greenlet").getcurrent()).__module__.startswith("sqlalchemy.")

    def __getattr__(self, name: str) -> Any:
        if self._is_synchronous():
            return getattr(self._adapter, name)
        value = getattr(self._target, name)
        return functools.partial(self._call, value) if inspect.ismethod(value) else value

    def __setattr__(self, name: str, value: Any) -> None:
        # These two may commit, for which only the adapter can wait.
        setattr(self._adapter if name in ("isolation_level", "autocommit") else self._target, name, value)

    async def __aiter__(self) -> AsyncIterator[Any]:
        while rows := await self.fetchmany(256):
            for row in rows:
                yield row

    async def _call(self, method: Callable[..., object], *arguments: Any, **options: Any) -> Any:
        if method.__name__ == "interrupt":
            return method()  # The worker is busy with the statement.
        result = await self._worker.call(functools.partial(method, *arguments, **options))
        return Awaited(self._worker, result) if isinstance(result, ferrolite.Cursor) else result


class AsyncCursor:
    """Unless it streams, it fetches all rows at once, because SQLAlchemy may read them where it cannot await."""

    def __init__(self, connection: AsyncConnection, cursor: ferrolite.Cursor) -> None:
        self.connection = connection
        self._cursor = cursor
        self._rows: Iterator[Any] = iter(())

    def __getattr__(self, name: str) -> Any:
        if name not in ("arraysize", "description", "lastrowid", "rowcount", "_keep_rows", "_include_reads"):
            raise AttributeError(name)
        return getattr(self._cursor, name)

    def execute(self, *arguments: Any) -> Self:
        return self._run(self._cursor.execute, *arguments)

    def executemany(self, *arguments: Any) -> Self:
        return self._run(self._cursor.executemany, *arguments)

    def _run(self, method: Callable[..., object], *arguments: Any) -> Self:
        def work() -> list[Any]:
            method(*arguments)
            return [] if self._cursor.stream else self._cursor.fetchall()

        self._rows = iter(self.connection._call(work))
        return self

    def fetchone(self) -> Any:
        return next(iter(self.fetchmany(1)), None)

    def fetchmany(self, size: int | None = None) -> list[Any]:
        size = self.arraysize if size is None else size
        return self.connection._call(self._cursor.fetchmany, size) if self._cursor.stream else list(itertools.islice(self._rows, size))

    def fetchall(self) -> list[Any]:
        return self.connection._call(self._cursor.fetchall) if self._cursor.stream else list(self._rows)

    def close(self) -> None:
        self._rows = iter(())
        self._cursor.close()

    async def _async_soft_close(self) -> None:
        """SQLAlchemy calls this for cursors whose `close` must await. This one's does not."""
