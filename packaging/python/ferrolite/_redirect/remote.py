"""The driver's connection and cursor, with the defaults and the guards of `sqlite3`."""
import contextlib
import functools
import importlib
import os
import re
import sqlite3
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NoReturn, Self, TypeVar

from .._connection import Connection
from .._control import LEGACY_TRANSACTION_CONTROL
from .._copy import query
from .._cursor import Cursor, Streamed
from .._errors import failure, unsupported
from .._journal import Journal
from .._pragmas import IS_ON, parse
from .._replay import ReplayingSession
from .._row import stand_in
from .._session import NO_ROWS
from .._statements import (
    TOKEN,
    WRITES,
    Parameters,
    begins_with_cte,
    split,
    tokens,
    unquoted,
    verb,
)
from .callbacks import Callbacks
from .equivalents import Plan
from .mirror import COMPILE_LIMITS, Mirror
from .progress import Progress

T = TypeVar("T")

TOTAL_CHANGES = rf"(?is)(total_changes\s*\(\s*\))|{TOKEN.pattern}"
FAILOVER_S = 30
# Those of the nodes, by their names without SQLITE_LIMIT_.
LIMITS = {getattr(sqlite3, f"SQLITE_LIMIT_{name}"): value for name, value in {
    "LENGTH": 16 << 20, "SQL_LENGTH": 33 << 20, "COLUMN": 2000, "EXPR_DEPTH": 1000, "COMPOUND_SELECT": 500, "VDBE_OP": 250_000_000, "FUNCTION_ARG": 127,
    "ATTACHED": 0, "LIKE_PATTERN_LENGTH": 5000, "VARIABLE_NUMBER": 32766, "TRIGGER_DEPTH": 1000, "WORKER_THREADS": 0,
}.items()}
# The options of `setconfig` that a PRAGMA sets too, and those that are fixed.
CONFIG_PRAGMAS = {"ENABLE_FKEY": "foreign_keys", "LEGACY_ALTER_TABLE": "legacy_alter_table"}
CONFIG_VALUES = dict.fromkeys(["ENABLE_TRIGGER", "ENABLE_VIEW", "DEFENSIVE", "DQS_DML", "DQS_DDL"], True) | dict.fromkeys(
    ["ENABLE_LOAD_EXTENSION", "ENABLE_FTS3_TOKENIZER", "WRITABLE_SCHEMA", "RESET_DATABASE"], False)
# These change no result, or only permit what then fails by itself.
HARMLESS_CONFIG = {"DEFENSIVE", "ENABLE_LOAD_EXTENSION", "ENABLE_QPSG", "NO_CKPT_ON_CLOSE", "TRIGGER_EQP", "WRITABLE_SCHEMA"}


class Session(ReplayingSession):
    """A program for a file expects no failover in any transaction, so each is sent again after one."""

    always_defers = True

    def begin(self, sql: str) -> None:
        with self.lock:
            super().begin(sql)
            self.journal = self.journal or Journal(sql, self.free)

    def begin_reader(self, sql: str, first: str) -> None:
        self.begin(sql)


