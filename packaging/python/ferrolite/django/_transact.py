"""`transact` for Django's connections."""
import time
from collections.abc import Callable
from typing import TypeVar

from django.db import transaction

from ferrolite._retry import Attempt
from ferrolite._transact import finished

from . import _effects

T = TypeVar("T")


def transact(function: Callable[[], T], /, *, using: str | None = None) -> T:
    """Calls the function in `atomic(using)`, and returns its result.

    After a conflict or a failover the function runs again, unless something of it may have been committed. So it should load its objects itself,
    and leave other effects to `on_commit`. In an open transaction it runs once, in a savepoint.
    The ids of new rows have gaps, and need not follow the order of commits.
    """
    def call() -> T:
        with transaction.atomic(using):
            return finished(function())

    if not transaction.get_autocommit(using):
        return call()
    _effects.watch()
    attempt = Attempt()
    while True:
        with attempt:
            return call()
        time.sleep(attempt.advance())
