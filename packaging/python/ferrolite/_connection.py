"""Connections and cursors, which behave as those of `sqlite3` do."""
import base64
import collections
import itertools
import os
import sqlite3
import ssl
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Self

from . import _nodes
from ._readers import ReaderSession
from ._session import NO_ROWS, Json, Session
from ._statements import (
    BEGIN,
    CREATE_TEMP,
    READS,
    WRITES,
    Converter,
    Parameters,
    column,
    convert,
    may_store,
    split,
    statement,
    verb,
    wanted_foreign_keys,
)

Path = str | os.PathLike[str]
RowFactory = Callable[["Cursor", tuple[Any, ...]], Any]

LEGACY_TRANSACTION_CONTROL = -1
LEVELS = ("linearizable", "strong", "weak", "none", "auto")
ISOLATION_LEVELS = ("", "DEFERRED", "IMMEDIATE", "EXCLUSIVE", "CONCURRENT")
LIMITS = {sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER: 32766, sqlite3.SQLITE_LIMIT_COLUMN: 2000, sqlite3.SQLITE_LIMIT_COMPOUND_SELECT: 500}
# One request of `executemany`. Its results must be small enough to be stored with its idempotency key.
BATCH_STATEMENTS_MAX = 500
BATCH_BYTES = 512 * 1024


class ForWrites(str):
    """An isolation level that a library has chosen for the application. It does not apply to a transaction that begins with a read."""


class Connection:
    """A connection to a cluster. It sends nothing before its first statement.

    `nodes` are URLs, as a list or with commas between them. `timeout` is for how many seconds a request is repeated after a failure; it does not
    limit a statement. `level` is the consistency of reads outside of a transaction. Any thread may use it.
    `check_same_thread` and `cached_statements` have no effect.
    """

    # An attribute of `sqlite3` that is missing here must not be set without effect.
    __slots__ = (
        "__weakref__", "_autocommit", "_detect_types", "_is_closed", "_isolation_level", "_session", "_total_changes", "_trace_callback",
        "row_factory", "text_factory",
    )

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
        self._detect_types, self._is_closed = detect_types, False
        self._total_changes = 0
        self._trace_callback: Callable[[str], object] | None = None
        self._autocommit = LEGACY_TRANSACTION_CONTROL
        self.autocommit = autocommit
        self.isolation_level = isolation_level
        self.text_factory: Converter = str
        self.row_factory: RowFactory | None = None

    @property
    def autocommit(self) -> int:
        """With True, only your own BEGIN begins a transaction; with False, every statement does. Otherwise `isolation_level` decides."""
        return self._autocommit

    @autocommit.setter
    def autocommit(self, mode: int) -> None:
        if not isinstance(mode, bool) and mode != LEGACY_TRANSACTION_CONTROL:
            raise ValueError("autocommit must be True, False, or LEGACY_TRANSACTION_CONTROL")
        if mode is True:
            self._end("COMMIT")
        elif mode is False and not self.in_transaction:
            self._trace("BEGIN")
        self._autocommit = mode

    @property
    def isolation_level(self) -> str | None:
        """How a transaction begins before an INSERT, UPDATE, DELETE, REPLACE or CREATE TEMP. With None, only your own BEGIN begins one."""
        return self._isolation_level

    @isolation_level.setter
    def isolation_level(self, level: str | None) -> None:
        if level is None:
            if self._autocommit == LEGACY_TRANSACTION_CONTROL:
                self.commit()
        elif not isinstance(level, str):
            raise TypeError("isolation_level must be str or None")
        elif str.upper(level) not in ISOLATION_LEVELS:
            raise ValueError("isolation_level string must be '', 'DEFERRED', 'IMMEDIATE', or 'EXCLUSIVE', or Ferrolite's 'CONCURRENT'")
        self._isolation_level = level if level is None or isinstance(level, ForWrites) else str.upper(level)

    @property
    def in_transaction(self) -> bool:
        """With `autocommit=False` there always is one, although a node learns of it only with its first statement."""
        return self._session.in_transaction or (self._autocommit is False and not self._is_closed)

    @property
    def total_changes(self) -> int:
        """The sum of all values of `rowcount`. Nodes do not report the rows of triggers and scripts."""
        return self._total_changes

    def set_trace_callback(self, trace_callback: Callable[[str], object] | None) -> None:
        """The callback gets each statement before it is sent, without its parameters."""
        self._open_session()
        self._trace_callback = trace_callback

    def cursor(self, factory: "Callable[[Connection], Cursor] | None" = None, *, stream: bool = False) -> "Cursor":
        """With `stream`, the rows of a query wait in a temporary file even if they would fit into one response."""
        self._open_session()
        cursor = (factory or Cursor)(self)
        cursor.stream = stream
        return cursor

    def execute(self, sql: str, parameters: Parameters = (), /) -> "Cursor":
        return self.cursor().execute(sql, parameters)

    def executemany(self, sql: str, parameters: Iterable[Parameters], /) -> "Cursor":
        return self.cursor().executemany(sql, parameters)

    def executescript(self, script: str, /) -> "Cursor":
        return self.cursor().executescript(script)

    def commit(self) -> None:
        self._end_unless_autocommit("COMMIT")

    def rollback(self) -> None:
        self._end_unless_autocommit("ROLLBACK")

    def close(self) -> None:
        try:
            if self.in_transaction:
                self._trace("ROLLBACK")
        finally:
            self._is_closed = True
            self._session.close()

    def getlimit(self, category: int, /) -> int:
        if category not in LIMITS:
            raise sqlite3.ProgrammingError("only the limits of variables, columns and compound selects are known")
        return LIMITS[category]

    def server_version(self) -> tuple[int, ...]:
        """The version of the cluster's SQLite."""
        session = self._open_session()
        if not session.cluster.sqlite_version:
            apart = Session(session.cluster, session.headers, "none", session.timeout)
            [(text,)] = apart.run("SELECT", [statement("SELECT sqlite_version()")])[0]["rows"]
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

    def _trace(self, sql: str) -> None:
        if self._trace_callback:
            self._trace_callback(sql)

    def _end(self, how: str) -> None:
        session = self._open_session()
        if self.in_transaction:
            self._trace(how)
        (session.commit if how == "COMMIT" else session.rollback)()

    def _end_unless_autocommit(self, how: str) -> None:
        if self._autocommit is not True:
            self._end(how)
        if self._autocommit is False:
            self._trace("BEGIN")

    def _open_session(self) -> ReaderSession:
        if self._is_closed:
            raise sqlite3.ProgrammingError("Cannot operate on a closed database.")
        return self._session


