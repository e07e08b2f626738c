"""The errors of the server as exceptions of `sqlite3`."""
import sqlite3
from typing import Any


class TransactionLostError(sqlite3.OperationalError):
    """Nothing of the transaction is stored, because of a conflict, a failover or a timeout. Roll back, and run it again."""

    sqlite_errorcode, sqlite_errorname = sqlite3.SQLITE_ABORT, "SQLITE_ABORT"


class OutcomeUnknownError(sqlite3.OperationalError):
    """A write or a COMMIT may have been applied, and the cluster did not tell in time or no longer has the result."""

    sqlite_errorcode, sqlite_errorname = sqlite3.SQLITE_IOERR, "SQLITE_IOERR"


CLASSES: dict[str, type[sqlite3.Error]] = {
    "SQLITE_CONSTRAINT": sqlite3.IntegrityError,
    "SQLITE_MISMATCH": sqlite3.IntegrityError,
    "SQLITE_TOOBIG": sqlite3.DataError,
    "SQLITE_INTERNAL": sqlite3.InternalError,
    "SQLITE_CORRUPT": sqlite3.DatabaseError,
    "SQLITE_AUTH": sqlite3.DatabaseError,
    "SQLITE_MISUSE": sqlite3.InterfaceError,
    "SQLITE_RANGE": sqlite3.InterfaceError,
    "ARGS_INVALID": sqlite3.ProgrammingError,
    "SQL_MANY_STATEMENTS": sqlite3.ProgrammingError,
    "SQLITE_BUSY": TransactionLostError,
    "TRANSACTION_TIMEOUT": TransactionLostError,
    "OUTCOME_UNKNOWN": OutcomeUnknownError,
}


def exception(error: dict[str, Any], kind: type[sqlite3.Error] | None = None) -> sqlite3.Error:
    """Converts an error of Hrana."""
    code = error.get("code", "")
    message = error["message"].removeprefix("SQLite error: ")
    if code == "SQL_MANY_STATEMENTS":
        message = f"You can only execute one statement at a time: {message}"
    return failure(message, error.get("extended_code", code), kind or CLASSES.get(code, sqlite3.OperationalError))


def failure(message: str, name: str = "SQLITE_ERROR", kind: type[sqlite3.Error] = sqlite3.OperationalError) -> sqlite3.Error:
    made = kind(message)
    made.sqlite_errorname = name
    made.sqlite_errorcode = getattr(sqlite3, name, sqlite3.SQLITE_ERROR)
    return made


def unsupported(message: str) -> sqlite3.Error:
    return failure(message, "SQLITE_ERROR", sqlite3.NotSupportedError)
