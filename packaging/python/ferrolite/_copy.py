"""Reads tables as statements that fill copies of them exactly."""
import _sqlite3
import contextlib
import itertools
import sqlite3
from collections.abc import Iterator
from typing import Any

from ._session import Session
from ._statements import quoted, statement, tokens

# An INSERT and its parameters.
Insert = tuple[str, list[Any]]

VALUES_MAX = 900
INSERT_BYTES = 256 * 1024
SEQUENCES = "sqlite_sequence"
ROWID_NAMES = ("rowid", "_rowid_", "oid")


def query(session: Session, sql: str) -> Iterator[list[Any]]:
    if result := session.read("SELECT", statement(sql)):
        yield from result["rows"]
    else:
        yield from itertools.chain.from_iterable(session.stream(statement(sql)).rows())


def objects(session: Session, schema: str) -> list[list[Any]]:
    """The type, name, table and SQL of each, in the order in which SQLite loads them. AUTOINCREMENT's counters are filled last."""
    order = f"name = '{SEQUENCES}', rowid"
    return [*query(session, f"SELECT type, name, tbl_name, sql FROM {schema}.sqlite_master WHERE sql NOT NULL ORDER BY {order}")]


def inserts(session: Session, schema: str, table: str, definition: str) -> Iterator[Insert]:
    names = [name for _, name, *_, hidden in query(session, f"PRAGMA {schema}.table_xinfo({quoted(table)})") if not hidden]
    options = itertools.takewhile(lambda it: it != ")", reversed([*tokens(definition.upper())]))
    rowids = [] if "WITHOUT" in options else [it for it in ROWID_NAMES if it not in map(str.lower, names)][:1]
    columns = rowids + [*map(quoted, names)]
    target = f"{schema}.{quoted(table)}"
    # A text need not be UTF-8.
    selected = ", ".join(f"iif(typeof({it}) = 'text', hex({it}), {it})" for it in columns)
    rows, parameters, size = list[str](), list[Any](), 0
    for row in itertools.chain(query(session, f"SELECT {selected} FROM {target}"), [None]):
        if rows and (row is None or size >= INSERT_BYTES or (len(rows) + 1) * len(columns) > VALUES_MAX):
            yield f"INSERT INTO {target}({', '.join(columns)}) VALUES {','.join(rows)}", parameters
            rows, parameters, size = [], [], 0
        if row is not None:
            rows.append(f"({','.join(expression(value, parameters) for value in row)})")
            size += sum(len(value) for value in row if isinstance(value, str | bytes))


def expression(value: Any, parameters: list[Any]) -> str:
    if value is None or isinstance(value, int):
        return "NULL" if value is None else str(value)
    parameters.append(bytes.fromhex(value) if isinstance(value, str) else value)
    return "CAST(? AS TEXT)" if isinstance(value, str) else "?"


@contextlib.contextmanager
def local_copy(session: Session) -> Iterator[sqlite3.Connection]:
    """A temporary file with the database as the session's transaction sees it. `/db/backup` would need a permission that applications lack."""
    with contextlib.closing(_sqlite3.Connection("", isolation_level=None)) as copy:
        copy.executescript("PRAGMA ignore_check_constraints = ON; PRAGMA foreign_keys = OFF; PRAGMA writable_schema = ON; BEGIN")
        for kind, name, table, sql in objects(session, "main"):
            if kind in ("view", "trigger") or sql.startswith("CREATE VIRTUAL "):
                # These have no pages, and may need a module that this machine lacks.
                copy.execute("INSERT INTO sqlite_master VALUES(?, ?, ?, 0, ?)", (kind, name, table, sql))
            elif name == SEQUENCES or not name.startswith("sqlite_"):
                exists = copy.execute("SELECT 1 FROM sqlite_master WHERE name = ?", (name,)).fetchall()
                copy.execute(f"DELETE FROM {SEQUENCES}" if exists else sql)
                for insert in inserts(session, "main", name, sql) if kind == "table" else ():
                    copy.execute(*insert)
        for name in ("user_version", "application_id"):
            copy.execute(f"PRAGMA {name} = {next(query(session, f'PRAGMA {name}'))[0]}")
        copy.execute("COMMIT")
        yield copy
