"""Ends a request that only waits for the write lock. A node would wait until the holder must yield."""
import contextlib
import sqlite3
import time
from collections.abc import Callable
from typing import Self

from ._attempts import Call, RetryError
from ._errors import failure
from ._heartbeat import HEARTBEAT

# After a failover, the request gets this long to reach the new leader.
GRACE_S = 0.25


class LockWait:
    """The heartbeat watches it. `reach_leader` raises if there is none, because then no lock is to blame."""

    def __init__(self, call: Call, seconds: float, reach_leader: Callable[[], object]) -> None:
        self.call, self.reach_leader = call, reach_leader
        self.deadline = time.monotonic() + seconds
        self.is_checking = False
        # The first entry decides between the two threads.
        self.expired: list[bool] = []

    def __enter__(self) -> Self:
        HEARTBEAT.add(self)
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        HEARTBEAT.remove(self)
        self.expired.append(False)
        if self.expired[0] and kind in (None, RetryError):
            raise failure("database is locked", "SQLITE_BUSY") from None

    def is_due(self) -> bool:
        return not self.is_checking and time.monotonic() >= self.deadline

    def beat(self) -> None:
        self.is_checking, began = True, time.monotonic()
        with contextlib.suppress(sqlite3.Error):
            self.reach_leader()
            if time.monotonic() - began < GRACE_S:
                time.sleep(GRACE_S)
                self.expired.append(True)
                if self.expired[0]:
                    self.call.keep_interrupting()
        self.is_checking = False

    def drop(self) -> None:
        """It has no transaction."""
