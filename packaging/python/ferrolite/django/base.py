"""Connections and cursors."""
import inspect
import itertools
from collections.abc import Iterable, Mapping
from typing import Any, Self

from django.core.exceptions import ImproperlyConfigured
from django.db.backends.sqlite3 import base, features, operations
from django.utils.asyncio import async_unsafe

import ferrolite
from ferrolite._process import reraise_interruption
from ferrolite._replay import ReplayingSession
from ferrolite._retry import note_stored, running
from ferrolite._session import LOCKING_WRITE

from .client import DatabaseClient
from .creation import DatabaseCreation
from .features import DatabaseFeatures
from .operations import DatabaseOperations

OPTIONS = inspect.signature(ferrolite.Connection).parameters.keys() - {"nodes", "autocommit"}
OPTIONS_OF_SQLITE = {"timeout", "detect_types", "check_same_thread"}


class Connection(ferrolite.Connection):
    __slots__ = ()
    _session_class = ReplayingSession


class CursorWrapper(ferrolite.Cursor):
    """Takes Django's placeholders, `%s` and `%(name)s`."""

    def execute(self, sql: str, params: Any = None, /) -> Self:
        return super().execute(sql) if params is None else super().execute(converted(sql, params), params)

    def executemany(self, sql: str, param_list: Iterable[Any], /) -> Self:
        rest = iter(param_list)
        first = list(itertools.islice(rest, 1))
        return super().executemany(converted(sql, first[0] if first else ()), itertools.chain(first, rest))


def converted(sql: str, params: Any) -> str:
    if isinstance(params, Mapping):
        return sql % {name: f":{name}" for name in params}
    return base.FORMAT_QMARK_REGEX.sub("?", sql).replace("%%", "%") if "%%" in sql else sql.replace("%s", "?")


class ByKind:
    """An attribute that is Django's own while the database is in memory. A test run changes that after the connection is made."""

    def __init__(self, of_django: type) -> None:
        self.of_django = of_django

    def __set_name__(self, owner: type, name: str) -> None:
        self.names = (f"_{name}_of_cluster", f"_{name}_in_memory")
        self.latest = f"_{name}_latest"

    def __get__(self, connection: "DatabaseWrapper | None", owner: type) -> Any:
        if connection is None:
            return self
        # Django reads it for each value. A plain attribute would miss a program's own change of NAME.
        latest = connection.__dict__.get(self.latest)
        if latest and latest[0] is connection.settings_dict["NAME"]:
            return latest[1]
        name = self.names[connection.is_in_memory_db()]
        if name not in connection.__dict__:
            connection.__dict__[name] = self.of_django(connection)
        connection.__dict__[self.latest] = connection.settings_dict["NAME"], connection.__dict__[name]
        return connection.__dict__[name]

    def __set__(self, connection: "DatabaseWrapper", value: Any) -> None:
        connection.__dict__.pop(self.latest, None)
        is_first = self.names[0] not in connection.__dict__
        connection.__dict__[self.names[not is_first and connection.is_in_memory_db()]] = value


