"""The dialect. A transaction begins with its first query, and takes the write lock at its first write, savepoint or `with_for_update()`.

The driver keeps the transaction control of `sqlite3`, on which AUTOCOMMIT, PRAGMAs, migrations and SQLAlchemy's recipes for SQLite rely.
"""
import functools
from collections.abc import Callable
from typing import Any

from sqlalchemy import (
    BindParameter,
    String,
    TypeDecorator,
    exc,
    pool,
    type_coerce,
    util,
)
from sqlalchemy.dialects.sqlite.base import SQLiteCompiler, SQLiteExecutionContext
from sqlalchemy.dialects.sqlite.pysqlite import SQLiteDialect_pysqlite
from sqlalchemy.engine import URL, Connection
from sqlalchemy.engine.interfaces import ExecuteStyle

import ferrolite
from ferrolite._asyncio import AsyncConnection
from ferrolite._control import ForWrites
from ferrolite._regexp import checked, for_server
from ferrolite._session import warn_of_script

OPTIONS: dict[str, Callable[[str], object]] = {
    "timeout": float, "level": str, "isolation_level": str, "detect_types": int, "ca_file": str, "cert_file": str, "key_file": str,
    "user": str, "password": str, "foreign_keys": util.asbool, "lock_timeout": float,
}
READ_COMMITTED = "READ COMMITTED"


class WithoutReads(ForWrites):
    """As with `sqlite3`, the queries before the first write stay outside of the transaction."""


def in_driver(connection: Connection, work: Callable[[ferrolite.Connection], None]) -> None:
    """SQLAlchemy does not expect a statement here, but it must wrap an error, and discard the connection after a cancellation."""
    try:
        driver: Any = connection.connection.dbapi_connection
        if isinstance(driver, AsyncConnection):
            driver._call(work, driver._driver)
        else:
            work(driver)
    except BaseException as error:  # noqa: BLE001
        connection._handle_dbapi_exception(error, None, None, None, None)


def prepare_to_write(driver: ferrolite.Connection, *, is_savepoint: bool = False) -> None:
    level, session = driver.isolation_level, driver._open_session()
    if level is None or driver.autocommit is True:
        return
    if not session.in_transaction:
        driver.execute(f"BEGIN {level}")
    elif (level == "IMMEDIATE" or session.reads) and not session.has_own_mode:
        (session.prepare_savepoint if is_savepoint else session.take_write_lock)()


class Pattern(TypeDecorator[str]):
    """On SQLite, SQLAlchemy searches with Python's `re`. A compiled statement is used again with other patterns, so the type rewrites them."""

    impl = String
    cache_ok = True

    def process_bind_param(self, value: str | None, dialect: Any) -> str | None:
        return value and for_server(value)


class Compiler(SQLiteCompiler):
    locks_rows = False

    def visit_regexp_match_op_binary(self, binary: Any, operator: Any, **kw: Any) -> str:
        text, pattern = self.process(binary.left, **kw), binary.right
        # A parameter with a name may also stand elsewhere, where it must keep its value.
        if isinstance(pattern, BindParameter) and pattern.unique and not isinstance(pattern.type, TypeDecorator):
            return f"{text} REGEXP {self.process(type_coerce(pattern, Pattern()), **kw)}"
        return f"{text} REGEXP {checked(text, self.process(pattern, **kw))}"

    def visit_not_regexp_match_op_binary(self, binary: Any, operator: Any, **kw: Any) -> str:
        return f"(NOT {self.visit_regexp_match_op_binary(binary, operator, **kw)})"

    def for_update_clause(self, select: Any, **kw: Any) -> str:
        self.locks_rows = True
        return ""


class ExecutionContext(SQLiteExecutionContext):
    def create_cursor(self) -> Any:
        cursor = super().create_cursor()
        if not isinstance(self._dbapi_connection.isolation_level, WithoutReads):
            cursor._include_reads()
        return cursor

    def pre_exec(self) -> None:
        if getattr(self.compiled, "locks_rows", False):
            in_driver(self.root_connection, prepare_to_write)
        # SQLite promises no order for the rows of RETURNING, nor for new rowids. So without a sentinel column, only an INSERT for each row
        # pairs them with their parameters. SQLAlchemy would wait for each, while `executemany` sends many in one request.
        inserts = getattr(self.compiled, "_insertmanyvalues", None)
        if self.executemany and getattr(inserts, "sort_by_parameter_order", False) and not self._num_sentinel_cols:
            self.execute_style = ExecuteStyle.EXECUTEMANY
            self.cursor._keep_rows()

    def create_server_side_cursor(self) -> Any:
        return self._dbapi_connection.cursor(stream=True)


