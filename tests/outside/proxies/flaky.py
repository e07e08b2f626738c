"""A proxy that fails each request of a transaction in turn."""
import http.client

from pyproxy import FaultyProxy, Request, Response, forward, with_fault

# Only with status 503 is the request not forwarded.
FAULTS = ["status 503", "status 502", "response dropped"]
# No transaction has more requests.
FAULTS_MAX = 14


class FlakyProxy(FaultyProxy):
    """It fails the first request of a transaction, then the second of a later one, and so on. In between, one passes."""

    def __init__(self, target: int, fault: str) -> None:
        super().__init__()
        self.target, self.fault = target, fault
        self.faults, self.begins, self.since_begin = 0, 0, 0

    def is_due(self, body: bytes) -> bool:
        self.begins += b"begin" in body.lower() and b"describe" not in body
        if self.begins < 2 or self.is_done():
            return False
        self.since_begin += 1
        if self.since_begin <= self.faults:
            return False
        self.faults, self.begins, self.since_begin = self.faults + 1, 0, 0
        return True

    def is_done(self) -> bool:
        return self.faults == FAULTS_MAX

    def answer(self, request: Request) -> Response | None:
        fault = self.fault if self.is_due(request.body) else None
        keys = {name: value for name, value in request.headers.items() if name.lower().startswith("idempotency-")}
        return with_fault(fault, lambda: forward(http.client.HTTPConnection("127.0.0.1", self.target), request._replace(headers=keys)))
