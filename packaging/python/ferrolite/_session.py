"""One stream of Hrana, and what happens to its requests when a node fails.

Each response has a baton for the next request. Outside of a transaction, the baton carries the state of the connection, such as its PRAGMAs,
and any node takes it. A request is then repeated under its idempotency key. Inside of a transaction, a baton is valid only once, so a request
can be sent again without harm: it is refused if it has already run, and then the transaction is lost. Only a COMMIT is resolved instead.
"""
import contextlib
import copy
import hashlib
import os
import re
import sqlite3
import threading
import time
import warnings
import weakref
from collections.abc import Callable, Hashable, Iterable
from json.encoder import encode_basestring
from typing import Any, Concatenate, NamedTuple, NoReturn, ParamSpec, TypeVar

from ._attempts import ABANDON_S, Attempts, Call, RefusedError, RetryError
from ._errors import OutcomeUnknownError, TransactionLostError, exception, failure
from ._heartbeat import HEARTBEAT, INTERVAL_S
from ._link import SILENCE_S
from ._lock_wait import LockWait
from ._nodes import Cluster, close_all
from ._process import reraise_interruption, runtime
from ._retry import note_loss, note_stored, note_write, refuse_after_loss
from ._spool import Spool
from ._statements import DECODER, READS, STORED_PRAGMA, WRITES, statement

Json = Any
T = TypeVar("T")
S = TypeVar("S", bound="Session")
P = ParamSpec("P")

# Nothing was done, and another node or a later attempt may succeed.
NOT_NOW = {"UNAVAILABLE", "TRANSACTION_BUSY"}
# The node has rolled the transaction back.
ABORTED = NOT_NOW | {"SQLITE_BUSY", "TRANSACTION_TIMEOUT"}
HARMLESS = READS | {"SAVEPOINT", "RELEASE", "EXPLAIN"}
# A node may refuse a repeated write for these reasons before it looks at the key.
REFUSED_EARLY = {"SQLITE_AUTH", "SQLITE_FULL"}
# These answers to a repeated write have no code of their own.
APPLIED_BEFORE = ("SQLite error: the request was applied before", "SQLite error: the idempotency key was used")
# Behind a load balancer, the process on the other side of a fork may have spent the next free baton too.
RENEWALS_MAX = 8
TAKES_LOCK = re.compile("IMMEDIATE|EXCLUSIVE", re.IGNORECASE)
IS_DEFERRED = re.compile(r"\s*BEGIN(\s+(DEFERRED|READONLY|TRANSACTION))*[\s;]*", re.IGNORECASE)
SCRIPT = "a script"
LOST = "the transaction is lost, and nothing of it is stored"
RESULT_LOST = "outcome unknown: the write has run, but its result was lost with a response. Do not repeat it"
CONFLICT_ADVICE = ". transact() does that. To take the write lock before the first read instead, use isolation_level=IMMEDIATE or BEGIN IMMEDIATE"
# Even a concurrent transaction is validated and takes the write lock for a write that names `sqlite_sequence`. SQLite then refuses this one.
LOCKING_WRITE = "DELETE FROM sqlite_schema AS sqlite_sequence WHERE 0"
GET_AUTOCOMMIT = '{"type":"get_autocommit"}'
SKIPPED_STEP = '{"condition":{"type":"or","conds":[]},"stmt":{"sql":"SELECT 1"}}'
NO_ROWS: Json = {"cols": [], "rows": [], "affected_row_count": 0, "last_insert_rowid": None}


def execute(encoded: str) -> str:
    return f'{{"type":"execute","stmt":{encoded}}}'


def steps(statements: list[str]) -> str:
    """Each runs only if the one before has succeeded."""
    conditions = ["", *(f'"condition":{{"type":"ok","step":{number}}},' for number in range(len(statements) - 1))]
    return '{"steps":[' + ",".join(f'{{{condition}"stmt":{it}}}' for condition, it in zip(conditions, statements, strict=True)) + "]}"


