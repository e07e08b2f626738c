"""Each way to send one statement. All return an `Answer`, and leave no transaction open."""

import itertools
import json
import re
import socket
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from urllib.parse import quote

from cluster import ADMIN, Caller
from pynode import Json, token
from pyscript import WAIT_S, Failed

# Times, rowids and the names of streams differ from run to run.
VARYING = {"query_duration_ms", "last_insert_id", "last_insert_rowid", "baton", "transaction", "sequence_number"}
KEYS = itertools.count()


@dataclass(frozen=True)
class Answer:
    text: str
    error: str


def answer_of(value: Json) -> Answer:
    """The whole response without what varies, and its first error that is not the consequence of another."""
    errors = []

    def clean(part: Json) -> Json:
        if isinstance(part, list):
            return [clean(item) for item in part]
        if not isinstance(part, dict):
            return part
        errors.extend(part[key] for key in ("error", "message") if isinstance(part.get(key), str))
        return {key: clean(item) for key, item in part.items() if key not in VARYING}

    text = json.dumps(clean(value))
    errors.sort(key=lambda error: "not stored, because another statement failed" in error)
    return Answer(text, re.sub("^SQLite error: ", "", errors[0]) if errors else "")


def parsed(status: int, text: str) -> Json:
    try:
        return [json.loads(line) for line in text.splitlines()]
    except ValueError:
        return {"error": text.strip() or f"status {status}"}


def send(caller: Caller, path: str, body: Json, key: str = "") -> Answer:
    status, text = caller.call("GET" if body is None else "POST", path, body, key)
    return answer_of(parsed(status, text) or {"error": f"status {status}"})


class Socket:
    """A WebSocket with one Hrana stream."""

    def __init__(self, caller: Caller) -> None:
        self.socket = socket.create_connection(("127.0.0.1", caller.node.port), timeout=WAIT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        self.socket.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
                            b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
                            b"Sec-WebSocket-Protocol: hrana3\r\n\r\n")
        while self.input.readline().strip():
            pass
        if (hello := self.exchange({"type": "hello", "jwt": token(caller.name)}))["type"] != "hello_ok":
            raise Failed(f"WebSocket: {hello}")
        self.request({"type": "open_stream"})

    def exchange(self, message: Json) -> Json:
        # A text frame with a length of two bytes and a mask of zeros.
        text = json.dumps(message).ljust(126).encode()
        self.socket.sendall(b"\x81\xfe" + len(text).to_bytes(2, "big") + bytes(4) + text)
        while head := self.input.read(2):
            size = head[1] if head[1] < 126 else int.from_bytes(self.input.read(2 if head[1] == 126 else 8), "big")
            payload = self.input.read(size)
            if head[0] == 0x81:
                return json.loads(payload)
        return {"type": "closed", "error": "the WebSocket is closed"}

    def request(self, request: Json) -> Json:
        return self.exchange({"type": "request", "request_id": 1, "request": {"stream_id": 0, **request}})

    def close(self) -> None:
        self.input.close()
        self.socket.close()


class Events:
    """A response of /db/changes."""

    def __init__(self, caller: Caller, parameters: str) -> None:
        self.connection = caller.node.connect()
        self.connection.request("GET", "/db/changes?" + parameters, headers=caller.headers)
        self.response = self.connection.getresponse()

    def next(self) -> Json:
        """The data of the next event. A refusal and the end of the stream are errors."""
        if self.response.status != 200:
            return parsed(self.response.status, self.response.read().decode() or "refused")
        while line := self.response.readline().decode():
            if line.startswith("data: "):
                found = parsed(200, line[6:])
                return found[0] if isinstance(found, list) else found
        return {"error": "the stream has ended"}

    def close(self) -> None:
        self.response.close()
        self.connection.close()


def execute(sql: str) -> Json:
    return {"type": "execute", "stmt": {"sql": sql}}


def batch(*texts: str) -> Json:
    return {"steps": [{"stmt": {"sql": sql}} for sql in texts]}


def pipeline(caller: Caller, *requests: Json, path: str = "/v3/pipeline") -> Answer:
    return send(caller, path, {"requests": [*requests, {"type": "close"}]})


def transaction(mode: str, is_validated: bool = False) -> Callable[[Caller, str], Answer]:
    def run(caller: Caller, sql: str) -> Answer:
        first = caller.post(f"/db/transactions?mode={mode}", [sql])
        if is_validated:
            # After another write, the leader runs the transaction's statements again.
            Caller(ADMIN, caller.node, caller.client).post("/db/execute", ["UPDATE clock SET ticks = ticks + 1"])
        last = parsed(*caller.call("POST", f"/db/transactions/{first['transaction']}/commit")) if "transaction" in first else None
        return answer_of([first, last])

    return run


