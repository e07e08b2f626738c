"""One `ferrolite serve` process, and a small HTTP client. A node is always killed at the end of the program."""
import atexit
import base64
import contextlib
import fcntl
import functools
import http.client
import json
import os
import random
import shlex
import signal
import socket
import ssl
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Self

from pyscript import WAIT_S, Failed, expect, output, wait, write_secret
from pysite import Site

Json = Any
Headers = dict[str, str]
NO_ANSWER = (OSError, http.client.HTTPException)
ERRORS = (Failed, *NO_ANSWER)
# Short, because benchmarks measure the time of a start.
READY_PAUSE_S = 0.002
KEYS = {"EC": "ec -pkeyopt ec_paramgen_curve:prime256v1", "RSA": "rsa:2048"}


def token(user: str, password: str = "secret") -> str:
    return base64.b64encode(f"{user}:{password}".encode()).decode()


def login(user: str, password: str = "secret") -> Headers:
    return {"Authorization": "Basic " + token(user, password)}


class Client:
    """A keep-alive connection. It never repeats a request, so after an error the caller does not know the outcome."""

    def __init__(self, node: "Node", timeout: float, headers: Headers) -> None:
        self.node, self.timeout, self.headers = node, timeout, headers
        self.conn: http.client.HTTPConnection | None = None

    def call(self, method: str, path: str, body: Json = None) -> tuple[int, bytes]:
        """Returns the status and the body. A body other than text or bytes is sent as JSON. Raises one of NO_ANSWER."""
        if not isinstance(body, str | bytes | None):
            body = json.dumps(body)
        self.conn = self.conn or self.node.connect(self.timeout)
        try:
            self.conn.request(method, path, body, self.headers | ({"Content-Type": "application/json"} if body is not None else {}))
            answer = self.conn.getresponse()
            return answer.status, answer.read()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        if self.conn is not None:
            self.conn.close()
            self.conn = None

    def ask(self, path: str, body: Json = None) -> Json:
        """GET, or POST if there is a body. Raises Failed unless the status is 200."""
        status, answer = self.call("GET" if body is None else "POST", path, body)
        if status != 200:
            raise Failed(f"{self.node.name}: {path}: status {status}: {answer[:300]!r}")
        return json.loads(answer)

    def run(self, path: str, statements: Sequence[Json]) -> Json:
        """Returns the whole answer. Raises Failed if any statement failed."""
        body = json.dumps(statements, separators=(",", ":"))
        answer = self.ask(path, body)
        if errors := [part["error"] for part in (answer, *answer.get("results", [])) if "error" in part]:
            raise Failed(f"{self.node.name}: {body:.200}: {'; '.join(errors):.300}")
        return answer

    def execute(self, statements: Sequence[Json], parameters: str = "") -> Json:
        """Returns the results."""
        return self.run("/db/execute" + parameters, statements)["results"]

    def query(self, sql: str, *parameters: Json, level: str = "weak") -> Json:
        """Returns the rows."""
        return self.run("/db/query?level=" + level, [[sql, *parameters]])["results"][0].get("values", [])