class Cursor:
    # This thread is running the converters, which must not use the cursor.
    _converting_thread: int | None = None
    _keeps_rows = _includes_reads = False

    def __init__(self, connection: Connection, /) -> None:
        if not hasattr(connection, "_open_session"):
            raise TypeError(f"a cursor needs a ferrolite.Connection, not {type(connection).__name__}")
        self._is_closed = False
        self._check_usable()
        self.connection, self.row_factory = connection, connection.row_factory
        self.arraysize, self.stream, self.rowcount = 1, False, -1
        self.lastrowid: int | None = None
        self.description: tuple[tuple[str, None, None, None, None, None, None], ...] | None = None
        self._rows: Iterator[list[Any]] = iter(())
        self._converters: list[Converter | None] = []

    def execute(self, sql: str, parameters: Parameters = (), /) -> Self:
        session, does = self._reset(), verb(sql)
        if "\0" in sql:
            raise sqlite3.ProgrammingError("the query contains a null character")
        if self.connection.autocommit == LEGACY_TRANSACTION_CONTROL and session.is_in_way_of(does, sql):
            with session.out_of_way(does):
                return self.execute(sql, parameters)
        result = NO_ROWS
        if does == "BEGIN" and (session.reads or BEGIN.fullmatch(sql)):
            self.connection._trace(sql)
            if self.connection.autocommit is False and session.in_transaction and "IMMEDIATE" in sql.upper():
                session.take_write_lock()
            else:
                session.begin(sql)
        elif does in ("COMMIT", "ROLLBACK"):
            if not (self.connection.in_transaction or session.failure):
                raise sqlite3.OperationalError(f"cannot {does.lower()} - no transaction is active")
            self.connection._end(does)
        elif does:
            encoded = statement(sql, parameters)
            self._begin_for(does, sql)
            self.connection._trace(sql)
            if does not in READS and does not in ("PRAGMA", "EXPLAIN"):
                [result] = session.run(does, [encoded])
            elif (self.stream and does in READS) or not (result := session.read(does, encoded)):
                spool = session.stream(encoded)
                self._describe(spool.columns)
                self._rows = Streamed(spool.rows())
                return self
        if does in WRITES:
            self._count(result["affected_row_count"])
        if result["last_insert_rowid"] is not None:
            self.lastrowid = int(result["last_insert_rowid"])
        self._describe(result["cols"])
        self._rows = iter(result["rows"])
        return self

    def executemany(self, sql: str, parameters: Iterable[Parameters], /) -> Self:
        session, does = self._reset(), verb(sql)
        if does not in WRITES:
            raise sqlite3.ProgrammingError("executemany() can only execute DML statements.")
        self._begin_for(does)
        self.connection._trace(sql)
        count = 0
        rows: list[list[Any]] = []
        # Outside of a transaction, the rows of a whole batch could be too large for a retry to get them.
        count_max = 1 if self._keeps_rows and not session.in_transaction else BATCH_STATEMENTS_MAX
        for number, batch in enumerate(batches((statement(sql, it) for it in parameters), count_max)):
            results = session.run(does, batch, continues=number > 0)
            count += sum(result["affected_row_count"] for result in results)
            if self._keeps_rows:
                self._describe(results[0]["cols"])
                rows += (row for result in results for row in result["rows"])
        self._count(count)
        self._rows = iter(rows)
        return self

    def _keep_rows(self) -> None:
        """From now on, `executemany` has the rows of RETURNING, in the order of the parameters. `sqlite3` discards them."""
        self._keeps_rows = True

    def _include_reads(self) -> None:
        """From now on, a query begins a transaction wherever a write would."""
        self._includes_reads = True

    def executescript(self, script: str, /) -> Self:
        """With `autocommit` set, the script is a part of the open transaction. Otherwise, or if it cannot run in one, that is committed first."""
        session = self._reset()
        connection = self.connection
        if "\0" in script:
            raise ValueError("embedded null character")
        with session.lock:
            if verb(script) != "COMMIT":
                session.failure = None
            if connection.in_transaction and connection.autocommit != LEGACY_TRANSACTION_CONTROL:
                script = self._run_in_transaction(list(split(script)))
            else:
                connection._end("COMMIT")
            self._run_script(script)
        return self

    def _run_in_transaction(self, statements: list[str]) -> str:
        """Returns the rest of the script, which follows the end of the transaction. A COMMIT is sent alone, so that a failover resolves it."""
        verbs = list(map(verb, statements))
        end = next((at for at, does in enumerate(verbs) if does in ("COMMIT", "ROLLBACK")), len(verbs))
        if {"BEGIN", "VACUUM"} & set(verbs[:end]) or any(map(self._switches_foreign_keys, statements[:end])):
            self.connection._end("COMMIT")
            return "".join(statements)
        stores = any(map(may_store, statements))
        if stores and end:
            self._begin_for(verbs[0])
        try:
            self._run_script("".join(statements[:end]))
        finally:
            if stores:
                self.connection._session.warn_unless_ended()
        if end < len(verbs):
            self.connection._end(verbs[end])
        return "".join(statements[end + 1:])

    def _switches_foreign_keys(self, sql: str) -> bool:
        """A transaction would ignore the switch, so that a DROP TABLE would cascade, or later writes would go unchecked."""
        if (wanted := wanted_foreign_keys(sql)) is None:
            return False
        [result] = self.connection._session.run("SELECT", [statement("PRAGMA foreign_keys")])
        return bool(result["rows"] != [[wanted]])

    def _run_script(self, script: str) -> None:
        if self.connection._trace_callback:
            for sql in filter(verb, split(script)):
                self.connection._trace(sql.strip())
        if script:
            self.connection._session.run_script(script)

    def fetchone(self) -> Any:
        rows = self._fetch(1)
        return rows[0] if rows else None

    def fetchmany(self, size: int | None = None) -> list[Any]:
        return self._fetch(self.arraysize if size is None else size)

    def fetchall(self) -> list[Any]:
        return self._fetch(None)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        self._open_session()
        if not (self.row_factory or self._converts()):
            return tuple(next(self._rows))
        for row in self._fetch(1):
            return row
        raise StopIteration

    def close(self) -> None:
        self._check_usable()
        self._rows = iter(())
        self._is_closed = True

    def setinputsizes(self, sizes: object, /) -> None:
        """Does nothing, as DB-API permits."""

    def setoutputsize(self, size: object, column: object = None, /) -> None:
        """Does nothing, as DB-API permits."""

    def _check_usable(self) -> None:
        if not hasattr(self, "_is_closed"):
            raise sqlite3.ProgrammingError("Base Cursor.__init__ not called.")
        if self._converting_thread and self._converting_thread == threading.get_ident():
            raise sqlite3.ProgrammingError("Recursive use of cursors not allowed.")

    def _count(self, changes: int) -> None:
        self.rowcount = changes
        self.connection._total_changes += changes

    def _open_session(self) -> ReaderSession:
        self._check_usable()
        if self._is_closed:
            raise sqlite3.ProgrammingError("Cannot operate on a closed cursor.")
        return self.connection._open_session()

    def _reset(self) -> ReaderSession:
        self._rows, self.description, self.rowcount = iter(()), None, -1
        return self._open_session()

    def _begin_for(self, does: str, sql: str = "") -> None:
        connection = self.connection
        if connection.autocommit == LEGACY_TRANSACTION_CONTROL:
            # Outside of a transaction, a temporary table would be gone at once.
            begins = (does in WRITES or does == CREATE_TEMP or (does in READS and self._includes_reads)) and connection.isolation_level is not None
        else:
            begins = not connection.autocommit
        if begins:
            level = connection.isolation_level
            # As in `sqlite3`, a level takes no lock for a query unless the application has set `autocommit`.
            is_for_writes = isinstance(level, ForWrites) or (does in READS and connection.autocommit is not False and level != "CONCURRENT")
            if not level or (is_for_writes and does not in WRITES):
                # Under the mode `exclusive`, a plain BEGIN would take the write lock. READONLY does not forbid later writes.
                level = "READONLY" if does in {*READS, "PRAGMA", "EXPLAIN", "SAVEPOINT"} else ""
            with connection._session.lock:
                if not connection.in_transaction:
                    connection._trace(f"BEGIN {level}")
                if connection._session.in_transaction:
                    return
                if does in READS:
                    connection._session.begin_reader(f"BEGIN {level}", "" if connection.autocommit is False else sql)
                else:
                    connection._session.begin(f"BEGIN {level}")

    def _describe(self, columns: list[Json]) -> None:
        described = [column(it, self.connection._detect_types) for it in columns]
        self.description = tuple((name, None, None, None, None, None, None) for name, _ in described) or None
        self._converters = [converter for _, converter in described]

    def _converts(self) -> bool:
        return any(self._converters) or self.connection.text_factory is not str

    def _fetch(self, count: int | None) -> list[Any]:
        """Converters run only now, so that their errors are not taken for the failure of a write."""
        self._open_session()
        rows: Iterable[list[Any]] = itertools.islice(self._rows, count)
        if self._converts():
            rows = list(rows)
            try:
                self._converting_thread = threading.get_ident()
                convert(rows, self._converters, self.connection.text_factory)
            finally:
                self._converting_thread = None
        return [self.row_factory(self, tuple(row)) for row in rows] if self.row_factory else list(map(tuple, rows))