def over_socket(requests: Callable[[str], list[Json]]) -> Callable[[Caller, str], Answer]:
    def run(caller: Caller, sql: str) -> Answer:
        with closing(Socket(caller)) as stream:
            return answer_of([stream.request(request) for request in requests(sql)])

    return run


def socket_cursor(caller: Caller, sql: str) -> Answer:
    with closing(Socket(caller)) as stream:
        entries = [stream.request({"type": "open_cursor", "cursor_id": 0, "batch": batch(sql)})]
        while True:
            fetched = stream.request({"type": "fetch_cursor", "cursor_id": 0, "max_count": 1000})
            entries += fetched["response"]["entries"] if "response" in fetched else [fetched]
            if fetched.get("response", {}).get("done", True):
                return answer_of(entries)


def live_query(caller: Caller, sql: str) -> Answer:
    with closing(Events(caller, "q=" + quote(sql))) as events:
        return answer_of(events.next())


def posting(path: str) -> Callable[[Caller, str], Answer]:
    return lambda caller, sql: send(caller, path, [sql])


@dataclass(frozen=True)
class Route:
    name: str
    run: Callable[[Caller, str], Answer]
    writes: bool = True
    # It reads the node's own replica at once.
    is_local: bool = False
    # It reports no errors.
    is_silent: bool = False
    # It is /db/execute, which the plain permission `execute` opens to all statements.
    is_execute: bool = False
    # The same on /db/request, which answers for /db/execute if the user may only read.
    as_request: Callable[[Caller, str], Answer] | None = None


ROUTES = [
    Route("GET /db/query", lambda caller, sql: send(caller, "/db/query?q=" + quote(sql), None), writes=False),
    Route("/db/query?level=none", posting("/db/query?level=none"), writes=False, is_local=True),
    *(Route(path, posting(path), writes=False)
      for path in ("/db/query?level=linearizable", "/db/query?level=strong", "/db/query?transaction&associative")),
    Route("live query", live_query, writes=False, is_local=True),
    *(Route(path, posting(path), is_execute=True, as_request=posting(path.replace("execute", "request")))
      for path in ("/db/execute", "/db/execute?transaction")),
    *(Route(path, posting(path)) for path in ("/db/request", "/db/request?transaction", "/db/request?level=strong")),
    Route("queue", posting("/db/execute?queue&wait"), is_silent=True, is_execute=True),
    Route("script", lambda caller, sql: send(caller, "/db/execute", ["SELECT 1; " + sql]), is_execute=True,
          as_request=lambda caller, sql: send(caller, "/db/request", ["SELECT 1; " + sql])),
    Route("request with a key", lambda caller, sql: send(caller, "/db/request", [sql], f"key{next(KEYS)}")),
    *(Route(f"{mode} transaction", transaction(mode)) for mode in ("immediate", "deferred", "concurrent")),
    Route("validated transaction", transaction("concurrent", is_validated=True)),
    Route("/v2/pipeline", lambda caller, sql: pipeline(caller, execute(sql), path="/v2/pipeline")),
    Route("strong pipeline", lambda caller, sql: pipeline(caller, execute(sql), path="/v3/pipeline?level=strong")),
    Route("pipeline with a batch", lambda caller, sql: pipeline(caller, {"type": "batch", "batch": batch("BEGIN", sql, "COMMIT")})),
    Route("pipeline with a savepoint", lambda caller, sql: pipeline(caller, *map(execute, ("SAVEPOINT a", sql, "RELEASE a")))),
    Route("pipeline with a sequence", lambda caller, sql: pipeline(caller, {"type": "sequence", "sql": "SELECT 1; " + sql})),
    Route("pipeline with stored SQL", lambda caller, sql: pipeline(
        caller, {"type": "store_sql", "sql_id": 1, "sql": sql}, {"type": "execute", "stmt": {"sql_id": 1}})),
    Route("/v3/cursor", lambda caller, sql: send(caller, "/v3/cursor", {"batch": batch(sql)})),
    Route("/v1/execute", lambda caller, sql: send(caller, "/v1/execute", {"stmt": {"sql": sql}})),
    Route("/v1/batch", lambda caller, sql: send(caller, "/v1/batch", {"batch": batch(sql)})),
    Route("POST /", lambda caller, sql: send(caller, "/", {"statements": [sql]})),
    Route("WebSocket", over_socket(lambda sql: [execute(sql)])),
    Route("WebSocket transaction", over_socket(lambda sql: list(map(execute, ("BEGIN IMMEDIATE", sql, "COMMIT"))))),
    Route("WebSocket cursor", socket_cursor),
]
