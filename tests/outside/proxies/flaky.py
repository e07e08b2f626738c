"""A proxy that fails chosen requests in the ways of real ones, which hit a given request only by chance."""
import contextlib
import http.client
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

# Only with status 503 is the request not forwarded.
FAULTS = ["status 503", "status 502", "closed connection"]
# No transaction has more requests.
FAULTS_MAX = 14


class FlakyProxy(ThreadingHTTPServer):
    """It fails the first request of a transaction, then the second of a later one, and so on. In between, one passes."""

    def __init__(self, target: int, fault: str) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.target, self.fault = target, fault
        self.faults, self.begins, self.since_begin = 0, 0, 0
        threading.Thread(target=self.serve_forever, daemon=True).start()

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


class Handler(BaseHTTPRequestHandler):
    server: FlakyProxy

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        fault = self.server.fault if self.server.is_due(body) else None
        if fault == "status 503":
            return self.send_error(503)
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.server.target)) as node:
            node.request("POST", self.path, body)
            response = node.getresponse()
            body = response.read()
        if fault == "status 502":
            self.send_error(502)
        elif not fault:
            self.send_response(response.status)
            self.send_header("Content-Type", response.headers["Content-Type"])
            self.send_header("Content-Length", str(len(body)))
            self.send_header("Connection", "close")
            self.end_headers()
            self.wfile.write(body)
        return None

    def log_message(self, *_: object) -> None:
        pass
