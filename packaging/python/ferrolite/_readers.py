"""A transaction that the driver has begun for a read, until its first write.

It has nothing to store. So after a failover or a timeout it begins again, and goes on if its reads have the same results as before.

It holds no lock, so it conflicts if a rival rewrites the same row. For a while after that, transactions with the same first query begin as concurrent
ones, which the nodes let take turns for that row. They still take the write lock for their first write, so their ids have no gaps.
"""
import contextlib
import functools
import hashlib
import marshal
import re
import sqlite3
import time
from collections.abc import Callable, Iterator
from typing import TypeVar

from ._errors import TransactionLostError, exception
from ._session import Json, Session, exclusive, request_for
from ._statements import CREATE_TEMP, READS, WRITES

T = TypeVar("T")

# For the statements of one transaction. One that has more cannot begin again.
KEPT_BYTES_MAX = 1 << 20
CONTENDED_S, CONTENDED_MAX = 600, 256
# When each first query has last led to a conflict.
CONTENDED: dict[str, float] = {}
CREATE_TABLE = re.compile(r"\s*CREATE\s+TABLE\b", re.IGNORECASE)
OF_SCHEMA = re.compile("sqlite_|pragma_", re.IGNORECASE)
DESCRIBING_PRAGMA = re.compile(r"_(x?info|list|check)\b(?!\s*=)", re.IGNORECASE)


def only_reads(verb: str, sql: str) -> bool:
    return verb in READS or verb == "EXPLAIN" or (verb == "PRAGMA" and bool(DESCRIBING_PRAGMA.search(sql)))


def digest(result: Json) -> bytes:
    # Later versions of this format depend on the identity of objects.
    return hashlib.sha256(marshal.dumps(result["rows"], 2)).digest()


class Reads:
    def __init__(self, begin: str, first: str) -> None:
        self.first = first
        self.takes_turns = bool(first) and begin == "BEGIN READONLY" and time.monotonic() < CONTENDED.get(first, -CONTENDED_S) + CONTENDED_S
        self.begin = "BEGIN CONCURRENT" if self.takes_turns else begin
        self.digests: dict[str, bytes] = {}
        self.size = 0
        self.is_complete = True

    def add(self, encoded: str, result: Json | None) -> None:
        """A streamed read has no result here."""
        self.size += 0 if encoded in self.digests else len(encoded)
        self.is_complete &= result is not None and self.size <= KEPT_BYTES_MAX
        if self.is_complete:
            self.digests[encoded] = digest(result)


class ReaderSession(Session):
    # Set while the open transaction is such a reader.
    reads: Reads | None = None
    # Whether the transaction began with CONCURRENT or EXCLUSIVE, and so has decided about the write lock.
    has_own_mode = False

    def begin(self, sql: str) -> None:
        with self.lock:
            super().begin(sql)
            self.has_own_mode = bool(re.search("CONCURRENT|EXCLUSIVE", sql, re.IGNORECASE))

    def begin_reader(self, sql: str, first: str) -> None:
        """`first` is the first query of a program that may not expect conflicts. It is empty if the program has asked for this transaction."""
        with self.lock:
            self.begin(sql)
            self.reads = Reads(sql, first)
            self.pending = self.reads.begin

    def end(self, free: str | None) -> None:
        self.reads = None
        super().end(free)

    @exclusive
    def read(self, verb: str, encoded: str) -> Json | None:
        result = self.resuming(functools.partial(super().read, verb, encoded), ends_reading=not only_reads(verb, encoded))
        if self.reads and verb in READS:
            self.reads.add(encoded, result)
        return result

    @exclusive
    def stream(self, encoded: str) -> tuple[Json, Iterator[list[Json]]]:
        result = self.resuming(functools.partial(super().stream, encoded), ends_reading=False)
        if self.reads:
            self.reads.add(encoded, None)
        return result

    @exclusive
    def run(self, verb: str, statements: list[str], *, continues: bool = False) -> list[Json]:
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
    def run_script(self, sql: str) -> None:
        # A script may commit, so it is not sent twice.
        self.reads = None
        super().run_script(sql)

    @exclusive
    def take_write_lock(self) -> None:
        self.resuming(super().take_write_lock, ends_reading=True)

    @exclusive
    def commit(self) -> None:
        if self.reads:
            self.leave("COMMIT")
        else:
            super().commit()

    def is_in_way_of(self, verb: str, sql: str) -> bool:
        """Whether `sqlite3` would run the statement outside of a transaction, in which it would be refused, ignored or not yet stored."""
        return bool(self.reads) and verb not in {*WRITES, CREATE_TEMP, "SAVEPOINT", "COMMIT", "ROLLBACK", ""} and not only_reads(verb, sql)

    @contextlib.contextmanager
    def out_of_way(self, verb: str, sql: str) -> Iterator[None]:
        """The reader goes on if the statement cannot have changed its results. Otherwise a migration would conflict with itself, halfway."""
        with self.lock:
            reads = self.reads
            self.commit()
            try:
                yield
            finally:
                if (verb == "PRAGMA" or CREATE_TABLE.match(sql)) and reads and reads.is_complete and not self.in_transaction:
                    reads.digests = {read: known for read, known in reads.digests.items() if not OF_SCHEMA.search(read)}
                    self.reads, self.lost = reads, f"a {verb} statement has interrupted it"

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

    def resume(self, reads: Reads) -> None:
        if not reads.is_complete:
            self.raise_lost()
        why = self.lost
        self.lost, self.pending = None, reads.begin
        try:
            for encoded, known in reads.digests.items():
                if not (result := super().read("SELECT", encoded)) or digest(result) != known:
                    self.lost = why = f"{why}, and another write has changed what it has read"
                    self.raise_lost()
        except BaseException:
            self.pending = None
            self.lose(str(why))
            raise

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
