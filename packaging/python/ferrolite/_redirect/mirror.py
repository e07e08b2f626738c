"""Applies an authorizer and limits. The local SQLite compiles each statement for a copy of the schema, so it sees through views and triggers too."""
import _sqlite3
import re
import sqlite3
import weakref
from collections.abc import Callable
from typing import Any

from .._control import Control
from .._copy import objects, query
from .._errors import failure, unsupported
from .._statements import tokens, unquoted, verb
from .._temporary import as_temporary
from .callbacks import Callbacks, functions_of

COMPILE_LIMITS = {getattr(sqlite3, f"SQLITE_LIMIT_{name}") for name in (
    "SQL_LENGTH", "COLUMN", "EXPR_DEPTH", "COMPOUND_SELECT", "VDBE_OP", "FUNCTION_ARG", "VARIABLE_NUMBER",
)}
# A virtual table has created its own tables, or that of a temporary trigger is gone.
NOT_NEEDED = re.compile("already exists|reserved for internal use|no such table")
SETTINGS = ("foreign_keys", "recursive_triggers")


class Mirror:
    def __init__(self) -> None:
        self.authorizer: Callable[..., int] | None = None
        self.limits: dict[int, int] = {}
        self.db: sqlite3.Connection | None = None
        self.made_of: object = None

    def authorize_transaction(self, how: str) -> None:
        self.ask(sqlite3.SQLITE_TRANSACTION, how)

    def ask(self, action: int, name: str) -> None:
        try:
            answer = self.authorizer(action, name, None, None, None) if self.authorizer else sqlite3.SQLITE_OK
        except Exception:  # noqa: BLE001
            answer = sqlite3.SQLITE_DENY
        if answer == sqlite3.SQLITE_IGNORE:
            raise cannot_ignore(name)
        if not isinstance(answer, int) or answer != sqlite3.SQLITE_OK:
            raise failure("not authorized", "SQLITE_AUTH", sqlite3.DatabaseError)

    def compile(self, sql: str, control: Control, callbacks: Callbacks) -> None:
        """Whatever does not compile here is refused, even if a node would understand it."""
        def authorize(action: int, *names: str | None) -> int:
            answer = self.authorizer(action, *names) if self.authorizer else sqlite3.SQLITE_OK
            # A DELETE then only goes row by row.
            if answer == sqlite3.SQLITE_IGNORE and not (action == sqlite3.SQLITE_DELETE and does == "DELETE"):
                ignored.append(".".join(filter(None, names[:2])))
            return answer

        does, ignored = verb(sql), list[str]()
        # These must also work when the transaction is lost.
        ends = does.startswith(("COMMIT", "ROLLBACK")) or does in ("BEGIN", "SAVEPOINT", "RELEASE")
        db = self.current(control, callbacks) if not ends else self.db or self.build([], [], callbacks)
        usual = {category: db.setlimit(category, limit + len("EXPLAIN ") * (category == sqlite3.SQLITE_LIMIT_SQL_LENGTH)) for category, limit in self.limits.items()}
        db.set_authorizer(authorize)
        try:
            db.execute(sql if does == "EXPLAIN" else f"EXPLAIN {sql}").close()
        except sqlite3.ProgrammingError as error:
            if not str(error).startswith("Incorrect number of bindings"):
                raise
        finally:
            db.set_authorizer(None)
            for category, limit in usual.items():
                db.setlimit(category, limit)
            if does in ("PRAGMA", "EXPLAIN"):
                self.made_of = None  # Some PRAGMAs act while they are compiled.
        if ignored:
            raise cannot_ignore(ignored[0])
        # SQLite asks about these only when they run.
        for name in map(unquoted, tokens(sql)):
            if name.startswith("pragma_"):
                self.ask(sqlite3.SQLITE_PRAGMA, name.removeprefix("pragma_"))
        if does == "VACUUM":
            self.ask(sqlite3.SQLITE_ATTACH, "")

    def current(self, control: Control, callbacks: Callbacks) -> sqlite3.Connection:
        session = control.session
        control.prepare()
        schema = [sql for _, name, _, sql in objects(session, "main") if not name.startswith("sqlite_")]
        schema += [as_temporary(sql) for _, name, _, sql in control.temporaries.definitions() if not name.startswith("sqlite_")]
        settings = [f"PRAGMA {name} = {next(query(session, f'PRAGMA {name}'))[0]}" for name in SETTINGS]
        made_of = (schema, settings, [*callbacks.functions], [*callbacks.collations])
        if not self.db or made_of != self.made_of:
            self.made_of = None
            self.build(schema, settings, callbacks)
            self.made_of = made_of
        assert self.db
        return self.db

    def build(self, schema: list[str], settings: list[str], callbacks: Callbacks) -> sqlite3.Connection:
        if self.db:
            self.close()
        db = self.db = _sqlite3.Connection(":memory:", isolation_level=None, check_same_thread=False, cached_statements=0)
        self.close: Any = weakref.finalize(self, db.close)
        local = {name for name, *_ in db.execute("PRAGMA function_list")}
        known = functions_of(callbacks.session)
        for name in {*callbacks.functions, *known} - local:
            if name not in known or any(known[name].values()):
                db.create_function(name, -1, print, deterministic=True)
            else:
                db.create_window_function(name, -1, object)  # type: ignore[arg-type]
        for sql in schema + settings:
            try:
                db.execute(sql)
            except sqlite3.Error as error:
                if not NOT_NEEDED.search(str(error)):
                    raise unsupported(f"the authorizer or limit needs a copy of the schema, but SQLite {sqlite3.sqlite_version} refuses it: {error}") from None
        return db


def cannot_ignore(what: str) -> sqlite3.Error:
    return unsupported(f"the authorizer has answered SQLITE_IGNORE for {what or 'the statement'}, but a Ferrolite cluster can only run or refuse a statement")