class RemoteCursor(Cursor):
    connection: "Remote"
    # How often the connection had been interrupted when the statement began.
    interruptions = 0
    # The same, once its rows are known to need no conversion.
    plain_at = -1

    def execute(self, sql: str, parameters: Parameters = (), /) -> Self:
        remote = self.connection
        self.interruptions, self.plain_at = remote._control.interruptions, -1
        try:
            if type(sql) is str and remote.needs_no_care(sql) and (sql.startswith("SELECT ") or verb(sql) != "PRAGMA"):
                return Cursor.execute(self, sql, parameters)
            return self.execute_with_care(sql, parameters)
        except sqlite3.OperationalError as error:
            remote.callbacks.explain(error)
            raise

    def execute_with_care(self, sql: str, parameters: Parameters) -> Self:
        remote = self.connection
        self._reset()
        does = verb(checked_text(sql))
        plan = remote.admit(does, sql)
        if (answer := remote.answer(does, sql)) is not None:
            self._describe(answer["cols"])
            self._rows = iter(answer["rows"])
            return self
        remote.watched(does, sql, lambda: Cursor.execute(self, plan.sql, plan.bind(parameters)))
        if self.description and plan.sql != sql:
            self.description = tuple((plan.original(name), *[None] * 6) for name, *_ in self.description)  # type: ignore[misc]
        if does == "PRAGMA":
            self._rows = remote.as_for_file(*parse(sql), self._rows)
        return self

    def executemany(self, sql: str, parameters: Iterable[Parameters], /) -> Self:
        remote = self.connection
        self._reset()
        does = verb(checked_text(sql))
        with remote.callbacks.explaining():
            plan = remote.admit(does, sql)
            return remote.watched(does, sql, lambda: Cursor.executemany(self, plan.sql, parameters if plan.is_plain else map(plan.bind, parameters)))

    def executescript(self, script: str, /) -> Self:
        remote, control = self.connection, self._reset()
        with remote.callbacks.explaining():
            if "\0" in checked_text(script) or not (remote.is_guarded or remote.callbacks.may_concern(script) or "total_changes" in script.lower()):
                return super().executescript(script)
            if len(script.encode()) > remote.getlimit(sqlite3.SQLITE_LIMIT_SQL_LENGTH):
                raise sqlite3.DataError("query string is too large")
            # Each statement is judged by the schema that those before it have made.
            if control.is_legacy:
                remote.commit()
            for sql in map(str.strip, split(script)):
                if does := verb(sql):
                    plan = remote.admit(does, sql, is_in_script=True)
                    if remote.answer(does, sql) is None:
                        remote._changes.note(sql)
                        work = functools.partial(control.execute, does, plan.sql, is_in_script=True)
                        remote.watched(does, sql, functools.partial(control.interruptibly, work), is_in_script=True)
        return self

    def stand_in(self) -> sqlite3.Cursor:
        return stand_in(self.description)

    def next_row(self) -> Any:
        for row in self._fetch(1):
            if not (self._converts() or isinstance(self._rows, Streamed)):
                self.plain_at = self.interruptions
            return row
        raise StopIteration

    def close(self) -> None:
        super().close()
        self.plain_at = -1

    def _fetch(self, count: int | None) -> list[Any]:
        if self.interruptions != self.connection._control.interruptions:
            self.end_after_interrupt()
        return Cursor._fetch(self, count)

    def end_after_interrupt(self) -> None:
        """For SQLite, a query runs until its last row is fetched."""
        rest, self._rows = self._rows, iter(())
        if next(rest, None) is not None:
            raise failure("interrupted", "SQLITE_INTERRUPT")


def checked_text(sql: object) -> str:
    if not isinstance(sql, str):
        raise TypeError(f"argument 1 must be str, not {type(sql).__name__}")
    return sql


