"""Sends one request to the nodes in turn, and decides when to give up."""
import contextlib
import json
import math
import os
import random
import sqlite3
import time
from collections.abc import Callable, Iterable
from typing import NoReturn, TypeVar

from ._errors import OutcomeUnknownError, failure
from ._heartbeat import start
from ._link import SILENCE_S, NoAnswerError, Peer
from ._nodes import Cluster, Node, NotSentError, Response
from ._process import reraise_interruption
from ._spool import IncompleteError

T = TypeVar("T")

# A write is not repeated later than this after it may have been applied, because the cluster keeps its key for only five minutes.
KEY_LIFETIME_S = 120
# Other nodes get this long to continue a transaction, however short `timeout` is.
FORWARDING_S_MIN = 3
# An error waits this long for the rollback that it causes.
ABANDON_S = 1
INTERRUPT_INTERVAL_S = 0.02
# This refusal has the code of a passing failure, but it lasts.
EDGE_REFUSAL = "this node is an edge replica"
EDGE_ADVICE = ". To read from an edge replica, set the option level to none or auto"


class RetryError(Exception):
    """An attempt has failed, and another may succeed."""

    def __init__(self, why: str, *, may_have_run: bool) -> None:
        super().__init__(why)
        self.may_have_run = may_have_run


class RefusedError(Exception):
    """A node has refused a whole request, and any other would too."""

    def __init__(self, status: int, body: bytes) -> None:
        self.code = None
        try:
            answer = json.loads(body)
            text = str(answer["message"])
            self.code = answer.get("code", "")
        except (ValueError, LookupError, TypeError) as error:
            reraise_interruption(error)
            text = body[:300].decode(errors="replace").strip()
        super().__init__(f"{text} (HTTP status {status})")
        self.is_about_size = status == 413
        self.is_about_baton = status == 400 and self.code is None


class Call:
    """A call of the driver that another thread may cancel. From then on it sends nothing but rollbacks."""

    def __init__(self, is_cancelled: Callable[[], bool] | None = None) -> None:
        self.is_cancelled = is_cancelled
        self.is_interrupted = self.is_over = False
        # The node of its latest request, and the headers with that request's key.
        self.request: tuple[Node, str] | None = None

    def check(self) -> None:
        if self.is_cancelled and self.is_cancelled():
            raise sqlite3.OperationalError("the call is cancelled")

    def interrupt(self) -> None:
        """Asks the cluster to end the request, and its transaction."""
        if self.request:
            node, headers = self.request
            with contextlib.suppress(NoAnswerError):
                node.post("/db/activity", headers, b"", time.monotonic() + SILENCE_S, Response.skip, "DELETE")

    def keep_interrupting(self) -> None:
        """Returns at once. The request may not have arrived yet, or may be repeated on another node."""
        def repeat() -> None:
            while not self.is_over:
                self.interrupt()
                time.sleep(INTERRUPT_INTERVAL_S)

        if not self.is_interrupted:
            self.is_interrupted = True
            start(repeat)


class Attempts:
    """The nodes for one request in turn, until `timeout` has passed since the first failure. A transaction's `holder` comes first."""

    def __init__(self, cluster: Cluster, timeout: float, *, writes: bool, holder: Node | None = None, call: Call | None = None) -> None:
        self.cluster, self.timeout, self.writes = cluster, timeout, writes
        self.pid = os.getpid()
        self.holder = holder
        self.call = call
        self.node = holder or cluster.current
        # The address that has responded to the latest request.
        self.peer: Peer | None = None
        self.began = (time.monotonic(), time.time())
        # At this time, the wait ends even for a node that is alive.
        self.cutoff = math.inf
        self.query = ""
        self.failures: dict[Node, str] = {}
        self.count, self.deadline, self.is_in_doubt = 0, 0.0, False

    def post(self, path: str, headers: str, body: bytes, read: Callable[[Iterable[bytes]], T]) -> T:
        def receive(response: Response) -> T:
            self.peer = response.link.peer
            if response.status == 200:
                return read(response.parts())
            text = b"".join(response.parts())
            # It may come from a proxy, which does not know what the node has done.
            if response.status >= 500:
                raise RetryError(str(RefusedError(response.status, text)), may_have_run=True)
            # In a variable, an exception would form a cycle with its traceback, which keeps a dropped connection alive.
            raise RefusedError(response.status, text)

        self.peer = None
        if self.pid != os.getpid():
            self.give_up("The request belongs to the parent process")
        if self.call:
            self.call.check()
        try:
            return self.node.post(path + self.query, headers, body, self.cutoff, receive, check_wanted=self.call.check if self.call else None)
        except NoAnswerError as error:
            raise RetryError(str(error), may_have_run=not isinstance(error, NotSentError)) from None
        except (json.JSONDecodeError, UnicodeDecodeError, IncompleteError) as error:
            reraise_interruption(error)
            raise RetryError(f"the response is incomplete: {error}", may_have_run=True) from None

    def failed(self, retry: RetryError) -> bool:
        """Returns whether to try again."""
        self.count += 1
        self.deadline = self.deadline or time.monotonic() + self.timeout
        self.failures[self.node] = str(retry)
        self.is_in_doubt |= self.writes and retry.may_have_run
        if self.peer:
            self.node.avoid(self.peer)
        rounds, within = divmod(self.count, len(self.cluster.nodes) * max(node.peer_count for node in self.cluster.nodes))
        if time.monotonic() >= self.cutoff or (rounds and all(EDGE_REFUSAL in self.failures.get(node, "") for node in self.cluster.nodes)):
            return False
        if self.holder and self.cutoff == math.inf:
            # Healthy nodes would wait for a frozen holder. Its silence so far and the rollback count towards `timeout`.
            silence = min(time.monotonic() - self.began[0], 2 * SILENCE_S)
            self.cutoff = time.monotonic() + max(self.timeout - silence - ABANDON_S, FORWARDING_S_MIN)
        self.cluster.leave(self.node)
        self.node = self.cluster.current
        if rounds and time.monotonic() >= self.deadline:
            return False
        if not within:
            time.sleep(min(0.02 * rounds, 0.25) * (1 + random.SystemRandom().random()))
        if not self.is_in_doubt:
            self.began = (time.monotonic(), time.time())
        # The monotonic clock stands still while a machine is suspended.
        return max(time.monotonic() - self.began[0], time.time() - self.began[1]) < KEY_LIFETIME_S

    def report(self) -> str:
        report = "; ".join(f"{node.address}: {why}" for node, why in self.failures.items())
        return report + EDGE_ADVICE if EDGE_REFUSAL in report else report

    def error(self, why: str) -> sqlite3.Error:
        return OutcomeUnknownError(f"outcome unknown: the write may have been applied. {why}") if self.is_in_doubt else failure(why, "SQLITE_IOERR")

    def give_up(self, why: str) -> NoReturn:
        raise self.error(why) from None