class Node:
    """A data directory and the process that serves it. Its attributes may change between starts; its ports stay the same.

    With HTTPS, `tls` is the context of its clients. `with` starts the node and kills it afterwards.
    """

    def __init__(self, server: str, serve_args: str, data: str, flags: Sequence[str] = (), tls: ssl.SSLContext | None = None, name: str = "n1") -> None:
        self.server, self.serve_args, self.flags, self.tls, self.name = server, serve_args, list(flags), tls, name
        self.data, self.log = data, data + ".log"
        self.host, self.port, self.raft_port = "127.0.0.1", free_port(), free_port()
        self.raft = f"127.0.0.1:{self.raft_port}"
        # The URLs that an edge replica follows.
        self.source = ""
        # What goes before the command, and what is added to the environment.
        self.wrapper: list[str] = []
        self.variables: dict[str, str] = {}
        # What its clients send unless they have headers of their own.
        self.headers: Headers = {}
        # Where it and its clients are, if not in the network namespace of the calling thread.
        self.site: Site | None = None
        self.proc: subprocess.Popen[bytes] | None = None
        atexit.register(self.kill)

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    @property
    def url(self) -> str:
        return f"https://localhost:{self.port}" if self.tls else f"http://{self.host}:{self.port}"

    @property
    def process(self) -> subprocess.Popen[bytes]:
        assert self.proc, f"{self.name} was never started"
        return self.proc

    def command(self) -> list[str]:
        role = ["-follow", self.source] if self.source else ["-raft-addr", self.raft]
        own = ["-node-id", self.name, "-http-addr", f"{self.host}:{self.port}", *role]
        return [*self.wrapper, self.server, *shlex.split(self.serve_args), *own, *self.flags, self.data]

    def at_home(self) -> contextlib.AbstractContextManager[None]:
        return self.site.entered() if self.site else contextlib.nullcontext()

    def start(self, limit_s: float = WAIT_S) -> float:
        """Starts the process. Returns the seconds until /readyz returned 200."""
        began = time.monotonic()
        self.launch()
        self.wait_until_ready(limit_s)
        return time.monotonic() - began

    def launch(self, **how: Any) -> None:
        """Starts the process, and sends it no request."""
        with open(self.log, "ab") as log, self.at_home():
            self.proc = subprocess.Popen(self.command(), stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=os.environ | self.variables, **how)

    def wait_until_ready(self, limit_s: float = WAIT_S) -> None:
        def is_ready() -> bool:
            expect(self.is_running(), f"{self.name} ended with status {self.process.returncode} before it was ready")
            with contextlib.closing(self.client(2)) as client:
                status, body = client.call("GET", "/readyz")
            if status != 200:
                raise ConnectionError(f"status {status}: {body[:200]!r}")
            return True

        try:
            wait(f"{self.name} is ready", is_ready, limit_s, READY_PAUSE_S, despite=NO_ANSWER)
        except Failed as failure:
            raise Failed(f"{failure}\n  command: {shlex.join(self.command())}\n{self.tail()}") from None

    def is_running(self) -> bool:
        return self.proc is not None and self.proc.poll() is None

    def kill(self) -> None:
        if self.is_running():
            self.process.kill()
            self.process.wait()

    def terminate(self, limit_s: float = 30) -> int:
        """Sends SIGTERM. Returns the exit status."""
        self.process.terminate()
        return self.process.wait(limit_s)

    def stop(self, limit_s: float = WAIT_S) -> None:
        """The same, but raises Failed unless the status is 0."""
        if status := self.terminate(limit_s):
            raise Failed(f"{self.name} has answered SIGTERM with exit status {status}\n{self.tail()}")

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def connect(self, timeout: float = WAIT_S) -> http.client.HTTPConnection:
        connection = (http.client.HTTPSConnection("localhost", self.port, timeout=timeout, context=self.tls) if self.tls
                      else http.client.HTTPConnection(self.host, self.port, timeout=timeout))
        with self.at_home():
            connection.connect()
        return connection

    def client(self, timeout: float = 120, headers: Headers | None = None) -> Client:
        return Client(self, timeout, self.headers if headers is None else headers)

    # These are the methods of Client, each on a connection of its own.

    def call(self, method: str, path: str, body: Json = None, headers: Headers | None = None) -> tuple[int, bytes]:
        with contextlib.closing(self.client(headers=headers)) as client:
            return client.call(method, path, body)

    def ask(self, path: str, body: Json = None) -> Json:
        with contextlib.closing(self.client()) as client:
            return client.ask(path, body)

    def run(self, path: str, *statements: Json) -> Json:
        with contextlib.closing(self.client()) as client:
            return client.run(path, statements)

    def execute(self, statements: Sequence[Json], parameters: str = "") -> Json:
        with contextlib.closing(self.client()) as client:
            return client.execute(statements, parameters)

    def query(self, sql: str, *parameters: Json, level: str = "weak") -> Json:
        with contextlib.closing(self.client()) as client:
            return client.query(sql, *parameters, level=level)

    def applied(self) -> int:
        return int(self.ask("/status?key=store.raft.applied_index"))

    def metric(self, name: str) -> float:
        lines = [line for line in self.call("GET", "/metrics")[1].decode().splitlines() if line.startswith(name + " ")]
        expect(lines, f"{self.name} has no metric {name}")
        return float(lines[0].split()[-1])

    def memory(self) -> tuple[int, ...]:
        """Returns (resident memory now, highest resident memory so far) in bytes."""
        return self._sizes("VmRSS", "VmHWM")

    def data_bytes(self) -> int:
        """Returns the resident memory without the code and other files."""
        return self._sizes("RssAnon")[0]

    def _sizes(self, *names: str) -> tuple[int, ...]:
        fields = dict(line.split(":", 1) for line in Path(f"/proc/{self.process.pid}/status").read_text().splitlines())
        return tuple(int(fields[name].split()[0]) * 1024 for name in names)

    def cpu_seconds(self) -> float:
        """Returns the processor time that the process has used."""
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def tail(self, lines: int = 15) -> str:
        return "\n".join("  | " + line for line in Path(self.log).read_text("utf-8", "replace").splitlines()[-lines:])