class Remote(Connection):
    _session_class = Session
    cursor_class = RemoteCursor

    def __init__(self, path: str, given: dict[str, Any], cluster: dict[str, Any], *, is_read_only: bool) -> None:
        """`given` has the arguments of `sqlite3.connect`."""
        self.path, self.is_read_only, self.is_guarded = path, is_read_only, is_read_only
        self.mirror: Mirror | None = None
        self.progress: Progress | None = None
        # What the program has set, which under `mode=ro` the nodes never learn.
        self.query_only = False
        self.shrinks = False
        timeout = max(float(given.get("timeout", 5)), 0)
        super().__init__(
            **cluster, timeout=max(timeout, FAILOVER_S), lock_timeout=timeout, foreign_keys=False, isolation_level=given.get("isolation_level", ""),
            autocommit=given.get("autocommit", LEGACY_TRANSACTION_CONTROL), detect_types=given.get("detect_types", 0),
        )
        self.callbacks = Callbacks(self._control)
        if is_read_only:
            self._control.pragmas.owed["query_only"] = "PRAGMA query_only = ON"

    def needs_no_care(self, sql: str) -> bool:
        return not self.is_guarded and self.callbacks.are_unused_by(sql) and "total_changes" not in sql.lower()

    def refuse(self, what: str) -> NoReturn:
        raise unsupported(f"{what} needs a local file, but {self.path} is in a Ferrolite cluster")

    def admit(self, does: str, sql: str, *, is_in_script: bool = False) -> Plan:
        """Raises if a guard forbids the statement. Returns its plan."""
        if self.mirror and does:
            if self.begins_transaction(does, sql, is_in_script=is_in_script):
                self.mirror.authorize_transaction("BEGIN")
            self.mirror.compile(sql, self._control, self.callbacks)
        plan = self.callbacks.plan(sql)
        return self.with_total_changes(does, plan) if "total_changes" in sql.lower() else plan

    def with_total_changes(self, does: str, plan: Plan) -> Plan:
        """A node's own `total_changes()` begins at 0 in each transaction."""
        if not (texts := [it[1] for it in re.finditer(TOTAL_CHANGES, plan.sql) if it[1]]):
            return plan
        if does == "CREATE" or does.startswith("CREATE "):
            raise unsupported("a definition cannot call total_changes(), because a Ferrolite cluster counts only the rows of one transaction")
        value = f"(0 + {self._changes.total()})"
        return plan._replace(sql=re.sub(TOTAL_CHANGES, lambda it: value if it[1] else it[0], plan.sql), replaced=((value, texts[0]), *plan.replaced))

    def begins_transaction(self, does: str, sql: str, *, is_in_script: bool) -> bool:
        is_automatic = self._control.is_legacy and self.isolation_level is not None and not (is_in_script or self.in_transaction)
        return is_automatic and does in WRITES and not begins_with_cte(sql)

    def answer(self, does: str, sql: str) -> Any:
        """The result of a statement that is not sent. Under `mode=ro`, no SQL may reach the switch with which the nodes refuse writes."""
        if self.is_read_only and does in ("CREATE", "DROP") and "EXISTS" in sql.upper():
            # SQLite permits these if they have nothing to do.
            self._control.prepare()
            writes = any(opcode == "Transaction" and p2 for _, opcode, _, p2, *_ in query(self._session, f"EXPLAIN {sql}"))
            return None if writes else NO_ROWS
        if not (self.is_read_only and does in ("PRAGMA", "EXPLAIN") and "query_only" in map(unquoted, tokens(sql))):
            return None
        if does == "EXPLAIN" or parse(sql)[0] != "query_only" or sum(bool(verb(it)) for it in split(sql)) > 1:
            raise failure("attempt to write a readonly database", "SQLITE_READONLY")
        if (value := parse(sql)[1]) is None:
            return NO_ROWS | {"cols": [{"name": "query_only", "decltype": None}], "rows": [[int(self.query_only)]]}
        self.query_only = bool(IS_ON.fullmatch(value))
        return NO_ROWS

    def as_for_file(self, pragma: str, value: str | None, rows: Iterator[list[Any]]) -> Iterator[list[Any]]:
        """A cache that has asked for `auto_vacuum` evicts until `page_count` falls, so then the free pages do not count."""
        if pragma == "database_list":
            return iter([[number, name, self.path if name == "main" else ""] for number, name, _ in rows])
        if pragma == "auto_vacuum" and value is not None:
            self.shrinks = value in ("1", "full")
        elif self.shrinks and pragma == "page_count":
            return iter([[count - next(query(self._session, "PRAGMA freelist_count"))[0]] for (count,) in rows])
        elif self.shrinks and pragma == "freelist_count":
            return iter([[0]])
        return rows

    def watched(self, does: str, sql: str, work: Callable[[], T], *, is_in_script: bool = False) -> T:
        if not self.progress:
            return work()
        is_stored_at_once = not (self.in_transaction or self.begins_transaction(does, sql, is_in_script=is_in_script))
        return self.progress.run(self._control, does, work, is_stored_at_once=is_stored_at_once)

    def note_guards(self) -> None:
        if self.mirror and not (self.mirror.authorizer or self.mirror.limits):
            self.mirror = None
        self.is_guarded = bool(self.is_read_only or self.mirror or self.progress)

    def commit(self) -> None:
        if self.mirror and self.in_transaction and self.autocommit is not True:
            self.mirror.authorize_transaction("COMMIT")
        Connection.commit(self)

    def rollback(self) -> None:
        if self.mirror and self.in_transaction and self.autocommit is not True:
            self.mirror.authorize_transaction("ROLLBACK")
        Connection.rollback(self)

    def set_authorizer(self, authorizer_callback: Callable[..., int] | None) -> None:
        self.mirror = self.mirror or Mirror()
        self.mirror.authorizer = authorizer_callback
        self.note_guards()

    def set_progress_handler(self, progress_handler: Callable[[], object] | None, n: int) -> None:
        self.progress = Progress(progress_handler, n) if n > 0 and progress_handler is not None else None
        self.note_guards()

    def set_trace_callback(self, trace_callback: Callable[[str], object] | None) -> None:
        def trace(sql: str) -> None:
            with contextlib.suppress(Exception):
                trace_callback(sql)  # type: ignore[misc]

        super().set_trace_callback(None if trace_callback is None else trace)

    def create_function(self, name: str, narg: int, func: object, *, deterministic: bool = False) -> None:
        self.callbacks.add_function(name, narg, func)

    def create_aggregate(self, name: str, n_arg: int, aggregate_class: object) -> None:
        self.callbacks.add_function(name, n_arg, aggregate_class)

    def create_window_function(self, name: str, count: int, aggregate_class: object, /) -> None:
        if aggregate_class is None:
            self.callbacks.remove_function(name, count)
        else:
            self.callbacks.add_function(name, count, aggregate_class)

    def create_collation(self, name: str, callback: object, /) -> None:
        self.callbacks.set_collation(name, is_defined=callback is not None)

    def enable_load_extension(self, enable: bool, /) -> None:
        """Only `load_extension` would matter."""

    def load_extension(self, name: str, /, *, entrypoint: str | None = None) -> None:
        raise unsupported(f"cannot load the extension {os.fsdecode(name)}, because the SQL for {self.path} runs on a Ferrolite cluster")

    def iterdump(self, **options: Any) -> Iterator[str]:
        # The driver would read through another connection, which has no guards.
        lines: Iterator[str] = importlib.import_module("sqlite3.dump")._iterdump(self, **options) if self.mirror or self.progress else super().iterdump(**options)
        return lines

    def cursor(self, *_: Any, **__: Any) -> RemoteCursor:
        return RemoteCursor(self)

    def backup(self, target: sqlite3.Connection, **options: Any) -> None:
        if getattr(target, "_ferrolite", None):
            self.refuse("the target of backup()")
        super().backup(target, **options)

    def getlimit(self, category: int, /) -> int:
        if category not in LIMITS:
            raise sqlite3.ProgrammingError("'category' is out of bounds")
        return (self.mirror.limits if self.mirror else {}).get(category, LIMITS[category])

    def setlimit(self, category: int, limit: int, /) -> int:
        before = self.getlimit(category)
        if limit >= 0:
            is_lower = limit < LIMITS[category]
            if is_lower and category not in COMPILE_LIMITS:
                self.refuse("a lower limit for values, patterns or triggers")
            self.mirror = self.mirror or Mirror()
            self.mirror.limits.pop(category, None)
            self.mirror.limits |= {category: limit} if is_lower else {}
            self.note_guards()
        return before

    def getconfig(self, op: int, /) -> bool:
        name = config_name(op)
        if name in CONFIG_PRAGMAS:
            return bool(Cursor(self).execute(f"PRAGMA {CONFIG_PRAGMAS[name]}").fetchone()[0])
        if name not in CONFIG_VALUES:
            self.refuse(f"SQLITE_DBCONFIG_{name}")
        return CONFIG_VALUES[name]

    def setconfig(self, op: int, enable: bool = True, /) -> None:
        name = config_name(op)
        if name in CONFIG_PRAGMAS:
            Cursor(self).execute(f"PRAGMA {CONFIG_PRAGMAS[name]} = {int(bool(enable))}")
        if name not in HARMLESS_CONFIG and self.getconfig(op) != bool(enable):
            self.refuse(f"this change of SQLITE_DBCONFIG_{name}")


def config_name(op: int) -> str:
    for name, value in vars(sqlite3).items():
        if name.startswith("SQLITE_DBCONFIG_") and value == op:
            return name.removeprefix("SQLITE_DBCONFIG_")
    raise ValueError(f"unknown config 'op': {op}")
