"""The PRAGMAs that set something for a connection. A baton carries their values, but that of a transaction may be lost with its node."""
import re
import sqlite3

from ._readers import only_reads
from ._session import NO_ROWS, Json, Session
from ._statements import STORED_PRAGMA, statement, tokens, unquoted

# In a transaction, these do nothing, end with it, or are no settings.
NOT_LASTING = {"foreign_keys", "defer_foreign_keys", "optimize", "incremental_vacuum", "wal_checkpoint"}
IS_ON = re.compile(r"on|yes|true|\+?0*[1-9].*", re.IGNORECASE)
CANNOT_SWITCH = "PRAGMA foreign_keys has no effect in a transaction. Call commit() or rollback() before it"


def parse(sql: str) -> tuple[str, str | None]:
    """The name of a PRAGMA in small letters, and its value."""
    words = [*tokens(sql)][1:]
    name, *rest = (words[2:] if words[1:2] == ["."] else words) or [""]
    return unquoted(name), "".join(unquoted(it) for it in rest if it not in "=()") if rest else None


def is_lasting(sql: str) -> bool:
    name, value = parse(sql)
    return value is not None and name not in NOT_LASTING and not only_reads("PRAGMA", sql) and not STORED_PRAGMA.search(sql)


class Pragmas:
    def __init__(self, session: Session, *, foreign_keys: bool) -> None:
        self.session = session
        # To be sent before the next statement outside of a transaction.
        self.owed = {} if foreign_keys else {"foreign_keys": "PRAGMA foreign_keys = OFF"}
        # With the default of `sqlite3`, to ignore a switch where that does has the same results.
        self.starts_like_sqlite3 = not foreign_keys
        # A switch has gone ahead of its transaction, so the program may expect the same of the switch back.
        self.has_switched = False

    def catch_up(self) -> None:
        if self.owed:
            self.session.run("SELECT", [statement(sql) for sql in self.owed.values()])
            self.owed.clear()

    def note(self, sql: str) -> None:
        if self.session.in_transaction and is_lasting(sql):
            self.owed[parse(sql)[0]] = sql

    def answer(self, sql: str) -> Json | None:
        """The result of a PRAGMA that concerns only the driver."""
        session = self.session
        name, value = parse(sql)
        if name != "busy_timeout" or session.lock_timeout is None:
            return None
        if value is not None:
            session.lock_timeout = int(digits[0]) / 1000 if (digits := re.match(r"\+?\d+", value)) else 0
        return NO_ROWS | {"cols": [{"name": "timeout", "decltype": None}], "rows": [[round(session.lock_timeout * 1000)]]}

    def may_go_ahead(self, sql: str, *, is_needed: bool = False) -> bool:
        """Whether the PRAGMA runs before the transaction of `autocommit=False`. Raises if a switch of foreign keys is needed, but too late."""
        name, value = parse(sql)
        if name != "foreign_keys" or value is None or self.starts_like_sqlite3:
            return is_lasting(sql)
        if not self.session.in_transaction:
            self.has_switched = True
            return True
        if is_needed or self.has_switched:
            [result] = self.session.run("SELECT", [statement("PRAGMA foreign_keys")])
            if result["rows"] != [[bool(IS_ON.fullmatch(value))]]:
                raise sqlite3.OperationalError(CANNOT_SWITCH)
        return False
