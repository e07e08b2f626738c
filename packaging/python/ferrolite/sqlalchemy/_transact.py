"""`transact` for sessions and connections. The asynchronous ones run the same code, in one of SQLAlchemy's greenlets."""
import asyncio
import contextlib
import functools
import inspect
import time
import weakref
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypeVar, overload

from sqlalchemy import Connection, Engine, event, exc, util
from sqlalchemy.orm import (
    Session,
    SessionTransactionOrigin,
    scoped_session,
    sessionmaker,
)

import ferrolite
from ferrolite._readers import only_reads
from ferrolite._retry import CURRENT, Attempt, note_stored
from ferrolite._statements import WRITES, verb
from ferrolite._transact import finished

from ._dialect import Dialect, in_driver

if TYPE_CHECKING:
    # This module needs greenlet, which is optional.
    from sqlalchemy.ext.asyncio import (
        AsyncConnection,
        AsyncEngine,
        AsyncSession,
        async_scoped_session,
        async_sessionmaker,
    )

T = TypeVar("T")
P = ParamSpec("P")
S = TypeVar("S", bound=Session)
A = TypeVar("A", bound="AsyncSession")

HAS_WRITTEN = "ferrolite_has_written"
# The transactions of connections that a statement has begun. SQLAlchemy records that only for sessions.
AUTOBEGUN: weakref.WeakSet[object] = weakref.WeakSet()


def autobegin(connection: Connection, begin: Callable[[Connection], None] = Connection._autobegin) -> None:
    begin(connection)
    if transaction := connection.get_transaction():
        AUTOBEGUN.add(transaction)


Connection._autobegin = autobegin  # type: ignore[method-assign, assignment]


@overload
def transact(target: S | sessionmaker[S] | scoped_session[S], function: Callable[Concatenate[S, P], T], /,
             *arguments: P.args, **options: P.kwargs) -> T: ...
@overload
def transact(target: Connection | Engine, function: Callable[Concatenate[Connection, P], T], /, *arguments: P.args, **options: P.kwargs) -> T: ...
@overload
def transact(target: "A | async_sessionmaker[A] | async_scoped_session[A]", function: Callable[Concatenate[A, P], Awaitable[T]], /,
             *arguments: P.args, **options: P.kwargs) -> Coroutine[Any, Any, T]: ...
@overload
def transact(target: "AsyncConnection | AsyncEngine", function: Callable[Concatenate["AsyncConnection", P], Awaitable[T]], /,
             *arguments: P.args, **options: P.kwargs) -> Coroutine[Any, Any, T]: ...
