"""A DB-API 2.0 driver for Ferrolite, shaped like `sqlite3`, whose exceptions, adapters and converters it shares."""
TYPE_CHECKING = False
if TYPE_CHECKING:
    from datetime import datetime as Timestamp
    from sqlite3 import (
        PARSE_COLNAMES,
        PARSE_DECLTYPES,
        Binary,
        DatabaseError,
        DataError,
        Date,
        DateFromTicks,
        Error,
        IntegrityError,
        InterfaceError,
        InternalError,
        NotSupportedError,
        OperationalError,
        ProgrammingError,
        Time,
        TimeFromTicks,
        TimestampFromTicks,
        Warning,
        register_adapter,
        register_converter,
    )

    from ._connection import Connection, connect
    from ._control import LEGACY_TRANSACTION_CONTROL
    from ._cursor import Cursor
    from ._errors import OutcomeUnknownError, TransactionLostError
    from ._redirect import redirect
    from ._row import Row
    from ._transact import transact

__all__ = [
    "LEGACY_TRANSACTION_CONTROL", "PARSE_COLNAMES", "PARSE_DECLTYPES", "Binary", "Connection", "Cursor", "DataError", "DatabaseError", "Date",
    "DateFromTicks", "Error", "IntegrityError", "InterfaceError", "InternalError", "NotSupportedError", "OperationalError",
    "OutcomeUnknownError", "ProgrammingError", "Row", "Time", "TimeFromTicks", "Timestamp", "TimestampFromTicks", "TransactionLostError",
    "Warning", "apilevel", "connect", "paramstyle", "redirect", "register_adapter", "register_converter", "sqlite_version",
    "sqlite_version_info", "threadsafety", "transact",
]

apilevel = "2.0"
paramstyle = "qmark"
threadsafety = 2
# Every server has at least this. `Connection.server_version()` asks for its own.
sqlite_version_info = (3, 47, 0)
sqlite_version = ".".join(map(str, sqlite_version_info))

# The other names are those of `sqlite3`.
_MODULES = {
    "Connection": "_connection", "connect": "_connection", "LEGACY_TRANSACTION_CONTROL": "_control", "Cursor": "_cursor", "OutcomeUnknownError": "_errors",
    "TransactionLostError": "_errors", "redirect": "_redirect", "Row": "_row", "transact": "_transact",
}

if not TYPE_CHECKING:
    def __getattr__(name: str) -> object:
        """Names are imported at their first use, because every Python process under `python -m ferrolite run` loads this module."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        module = __import__(f"{__name__}.{_MODULES[name]}" if name in _MODULES else "sqlite3", fromlist=[name])
        return globals().setdefault(name, getattr(module, name))

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})
