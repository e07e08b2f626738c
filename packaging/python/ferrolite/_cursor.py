"""Cursors, which behave as those of `sqlite3` do."""
import _sqlite3
import collections
import functools
import itertools
import sqlite3
import threading
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, Self

from ._batches import in_batches, send_unsent
from ._changes import NOTED
from ._control import Control
from ._row import stand_in
from ._scripts import BATCH_STATEMENTS_MAX, run_script
from ._session import Json, Rowid
from ._spool import Spool
from ._statements import (
    WRITES,
    Converter,
    InvalidText,
    Parameters,
    column,
    convert,
    statement,
    verb,
)

if TYPE_CHECKING:
    from ._connection import Connection


class Cursor:
    # This thread is running the converters, which must not use the cursor.
    _converting_thread: int | None = None
    _keeps_rows = _includes_reads = False

    def __init__(self, connection: "Connection", /) -> None:
        if not hasattr(connection, "_open_session"):
            raise TypeError(f"a cursor needs a ferrolite.Connection, not {type(connection).__name__}")
        self._is_closed = False
        if self._converting_thread:
            self._check_usable()
        self.connection, self.row_factory = connection, connection.row_factory
        self.arraysize, self.stream, self.rowcount = 1, False, -1
        self._rowid: Rowid | None = None
        self.description: tuple[tuple[str, None, None, None, None, None, None], ...] | None = None
        self._rows: Iterator[list[Any]] = iter(())
        self._columns: list[tuple[str, Converter | None]] = []
        self._has_converters = False

    @property
    def lastrowid(self) -> int | None:
        return (self._rowid.value or self.connection._session.value_of(self._rowid)) if self._rowid else None

    def execute(self, sql: str, parameters: Parameters = (), /) -> Self:
        control, does = self._reset(), verb(sql)
        if "\0" in sql:
            raise sqlite3.ProgrammingError("the query contains a null character")
        if does in NOTED:
            self.connection._changes.note(sql)
        result, rowid = control.interruptibly(
            lambda: (control.execute(does, sql, parameters, streams=self.stream, includes_reads=self._includes_reads), control.session.rowid))
        if does:
            self._rowid = rowid
        if isinstance(result, Spool):
            self._describe(result.columns)
            self._rows = Streamed(result.rows())
            return self
        if does in WRITES:
            self.rowcount = result["affected_row_count"]
        self._describe(result["cols"])
        self._rows = iter(result["rows"])
        return self

    def executemany(self, sql: str, parameters: Iterable[Parameters], /) -> Self:
        control, does = self._reset(), verb(sql)
        session = control.session
        if does not in WRITES:
            raise sqlite3.ProgrammingError("executemany() can only execute DML statements.")
        self.connection._changes.note(sql)
        with session.lock:
            control.prepare()
            has_begun = control.begin_for(does, sql, includes_reads=self._includes_reads)
        control.trace(sql)
        counts: list[int] = []
        rows: list[list[Any]] = []
        interruptions = control.interruptions

        def send(batch: list[str]) -> None:
            if control.interruptions != interruptions:
                raise control.interrupted(does)
            work = functools.partial(session.run, does, batch, continues=bool(counts))
            results = control.interruptibly(functools.partial(control.run, does, sql, work, has_begun=has_begun and not counts))
            counts.append(sum(result["affected_row_count"] for result in results))
            if self._keeps_rows:
                self._describe(results[0]["cols"])
                rows.extend(row for result in results for row in result["rows"])

        # Outside of a transaction, the rows of a whole batch could be too large for a retry to get them.
        in_batches((statement(sql, it) for it in parameters), 1 if self._keeps_rows and not session.in_transaction else BATCH_STATEMENTS_MAX, send)
        self.rowcount = sum(counts)
        self._rows = iter(rows)
        return self

    def _keep_rows(self) -> None:
        """From now on, `executemany` has the rows of RETURNING, in the order of the parameters. `sqlite3` discards them."""
        self._keeps_rows = True

    def _include_reads(self) -> None:
        """From now on, a query begins a transaction wherever a write would."""
        self._includes_reads = True

    def executescript(self, script: str, /) -> Self:
        """With `autocommit` set, the script is a part of the open transaction. Otherwise that is committed first."""
        control = self._reset()
        if "\0" in script:
            raise ValueError("embedded null character")
        self.connection._changes.note(script)
        control.interruptibly(lambda: run_script(control, script))
        return self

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
        self._open_control()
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

    def _open_control(self) -> Control:
        self._check_usable()
        if self._is_closed:
            raise sqlite3.ProgrammingError("Cannot operate on a closed cursor.")
        self.connection._open_session()
        return self.connection._control

    def _reset(self) -> Control:
        send_unsent()
        self._rows, self.description, self.rowcount = iter(()), None, -1
        return self._open_control()

    def _describe(self, columns: list[Json]) -> None:
        detect_types = self.connection._detect_types
        self._columns = [column(it, detect_types) if detect_types else (it["name"], None) for it in columns]
        self.description = tuple([(name, None, None, None, None, None, None) for name, _ in self._columns]) or None
        self._has_converters = bool(detect_types) and any(converter for _, converter in self._columns)

    def _converts(self) -> bool:
        return self._has_converters or self.connection.text_factory is not str or InvalidText.has_occurred

    def _fetch(self, count: int | None) -> list[Any]:
        """Converters run only now, so that their errors are not taken for the failure of a write."""
        self._open_control()
        rows: Iterable[list[Any]] = itertools.islice(self._rows, count)
        if self._converts():
            rows = list(rows)
            try:
                self._converting_thread = threading.get_ident()
                convert(rows, self._columns, self.connection.text_factory)
            finally:
                self._converting_thread = None
        if not (factory := self.row_factory):
            return list(map(tuple, rows))
        is_of_sqlite3 = isinstance(factory, type) and issubclass(factory, _sqlite3.Row)
        cursor = stand_in(self.description) if is_of_sqlite3 and self.description else self
        return [factory(cursor, tuple(row)) for row in rows]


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