class DatabaseWrapper(base.DatabaseWrapper):
    client_class: Any = DatabaseClient
    creation_class = DatabaseCreation
    features_class = DatabaseFeatures
    ops_class = DatabaseOperations
    features: Any = ByKind(features.DatabaseFeatures)
    ops: Any = ByKind(operations.DatabaseOperations)
    init_commands: list[str]
    transaction_modes = base.DatabaseWrapper.transaction_modes | {"CONCURRENT"}
    # Whether the open transaction has begun without the write lock, because it can be repeated.
    is_optimistic = False

    @property
    def needs_rollback(self) -> bool:
        """False for a lost transaction, whose commit must fail. If the application hides the first error, Django would roll back in silence."""
        session = self.connection._session if self._needs_rollback and isinstance(self.connection, Connection) else None
        # With a journal, the commit would succeed.
        return self._needs_rollback and not (isinstance(session, ReplayingSession) and session.lost and not session.journal)

    @needs_rollback.setter
    def needs_rollback(self, needs_rollback: bool) -> None:
        self._needs_rollback = needs_rollback

    def get_connection_params(self) -> dict[str, Any]:
        params = super().get_connection_params()
        options = self.settings_dict["OPTIONS"]
        if "transaction_mode" not in options:
            # Django does not retry a transaction that has conflicted. This also stands in for `select_for_update`.
            self.transaction_mode = str(options.get("isolation_level") or "IMMEDIATE").upper()
        if self.is_in_memory_db():
            if self.transaction_mode == "CONCURRENT":
                self.transaction_mode = "IMMEDIATE"
            return {name: value for name, value in params.items() if name not in OPTIONS - OPTIONS_OF_SQLITE}
        if "autocommit" in options:
            raise ImproperlyConfigured(f"settings.DATABASES[{self.alias!r}]['OPTIONS'] cannot have 'autocommit'. Use Django's setting AUTOCOMMIT.")
        if unknown := options.keys() - OPTIONS - {"transaction_mode", "init_command"}:
            raise ImproperlyConfigured(f"settings.DATABASES[{self.alias!r}]['OPTIONS'] has the unknown option {min(unknown)!r}.")
        given = {"nodes": str(params["database"]), "user": self.settings_dict["USER"], "password": self.settings_dict["PASSWORD"]}
        return given | {name: value for name, value in params.items() if name in OPTIONS}

    @async_unsafe
    def get_new_connection(self, conn_params: dict[str, Any]) -> Any:
        if self.is_in_memory_db():
            return super().get_new_connection(conn_params)
        try:
            connection = Connection(**conn_params)
        except (ferrolite.InterfaceError, ValueError) as error:
            raise ImproperlyConfigured(f"settings.DATABASES[{self.alias!r}]: {error}") from None
        # The server enforces foreign keys by default, so that connecting takes no request.
        for command in self.init_commands:
            connection.execute(command)
        return connection

    def get_database_version(self) -> Any:
        if self.is_in_memory_db():
            return super().get_database_version()
        self.ensure_connection()
        with self.wrap_database_errors:
            return self.connection.server_version()

    def create_cursor(self, name: str | None = None) -> Any:
        return super().create_cursor(name) if self.is_in_memory_db() else self.connection.cursor(CursorWrapper)

    def chunked_cursor(self) -> Any:
        cursor = self.cursor()
        if not self.is_in_memory_db():
            cursor.cursor.stream = True
        return cursor

    def _start_transaction_under_autocommit(self) -> None:
        attempt = None if self.is_in_memory_db() else running()
        mode = attempt.mode if attempt else self.transaction_mode
        self.cursor().execute(f"BEGIN {mode}" if mode else "BEGIN")
        self.is_optimistic = bool(attempt) and mode != "EXCLUSIVE"

    def end_optimism(self) -> None:
        """Takes the write lock, after which the transaction does not conflict. Raises if it has conflicted already."""
        if self.is_optimistic and self.in_atomic_block and not self.closed_in_transaction:
            with self.wrap_database_errors:
                try:
                    self.connection.execute(LOCKING_WRITE)
                except ferrolite.TransactionLostError:
                    raise
                except ferrolite.DatabaseError as refusal:
                    reraise_interruption(refusal)
            self.is_optimistic = False

    def on_commit(self, func: Any, robust: bool = False) -> None:
        if not self.in_atomic_block:
            note_stored()
        super().on_commit(func, robust)

    def run_and_clear_commit_hooks(self) -> None:
        """Hooks must not run twice, even if their transaction has only read."""
        if self.run_on_commit:
            note_stored()
        super().run_and_clear_commit_hooks()

    def _set_autocommit(self, autocommit: bool) -> None:
        self.is_optimistic = False
        with self.wrap_database_errors:
            self.connection.isolation_level = None if autocommit else self.transaction_mode or ""
