"""One stream of Hrana, and what happens to its requests when a node fails.

Each response has a baton for the next request. Outside of a transaction, the baton carries the state of the connection, such as its PRAGMAs,
and any node takes it. A request is then repeated under its idempotency key. Inside of a transaction, a baton is valid only once, so a request
can be sent again without harm: it is refused if it has already run, and then the transaction is lost. Only a COMMIT is resolved instead.
"""
import contextlib
import hashlib
import itertools
import json
import random
import secrets
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator
from json.encoder import encode_basestring
from typing import Any, NoReturn, TypeVar

from ._errors import OutcomeUnknownError, TransactionLostError, exception
from ._heartbeat import HEARTBEAT, INTERVAL_S
from ._nodes import NO_ANSWER, Cluster, Node, NotSentError, Response
from ._spool import Spool
from ._statements import READS, statement

Json = Any
T = TypeVar("T")

# A write is not repeated later than this after it may have been applied, because the cluster keeps its key for only five minutes.
KEY_LIFETIME_S = 120
# Nothing was done, and another node or a later attempt may succeed.
NOT_NOW = {"UNAVAILABLE", "TRANSACTION_BUSY"}
# The node has rolled the transaction back.
ABORTED = NOT_NOW | {"SQLITE_BUSY", "TRANSACTION_TIMEOUT"}
HARMLESS = READS | {"SAVEPOINT", "RELEASE", "EXPLAIN"}
LOST = "the transaction is lost, and nothing of it is stored"
GET_AUTOCOMMIT = '{"type":"get_autocommit"}'
NO_ROWS: Json = {"cols": [], "rows": [], "affected_row_count": 0, "last_insert_rowid": None}


def execute(encoded: str) -> str:
    return f'{{"type":"execute","stmt":{encoded}}}'


def steps(statements: list[str]) -> str:
    """Each runs only if the one before has succeeded."""
    conditions = ["", *(f'"condition":{{"type":"ok","step":{number}}},' for number in range(len(statements) - 1))]
    return '{"steps":[' + ",".join(f'{{{condition}"stmt":{it}}}' for condition, it in zip(conditions, statements, strict=True)) + "]}"


def pipeline(baton: str | None, *requests: str) -> bytes:
    return f'{{"baton":{json.dumps(baton)},"requests":[{",".join(requests)}]}}'.encode()


class RetryError(Exception):
    """An attempt has failed, and another may succeed."""

    def __init__(self, why: str, *, may_have_run: bool) -> None:
        super().__init__(why)
        self.may_have_run = may_have_run


class RefusedError(Exception):
    """A node has refused a whole request, and any other would too."""

    def __init__(self, status: int, body: bytes) -> None:
        try:
            text, has_code = str(json.loads(body)["message"]), True
        except (ValueError, LookupError, TypeError):
            text, has_code = body[:300].decode(errors="replace").strip(), False
        super().__init__(f"{text} (HTTP status {status})")
        self.is_about_baton = status == 400 and not has_code


class Attempts:
    """The nodes for one request in turn, until `timeout` has passed since the first failure."""

    def __init__(self, cluster: Cluster, timeout: float, *, writes: bool) -> None:
        self.cluster, self.timeout, self.writes = cluster, timeout, writes
        self.node, self.began = cluster.current, (time.monotonic(), time.time())
        self.failures: dict[Node, str] = {}
        self.count, self.deadline, self.is_in_doubt = 0, 0.0, False

    def failed(self, failure: RetryError) -> bool:
        """Returns whether to try again."""
        self.count += 1
        self.deadline = self.deadline or time.monotonic() + self.timeout
        self.failures[self.node] = str(failure)
        self.is_in_doubt |= self.writes and failure.may_have_run
        self.cluster.leave(self.node)
        self.node = self.cluster.current
        rounds, within = divmod(self.count, len(self.cluster.nodes))
        if rounds and time.monotonic() >= self.deadline:
            return False
        if not within:
            time.sleep(min(0.02 * rounds, 0.25) * (1 + random.random()))
        if not self.is_in_doubt:
            self.began = (time.monotonic(), time.time())
        # The monotonic clock stands still while a machine is suspended.
        return max(time.monotonic() - self.began[0], time.time() - self.began[1]) < KEY_LIFETIME_S

    def report(self) -> str:
        return "; ".join(f"{node.address}: {why}" for node, why in self.failures.items())

    def give_up(self, why: str) -> NoReturn:
        if self.is_in_doubt:
            raise OutcomeUnknownError(f"outcome unknown: the write may have been applied. {why}") from None
        raise sqlite3.OperationalError(why) from None


