"""A transaction that the driver has begun for a read, until its first write.

It has nothing to store. So after a failover or a timeout it begins again, and goes on if its reads have the same results as before.

It holds no lock, so it conflicts if a rival rewrites the same row. For a while after that, transactions with the same first query begin as concurrent
ones, which the nodes let take turns for that row. They still take the write lock for their first write, so their ids have no gaps.
"""
import contextlib
import functools
import re
import sqlite3
import time
from collections.abc import Callable, Collection, Hashable, Iterator
from typing import TypeVar

from ._errors import TransactionLostError, exception
from ._journal import Journal, redo
from ._session import TAKES_LOCK, Json, Outcome, Session, exclusive, request_for
from ._spool import Spool
from ._statements import READS, WRITES

T = TypeVar("T")

CONTENDED_S, CONTENDED_MAX = 600, 256
# When each first query has last led to a conflict.
CONTENDED: dict[str, float] = {}
SCHEMA_CHANGES = {"CREATE", "ALTER", "DROP", "ANALYZE"}
# In JSON, a letter may stand for the space before the word.
NAMES_TABLE = re.compile(r"(FROM|IN)\b", re.IGNORECASE)
DESCRIBING_PRAGMA = re.compile(r"_(x?info|list|check)\b(?!\s*=)", re.IGNORECASE)
ACTING_PRAGMA = re.compile("[=(]|optimize|vacuum|checkpoint", re.IGNORECASE)
POLLING_ADVICE = ". To poll on one connection, call rollback() between the reads, or use SQLAlchemy's isolation level READ COMMITTED"


def only_reads(verb: str, sql: str) -> bool:
    return verb in READS or verb == "EXPLAIN" or (verb == "PRAGMA" and bool(DESCRIBING_PRAGMA.search(sql) or not ACTING_PRAGMA.search(sql)))


def is_apart(verb: str, sql: str) -> bool:
    """Whether `sqlite3` would run the statement outside of a transaction, in which it would be refused, ignored or not yet stored."""
    return verb not in {*WRITES, "BEGIN", "SAVEPOINT", "COMMIT", "ROLLBACK", ""} and not only_reads(verb, sql)


class Reads(Journal):
    def __init__(self, begin: str, first: str) -> None:
        self.first = first
        self.takes_turns = bool(first) and begin == "BEGIN READONLY" and time.monotonic() < CONTENDED.get(first, -CONTENDED_S) + CONTENDED_S
        super().__init__("BEGIN CONCURRENT" if self.takes_turns else begin)
        # The reads that have found no row.
        self.empty: set[Hashable] = set()
        # Why the transaction cannot begin again. It can still be committed, because it has nothing to store.
        self.refusal: str | None = None

    def note(self, encoded: str, result: Json | Spool) -> None:
        is_streamed = isinstance(result, Spool)
        if NAMES_TABLE.search(encoded):
            self.add(encoded, lambda it: Session.stream(it, encoded) if is_streamed else Session.read(it, "SELECT", encoded), len(encoded), result)
            if self.is_complete and not isinstance(result, Spool) and not result["rows"]:
                self.empty.add(encoded)


