"""`RetryMiddleware` lets the transactions of requests overlap, and repeats a request whose transaction is lost."""
import asyncio
import functools
import time
import zlib
from collections.abc import Callable
from typing import Any, TypeVar

from asgiref.sync import iscoroutinefunction, markcoroutinefunction
from django.core.handlers import exception as handler
from django.http import HttpRequest, HttpResponse, HttpResponseBase

from ferrolite._retry import Attempt, running

from . import _effects
from ._snapshot import Snapshot, close_parts

View = TypeVar("View", bound=Callable[..., Any])

SAFE_METHODS = {"GET", "HEAD", "OPTIONS"}
MARK = "ferrolite_repeatable"


def repeatable(view: View) -> View:
    """Lets `RetryMiddleware` run a view again, whatever the request's method. It takes a function, a view's class, or a method such as `post`."""
    def call(*arguments: Any, **options: Any) -> Any:
        return view(*arguments, **options)

    async def wait(*arguments: Any, **options: Any) -> Any:
        return await view(*arguments, **options)

    marked: Any = view if isinstance(view, type) else functools.wraps(view)(wait if iscoroutinefunction(view) else call)
    setattr(marked, MARK, True)
    return marked  # type: ignore[no-any-return]


def is_marked(view: Any, method: str) -> bool:
    """A subclass may add side effects, so it does not inherit the mark of a class. `cls` and `actions` are those of Django REST framework."""
    if getattr(view, MARK, False):
        return True
    if not (kind := getattr(view, "view_class", None) or getattr(view, "cls", None)):
        return False
    return MARK in vars(kind) or hasattr(getattr(kind, getattr(view, "actions", {}).get(method, method), None), MARK)


class RequestAttempt(Attempt):
    def __init__(self, request: HttpRequest) -> None:
        super().__init__()
        self.request = request
        self.snapshot = Snapshot(request)
        # For other methods, only the view tells.
        self.is_allowed = request.method in SAFE_METHODS
        # The exception that Django has not reported, because the request was to run again.
        self.withheld: Exception | None = None

    @property
    def may_repeat(self) -> bool:
        return self.is_allowed and super().may_repeat and self.snapshot.is_restorable()

    @property
    def mode(self) -> str:
        # The view may move or close uploads that an outer middleware has parsed, and a conflict would then be an error.
        if self.snapshot.uploads or (mode := super().mode) == "EXCLUSIVE":
            return "EXCLUSIVE"
        # By this name the server tells a page from a form that begins with the same statements, so the page waits for no hot statement's lock.
        name = f"{self.request.method} {getattr(self.request.resolver_match, 'route', '')}"
        return f"{mode} TRANSACTION _{zlib.crc32(name.encode())}"

    def advance(self) -> float:
        self.snapshot.restore()
        return super().advance()

    def withhold(self, error: Exception) -> HttpResponse | None:
        """Returns a stand-in for the response if the request will run again. With this status, no middleware saves the session or caches it."""
        if not self.is_repeated(error):
            # Django reports the error now, which makes this attempt the last.
            self.is_allowed = False
            return None
        self.withheld = error
        return HttpResponse(status=503)

    def is_final(self, response: HttpResponseBase) -> bool:
        """Otherwise it discards the response."""
        error, self.withheld = self.withheld, None
        if self.is_repeated(error):
            close_parts(response)
            return False
        if error:
            # An inner middleware has stored something since then.
            self.snapshot.close()
            raise error
        response._resource_closers.append(self.snapshot.close)  # type: ignore[attr-defined]
        return True


def attempt_of(request: HttpRequest) -> RequestAttempt | None:
    attempt = running()
    return attempt if isinstance(attempt, RequestAttempt) and attempt.request is request else None


def withhold(request: HttpRequest, error: Exception) -> HttpResponse | None:
    attempt = attempt_of(request)
    return attempt.withhold(error) if attempt else None


@functools.cache
def withhold_errors_of_middleware() -> None:
    """Django calls `process_exception` only for views and templates. It would log, mail and signal the errors of other middleware at once."""
    report = handler.response_for_exception
    handler.response_for_exception = lambda request, exc: withhold(request, exc) or report(request, exc)


class RetryMiddleware:
    """Repeats GET, HEAD, OPTIONS and `repeatable` views. Other views take the write lock, and run once.

    It calls the rest of the chain again and never the view itself, so each attempt passes the checks of all other middleware.
    """

    sync_capable = async_capable = True

    def __init__(self, get_response: Callable[[HttpRequest], Any]) -> None:
        self.get_response = get_response
        self.is_async = iscoroutinefunction(get_response)
        if self.is_async:
            markcoroutinefunction(self)
        withhold_errors_of_middleware()
        _effects.watch()

    def __call__(self, request: HttpRequest) -> Any:
        if self.is_async:
            return self.call_async(request)
        attempt = RequestAttempt(request)
        while True:
            with attempt:
                response = self.get_response(request)
                if attempt.is_final(response):
                    return response
            time.sleep(attempt.advance())

    async def call_async(self, request: HttpRequest) -> Any:
        attempt = RequestAttempt(request)
        while True:
            with attempt:
                response = await self.get_response(request)
                if attempt.is_final(response):
                    return response
            await asyncio.sleep(attempt.advance())

    def process_view(self, request: HttpRequest, view: Callable[..., Any], *_: object) -> None:
        if (attempt := attempt_of(request)) and not attempt.is_allowed:
            attempt.is_allowed = is_marked(view, str(request.method).lower())
            if not attempt.is_allowed:
                attempt.snapshot.forget_body()

    def process_exception(self, request: HttpRequest, exception: Exception) -> HttpResponse | None:
        return withhold(request, exception)