def users(path: str | Path, entries: Sequence[Json]) -> list[str]:
    """Writes a file of users. Returns the flags for it."""
    return ["-auth", write_secret(path, json.dumps(entries))]


def key_pair(stem: str | Path, subject: str, *more: str, kind: str = "EC") -> tuple[str, str]:
    """Returns the paths of a new certificate and its key. `kind` is one of KEYS, and `more` goes to `openssl req`."""
    cert, key = f"{stem}.pem", f"{stem}.key"
    output("openssl", "req", "-x509", "-nodes", "-days", "2", "-subj", f"/CN={subject}", "-out", cert, "-keyout", key, "-newkey", *KEYS[kind].split(), *more)
    return cert, key


def certificate(folder: str | Path, kind: str, names: str = "DNS:localhost") -> tuple[list[str], ssl.SSLContext]:
    """Returns the flags for a new certificate in `folder`/`kind`.pem, and a context for clients."""
    cert, key = key_pair(Path(folder, kind), "x", "-addext", f"subjectAltName={names}", "-addext", "basicConstraints=CA:FALSE", kind=kind)
    return ["-http-cert", cert, "-http-key", key], ssl.create_default_context(cafile=cert)


def cluster_key(program: str, folder: str) -> list[str]:
    """Returns the flags for a new cluster key."""
    return ["-cluster-key", write_secret(Path(folder, "cluster.key"), output(program, "key"))]


def bench(program: str, node: Node, *flags: str) -> Json:
    """Runs `ferrolite bench` against a node. Returns its JSON. Raises Failed if any request failed."""
    result = json.loads(output(program, "bench", "-json", *flags, node.url))
    if result["first_error"] or not result["all"]["requests"]:
        raise Failed(f"{' '.join(flags)}: {result['first_error'] or 'no answer in time'}")
    return result


_handed_out: set[int] = set()
_ports = threading.Lock()


@functools.cache
def _reservations() -> int:
    """A lock on byte N reserves port N, also while its node is down. jepsen/src/ports.rs uses the same file."""
    return os.open(os.path.join(tempfile.gettempdir(), f"ferrolite-test-ports-{os.getuid()}"), os.O_WRONLY | os.O_CREAT, 0o666)


def free_port() -> int:
    """Returns a free loopback port below the ephemeral range, and never the same one twice. Any thread may call it."""
    with _ports:
        for _ in range(2000):
            port = random.SystemRandom().randrange(15000, 32000)
            if port in _handed_out:
                continue
            with socket.socket() as s:
                s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                try:
                    fcntl.lockf(_reservations(), fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
                    s.bind(("127.0.0.1", port))
                except OSError:
                    continue
            _handed_out.add(port)
            return port
    raise Failed("no free loopback port")


def disk_bytes(path: str) -> int:
    """Returns the disk space of the files below a directory: their blocks, not their lengths."""
    total = 0
    for folder, _, files in os.walk(path):
        for name in files:
            try:
                total += os.lstat(os.path.join(folder, name)).st_blocks * 512
            except FileNotFoundError:
                pass    # a running node may remove one meanwhile
    return total
