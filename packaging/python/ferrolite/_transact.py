"""`transact` for the driver's connections."""
import inspect
import sqlite3
import time
from collections.abc import Callable
from typing import Concatenate, ParamSpec, TypeVar

from ._connection import Connection
from ._retry import Attempt, running

T = TypeVar("T")
P = ParamSpec("P")


def transact(connection: Connection, function: Callable[Concatenate[Connection, P], T], /, *arguments: P.args, **options: P.kwargs) -> T:
    """Calls `function(connection, ...)` in a transaction, commits, and returns the result. Any exception rolls back.

    After a conflict or a failover the function runs again, unless something of it may have been committed. So it should have no other effects.
    In an open transaction it runs once, in a savepoint. The ids of new rows have gaps, and need not follow the order of commits.
    """
    def call() -> T:
        return finished(function(connection, *arguments, **options))

    if connection._open_session().in_transaction:
        if connection.autocommit is False and not running():
            # Any read has begun one, and the caller would not expect that nothing is committed.
            raise sqlite3.ProgrammingError("with autocommit=False, call commit() or rollback() before transact()")
        return in_savepoint(connection, call)
    attempt = Attempt()
    while True:
        with attempt:
            connection.execute(f"BEGIN {attempt.mode}")
            try:
                result = call()
                connection._end("COMMIT")
            except BaseException:
                connection._end("ROLLBACK")
                raise
            # The function may have caught the loss, and rolled back.
            if not attempt.is_repeated(None):
                return result
        time.sleep(attempt.advance())


def in_savepoint(connection: Connection, call: Callable[[], T]) -> T:
    session = connection._session
    connection.execute("SAVEPOINT ferrolite_transact")
    try:
        return call()
    except BaseException:
        if session.held:
            connection.execute("ROLLBACK TO ferrolite_transact")
        raise
    finally:
        if session.held:
            connection.execute("RELEASE ferrolite_transact")


def finished(result: T) -> T:
    """The body of a coroutine or generator would run only after the commit."""
    if inspect.iscoroutine(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        if inspect.iscoroutine(result):
            result.close()
        raise TypeError("transact() needs a function that has done its work when it returns, not a coroutine or a generator")
    return result
