"""When a function's transaction runs again: optimistically at first, and at last under the write lock.

Nothing here does I/O, so that plain and asynchronous callers share it:

    attempt = Attempt()
    while True:
        with attempt:  # Swallows the error if the function is to run again.
            ...  # Begin with `attempt.mode`, and roll back after any error.
            return result
        time.sleep(attempt.advance())

A caller whose connection is in a transaction already makes no attempt, because only the outermost call can begin again.
Sessions report to the attempt of their context. The threads that a function starts, and the tasks that it gives to a pool, report there too.
"""
import contextvars
import functools
import random
import threading
import weakref
from collections.abc import Callable, Iterator
from typing import Any, Protocol, Self

from ._errors import TransactionLostError

OPTIMISTIC_ATTEMPTS = 3
# Under the lock, only a failover or the loss of that lock ends an attempt.
ATTEMPTS_MAX = 8
FIRST_PAUSE_S = 0.002

CURRENT: contextvars.ContextVar["Attempt | None"] = contextvars.ContextVar("ferrolite_attempt", default=None)


class Participant(Protocol):
    @property
    def in_transaction(self) -> bool: ...


class Attempt:
    def __init__(self) -> None:
        self.number = 1
        self.outer = CURRENT.get()
        # These hold even if the function has caught the error, or has used another connection.
        self.is_lost = self.may_have_stored = False
        # The sessions that have written or lost. If one is still in its transaction at the end, that belongs to an outer call.
        self.sessions: weakref.WeakSet[Participant] = weakref.WeakSet()
        self.is_running = False

    @property
    def may_repeat(self) -> bool:
        return not self.may_have_stored and self.number < ATTEMPTS_MAX

    @property
    def mode(self) -> str:
        """What follows BEGIN. Both words keep their meaning under every `-transaction-mode`."""
        return "CONCURRENT" if self.number <= OPTIMISTIC_ATTEMPTS and self.may_repeat else "EXCLUSIVE"

    def is_repeated(self, error: BaseException | None) -> bool:
        """Whether the function runs again after it has ended with this error, or with none."""
        if not (self.is_lost or is_loss(error)) or not isinstance(error, Exception | None):
            return False
        return self.may_repeat and not any(session.in_transaction for session in self.sessions)

    def advance(self) -> float:
        """Becomes the next attempt, and returns the seconds to pause before it. They are random, so that rivals do not meet again."""
        self.number += 1
        self.is_lost = False
        return random.SystemRandom().uniform(0, FIRST_PAUSE_S * 2.0 ** (self.number - 2))

    def __enter__(self) -> Self:
        follow_threads()
        self.token = CURRENT.set(self)
        self.is_running = True
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> bool:
        self.is_running = False
        CURRENT.reset(self.token)
        return error is not None and self.is_repeated(error)


def is_loss(error: BaseException | None) -> bool:
    """Django has the driver's exception in `__cause__`, and SQLAlchemy in `orig`."""
    seen = set()
    while isinstance(error, BaseException) and id(error) not in seen:
        if isinstance(error, TransactionLostError):
            return True
        seen.add(id(error))
        error = getattr(error, "orig", None) or error.__cause__
    return False


def running() -> Attempt | None:
    """The innermost attempt. A task that the function has started keeps its context, and may outlive it."""
    attempt = CURRENT.get()
    return attempt if attempt and attempt.is_running else None


def enclosing() -> Iterator[Attempt]:
    attempt = CURRENT.get()
    while attempt:
        yield attempt
        attempt = attempt.outer


def note_loss(session: Participant) -> None:
    if attempt := CURRENT.get():
        attempt.is_lost = True
        attempt.sessions.add(session)


def note_write(session: Participant) -> None:
    for attempt in enclosing():
        attempt.sessions.add(session)


def refuse_after_loss() -> None:
    """A function that has caught its loss may want to record it. Once stored, that would forbid the repetition."""
    if (attempt := running()) and attempt.is_repeated(None):
        raise TransactionLostError("the transaction is lost, and its function will run again")


def reporting(work: Callable[..., Any]) -> Callable[..., Any]:
    """Lets another thread report what it stores. Its attempt is not running, so its transactions are not optimistic."""
    attempt = Attempt()

    def call(*arguments: Any, **options: Any) -> Any:
        token = CURRENT.set(attempt)
        try:
            return work(*arguments, **options)
        finally:
            CURRENT.reset(token)
    return call


@functools.cache
def follow_threads() -> None:
    """Python gives a thread no copy of the context, and has no hook for that."""
    # A program may first connect while it exits, when this import fails.
    from concurrent.futures import ThreadPoolExecutor

    start, submit = threading.Thread.start, ThreadPoolExecutor.submit

    def start_reporting(self: Any) -> None:
        if CURRENT.get():
            self.run = reporting(self.run)
        start(self)

    def submit_reporting(self: ThreadPoolExecutor, work: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        return submit(self, reporting(work) if CURRENT.get() else work, *arguments, **options)

    threading.Thread.start = start_reporting  # type: ignore[method-assign]
    ThreadPoolExecutor.submit = submit_reporting  # type: ignore[method-assign, assignment]


def note_stored() -> None:
    """Something may have been committed, so none of the running functions may run again."""
    for attempt in enclosing():
        attempt.may_have_stored = True