class ReaderSession(Session):
    # Set while the open transaction is such a reader.
    reads: Reads | None = None
    # Whether the transaction began with CONCURRENT or EXCLUSIVE, and so has decided about the write lock.
    has_own_mode = False
    # A conflict that `prepare_savepoint` has put off.
    doubt: str | None = None

    def begin(self, sql: str) -> None:
        with self.lock:
            if not (self.reads and self.reads.first):
                super().begin(sql)
            elif not self.reads.steps:
                self.commit()
                super().begin(sql)
            else:
                # The program's own transaction takes over what has been read.
                self.resuming(super().take_write_lock if TAKES_LOCK.search(sql) else lambda: None, ends_reading=True)
            self.has_own_mode = bool(re.search("CONCURRENT|EXCLUSIVE", sql, re.IGNORECASE))

    def begin_reader(self, sql: str, first: str) -> None:
        """`first` is the first query of a program that may not expect conflicts. It is empty if the program has asked for this transaction."""
        with self.lock:
            self.begin(sql)
            self.reads = Reads(sql, first)
            self.pending = self.reads.begin

    def end(self, free: str | None) -> None:
        self.reads = self.doubt = None
        super().end(free)

    def read(self, verb: str, encoded: str) -> Json | None:
        return self.read_noting(verb, encoded) if self.reads else super().read(verb, encoded)

    @exclusive
    def read_noting(self, verb: str, encoded: str) -> Json | None:
        result = self.resuming(functools.partial(super().read, verb, encoded), ends_reading=not only_reads(verb, encoded))
        if self.reads and result and verb in READS:
            self.reads.note(encoded, result)
        return result

    @exclusive
    def stream(self, encoded: str) -> Spool:
        result = self.resuming(functools.partial(super().stream, encoded), ends_reading=False)
        if self.reads:
            self.reads.note(encoded, result)
        return result

    def run(self, verb: str, statements: list[str], *, continues: bool = False) -> list[Json]:
        return (self.run_after_reads if self.reads else super().run)(verb, statements, continues=continues)

    @exclusive
    def run_after_reads(self, verb: str, statements: list[str], *, continues: bool) -> list[Json]:
        reads = self.reads
        try:
            if reads and reads.takes_turns:
                self.take_write_lock()
            return self.resuming(functools.partial(super().run, verb, statements, continues=continues), ends_reading=True)
        except TransactionLostError as error:
            if reads and reads.first and verb == "INSERT" and is_conflict(error):
                self.raise_violation(request_for(verb, statements))
            raise

    @exclusive
    def run_script(self, script: str | list[str]) -> None:
        # A script may commit, so it is not sent twice.
        self.reads = None
        super().run_script(script)

    @exclusive
    def take_write_lock(self) -> None:
        self.resuming(super().take_write_lock, ends_reading=True)

    @exclusive
    def prepare_savepoint(self) -> None:
        """A program that has found no row may insert it in a savepoint, and go on after IntegrityError, which tells it of the rival's row.

        So if only such reads have changed, the transaction goes on under the lock. It is lost after all unless an INSERT then fails.
        """
        reads = self.reads
        try:
            self.take_write_lock()
        except TransactionLostError as error:
            if not (reads and reads.first and reads.is_complete and is_conflict(error)):
                raise
            why = str(self.lost)
            with self.beginning_again("BEGIN IMMEDIATE", why):
                if not set(reads.changes(self)) <= reads.empty:
                    raise
            self.doubt = why

    def dispatch(self, verb: str, request: str, *, continues: bool = False) -> Outcome:
        if self.doubt and verb not in {*READS, "SAVEPOINT", "INSERT"}:
            self.lose(self.doubt)
        outcome = super().dispatch(verb, request, continues=continues)
        if outcome.error and outcome.error.get("extended_code") in ("SQLITE_CONSTRAINT_UNIQUE", "SQLITE_CONSTRAINT_PRIMARYKEY"):
            self.doubt = None
        return outcome

    @exclusive
    def commit(self) -> None:
        if self.doubt:
            self.lose(self.doubt)
        if self.reads:
            self.leave("COMMIT")
        else:
            super().commit()

    def is_in_way_of(self, verb: str, sql: str) -> bool:
        return bool(self.reads) and is_apart(verb, sql)

    @contextlib.contextmanager
    def out_of_way(self, verb: str) -> Iterator[None]:
        """Stores the statement at once. A new transaction then takes over the reads, unless a rival has changed them.

        Digests cannot tell a rival from the clock or from `random()`, but a node can. So a witness keeps an older snapshot with the same reads.
        """
        with self.lock, contextlib.closing(self.apart("linearizable")) as witness:
            reads = self.reads
            if not (reads and reads.size):
                self.commit()
                yield
                return
            vouched = set(reads.steps)
            if verb in SCHEMA_CHANGES:
                # Under the lock, the reads are still valid, and only this statement can change them.
                self.take_write_lock()
            else:
                self.resuming(lambda: None, ends_reading=True)
                witness.held, witness.holder = self.held, self.holder
                self.end(None)
            try:
                yield
            finally:
                if self.held:
                    vouched = self.commit_before(witness, reads)
                if not self.in_transaction:
                    self.lost = f"{verb} has interrupted it"
                    # The next statement reports a loss, because this one is stored.
                    with contextlib.suppress(TransactionLostError):
                        self.resume(reads, witness, vouched)
                    self.reads, reads.refusal = reads, self.lost

    def commit_before(self, witness: Session, reads: Reads) -> set[Hashable]:
        """Commits a schema change. Returns the reads that the witness has made, which are those that the change does not affect."""
        try:
            affected = {key for key in reads.changes(self) if redo(reads.steps[key][0], self) == reads.steps[key][1]}
            witness.begin("BEGIN READONLY")
            vouched = reads.steps.keys() - affected
            for key in vouched:
                redo(reads.steps[key][0], witness)
            self.commit()
        except BaseException:
            self.lose("its schema change has failed")
            raise
        return vouched

    def resuming(self, work: Callable[[], T], *, ends_reading: bool) -> T:
        if not (reads := self.reads):
            return work()
        try:
            if not self.lost:
                try:
                    self.reads = None
                    return work()
                except TransactionLostError as error:
                    if is_conflict(error):
                        raise
            self.reads = None
            self.resume(reads)
            return work()
        except TransactionLostError as error:
            ends_reading = True
            if reads.first and is_conflict(error):
                if len(CONTENDED) >= CONTENDED_MAX:
                    CONTENDED.clear()
                CONTENDED[reads.first] = time.monotonic()
            raise
        finally:
            self.reads = reads if self.in_transaction and not ends_reading else None

    @contextlib.contextmanager
    def beginning_again(self, begin: str, why: str) -> Iterator[None]:
        self.lost, self.pending = None, begin
        try:
            yield
        except BaseException:
            self.pending = None
            self.lose(self.lost or why)
            raise

    def resume(self, reads: Reads, witness: Session | None = None, vouched: Collection[Hashable] = ()) -> None:
        self.reads, why = None, str(self.lost)
        advice = POLLING_ADVICE if reads.first else ""
        if reads.refusal or not reads.is_complete:
            self.lost = reads.refusal or f"{why}, and it has read too much to begin again{advice}"
            self.raise_lost()
        with self.beginning_again(reads.begin, why):
            changed = set(reads.changes(self))
            if changed.difference(vouched):
                self.lost = f"{why}, and another write has changed what it has read{advice}"
                self.raise_lost()
            if changed and witness:
                self.lost = f"{why}, and what it has read may have changed"
                witness.take_write_lock()
                self.lost = None

    def raise_violation(self, request: str) -> None:
        """A program that looks for a row and then inserts it expects IntegrityError if a rival was faster. The transaction stays lost."""
        why = str(self.lost)
        self.lost = None
        try:
            error = self.run_first("BEGIN IMMEDIATE", "INSERT", request).error
        finally:
            self.lose(why)
        if error and error["code"] == "SQLITE_CONSTRAINT":
            raise exception(error) from None


def is_conflict(error: sqlite3.Error) -> bool:
    return str(getattr(error, "sqlite_errorname", "")).startswith("SQLITE_BUSY")