class Dialect(SQLiteDialect_pysqlite):
    driver = "ferrolite"
    supports_statement_cache = True
    supports_server_side_cursors = True
    statement_compiler = Compiler
    execution_ctx_cls = ExecutionContext
    # What follows BEGIN.
    transaction_mode: str = ForWrites("IMMEDIATE")

    @classmethod
    def import_dbapi(cls) -> Any:
        return ferrolite

    @classmethod
    def get_pool_class(cls, url: URL) -> type[pool.Pool]:
        return pool.QueuePool

    @classmethod
    def get_async_dialect_cls(cls, url: URL) -> type["AsyncDialect"]:
        return AsyncDialect

    def create_connect_args(self, url: URL) -> tuple[list[Any], dict[str, Any]]:
        # `normalized_query` fails in SQLAlchemy 2.0.0.
        query = {name: (values,) if isinstance(values, str) else values for name, values in url.query.items()}
        scheme = "https" if util.asbool(query.pop("tls", ["false"])[-1]) else "http"
        hosts = list(query.pop("host", ()))
        if url.host:
            host = f"[{url.host}]" if ":" in url.host else url.host
            hosts.insert(0, f"{host}:{url.port}" if url.port else host)
        if not hosts or url.database:
            raise exc.ArgumentError("The URL must have the form sqlite+ferrolite://HOST:PORT?host=HOST:PORT. A cluster has one database.")
        if unknown := query.keys() - OPTIONS.keys():
            raise exc.ArgumentError(f"The URL has the unknown option {min(unknown)}. It may have host, tls, {', '.join(OPTIONS)}.")
        options = {name: OPTIONS[name](values[-1]) for name, values in query.items()}
        options.setdefault("isolation_level", self.transaction_mode)
        return [[f"{scheme}://{host}" for host in hosts]], {"user": url.username, "password": url.password, **options}

    def connect(self, *arguments: Any, **options: Any) -> Any:
        # Only here, the options include `connect_args`.
        if str(options.get("isolation_level")).upper().replace("_", " ") == READ_COMMITTED:
            options["isolation_level"] = WithoutReads("IMMEDIATE")
        if options.get("isolation_level") is not None:
            self.transaction_mode = options["isolation_level"]
        return super().connect(*arguments, **options)

    def on_connect(self) -> Callable[[Any], None]:
        """The server has `regexp` and `floor`, which the base class would define here."""
        return lambda _: None

    def _get_server_version_info(self, connection: Any) -> tuple[int, ...]:
        version: tuple[int, ...] = connection.connection.server_version()
        return version

    def get_isolation_level_values(self, dbapi_connection: Any) -> Any:
        return ["SERIALIZABLE", READ_COMMITTED, "AUTOCOMMIT"]

    def get_isolation_level(self, dbapi_connection: Any) -> Any:
        return READ_COMMITTED if isinstance(dbapi_connection.isolation_level, WithoutReads) else "SERIALIZABLE"

    def set_isolation_level(self, dbapi_connection: Any, level: str) -> None:
        mode = self.transaction_mode
        serializable = ForWrites(mode) if isinstance(mode, WithoutReads) else mode
        dbapi_connection.isolation_level = {"SERIALIZABLE": serializable, READ_COMMITTED: WithoutReads(mode.upper()), "AUTOCOMMIT": None}[level]

    def detect_autocommit_setting(self, dbapi_connection: Any) -> bool:
        """With `skip_autocommit_rollback`, the transaction of `transact` must still be rolled back."""
        return dbapi_connection.isolation_level is None and not dbapi_connection.in_transaction

    def do_commit(self, dbapi_connection: Any) -> None:
        """A deferred constraint that fails leaves the transaction open. A session would return it to the pool, with the write lock."""
        try:
            dbapi_connection.commit()
        except ferrolite.Error:
            dbapi_connection.rollback()
            raise

    def do_rollback(self, dbapi_connection: Any) -> None:
        """The pool calls this in place of `close()`, so it gives the same warning."""
        session = dbapi_connection._session
        pid, had_script = session.pid, bool(session.script_warning)
        super().do_rollback(dbapi_connection)  # type: ignore[no-untyped-call]
        if had_script and not session.script_warning:
            warn_of_script(pid)

    def do_savepoint(self, connection: Connection, name: str) -> None:
        in_driver(connection, functools.partial(prepare_to_write, is_savepoint=True))
        connection.exec_driver_sql(f"SAVEPOINT {self.identifier_preparer.quote(name)}")


class AsyncDialect(Dialect):
    is_async = True
    has_terminate = True
    supports_statement_cache = True

    @classmethod
    def get_pool_class(cls, url: URL) -> type[pool.Pool]:
        return pool.AsyncAdaptedQueuePool

    def connect(self, *arguments: Any, **options: Any) -> Any:
        return AsyncConnection(functools.partial(super().connect, *arguments, **options))

    def get_driver_connection(self, connection: Any) -> Any:
        return connection.driver_connection

    def do_terminate(self, dbapi_connection: Any) -> None:
        dbapi_connection.terminate()
