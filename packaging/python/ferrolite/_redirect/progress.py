"""Calls a progress handler while a node runs the statement, and ends that if the handler says so."""
import contextvars
import threading
import time
from collections.abc import Callable
from typing import TypeVar

from .._control import Control
from .._errors import failure
from .._heartbeat import start
from .._statements import WRITES

T = TypeVar("T")

TICK_S = 0.002
# Nodes do not report their progress, so a handler that counts its calls gets them at about SQLite's pace.
STEPS_PER_S, CALLS_PER_TICK_MAX = 20_000_000, 1000
# SQLite calls no handler while it waits, so the time of an election must not end a statement.
FAILOVER_S = 10
STORING = {*WRITES, "CREATE", "DROP", "ALTER", "ANALYZE", "REINDEX"}


class Progress:
    def __init__(self, handler: Callable[[], object], steps: int) -> None:
        self.handler, self.steps = handler, steps

    def wants_end(self) -> bool:
        try:
            return bool(self.handler())
        except Exception:  # noqa: BLE001
            return True

    def run(self, control: Control, does: str, work: Callable[[], T], *, is_stored_at_once: bool) -> T:
        if does in ("", "BEGIN", "COMMIT", "ROLLBACK", "SAVEPOINT", "RELEASE"):
            return work()
        if self.wants_end():
            raise control.interrupted(does)
        if does not in STORING or not is_stored_at_once:
            return self.watch(control, does, work)
        # The handler may speak when the node has just finished, and then the write must not be stored.
        control.prepare()
        control.session.begin("BEGIN IMMEDIATE")
        try:
            return self.watch(control, does, work)
        except BaseException:
            # After any other error, the earlier rows of `executemany` stay.
            if not control.session.held:
                control.session.rollback()
            raise
        finally:
            try:
                control.temporaries.commit(control.session.commit)
            finally:
                control.session.rollback()

    def watch(self, control: Control, does: str, work: Callable[[], T]) -> T:
        cluster, is_done, deciding, has_ended = control.session.cluster, threading.Event(), threading.Lock(), False

        def tick() -> None:
            nonlocal has_ended
            node, calls, before = cluster.current, 0.0, time.monotonic()
            while not is_done.wait(TICK_S):
                if cluster.current is not node:
                    node = cluster.current
                    is_done.wait(FAILOVER_S)
                    continue
                now = time.monotonic()
                calls, before = min(calls % 1 + (now - before) * STEPS_PER_S / self.steps, CALLS_PER_TICK_MAX), now
                with deciding:
                    has_ended = has_ended or any(not is_done.is_set() and self.wants_end() for _ in range(int(calls)))
                    if has_ended and not is_done.is_set():
                        control.interrupt()

        context = contextvars.copy_context()
        if not start(lambda: context.run(tick)):
            raise failure("cannot start the thread that calls the progress handler")
        try:
            result = work()
        finally:
            with deciding:
                is_done.set()
        if has_ended:
            raise control.interrupted("UPDATE" if does in STORING else does)
        return result