def request_for(verb: str, statements: list[str]) -> str:
    if len(statements) > 1:
        return f'{{"type":"batch","batch":{steps(statements)}}}'
    if verb in WRITES and "returning" in statements[0].lower():
        # A node refuses the large result of a single write after it has applied it, but answers a batch of two steps in full.
        return f'{{"type":"batch","batch":{{"steps":[{{"stmt":{statements[0]}}},{SKIPPED_STEP}]}}}}'
    return execute(statements[0])


def parse(parts: Iterable[bytes]) -> Json:
    return DECODER.decode(b"".join(parts).decode())


def warn_of_script(pid: int) -> None:
    if pid == os.getpid():
        warnings.warn("the changes of executescript() are not committed, and are rolled back. Call commit() before close()", RuntimeWarning, stacklevel=5)


class Outcome(NamedTuple):
    """The response to a request and GET_AUTOCOMMIT. It has the results of the statements that succeeded, and the first error."""

    baton: str
    is_open: bool
    results: list[Json]
    error: Json


class Rowid:
    """The connection's `last_insert_rowid()` until its next insert. It is None if no result has told it."""

    def __init__(self, value: int | None) -> None:
        self.value = value


def exclusive(method: Callable[Concatenate[S, P], T]) -> Callable[Concatenate[S, P], T]:
    """Runs a method under the session's lock, and leaves the session sound if any exception interrupts it."""
    def guarded(session: S, /, *arguments: P.args, **options: P.kwargs) -> T:
        current = runtime()
        with session.locks.get(current) or session.lock:
            if current[0] != session.pid:
                session.disown_after_fork()
            try:
                return method(session, *arguments, **options)
            except BaseException as error:
                if session.committing or isinstance(error, OutcomeUnknownError):
                    note_stored()
                elif isinstance(error, TransactionLostError):
                    note_loss(session)
                if session.is_waiting and not session.committing:
                    session.lose("an exception has interrupted a statement")
                session.abandon()
                raise
    return guarded


