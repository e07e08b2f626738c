"""Notices what a rollback does not undo: mail, and writes to other databases. No attempt is repeated after them.

A conflict would then be an error, so an optimistic transaction first takes the write lock. If it has lost already, the effect does not happen.
"""
import functools
import re
from collections.abc import Callable
from typing import Any

from django.core.mail import EmailMessage
from django.db import OperationalError, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created

from ferrolite import Connection, TransactionLostError
from ferrolite._retry import note_stored, running

from .base import DatabaseWrapper

STORES_NOTHING = re.compile(r"[\s(]*(SELECT|BEGIN|SAVEPOINT|RELEASE|ROLLBACK|PRAGMA|SET|SHOW|EXPLAIN)\b", re.IGNORECASE)


def watch() -> None:
    watch_process()
    for connection in connections.all(initialized_only=True):
        watch_connection(connection)


@functools.cache
def watch_process() -> None:
    connection_created.connect(watch_connection)
    # Django has no signal for mail. `send_mass_mail` bypasses `send`, and backends with an API of their own bypass `message`.
    for name in "send", "message":
        setattr(EmailMessage, name, as_effect(getattr(EmailMessage, name)))


def watch_connection(connection: BaseDatabaseWrapper, **_: object) -> None:
    if len(connections.settings) > 1 and on_statement not in connection.execute_wrappers:
        # The end of `execute_wrapper()` removes the last one.
        connection.execute_wrappers.insert(0, on_statement)


def as_effect(method: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(method)
    def call(*arguments: Any, **options: Any) -> Any:
        if running():
            prepare()
            note_stored()
        return method(*arguments, **options)
    return call


def on_statement(execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: dict[str, Any]) -> Any:
    if running() and not STORES_NOTHING.match(str(sql)):
        connection = context["connection"]
        # The driver itself reports what it commits.
        if isinstance(connection.connection, Connection):
            lock_clusters(but=connection.settings_dict["NAME"])
        else:
            prepare()
            note_stored()
    return execute(sql, params, many, context)


def prepare() -> None:
    if (attempt := running()) and attempt.is_lost and attempt.may_repeat:
        text = "the transaction is lost, and its function will run again"
        raise OperationalError(text) from TransactionLostError(text)
    lock_clusters()


def lock_clusters(but: str | None = None) -> None:
    for connection in connections.all(initialized_only=True):
        if isinstance(connection, DatabaseWrapper) and connection.settings_dict["NAME"] != but:
            connection.end_optimism()
