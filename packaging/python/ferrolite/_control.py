"""Begins and ends a connection's transactions where `sqlite3` does, and runs its statements in them."""
import contextlib
import sqlite3
from collections.abc import Callable
from typing import TypeVar

from ._attempts import Call
from ._batches import send_unsent
from ._errors import TransactionLostError, failure
from ._pragmas import Pragmas
from ._process import reraise_interruption
from ._readers import ReaderSession
from ._session import NO_ROWS, TAKES_LOCK, Json
from ._spool import Spool
from ._statements import (
    BEGIN,
    CREATE_TEMP,
    READS,
    WRITES,
    Parameters,
    begins_with_cte,
    statement,
)
from ._temporary import Temporaries

T = TypeVar("T")

LEGACY_TRANSACTION_CONTROL = -1
RETURNS_ONLY = {*READS, "PRAGMA", "EXPLAIN"}


class ForWrites(str):
    """An isolation level that a library has chosen for the application. It does not apply to a transaction that begins with a read."""


class Control:
    def __init__(self, session: ReaderSession, *, foreign_keys: bool) -> None:
        self.session = session
        self.pragmas = Pragmas(session, foreign_keys=foreign_keys)
        self.temporaries = Temporaries(session, self.pragmas)
        self.autocommit = LEGACY_TRANSACTION_CONTROL
        self.isolation_level: str | None = ""
        # The transaction of `autocommit=False` is open. A node learns of it only with its first statement.
        self.is_implicit = False
        # SQL has ended that transaction, and a write has been stored since.
        self.has_stored = False
        self.interruptions = 0
        self.trace_callback: Callable[[str], object] | None = None

    @property
    def in_transaction(self) -> bool:
        return self.is_implicit or self.session.in_transaction

    @property
    def is_legacy(self) -> bool:
        return self.autocommit == LEGACY_TRANSACTION_CONTROL

    def trace(self, sql: str) -> None:
        if self.trace_callback:
            self.trace_callback(sql)

    def set_autocommit(self, mode: int) -> None:
        if mode is True:
            self.end("COMMIT")
            self.is_implicit = False
        elif mode is False:
            self.begin_implicitly(is_traced=not self.in_transaction)
        self.autocommit = mode

    def begin_implicitly(self, *, is_traced: bool = True) -> None:
        if is_traced:
            self.trace("BEGIN")
        self.is_implicit, self.has_stored = True, False

    def end(self, how: str) -> None:
        """Ends the transaction on the node. With `autocommit=False`, the next statement begins another."""
        with self.session.lock:
            if self.in_transaction:
                self.trace(how)
            if how == "COMMIT":
                self.temporaries.commit(self.session.commit)
            else:
                self.session.rollback()
            self.is_implicit &= self.autocommit is False

    def finish(self, how: str) -> None:
        """What `commit()` and `rollback()` do."""
        send_unsent()
        if self.autocommit is True:
            return
        is_too_late = how == "ROLLBACK" and self.has_stored and not self.in_transaction
        self.end(how)
        if self.autocommit is False:
            self.begin_implicitly()
            if is_too_late:
                raise failure("cannot rollback - no transaction is active")

    def interruptibly(self, work: Callable[[], T]) -> T:
        return self.session.perform(Call(), work)

    def interrupt(self) -> None:
        self.interruptions += 1
        if call := self.session.call:
            call.keep_interrupting()

    def interrupted(self, does: str) -> sqlite3.Error:
        if does in WRITES:
            self.session.rollback()
            self.is_implicit = False
        return failure("interrupted", "SQLITE_INTERRUPT")

    def execute(self, does: str, sql: str, parameters: Parameters = (), *, streams: bool = False, includes_reads: bool = False,
                is_in_script: bool = False) -> Json | Spool:
        """Runs one statement, whose verb is `does`. With `includes_reads`, a query begins a transaction wherever a write would."""
        def run() -> Json | Spool:
            if does not in RETURNS_ONLY:
                return session.run(does, [encoded])[0]
            return (not (streams and does in READS) and session.read(does, encoded)) or session.stream(encoded)

        session = self.session
        if self.is_legacy and not self.is_implicit:
            if session.is_in_way_of(does, sql):
                with session.out_of_way(CREATE_TEMP if self.temporaries.are_needed_by(does, sql) else does):
                    return self.execute(does, sql, parameters)
            if self.temporaries.are_in_way_of(does, sql):
                self.end("COMMIT")
        if does == "BEGIN" and (session.reads or BEGIN.fullmatch(sql)):
            self.begin(sql)
        elif does in ("COMMIT", "ROLLBACK"):
            self.end_by_sql(does)
        elif does:
            self.prepare()
            if does == "PRAGMA" and (answer := self.pragmas.answer(sql)):
                self.trace(sql)
                return answer
            is_ahead = does == "PRAGMA" and self.is_implicit and self.pragmas.may_go_ahead(sql)
            has_begun = not is_ahead and self.begin_for(does, sql, includes_reads=includes_reads, is_in_script=is_in_script)
            encoded = statement(sql, parameters)
            self.trace(sql)
            return self.run(does, sql, run, has_begun=has_begun)
        return NO_ROWS

    def prepare(self) -> None:
        """Comes before each statement."""
        if not self.session.in_transaction:
            self.temporaries.forget_transaction()
            self.pragmas.catch_up()

    def begin(self, sql: str) -> None:
        session = self.session
        self.prepare()
        self.trace(sql)
        if self.autocommit is False and session.in_transaction and "IMMEDIATE" in sql.upper():
            return session.take_write_lock()
        session.begin(sql)
        if session.lock_timeout is not None and TAKES_LOCK.search(sql):
            try:
                session.begin_now()
            except BaseException:
                session.rollback()
                raise

    def end_by_sql(self, how: str) -> None:
        has_failed = bool(self.session.failure)
        if not (self.in_transaction or has_failed):
            raise failure(f"cannot {how.lower()} - no transaction is active")
        self.end(how)
        # As in `sqlite3`, only `commit()` and `rollback()` begin the next transaction.
        self.is_implicit &= has_failed

    def begin_for(self, does: str, sql: str, *, includes_reads: bool = False, is_in_script: bool = False) -> bool:
        """Returns whether it has begun a transaction that `sqlite3` begins only if the statement compiles."""
        session, level = self.session, self.isolation_level
        if session.in_transaction or (does == "VACUUM" and is_in_script):
            return False
        if does == "SAVEPOINT" and session.always_defers and not self.is_implicit:
            session.begin("BEGIN")
            self.temporaries.began_with_savepoint = True
            return True
        if not self.is_implicit:
            if not self.is_legacy or level is None or is_in_script:
                self.has_stored |= does not in RETURNS_ONLY
                return False
            is_write = does in WRITES and (includes_reads or isinstance(level, ForWrites) or not begins_with_cte(sql))
            if not (is_write or (does in READS and includes_reads)):
                return False
        # As in `sqlite3`, a level takes no lock for a query unless the application has set `autocommit`.
        is_for_writes = isinstance(level, ForWrites) or (does in READS and not self.is_implicit and level != "CONCURRENT")
        if not level or (is_for_writes and does not in WRITES):
            # Under the mode `exclusive`, a plain BEGIN would take the write lock. READONLY does not forbid later writes.
            level = "READONLY" if does in {*RETURNS_ONLY, "SAVEPOINT", CREATE_TEMP} or self.temporaries.are_needed_by(does, sql) else ""
        if not self.is_implicit:
            self.trace(f"BEGIN {level}")
        if does in READS:
            session.begin_reader(f"BEGIN {level}", "" if self.is_implicit else sql)
        else:
            session.begin(f"BEGIN {level}")
        return does in WRITES and not self.is_implicit

    def run(self, does: str, sql: str, work: Callable[[], T], *, has_begun: bool = False) -> T:
        """Runs `work`, which sends the statement, and leaves the transaction as an error leaves that of `sqlite3`."""
        session = self.session
        was_open = session.in_transaction
        try:
            result = self.temporaries.run(does, sql, work)
        except sqlite3.Error as error:
            reraise_interruption(error)
            if session.call and session.call.is_interrupted and getattr(error, "sqlite_errorcode", 0) == sqlite3.SQLITE_INTERRUPT:
                raise self.interrupted(does) from None
            if has_begun and self.is_invalid(sql, error):
                session.rollback()
            elif was_open and isinstance(error, sqlite3.IntegrityError) and not (session.in_transaction or session.failure):
                self.is_implicit = False  # As by OR ROLLBACK.
            raise
        if does == "PRAGMA":
            self.pragmas.note(sql)
        elif does == "RELEASE":
            self.is_implicit &= session.in_transaction
        return result

    def is_invalid(self, sql: str, error: sqlite3.Error) -> bool:
        if self.session.held and not isinstance(error, sqlite3.IntegrityError):
            with contextlib.suppress(TransactionLostError):
                return not self.session.compiles(sql)
        return False