class Session:
    # Whether a plain BEGIN or SAVEPOINT is deferred as in SQLite, whatever the node's or the user's mode.
    always_defers = False

    def __init__(self, cluster: Cluster, headers: str, level: str, timeout: float) -> None:
        self.cluster, self.headers, self.level, self.timeout = cluster, headers, level, timeout
        self.pid = os.getpid()
        self.locks: dict[Hashable, threading.RLock] = {}
        # The last baton outside of a transaction, and that of the open transaction.
        self.free: str | None = None
        self.held: str | None = None
        # The baton of a transaction that must be rolled back, even if an exception interrupts the first try.
        self.unwanted: str | None = None
        # The node that has last answered for the transaction. Others forward to it.
        self.holder = cluster.current
        # Whether `held` may be spent, because the response with the next baton has not been read.
        self.is_waiting = False
        # A BEGIN that waits for its first statement.
        self.pending: str | None = None
        # Why the transaction is lost, until the application ends it.
        self.lost: str | None = None
        # The COMMIT or RELEASE whose outcome is not known yet. It stays if an exception, such as KeyboardInterrupt, ends the wait.
        self.committing: str | None = None
        # The error of the commit that has ended the last transaction. `commit` repeats it until a rollback or the next statement.
        self.failure: sqlite3.Error | None = None
        self.has_written = self.has_asked_for_lock = self.began_with_savepoint = self.began_without_lock = False
        self.used_at = 0.0
        # The rows that writes have changed, without those of triggers.
        self.changes = 0
        self.has_uncounted_changes = False
        self.rowid = Rowid(0)
        # For how many seconds a statement waits for the write lock. With None, the node decides.
        self.lock_timeout: float | None = None
        # The running call, if it can be cancelled. Each of its requests has a key, by which it can be interrupted.
        self.call: Call | None = None
        self.script_warning: weakref.finalize[[int], Session] | None = None

    @property
    def lock(self) -> "threading.RLock":
        current = runtime()
        return self.locks.get(current) or self.locks.setdefault(current, threading.RLock())

    def apart(self, level: str | None = None, timeout: float | None = None) -> "Session":
        """Another session, whose reads are no part of this one's transaction."""
        return Session(self.cluster, self.headers, level or self.level, self.timeout if timeout is None else timeout)

    def disown_after_fork(self) -> None:
        if self.pid != os.getpid():
            if self.held:
                self.end(None)
                self.lost = "it belongs to the parent process"
            self.unwanted = None
            self.pid = os.getpid()

    @property
    def in_transaction(self) -> bool:
        # The heartbeat sets `lost` before it clears `held`.
        return bool(self.held or self.pending or self.lost)

    def begin(self, sql: str) -> None:
        with self.lock:
            if self.in_transaction:
                raise failure("cannot start a transaction within a transaction")
            self.failure = None
            self.pending = self.as_meant(sql)

    def as_meant(self, sql: str) -> str:
        return "BEGIN READONLY;" if self.always_defers and IS_DEFERRED.fullmatch(sql) else sql

    @exclusive
    def begin_now(self) -> None:
        if self.pending:
            self.run_first(self.pending, "SELECT", "")

    @exclusive
    def take_write_lock(self) -> None:
        """Makes the open transaction an immediate one. A node takes the lock for any write, even for one that SQLite then refuses."""
        if self.pending:
            self.pending = "BEGIN IMMEDIATE"
        elif not self.has_asked_for_lock:
            error = self.run_inside("SELECT", execute(statement(LOCKING_WRITE))).error
            self.check(error if error and error["code"] in ABORTED else None)
            self.has_asked_for_lock = True

    @exclusive
    def run(self, verb: str, statements: list[str], *, continues: bool = False) -> list[Json]:
        """Runs statements that have the same verb, and returns their results. `continues` says that earlier ones of the same call have run."""
        outcome = self.dispatch(verb, request_for(verb, statements), continues=continues)
        if verb in WRITES:
            self.count(outcome)
        if self.held and outcome.results and outcome.error and outcome.error["code"] == "RESPONSE_TOO_LARGE":
            # The response was full, and the statement with this error has changed nothing.
            return outcome.results + self.run(verb, statements[len(outcome.results):])
        self.check(outcome.error)
        return outcome.results

    @exclusive
    def run_script(self, script: str | list[str]) -> None:
        """Takes SQL, or statements whose changes then count."""
        request = f'{{"type":"sequence","sql":{encode_basestring(script)}}}' if isinstance(script, str) else request_for(SCRIPT, script)
        outcome = self.dispatch(SCRIPT, request)
        self.count(outcome)
        self.check(outcome.error)

    def count(self, outcome: Outcome) -> None:
        for result in outcome.results:
            self.changes += result["affected_row_count"]
            if result["last_insert_rowid"] is not None:
                self.rowid = Rowid(int(result["last_insert_rowid"]))
        if outcome.error:
            self.rowid = Rowid(None)

    def lose_count(self) -> None:
        """Comes before writes whose results the node does not send."""
        self.has_uncounted_changes, self.rowid = True, Rowid(None)

    @exclusive
    def value_of(self, rowid: Rowid) -> int:
        if rowid.value is None:
            if rowid is not self.rowid:
                raise failure("lastrowid is unknown, because the statement has followed a script or a failed write. Read it before the next insert")
            outcome = (self.run_inside if self.held else self.run_outside)("SELECT", execute(statement("SELECT last_insert_rowid()")))
            self.check(outcome.error)
            rowid.value = int(outcome.results[0]["rows"][0][0])
        return rowid.value

    @exclusive
    def compiles(self, sql: str) -> bool:
        return not self.dispatch("EXPLAIN", f'{{"type":"describe","sql":{encode_basestring(sql)}}}').error

    def warn_unless_ended(self) -> None:
        """Version 0.5.0 committed every script, so an application may not know that it must end this transaction."""
        if self.held and not self.script_warning:
            self.script_warning = weakref.finalize(self, warn_of_script, self.pid)

    def close(self) -> None:
        warning = self.script_warning
        self.script_warning = None
        self.rollback()
        if warning:
            warning()

    def drop(self) -> None:
        """Frees the write lock of a connection that no thread can use any more. In a forked child, `abandon` leaves the parent's alone."""
        if self.held:
            self.lose("its connection was dropped")
            # At the exit, nothing else would close the new socket.
            close_all(self.holder.idle)

    __del__ = drop

    @exclusive
    def read(self, verb: str, encoded: str) -> Json | None:
        """Returns None if the rows need `stream`. Not all reads use that, because a node writes even a small stream to its disk."""
        if self.pending and verb in READS and not TAKES_LOCK.search(self.pending):
            # This seldom takes a lock, so it can save the round trip of `run_first`.
            outcome = self.run_outside(verb, request_for(verb, [statement(self.pending), encoded]))
        else:
            outcome = self.dispatch(verb, execute(encoded))
        if outcome.error and outcome.error["code"] == "RESPONSE_TOO_LARGE":
            return None
        self.check(outcome.error)
        return outcome.results[-1]

    def dispatch(self, verb: str, request: str, *, continues: bool = False) -> Outcome:
        self.failure = None
        if verb not in HARMLESS:
            note_write(self)
        if self.held or self.lost:
            return self.run_inside(verb, request)
        if self.pending:
            return self.run_first(self.pending, verb, request)
        return self.run_outside(verb, request, continues=continues)

    def outside(self, attempt: Callable[[Attempts], T], *, writes: bool, continues: bool = False) -> T:
        """Repeats a request that has no open transaction."""
        self.cluster.seek_leader(self.headers)
        attempts = Attempts(self.cluster, self.timeout, writes=writes, call=self.call)
        while True:
            try:
                return attempt(attempts)
            except RetryError as retry:
                self.abandon()
                if attempts.failed(retry):
                    continue
                why = f"No node could serve the request. {attempts.report()}"
            except RefusedError as refusal:
                why = str(refusal)
            if continues:
                raise OutcomeUnknownError(f"outcome unknown: the first rows are stored, but perhaps not all. {why}")
            attempts.give_up(why)

    def inside(self, attempt: Callable[[Attempts], T], *, commits_by: str | None = None) -> T:
        """Repeats a request of the open transaction, which is lost if that fails."""
        if self.lost:
            self.raise_lost()
        if self.committing and not self.committing == commits_by == "COMMIT":
            advice = "Call commit() again to learn its outcome" if self.committing == "COMMIT" else "Call rollback() to go on"
            raise OutcomeUnknownError(f"outcome unknown: a {self.committing} was interrupted. {advice}")
        attempts = Attempts(self.cluster, self.timeout, writes=bool(commits_by), holder=self.holder, call=self.call)
        attempts.is_in_doubt = bool(self.committing)
        self.committing = commits_by
        self.is_waiting = True
        while True:
            try:
                return attempt(attempts)
            except RetryError as retry:
                if attempts.failed(retry):
                    continue
                why = attempts.report()
            except RefusedError as refusal:
                if refusal.is_about_size and not attempts.count:
                    # The statement has not run, and running the transaction again would not help.
                    self.committing = None
                    self.is_waiting = False
                    attempts.give_up(str(refusal))
                why = "; ".join(filter(None, [attempts.report(), str(refusal)]))
            if attempts.is_in_doubt:
                self.unwanted = self.held
                self.abandon()
                self.fail(attempts.error(why))
            self.lose(why)
            self.raise_lost()

    def run_outside(self, verb: str, request: str, *, continues: bool = False) -> Outcome:
        def attempt(attempts: Attempts) -> Outcome:
            outcome = self.unless_transient(self.ask(attempts, None, request, key), has_parts=verb == SCRIPT)
            if (error := outcome.error) and error["message"].startswith(APPLIED_BEFORE):
                raise OutcomeUnknownError(RESULT_LOST)
            if error and error["code"] in REFUSED_EARLY and attempts.is_in_doubt:
                attempts.give_up(error["message"])
            return outcome

        key = None if verb in HARMLESS else os.urandom(16).hex()
        if key and verb != "BEGIN" and (verb != "PRAGMA" or STORED_PRAGMA.search(request)):
            refuse_after_loss()
            note_stored()
        return self.enter(verb, self.outside(attempt, writes=bool(key), continues=continues))

    def run_first(self, begin: str, verb: str, request: str) -> Outcome:
        """The first statement can simply begin again. BEGIN goes ahead, because only its baton can free the lock without a response."""
        def attempt(attempts: Attempts) -> Outcome:
            begun = self.send_begin(attempts, begin, verb)
            self.check(begun.error)
            if not request:
                return begun
            try:
                return self.unless_transient(self.ask(attempts, begun.baton, request))
            except RefusedError as refusal:
                if refusal.is_about_baton or refusal.code == "STREAM_EXPIRED":
                    raise RetryError(str(refusal), may_have_run=False) from None
                raise

        outcome = self.enter(verb, self.outside(attempt, writes=False))
        # The statement may also have rolled the transaction back.
        self.pending = None
        return outcome

    def send_begin(self, attempts: Attempts, begin: str, verb: str) -> Outcome:
        """With `lock_timeout`, it also takes the write lock if the first statement would, because only such a wait can be told from a long statement."""
        if self.lock_timeout is not None and verb in WRITES and IS_DEFERRED.fullmatch(begin):
            begin = "BEGIN IMMEDIATE"
        if self.lock_timeout is None or not self.call or not TAKES_LOCK.search(begin):
            return self.unless_transient(self.ask(attempts, None, execute(statement(begin))))
        query = statement("SELECT 1")
        with LockWait(self.call, self.lock_timeout, lambda: self.apart("linearizable", 0).read("SELECT", query)):
            return self.unless_transient(self.ask(attempts, None, request_for("BEGIN", [statement(begin), query])))

    def unless_transient(self, outcome: Outcome, *, has_parts: bool = False) -> Outcome:
        """A transaction that has begun is unwanted until `enter` takes it."""
        self.unwanted = outcome.baton if outcome.is_open else None
        if (error := outcome.error) and (error["code"] in NOT_NOW or error["code"] == "OUTCOME_UNKNOWN"):
            raise RetryError(error["message"], may_have_run=has_parts or error["code"] not in NOT_NOW)
        return outcome

    def enter(self, verb: str, outcome: Outcome) -> Outcome:
        if outcome.is_open:
            self.used_at = time.monotonic()
            self.has_written = verb not in HARMLESS
            self.has_asked_for_lock = self.pending == "BEGIN IMMEDIATE" or verb in WRITES
            self.began_with_savepoint = not self.pending
            self.began_without_lock = verb not in WRITES and not re.search("IMMEDIATE|EXCLUSIVE|CONCURRENT", self.pending or "", re.IGNORECASE)
            HEARTBEAT.add(self)
            self.held = outcome.baton
            self.pending = self.unwanted = None
        else:
            self.free = outcome.baton
        return outcome

    def run_inside(self, verb: str, request: str) -> Outcome:
        self.has_written |= verb not in HARMLESS
        releases = verb == "RELEASE" or (verb == SCRIPT and "release" in request.lower())
        commits_by = "RELEASE" if releases and self.began_with_savepoint and self.has_written else None
        outcome = self.inside(lambda attempts: self.ask(attempts, self.held, request), commits_by=commits_by)
        if commits_by and (error := outcome.error) and not outcome.is_open and (verb != SCRIPT or error["code"] in {*ABORTED, "OUTCOME_UNKNOWN"}):
            self.fail(exception(error), outcome.baton)
        self.go_on(outcome.baton, outcome.is_open)
        return outcome

    def go_on(self, baton: str, is_open: bool) -> None:
        if is_open:
            self.used_at = time.monotonic()
            self.held = baton
            self.committing = None
            self.is_waiting = False
        else:
            if self.committing:
                note_stored()
            self.end(baton)

    def check(self, error: Json) -> None:
        if error and self.held and error["code"] in ABORTED:
            self.lose(error["message"])
            raise exception(error, TransactionLostError)
        if error:
            raise exception(error)

    @exclusive
    def commit(self) -> None:
        def attempt(attempts: Attempts) -> Outcome:
            is_inquiry = attempts.count > 0 or attempts.is_in_doubt
            if attempts.count:
                # A node waits twice this long for a frozen holder before it asks the log.
                attempts.query = f"&timeout={int(min(max(self.timeout / 6, 1), 30))}s"
            outcome = self.ask(attempts, self.held, execute(statement("COMMIT")), key)
            # That an inquiry has failed says nothing about the commit.
            if (error := outcome.error) and (error["code"] == "OUTCOME_UNKNOWN" or (is_inquiry and error["code"] in {*NOT_NOW, "SQLITE_AUTH"})):
                raise RetryError(error["message"], may_have_run=True)
            return outcome

        if self.failure:
            self.fail(self.failure)
        if not self.lost and not (self.held and self.has_written):
            # It has read one snapshot, and has nothing to store. So it cannot fail.
            return self.leave("COMMIT")
        # A commit that was interrupted and is called again must have the same key.
        key = hashlib.sha256(str(self.held).encode()).hexdigest()[:32]
        try:
            baton, is_open, _, error = self.inside(attempt, commits_by="COMMIT")
        except TransactionLostError as lost:
            reraise_interruption(lost)
            self.fail(lost)
        if error and error["message"].startswith(APPLIED_BEFORE[0]):
            self.fail(OutcomeUnknownError(RESULT_LOST), baton)
        if error and not is_open:
            is_lost = error["code"] not in {"SQLITE_CONSTRAINT", "SQLITE_FULL"}
            self.fail(exception(error | {"message": f"{LOST}: {error['message']}"}, TransactionLostError) if is_lost else exception(error), baton)
        self.go_on(baton, is_open)
        # As in SQLite, a deferred constraint that fails leaves the transaction open.
        if error:
            raise exception(error)

    def fail(self, error: sqlite3.Error, free: str | None = None) -> NoReturn:
        """Ends a transaction whose commit has failed. The copies have no traceback, which would keep the connection alive."""
        self.failure = copy.copy(error)
        self.end(free)
        raise copy.copy(error) from None

    @exclusive
    def rollback(self) -> None:
        self.failure = None
        self.leave("ROLLBACK")

    def leave(self, sql: str) -> None:
        held = self.held
        self.end(None)
        self.unwanted = held or self.unwanted
        self.abandon(sql, SILENCE_S)

    def abandon(self, sql: str = "ROLLBACK", limit_s: float = ABANDON_S) -> None:
        """Ends the unwanted transaction to free its write lock. It may fail, because a transaction also ends when its client is silent."""
        self.disown_after_fork()
        if not self.unwanted:
            return
        attempts = Attempts(self.cluster, 0, writes=False, holder=self.holder)
        attempts.cutoff = time.monotonic() + limit_s
        while self.unwanted:
            try:
                outcome = self.ask(attempts, self.unwanted, execute(statement(sql)))
                if not outcome.is_open:
                    self.free = outcome.baton
            except RetryError as retry:
                if attempts.failed(retry):
                    continue
            except RefusedError:
                pass
            self.unwanted = None

    def end(self, free: str | None) -> None:
        if self.script_warning:
            self.script_warning.detach()
            self.script_warning = None
        self.free = free or self.free
        self.held = self.pending = self.lost = self.committing = None
        self.is_waiting = False

    def lose(self, why: str) -> None:
        self.lost = why
        self.unwanted = self.held
        self.held = None
        self.is_waiting = False
        self.abandon()

    @exclusive
    def perform(self, call: Call, work: Callable[[], T]) -> T:
        """Within another call, the work is a part of that."""
        if self.call:
            return work()
        try:
            self.call = call
            return work()
        finally:
            self.call, call.is_over = None, True

    @exclusive
    def after_cancellation(self) -> None:
        """The application cannot know whether a cancelled statement has run. It can learn the outcome of a commit by repeating it."""
        if self.in_transaction and not (self.lost or self.committing):
            self.lose("one of its statements was cancelled")

    def raise_lost(self) -> NoReturn:
        raise TransactionLostError(f"{LOST}: {self.lost}") from None

    @exclusive
    def stream(self, encoded: str) -> Spool:
        """Runs a read of any size."""
        def attempt(attempts: Attempts) -> Spool:
            spool = self.post(attempts, "/v3/cursor", self.held, f'"batch":{steps([encoded])}', Spool)
            if not self.held and spool.error and spool.error["code"] in NOT_NOW:
                raise RetryError(spool.error["message"], may_have_run=False)
            return spool

        self.failure = None
        if self.pending:
            self.read("SELECT", statement("SELECT 1"))
        is_open = self.in_transaction
        spool = self.inside(attempt) if is_open else self.outside(attempt, writes=False)
        self.go_on(spool.baton, is_open)
        self.check(spool.error)
        return spool

    def ask(self, attempts: Attempts, held: str | None, request: str, key: str | None = None) -> Outcome:
        outcome = self.post(attempts, "/v3/pipeline", held, f'"requests":[{request},{GET_AUTOCOMMIT}]', self.outcome, key)
        if self.held and self.began_without_lock and outcome.error and outcome.error["code"] == "SQLITE_BUSY":
            outcome.error["message"] += CONFLICT_ADVICE
        return outcome

    def post(self, attempts: Attempts, path: str, held: str | None, members: str, read: Callable[[Iterable[bytes]], T], key: str | None = None) -> T:
        """Without `held`, the request has the free baton."""
        if attempts.call:
            key = key or os.urandom(16).hex()
        headers = f"{self.headers}Idempotency-Key: {key}\r\nIdempotency-Key-Lifetime: short\r\n" if key else self.headers
        if attempts.call and not self.committing:
            attempts.call.request = (attempts.node, headers)
        renewals = 0
        while True:
            try:
                baton = held or self.free
                body = f'{{"baton":{encode_basestring(baton) if baton else "null"},"plain_values":true,"text_bytes":true,{members}}}'
                result = attempts.post(f"{path}?level={self.level}", headers, body.encode(), read)
                self.holder = attempts.node
                return result
            except RefusedError as refusal:
                if held or not self.free or not refusal.is_about_baton or renewals == RENEWALS_MAX:
                    raise
            # The node has seen this baton. For a `describe`, it gives a new one with the same state.
            self.free = self.post(attempts, "/v3/pipeline", self.free, '"requests":[{"type":"describe","sql":"BEGIN"}]', parse)["baton"]
            renewals += 1

    @staticmethod
    def outcome(parts: Iterable[bytes]) -> Outcome:
        answer = parse(parts)
        result, state = answer["results"]
        baton = answer["baton"]
        is_open = not state["response"]["is_autocommit"]
        if result["type"] == "error":
            return Outcome(baton, is_open, [], result["error"])
        result = result["response"].get("result", NO_ROWS)
        if "step_errors" in result:
            return Outcome(baton, is_open, list(filter(None, result["step_results"])), next(filter(None, result["step_errors"]), None))
        return Outcome(baton, is_open, [result], None)

    def is_due(self) -> bool:
        lock = self.lock
        if not lock.acquire(blocking=False):
            return False
        try:
            if not self.held:
                HEARTBEAT.remove(self)
            return bool(self.held) and time.monotonic() - self.used_at >= INTERVAL_S
        finally:
            lock.release()

    @exclusive
    def beat(self) -> None:
        if self.held and not self.committing:
            # If the transaction is lost, the application learns so from its next statement.
            with contextlib.suppress(sqlite3.Error):
                self.keep_alive()

    def keep_alive(self) -> None:
        """An empty request would keep the transaction, but not its write lock. This is none of the application's reads."""
        Session.read(self, "SELECT", statement("SELECT 1"))
