"""What takes the place of `sqlite3.connect`, `Connection`, `Cursor` and `Row`.

The classes extend the real ones, and forward to the driver if they belong to the redirected file. The real handle is then an empty database in
memory. It checks arguments and threads, but refuses all work.

A method may get an object of the real class, as in `sqlite3.Connection.commit(db)`, so the driver's object in `_ferrolite` may be missing.
"""
from __future__ import annotations

import _sqlite3
import abc
import functools
import sys

from .names import access
from .target import RedirectError, Target

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

RealConnection: Any = _sqlite3.Connection
RealCursor: Any = _sqlite3.Cursor
RealRow: Any = _sqlite3.Row
OPTIONS = ("timeout", "detect_types", "isolation_level", "check_same_thread", "factory", "cached_statements", "uri")
# It fails if the connection is closed or belongs to another thread, and is fast.
check = RealConnection.getlimit


class Replacing(abc.ABCMeta):
    """Connections to other files, and their cursors, are of the real classes, and still count as instances."""

    def __instancecheck__(cls, instance: object) -> bool:
        return isinstance(instance, cls.__base__ or ()) if cls in (Connection, Cursor, Row) else type.__instancecheck__(cls, instance)

    def __subclasscheck__(cls, other: type) -> bool:
        return issubclass(other, cls.__base__ or ()) if cls in (Connection, Cursor, Row) else type.__subclasscheck__(cls, other)


@functools.cache
def mixed(factory: type, own: type) -> type:
    """For a subclass that is older than the redirection."""
    return own if factory is own.__base__ else type(factory.__name__, (factory, own), {"__module__": factory.__module__})


def redirecting(factory: Any, own: type) -> Any:
    is_older = isinstance(factory, type) and issubclass(factory, own) and own not in factory.__mro__
    return mixed(factory, own) if is_older else factory


def connect(database: Any, *arguments: Any, **options: Any) -> Any:
    """Opens the cluster if `database` names the redirected file, and is `sqlite3.connect` otherwise."""
    given = dict(zip(OPTIONS, arguments, strict=False)) | options
    if access(database, given.get("uri")):
        factory = redirecting(given.get("factory", Connection), Connection)
        if len(arguments) > (at := OPTIONS.index("factory")):
            arguments = (*arguments[:at], factory, *arguments[at + 1:])
        elif factory is Connection and "factory" not in options:
            return Connection(database, *arguments, **options)
        else:
            options["factory"] = factory
    return _sqlite3.connect(database, *arguments, **options)


class Connection(RealConnection, metaclass=Replacing):  # type: ignore[misc]
    __slots__ = ("_ferrolite",)
    __module__ = "sqlite3"
    _ferrolite: Any

    def __init__(self, database: Any, *arguments: Any, **options: Any) -> None:
        given = dict(zip(OPTIONS, arguments, strict=False)) | options
        if earlier := getattr(self, "_ferrolite", None):
            self._ferrolite = None
            earlier.close()
        if not ((mode := access(database, given.get("uri"))) and (target := Target.current)):
            RealConnection.__init__(self, database, *arguments, **options)
            return
        from .remote import Remote

        try:
            unknown = target.check()
            cluster = target.options()
        except RedirectError as error:
            raise _sqlite3.OperationalError(str(error)) from None
        if sys.version_info >= (3, 12):
            options.pop("autocommit", None)
        RealConnection.__init__(self, ":memory:", *arguments, **options)
        try:
            # With an open transaction, the handle cannot be the target of a backup.
            RealCursor(self).executescript("BEGIN; PRAGMA user_version")
            RealConnection.set_authorizer(self, lambda *_: _sqlite3.SQLITE_DENY)
            self._ferrolite = Remote(target.path, given, cluster, is_read_only=mode == "ro")
            if unknown:
                # A mistyped address must not be remembered.
                self._ferrolite.server_version()
                target.remember(unknown)
        except BaseException:
            RealConnection.close(self)
            raise

    def cursor(self, factory: Any = RealCursor) -> Any:
        if getattr(self, "_ferrolite", None) is None:
            return RealConnection.cursor(self, factory)
        return RealConnection.cursor(self, redirecting(factory, Cursor))

    def execute(self, /, *arguments: Any) -> Any:
        return RealConnection.cursor(self, Cursor if getattr(self, "_ferrolite", None) else RealCursor).execute(*arguments)

    def executemany(self, /, *arguments: Any) -> Any:
        return RealConnection.cursor(self, Cursor if getattr(self, "_ferrolite", None) else RealCursor).executemany(*arguments)

    def executescript(self, /, *arguments: Any) -> Any:
        return RealConnection.cursor(self, Cursor if getattr(self, "_ferrolite", None) else RealCursor).executescript(*arguments)

    def close(self) -> None:
        RealConnection.close(self)
        if getattr(self, "_ferrolite", None):
            self._ferrolite.close()

    def interrupt(self) -> None:
        if remote := getattr(self, "_ferrolite", None):
            remote.interrupt()
        else:
            RealConnection.interrupt(self)


