"""Keeps idle transactions and their write lock alive while the application computes."""
import os
import threading
import time
import weakref
from collections.abc import Callable
from typing import Protocol

INTERVAL_S = 1


class Beating(Protocol):
    def is_due(self) -> bool: ...
    def beat(self) -> None: ...
    def disown(self) -> None: ...


class Heartbeat:
    """Its thread runs only while transactions are open. A session that is no longer referenced is left to expire."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.sessions: weakref.WeakSet[Beating] = weakref.WeakSet()
        self.is_running = False

    def add(self, session: Beating) -> None:
        with self.lock:
            self.sessions.add(session)
            if not self.is_running:
                self.is_running = start(self.run)

    def remove(self, session: Beating) -> None:
        with self.lock:
            self.sessions.discard(session)

    def run(self) -> None:
        while True:
            time.sleep(INTERVAL_S / 2)
            if not self.look():
                return

    def look(self) -> bool:
        with self.lock:
            self.is_running = bool(self.sessions)
            # A thread for each, so that a silent node delays no other transaction.
            for session in self.sessions:
                if session.is_due():
                    start(session.beat)
            return self.is_running

    def reset_after_fork(self) -> None:
        for session in self.sessions:
            session.disown()
        self.lock, self.sessions, self.is_running = threading.Lock(), weakref.WeakSet(), False


def start(work: Callable[[], None]) -> bool:
    try:
        threading.Thread(target=work, name="ferrolite-heartbeat", daemon=True).start()
    except RuntimeError:
        return False  # The interpreter is exiting, or permits no threads.
    return True


HEARTBEAT = Heartbeat()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=HEARTBEAT.reset_after_fork)