class Session:
    def __init__(self, cluster: Cluster, headers: str, level: str, timeout: float) -> None:
        self.cluster, self.headers, self.query, self.timeout = cluster, headers, f"?level={level}", timeout
        self.lock = threading.RLock()
        # The last baton outside of a transaction, and that of the open transaction.
        self.free: str | None = None
        self.held: str | None = None
        # A BEGIN that waits for its first statement.
        self.pending: str | None = None
        # Why the transaction is lost, until the application ends it.
        self.lost: str | None = None
        # The COMMIT or RELEASE whose outcome is not known yet. It stays if an exception, such as KeyboardInterrupt, ends the wait.
        self.committing: str | None = None
        self.has_written = self.began_with_savepoint = False
        self.used_at = 0.0

    @property
    def in_transaction(self) -> bool:
        # The heartbeat sets `lost` before it clears `held`.
        return bool(self.held or self.pending or self.lost)

    def begin(self, sql: str) -> None:
        with self.lock:
            if self.in_transaction:
                raise sqlite3.OperationalError("cannot start a transaction within a transaction")
            self.pending = sql

    def run(self, verb: str, statements: list[str]) -> list[Json]:
        """Runs statements that have the same verb, and returns their results."""
        with self.lock:
            batch = [statement(self.pending), *statements] if self.pending else statements
            request = execute(batch[0]) if len(batch) == 1 else f'{{"type":"batch","batch":{steps(batch)}}}'
            if self.held or self.lost:
                return self.run_inside(verb, request)
            return self.run_outside(verb, request, has_parts=False)[-len(statements):]

    def run_script(self, sql: str) -> None:
        with self.lock:
            self.commit()
            self.run_outside("", f'{{"type":"sequence","sql":{encode_basestring(sql)}}}', has_parts=True)

    def outside(self, attempt: Callable[[Node], T], *, writes: bool) -> T:
        """Repeats a request that has no open transaction."""
        attempts = Attempts(self.cluster, self.timeout, writes=writes)
        while True:
            try:
                return attempt(attempts.node)
            except RetryError as failure:
                if not attempts.failed(failure):
                    attempts.give_up(f"No node could serve the request. {attempts.report()}")
            except RefusedError as refusal:
                attempts.give_up(str(refusal))

    def inside(self, attempt: Callable[[Node], T], *, commits_by: str | None = None) -> T:
        """Repeats a request of the open transaction, which is lost if that fails."""
        if self.lost:
            self.raise_lost()
        if self.committing and not self.committing == commits_by == "COMMIT":
            advice = "Call commit() again to learn its outcome" if self.committing == "COMMIT" else "Call rollback() to go on"
            raise OutcomeUnknownError(f"outcome unknown: a {self.committing} was interrupted. {advice}")
        attempts = Attempts(self.cluster, self.timeout, writes=bool(commits_by))
        attempts.is_in_doubt, self.committing = bool(self.committing), commits_by
        while True:
            try:
                return attempt(attempts.node)
            except RetryError as failure:
                if attempts.failed(failure):
                    continue
                why = attempts.report()
            except RefusedError as refusal:
                why = "; ".join(filter(None, [attempts.report(), str(refusal)]))
            self.lose(why)
            if attempts.is_in_doubt:
                self.end(None)
                attempts.give_up(why)
            self.raise_lost()

    def run_outside(self, verb: str, request: str, *, has_parts: bool) -> list[Json]:
        """Runs a request in autocommit mode, or the first of a transaction, which can simply begin again."""
        def attempt(node: Node) -> tuple[str, bool, list[Json], Json]:
            baton, is_open, results, error = self.outcome(self.post_outside(node, "/v3/pipeline", f'"requests":[{request},{GET_AUTOCOMMIT}]', key))
            if error and (error["code"] in NOT_NOW or error["code"] == "OUTCOME_UNKNOWN"):
                if is_open:
                    self.abandon(baton)
                raise RetryError(error["message"], may_have_run=has_parts or error["code"] not in NOT_NOW)
            return baton, is_open, results, error

        key = None if self.pending or verb in HARMLESS else secrets.token_hex(16)
        baton, is_open, results, error = self.outside(attempt, writes=bool(key))
        if is_open:
            self.held, self.pending, self.used_at = baton, None, time.monotonic()
            self.has_written, self.began_with_savepoint = verb not in HARMLESS, (verb == "SAVEPOINT" and len(results) == 1) or has_parts
            HEARTBEAT.add(self)
        else:
            self.free = baton
            # Unless the BEGIN itself has failed, the statement has rolled the transaction back.
            if results and results[0]:
                self.pending = None
        return self.unless(error, results)

    def run_inside(self, verb: str, request: str) -> list[Json]:
        self.has_written |= verb not in HARMLESS
        commits_by = verb if verb == "RELEASE" and self.began_with_savepoint and self.has_written else None
        body = pipeline(self.held, request, GET_AUTOCOMMIT)
        baton, is_open, results, error = self.inside(lambda node: self.outcome(self.post(node, "/v3/pipeline", body)), commits_by=commits_by)
        self.go_on(baton, is_open)
        return self.unless(error, results)

    def go_on(self, baton: str, is_open: bool) -> None:
        if is_open:
            self.held, self.used_at, self.committing = baton, time.monotonic(), None
        else:
            self.end(baton)

    def unless(self, error: Json, results: list[Json]) -> list[Json]:
        if error and self.held and error["code"] in ABORTED:
            self.lose(error["message"])
            raise exception(error, TransactionLostError)
        if error:
            raise exception(error)
        return results

    def commit(self) -> None:
        def attempt(node: Node) -> tuple[str, bool, Json]:
            is_inquiry = next(attempts) > 0
            baton, is_open, _, error = self.outcome(self.post(node, "/v3/pipeline", body, key))
            # That an inquiry has failed says nothing about the commit.
            if error and (error["code"] == "OUTCOME_UNKNOWN" or (is_inquiry and error["code"] in {*NOT_NOW, "SQLITE_AUTH"})):
                raise RetryError(error["message"], may_have_run=True)
            return baton, is_open, error

        with self.lock:
            if self.lost:
                why = self.lost
                self.end(None)
                raise TransactionLostError(f"{LOST}: {why}")
            if not self.held or not self.has_written:
                # It has read one snapshot, and has nothing to store. So it cannot fail.
                return self.leave("COMMIT")
            # A commit that was interrupted and is called again must have the same key.
            key, attempts = hashlib.sha256(self.held.encode()).hexdigest()[:32], itertools.count(bool(self.committing))
            body = pipeline(self.held, execute(statement("COMMIT")), GET_AUTOCOMMIT)
            try:
                baton, is_open, error = self.inside(attempt, commits_by="COMMIT")
            except TransactionLostError:
                self.end(None)
                raise
            # As in SQLite, a deferred constraint that fails leaves the transaction open.
            self.go_on(baton, is_open)
            if error and (is_open or error["code"] == "SQLITE_CONSTRAINT"):
                raise exception(error)
            if error:
                raise exception(error | {"message": f"{LOST}: {error['message']}"}, TransactionLostError)

    def rollback(self) -> None:
        with self.lock:
            self.leave("ROLLBACK")

    def leave(self, sql: str) -> None:
        held = self.held
        self.end(None)
        if held:
            self.free = self.abandon(held, sql) or self.free

    def abandon(self, held: str, sql: str = "ROLLBACK") -> str | None:
        """Frees the write lock, and returns a new baton. It may fail, because a transaction also ends when its client is silent."""
        attempts, body = Attempts(self.cluster, 0, writes=False), pipeline(held, execute(statement(sql)), GET_AUTOCOMMIT)
        while True:
            try:
                baton, is_open, _, _ = self.outcome(self.post(attempts.node, "/v3/pipeline", body))
                return None if is_open else baton
            except RetryError as failure:
                if not attempts.failed(failure):
                    return None
            except RefusedError:
                return None

    def end(self, free: str | None) -> None:
        self.free, self.held, self.pending, self.lost, self.committing = free or self.free, None, None, None, None
        HEARTBEAT.remove(self)

    def lose(self, why: str) -> None:
        held, self.lost = self.held, why
        self.held = None
        HEARTBEAT.remove(self)
        if held:
            self.free = self.abandon(held) or self.free

    def raise_lost(self) -> NoReturn:
        raise TransactionLostError(f"{LOST}: {self.lost}") from None

    def stream(self, encoded: str) -> tuple[Json, Iterator[list[Json]]]:
        """Runs a read of any size. Returns its columns, and its rows in groups."""
        def attempt(node: Node) -> Spool:
            if self.held:
                return receive(self.post(node, "/v3/cursor", f'{{"baton":{json.dumps(self.held)},{batch}}}'.encode()))
            spool = receive(self.post_outside(node, "/v3/cursor", batch, None))
            if spool.error and spool.error["code"] in NOT_NOW:
                raise RetryError(spool.error["message"], may_have_run=False)
            return spool

        def receive(response: Response) -> Spool:
            try:
                return Spool(response.parts())
            except (*NO_ANSWER, ValueError) as error:
                raise RetryError(f"the response is incomplete: {error}", may_have_run=False) from None

        batch = f'"batch":{steps([encoded])}'
        with self.lock:
            if self.pending:
                self.run("SELECT", [statement("SELECT 1")])
            is_open = self.in_transaction
            spool = self.inside(attempt) if is_open else self.outside(attempt, writes=False)
            self.go_on(spool.baton, is_open)
            self.unless(spool.error, [])
        return spool.columns, spool.rows()

    def post_outside(self, node: Node, path: str, members: str, key: str | None) -> Response:
        def send() -> Response:
            return self.post(node, path, f'{{"baton":{json.dumps(self.free)},{members}}}'.encode(), key)

        try:
            return send()
        except RefusedError as refusal:
            if not refusal.is_about_baton or not self.free:
                raise
        # The node has seen this baton. For a `describe`, it gives a new one with the same state.
        self.free = self.parse(self.post(node, "/v3/pipeline", pipeline(self.free, '{"type":"describe","sql":"BEGIN"}')))["baton"]
        return send()

    def post(self, node: Node, path: str, body: bytes, key: str | None = None) -> Response:
        headers = f"{self.headers}Idempotency-Key: {key}\r\nIdempotency-Key-Lifetime: short\r\n" if key else self.headers
        try:
            response = node.post(path + self.query, headers, body)
            if response.status == 200:
                return response
            refusal = RefusedError(response.status, response.read())
        except NO_ANSWER as error:
            raise RetryError(str(error) or type(error).__name__, may_have_run=not isinstance(error, NotSentError)) from None
        # It may come from a proxy, which does not know what the node has done.
        if response.status >= 500:
            raise RetryError(str(refusal), may_have_run=True)
        raise refusal

    @staticmethod
    def parse(response: Response) -> Json:
        try:
            return json.loads(response.read())
        except (*NO_ANSWER, ValueError) as error:
            raise RetryError(f"the response is incomplete: {error}", may_have_run=True) from None

    def outcome(self, response: Response) -> tuple[str, bool, list[Json], Json]:
        """Of a request and GET_AUTOCOMMIT: the baton, whether a transaction is open, the results of the statements, and the first error."""
        answer = self.parse(response)
        result, state = answer["results"]
        baton, is_open = answer["baton"], not state["response"]["is_autocommit"]
        if result["type"] == "error":
            return baton, is_open, [], result["error"]
        result = result["response"].get("result", NO_ROWS)
        if "step_errors" in result:
            return baton, is_open, result["step_results"], next(filter(None, result["step_errors"]), None)
        return baton, is_open, [result], None

    def is_due(self) -> bool:
        is_due = time.monotonic() - self.used_at >= INTERVAL_S
        if is_due and self.lock.acquire(blocking=False):
            self.lock.release()
            return True
        return False

    def beat(self) -> None:
        """An empty request would keep the transaction, but not its write lock."""
        if self.lock.acquire(blocking=False):
            try:
                if self.held and not self.committing:
                    # If the transaction is lost, the application learns so from its next statement.
                    with contextlib.suppress(sqlite3.Error):
                        self.run_inside("SELECT", execute(statement("SELECT 1")))
            finally:
                self.lock.release()

    def disown(self) -> None:
        self.lock, self.held, self.lost, self.committing = threading.RLock(), None, "it belongs to the parent process", None