def transact(target: Any, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
    """Calls `function(session_or_connection, ...)` in a transaction, commits, and returns the result. Any exception rolls back.

    After a conflict or a failover the function runs again, unless something of it may have been committed. So it should have no other effects.
    After `begin()` it runs once, in a savepoint. The ids of new rows have gaps, and need not follow the order of commits.
    A sessionmaker or an engine lends a session or connection for the call. For an asynchronous target, await the result.
    """
    def call(it: Any) -> Any:
        return function(it, *arguments, **options)

    if isinstance(target, sessionmaker | Engine):
        with target.connect() if isinstance(target, Engine) else target() as lent:
            return transact(lent, call)
    if isinstance(target, scoped_session):
        return transact(target(), call)
    if isinstance(target, Session | Connection):
        return run(target, lambda: finished(call(target)), time.sleep)
    if any(kind.__module__.startswith("sqlalchemy.ext.asyncio") for kind in type(target).__mro__):
        return transact_async(target, call)
    raise TypeError(f"transact() needs a session, sessionmaker, connection or engine of SQLAlchemy, not {type(target).__name__}")


async def transact_async(target: Any, call: Callable[[Any], Any]) -> Any:
    from sqlalchemy.ext.asyncio import (
        AsyncEngine,
        async_scoped_session,
        async_sessionmaker,
    )

    def awaited() -> Any:
        if not inspect.isawaitable(result := call(target)):
            raise TypeError("transact() needs an async function for an asynchronous session or connection")
        return util.await_only(result)

    if isinstance(target, async_sessionmaker | AsyncEngine):
        async with target.connect() if isinstance(target, AsyncEngine) else target() as lent:
            return await transact_async(lent, call)
    if isinstance(target, async_scoped_session):
        return await transact_async(target(), call)
    return await target.run_sync(run, awaited, lambda seconds: util.await_only(asyncio.sleep(seconds)))


def run(target: Session | Connection, call: Callable[[], T], sleep: Callable[[float], object]) -> T:
    end_unless_explicit(target)
    if isinstance(target, Session) and isinstance(target.bind, Connection):
        end_unless_explicit(target.bind)
    if target.in_transaction():
        with beginning(target, None), target.begin_nested():
            return call()
    watch_other_databases()
    attempt = Attempt()
    info = dict(target.info)
    while True:
        if isinstance(target, Session):
            # The transaction can protect only values that it has read itself.
            target.expire_all()
        with attempt:
            try:
                with target.begin(), beginning(target, attempt):
                    result = call()
                    if isinstance(target, Session):
                        # This may be what takes a connection.
                        target.flush()
            except BaseException:
                target.rollback()
                raise
            # The function may have caught the loss, and rolled back.
            if not attempt.is_repeated(None):
                return result
        if isinstance(target, Session):
            target.info.clear()
            target.info.update(info)
        sleep(attempt.advance())


def connections_of(target: Session | Connection) -> set[Connection]:
    if isinstance(target, Connection):
        return {target}
    transaction = target.get_transaction()
    return {connection for connection, *_ in transaction._connections.values()} if transaction else set()


def has_begun(connection: Connection) -> bool:
    """Whether the database itself may have a transaction."""
    return connection.dialect.name != "sqlite" or bool(getattr(connection.connection.driver_connection, "in_transaction", True))


def end_unless_explicit(target: Session | Connection) -> None:
    """Nobody may think of committing a transaction that a statement has begun, such as the query for a request's user. So none is joined."""
    def is_reader(connection: Connection) -> bool:
        driver: Any = connection.connection.driver_connection
        if not isinstance(connection.dialect, Dialect):
            return not has_begun(connection)
        return not ((driver._session.held and driver._session.has_written) or (driver._session.lost and not driver._session.reads))

    if not (transaction := target.get_transaction()) or target.in_nested_transaction():
        return
    if transaction not in AUTOBEGUN and getattr(transaction, "origin", None) is not SessionTransactionOrigin.AUTOBEGIN:
        return
    has_changes = isinstance(target, Session) and (target.new or target.deleted or any(map(target.is_modified, target.dirty)))
    if has_changes or not transaction.is_active or not all(map(is_reader, connections_of(target))):
        raise exc.InvalidRequestError("there are uncommitted changes: call commit() or rollback() before transact(), or begin() before the changes")
    target.commit()


@contextlib.contextmanager
def beginning(target: Session | Connection, attempt: Attempt | None) -> Iterator[None]:
    """Begins on each connection that the target has or takes. Without `attempt`, the transaction is the application's."""
    def after_begin(_: Session, transaction: Any, connection: Connection) -> None:
        if transaction.nested:
            return
        _, own, commits, is_lent = transaction._connections[connection]
        if attempt and not is_lent and (not commits or own is not connection.get_transaction() or has_begun(connection)):
            # The session has joined a transaction of its connection, which this call cannot begin again.
            attempt.may_have_stored = True
        else:
            begin(connection, mode)

    mode = attempt.mode if attempt else None
    for connection in connections_of(target):
        begin(connection, mode)
    if isinstance(target, Connection):
        yield
        return
    event.listen(target, "after_begin", after_begin)
    try:
        yield
    finally:
        event.remove(target, "after_begin", after_begin)


def begin(connection: Connection, mode: str | None) -> None:
    def begin_in_driver(driver: ferrolite.Connection) -> None:
        if driver.autocommit is True:
            raise exc.InvalidRequestError("transact() cannot commit on a connection that has autocommit=True")
        if not driver._session.held:
            # This replaces the BEGIN of an event listener, which is not sent yet.
            driver._session.rollback()
            driver.execute(f"BEGIN {mode}")

    if isinstance(connection.dialect, Dialect):
        if mode:
            in_driver(connection, begin_in_driver)
    elif not has_begun(connection) and getattr(connection.connection.driver_connection, "autocommit", None) is not True:
        # `sqlite3` would leave the reads outside, and commit at the release of a savepoint.
        connection.exec_driver_sql("BEGIN IMMEDIATE")


@functools.cache
def watch_other_databases() -> None:
    """Ferrolite's driver reports what it may have stored. These listeners do that for all other engines."""
    @event.listens_for(Engine, "before_cursor_execute")
    def note_write(connection: Connection, _: object, sql: str, *__: object) -> None:
        if CURRENT.get() and not isinstance(connection.dialect, Dialect):
            does = verb(sql)
            if does in WRITES and not connection._is_autocommit_isolation():
                connection.info[HAS_WRITTEN] = True
            elif does not in ("BEGIN", "SAVEPOINT", "RELEASE") and not does.startswith("ROLLBACK") and not only_reads(does, sql):
                note_stored()

    @event.listens_for(Engine, "commit")
    def note_commit(connection: Connection) -> None:
        if CURRENT.get() and not connection.invalidated and connection.info.pop(HAS_WRITTEN, False):
            note_stored()