def forwarded_method(name: str) -> Callable[..., Any]:
    def method(self: Connection, /, *arguments: Any, **options: Any) -> Any:
        if (remote := getattr(self, "_ferrolite", None)) is None:
            return real(self, *arguments, **options)
        if is_registration:
            real(self, *arguments, **options)
        else:
            check(self, 0)
        return (getattr(remote, name, None) or remote.refuse(f"{name}()"))(*arguments, **options)

    real, is_registration = getattr(RealConnection, name), name.startswith("create_")
    return functools.update_wrapper(method, real)


def forwarded_attribute(owner: type, name: str) -> property:
    def get(self: Any) -> Any:
        return real.__get__(self) if getattr(self, "_ferrolite", None) is None else getattr(self._ferrolite, name)

    def put(self: Any, value: Any) -> None:
        if getattr(self, "_ferrolite", None) is None or name not in ("autocommit", "isolation_level", "text_factory"):
            real.__set__(self, value)
        else:
            setattr(self._ferrolite, name, value)

    real = getattr(owner, name)
    return property(get, put)


class Row(RealRow, metaclass=Replacing):  # type: ignore[misc]
    __slots__ = ()
    __module__ = "sqlite3"

    def __new__(cls, cursor: Any, values: Any, /) -> Any:
        remote = getattr(cursor, "_ferrolite", None)
        return RealRow.__new__(cls, remote.stand_in() if remote and remote.description else cursor, values)


class Cursor(RealCursor, metaclass=Replacing):  # type: ignore[misc]
    __module__ = "sqlite3"
    _ferrolite: Any

    def __init__(self, connection: Any, /) -> None:
        RealCursor.__init__(self, connection)
        remote = getattr(connection, "_ferrolite", None)
        self._ferrolite = remote and remote.cursor_class(remote)

    def execute(self, sql: str, parameters: Any = (), /) -> Any:
        if (remote := getattr(self, "_ferrolite", None)) is None:
            return RealCursor.execute(self, sql, parameters)
        check(self.connection, 0)
        remote.execute(sql, parameters)
        return self

    def executemany(self, sql: str, parameters: Any, /) -> Any:
        call(self, "executemany", sql, parameters)
        return self

    def executescript(self, script: str, /) -> Any:
        call(self, "executescript", script)
        return self

    def fetchone(self) -> Any:
        if getattr(self, "_ferrolite", None) is None:
            return RealCursor.fetchone(self)
        rows = fetch(self, 1)
        return rows[0] if rows else None

    def fetchmany(self, size: int | None = None) -> Any:
        size = self.arraysize if size is None else size
        if getattr(self, "_ferrolite", None) is None:
            return RealCursor.fetchmany(self, size)
        return fetch(self, size if size > 0 or takes_no_rows(size) else None)

    def fetchall(self) -> Any:
        return RealCursor.fetchall(self) if getattr(self, "_ferrolite", None) is None else fetch(self, None)

    def __next__(self) -> Any:
        if (remote := getattr(self, "_ferrolite", None)) is None:
            return RealCursor.__next__(self)
        check(self.connection, 0)
        connection = remote.connection
        is_plain = remote.plain_at == connection._control.interruptions and connection.text_factory is str
        row = tuple(next(remote._rows)) if is_plain else remote.next_row()
        return row if (factory := self.row_factory) is None else made(factory, self, [row])[0]

    def close(self) -> None:
        if getattr(self, "_ferrolite", None):
            call(self, "close")
        RealCursor.close(self)


def call(cursor: Cursor, name: str, *arguments: Any) -> None:
    if remote := getattr(cursor, "_ferrolite", None):
        check(cursor.connection, 0)
        getattr(remote, name)(*arguments)
    else:
        getattr(RealCursor, name)(cursor, *arguments)


def fetch(cursor: Cursor, count: int | None) -> Any:
    check(cursor.connection, 0)
    rows = cursor._ferrolite._fetch(count)
    return rows if (factory := cursor.row_factory) is None else made(factory, cursor, rows)


def made(factory: Any, cursor: Cursor, rows: list[Any]) -> list[Any]:
    """The real class, which a program may have imported before the redirection, takes the names of columns only from a real cursor."""
    if factory is Row:
        factory = functools.partial(RealRow.__new__, Row)
    elif not (isinstance(factory, type) and RealRow in factory.__mro__ and Row not in factory.__mro__):
        return [factory(cursor, row) for row in rows]
    named = rows and cursor._ferrolite.stand_in()
    return [factory(named, row) for row in rows]


def takes_no_rows(size: int) -> bool:
    """What `fetchmany` does with 0 or less depends on the release of Python."""
    db = RealConnection(":memory:")
    try:
        return not db.execute("SELECT 1").fetchmany(size)
    finally:
        db.close()


def forward_the_rest() -> None:
    """A method of a later Python is thus refused, and does not reach the empty handle."""
    for name, member in vars(RealConnection).items():
        if name not in vars(Connection) and (name[0] != "_" or name == "__exit__") and name != "row_factory" and not name[0].isupper():
            setattr(Connection, name, forwarded_method(name) if callable(member) else forwarded_attribute(RealConnection, name))
    for name in ("description", "lastrowid", "rowcount"):
        setattr(Cursor, name, forwarded_attribute(RealCursor, name))


forward_the_rest()
