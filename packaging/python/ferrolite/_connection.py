"""Connections, which behave as those of `sqlite3` do."""
import _sqlite3
import base64
import contextlib
import importlib
import os
import sqlite3
import ssl
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Self, TypeVar, overload

from . import _nodes
from ._changes import Changes
from ._control import LEGACY_TRANSACTION_CONTROL, Control, ForWrites
from ._copy import local_copy
from ._cursor import Cursor
from ._readers import ReaderSession
from ._statements import Converter, Parameters, statement

C = TypeVar("C")
Path = str | os.PathLike[str]
RowFactory = Callable[[Any, tuple[Any, ...]], Any]

LEVELS = ("linearizable", "strong", "weak", "none", "auto")
ISOLATION_LEVELS = ("", "DEFERRED", "IMMEDIATE", "EXCLUSIVE", "CONCURRENT")
LIMITS = {sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER: 32766, sqlite3.SQLITE_LIMIT_COLUMN: 2000, sqlite3.SQLITE_LIMIT_COMPOUND_SELECT: 500}


def checked_mode(mode: int) -> int:
    if not isinstance(mode, bool) and mode != LEGACY_TRANSACTION_CONTROL:
        raise ValueError("autocommit must be True, False, or LEGACY_TRANSACTION_CONTROL")
    return mode


def checked_level(level: str | None) -> str | None:
    if not isinstance(level, str | None):
        raise TypeError("isolation_level must be str or None")
    if level is not None and str.upper(level) not in ISOLATION_LEVELS:
        raise ValueError("isolation_level string must be '', 'DEFERRED', 'IMMEDIATE', or 'EXCLUSIVE', or Ferrolite's 'CONCURRENT'")
    return level if level is None or isinstance(level, ForWrites) else str.upper(level)


