"""Continues a lost transaction on another node, for applications that cannot run their own code again.

Its statements are sent again. If each has the result that the application has seen, the new transaction is as good as the old one.
"""
import contextlib
import os
import sqlite3
from collections.abc import Callable
from typing import Any, TypeVar

from ._errors import OutcomeUnknownError, TransactionLostError
from ._journal import Journal, Work
from ._readers import ReaderSession
from ._retry import running
from ._session import TAKES_LOCK, Json, Session
from ._spool import Spool

T = TypeVar("T")

REPLAYS_MAX = 3


class ReplayingSession(ReaderSession):
    journal: Journal | None = None

    def begin(self, sql: str) -> None:
        with self.lock:
            super().begin(sql)
            # Without the lock, a transaction is mostly lost because a result has changed.
            runs_again = (attempt := running()) and attempt.may_repeat
            self.journal = Journal(sql, self.free) if TAKES_LOCK.search(sql) and not runs_again else None

    def run(self, verb: str, statements: list[str], *, continues: bool = False) -> list[Json]:
        return self.step(lambda session: Session.run(session, verb, statements, continues=continues), sum(map(len, statements)))

    def read(self, verb: str, encoded: str) -> Json | None:
        if not self.journal:
            return Session.read(self, verb, encoded)
        return self.step(lambda session: Session.read(session, verb, encoded), len(encoded))

    def commit(self) -> None:
        self.step(Session.commit, 0)

    def rollback(self) -> None:
        self.journal = None
        super().rollback()

    def run_script(self, script: str | list[str]) -> None:
        self.journal = None
        super().run_script(script)

    def stream(self, encoded: str) -> Spool:
        self.journal = None
        return super().stream(encoded)

    def step(self, work: Callable[[Session], T], size: int) -> T:
        with self.lock:
            # It stays away after an interruption, whose effect is not known, and while `work` calls these methods itself.
            journal, self.journal = self.journal, None
            while journal:
                try:
                    result = work(self)
                except TransactionLostError:
                    if not self.replay(journal):
                        raise
                except OutcomeUnknownError:
                    raise
                except sqlite3.Error as error:
                    self.note(journal, work, size, error)
                    raise
                else:
                    self.note(journal, work, size, result)
                    return result
            return work(self)

    def note(self, journal: Journal, work: Work, size: int, outcome: Any) -> None:
        if self.held and work is not Session.commit:
            # An interrupted query has had no effect, and might never end if it ran again.
            if getattr(outcome, "sqlite_errorcode", None) != sqlite3.SQLITE_INTERRUPT or not (self.call and self.call.is_interrupted):
                journal.add(len(journal.steps), work, size, outcome)
            self.journal = journal if journal.is_complete else None

    def replay(self, journal: Journal) -> bool:
        """If it fails, the session is as it was: lost, or after a failed commit."""
        if journal.pid != os.getpid() or journal.replays == REPLAYS_MAX:
            return False
        journal.replays += 1
        lost, failure, changes, rowid, is_replayed = self.lost, self.failure, self.changes, self.rowid, False
        try:
            Session.rollback(self)
            self.free = journal.free
            Session.begin(self, journal.begin)
            with contextlib.suppress(TransactionLostError):
                is_replayed = next(journal.changes(self), None) is None
        finally:
            self.changes, self.rowid = changes, rowid
            if not is_replayed:
                Session.rollback(self)
                self.lost, self.failure = lost, failure
        return is_replayed
