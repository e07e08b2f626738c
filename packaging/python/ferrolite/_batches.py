"""Collects the rows of `executemany` into requests. `sqlite3` runs each row before it takes the next, and the program must not see a difference."""
import threading
from collections.abc import Callable, Iterable

from ._errors import failure

BATCH_BYTES = 512 * 1024
# By thread, what sends the rows that wait while the program computes the next one.
UNSENT: dict[int, Callable[[], None]] = {}


def send_unsent() -> None:
    """Comes before whatever could depend on those rows, on any connection."""
    if UNSENT and (flush := UNSENT.get(threading.get_ident())):
        flush()


def in_batches(statements: Iterable[str], count_max: int, send: Callable[[list[str]], None]) -> None:
    """If `statements` raises, the earlier ones are still sent."""
    batch: list[str] = []
    thread, size, has_failed = threading.get_ident(), 0, False

    def flush() -> None:
        nonlocal batch, size, has_failed
        if batch:
            full, batch, size, has_failed = batch, [], 0, True
            send(full)
            has_failed = False

    outer = UNSENT.get(thread)
    try:
        UNSENT[thread] = flush
        for encoded in statements:
            if has_failed:
                break
            batch.append(encoded)
            size += len(encoded)
            if len(batch) == count_max or size >= BATCH_BYTES:
                flush()
    finally:
        UNSENT.pop(thread, None)
        if outer:
            UNSENT[thread] = outer
        flush()
    if has_failed:
        raise failure("an earlier row of executemany() has failed, and the code that computes its rows has caught the error")