class Connection:
    """A connection to a cluster. It sends nothing before its first statement.

    `nodes` are URLs, as a list or with commas between them. `timeout` is for how many seconds a request is repeated after a failure; it does not
    limit a statement. `lock_timeout` is the `timeout` of `sqlite3`, the wait for the write lock. `level` is the consistency of reads outside of a
    transaction. Any thread may use it. `check_same_thread` and `cached_statements` have no effect.
    """

    # An attribute of `sqlite3` that is missing here must not be set without effect.
    __slots__ = ("__weakref__", "_changes", "_control", "_detect_types", "_is_closed", "_session", "row_factory", "text_factory")

    _session_class = ReaderSession

    Warning = sqlite3.Warning
    Error = sqlite3.Error
    InterfaceError = sqlite3.InterfaceError
    DatabaseError = sqlite3.DatabaseError
    DataError = sqlite3.DataError
    OperationalError = sqlite3.OperationalError
    IntegrityError = sqlite3.IntegrityError
    InternalError = sqlite3.InternalError
    ProgrammingError = sqlite3.ProgrammingError
    NotSupportedError = sqlite3.NotSupportedError

    def __init__(
        self,
        nodes: str | Sequence[str],
        *,
        user: str | None = None,
        password: str | None = None,
        timeout: float = 30,
        lock_timeout: float | None = None,
        foreign_keys: bool = True,
        level: str = "linearizable",
        isolation_level: str | None = "",
        autocommit: int = LEGACY_TRANSACTION_CONTROL,
        detect_types: int = 0,
        check_same_thread: bool = False,
        cached_statements: int = 0,
        ca_file: Path | None = None,
        cert_file: Path | None = None,
        key_file: Path | None = None,
        ssl_context: ssl.SSLContext | None = None,
    ) -> None:
        if level not in LEVELS:
            raise ValueError(f"level must be one of {', '.join(LEVELS)}")
        addresses, user_in_url, password_in_url = _nodes.parse(nodes)
        user, password = user or user_in_url, password or password_in_url or ""
        headers = f"Authorization: Bearer {base64.b64encode(f'{user}:{password}'.encode()).decode()}\r\n" if user else ""
        files = (os.fspath(path) if path else None for path in (ca_file, cert_file, key_file))
        # These levels ask for reads from the nearest replica.
        cluster = _nodes.cluster(addresses, ssl_context, *files, prefers_leader=level not in ("none", "auto"))
        self._session = self._session_class(cluster, headers, level, timeout)
        self._session.lock_timeout = lock_timeout
        self._control = Control(self._session, foreign_keys=foreign_keys)
        self._changes = Changes(self._control)
        self._detect_types, self._is_closed = detect_types, False
        self._control.isolation_level = checked_level(isolation_level)
        self._control.set_autocommit(checked_mode(autocommit))
        self.text_factory: Converter = str
        self.row_factory: RowFactory | None = None

    @property
    def autocommit(self) -> int:
        """With True, only your own BEGIN begins a transaction; with False, every statement does. Otherwise `isolation_level` decides."""
        return self._control.autocommit

    @autocommit.setter
    def autocommit(self, mode: int) -> None:
        self._open_session()
        self._control.set_autocommit(checked_mode(mode))

    @property
    def isolation_level(self) -> str | None:
        """How a transaction begins before an INSERT, UPDATE, DELETE or REPLACE. With None, only your own BEGIN begins one."""
        return self._control.isolation_level

    @isolation_level.setter
    def isolation_level(self, level: str | None) -> None:
        if level is None:
            self.commit()
        self._control.isolation_level = checked_level(level)

    @property
    def in_transaction(self) -> bool:
        return self._control.in_transaction

    @property
    def total_changes(self) -> int:
        self._open_session()
        return self._changes.total()

    def set_trace_callback(self, trace_callback: Callable[[str], object] | None) -> None:
        """The callback gets each statement before it is sent, without its parameters."""
        self._open_session()
        self._control.trace_callback = trace_callback

    def cursor(self, factory: "Callable[[Connection], Cursor] | None" = None, *, stream: bool = False) -> Cursor:
        """With `stream`, the rows of a query wait in a temporary file even if they would fit into one response."""
        self._open_session()
        cursor = (factory or Cursor)(self)
        cursor.stream = stream
        return cursor

    def execute(self, sql: str, parameters: Parameters = (), /) -> Cursor:
        return self.cursor().execute(sql, parameters)

    def executemany(self, sql: str, parameters: Iterable[Parameters], /) -> Cursor:
        return self.cursor().executemany(sql, parameters)

    def executescript(self, script: str, /) -> Cursor:
        return self.cursor().executescript(script)

    def commit(self) -> None:
        self._open_session()
        self._control.finish("COMMIT")

    def rollback(self) -> None:
        self._open_session()
        self._control.finish("ROLLBACK")

    def close(self) -> None:
        try:
            if self.in_transaction:
                self._control.trace("ROLLBACK")
        finally:
            self._is_closed, self._control.is_implicit = True, False
            self._session.close()

    def interrupt(self) -> None:
        """Ends the statement that another thread is running, and its transaction."""
        self._open_session()
        self._control.interrupt()

    def iterdump(self, **options: Any) -> Iterator[str]:
        """The SQL of the database, as the open transaction or one snapshot has it."""
        def lines() -> Iterator[str]:
            with contextlib.nullcontext(self) if self._session.in_transaction else self._snapshot() as source:
                yield from importlib.import_module("sqlite3.dump")._iterdump(source, **options)

        self._open_session()
        return lines()

    def backup(self, target: sqlite3.Connection, **options: Any) -> None:
        """Copies one snapshot of the database into a connection of `sqlite3`."""
        self._open_session()
        if not isinstance(target, _sqlite3.Connection):
            raise TypeError(f"the target of backup() must be a connection to a local file or to memory, not {type(target).__name__}")
        if options.get("name", "main") != "main":
            raise sqlite3.OperationalError(f"unknown database {options['name']}")
        with self._snapshot() as source, local_copy(source._session) as copy:
            copy.backup(target, **options)

    def serialize(self, *, name: str = "main") -> bytes:
        with contextlib.closing(_sqlite3.Connection(":memory:")) as copy:
            self.backup(copy, name=name)
            return copy.serialize()

    def getlimit(self, category: int, /) -> int:
        if category not in LIMITS:
            raise sqlite3.ProgrammingError("only the limits of variables, columns and compound selects are known")
        return LIMITS[category]

    def server_version(self) -> tuple[int, ...]:
        """The version of the cluster's SQLite."""
        session = self._open_session()
        if not session.cluster.sqlite_version:
            [(text,)] = session.apart("none").run("SELECT", [statement("SELECT sqlite_version()")])[0]["rows"]
            session.cluster.sqlite_version = tuple(map(int, text.split(".")))
        return session.cluster.sqlite_version

    def __enter__(self) -> Self:
        self._open_session()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is not None:
            return self.rollback()
        try:
            self.commit()
        except BaseException:
            self.rollback()
            raise

    def _end(self, how: str) -> None:
        self._open_session()
        self._control.end(how)

    def _snapshot(self) -> "contextlib.closing[Connection]":
        """Another connection, all of whose reads are in one transaction."""
        own = self._session
        other = Connection.__new__(Connection)
        other._session = ReaderSession(own.cluster, own.headers, own.level, own.timeout)
        other._control = Control(other._session, foreign_keys=True)
        other._changes = Changes(other._control)
        other._detect_types, other._is_closed, other.text_factory, other.row_factory = 0, False, self.text_factory, None
        other._session.begin_reader("BEGIN READONLY", "")
        return contextlib.closing(other)

    def _open_session(self) -> ReaderSession:
        if self._is_closed:
            raise sqlite3.ProgrammingError("Cannot operate on a closed database.")
        return self._session


@overload
def connect(nodes: str | Sequence[str], *, factory: Callable[..., C], **options: Any) -> C: ...
@overload
def connect(nodes: str | Sequence[str], **options: Any) -> Connection: ...
def connect(nodes: str | Sequence[str], *, factory: Callable[..., Any] = Connection, **options: Any) -> Any:
    """Takes the options of `Connection`. `factory` is a subclass of that."""
    return factory(nodes, **options)