class Streamed:
    """Unlike a generator, it repeats its error, so that a part of a result is never taken for the whole."""

    def __init__(self, groups: Iterator[list[Json]]) -> None:
        self.groups = groups
        self.ready: collections.deque[list[Any]] = collections.deque()
        self.is_broken = False

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> list[Any]:
        while not self.ready:
            if self.is_broken:
                raise sqlite3.OperationalError("the rest of the rows is lost")
            self.is_broken = True
            group = next(self.groups, None)
            self.ready.extend(group or [])
            self.is_broken = False
            if group is None:
                raise StopIteration
        return self.ready.popleft()


class Row(tuple[Any, ...]):
    """A `row_factory` whose rows can also be indexed by the name of a column. `sqlite3.Row` takes only the cursors of its own module."""

    _names: list[str]

    def __new__(cls, cursor: Cursor, values: tuple[Any, ...]) -> Self:
        row = super().__new__(cls, values)
        row._names = [it[0] for it in cursor.description or ()]
        return row

    def keys(self) -> list[str]:
        return list(self._names)

    def __eq__(self, other: object) -> bool:
        return False if isinstance(other, Row) and self._names != other._names else super().__eq__(other)

    __ne__ = object.__ne__
    __hash__ = tuple.__hash__

    def __getitem__(self, key: Any) -> Any:
        if isinstance(key, slice) or hasattr(key, "__index__"):
            return super().__getitem__(key)
        # SQLite ignores the case of ASCII only, so "é" and "É" may be two columns.
        for fold in (lambda name: name.encode().lower(), str.lower):
            for name, value in zip(self._names, self, strict=True):
                if isinstance(key, str) and fold(name) == fold(key):
                    return value
        raise IndexError(f"No item with that key: {key!r}")


def batches(statements: Iterable[str], count_max: int) -> Iterator[list[str]]:
    batch: list[str] = []
    size = 0
    for encoded in statements:
        batch.append(encoded)
        size += len(encoded)
        if len(batch) == count_max or size >= BATCH_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch
