"""The statements of a transaction and digests of their results, by which another transaction can take its place."""
import hashlib
import marshal
import os
import sqlite3
from collections.abc import Callable, Hashable, Iterator
from typing import Any

from ._errors import TransactionLostError
from ._process import reraise_interruption
from ._session import Session
from ._spool import Spool

# It takes the session as its argument, because a cycle would keep a dropped connection alive.
Work = Callable[[Session], Any]

# A transaction with more statements cannot begin again.
BYTES_MAX = 4 * 1024 * 1024
# Such a result, like that of most writes, is its own digest.
SHORT_BYTES = 64
VISIBLE = ("cols", "rows", "affected_row_count", "last_insert_rowid")


def digest(outcome: Any) -> bytes:
    """A copy would keep all rows in memory."""
    if isinstance(outcome, Spool):
        return outcome.digest()
    if isinstance(outcome, sqlite3.Error | None):
        return ascii(outcome).encode()
    visible = [[result[name] for name in VISIBLE] for result in (outcome if isinstance(outcome, list) else [outcome])]
    # Later versions of this format depend on the identity of objects.
    data = marshal.dumps(visible, 2)
    return data if len(data) <= SHORT_BYTES else hashlib.sha256(data).digest()


def redo(work: Work, session: Session) -> bytes:
    try:
        return digest(work(session))
    except sqlite3.Error as error:
        reraise_interruption(error)
        if not session.held:
            raise TransactionLostError(str(error)) from None
        return digest(error)


class Journal:
    def __init__(self, begin: str, free: str | None = None) -> None:
        # The baton has the connection's counters and settings as they were before the transaction.
        self.begin, self.free = begin, free
        self.pid = os.getpid()
        self.steps: dict[Hashable, tuple[Work, bytes]] = {}
        self.size = self.replays = 0

    @property
    def is_complete(self) -> bool:
        return self.size <= BYTES_MAX

    def add(self, key: Hashable, work: Work, size: int, outcome: Any) -> None:
        self.size += 0 if key in self.steps else size
        if self.is_complete:
            self.steps[key] = work, digest(outcome)

    def changes(self, session: Session) -> Iterator[Hashable]:
        """Runs the steps in the session's transaction, and keeps the new results. Yields the keys of those that differ."""
        for key, (work, seen) in self.steps.items():
            if (now := redo(work, session)) != seen:
                self.steps[key] = work, now
                yield key
