"""One `ferrolite serve` process, and a small HTTP client, for the checks written in Python.

Standard library only; loopback only. A node is always killed at the end of the program.
"""
import atexit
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

READY_LIMIT_S = 60
POLL_PAUSE_S = 0.002
KEYS = {"EC": "ec -pkeyopt ec_paramgen_curve:prime256v1", "RSA": "rsa:2048"}
# For a cluster whose leader must not lose its lease on a busy machine.
STEADY = [f"-raft-{name}-timeout=3s" for name in ("leader-lease", "heartbeat", "election")]


class Failed(Exception):
    """The server gave a wrong answer or did not start."""


class Client:
    """A keep-alive connection. It never repeats a request, so after an error the caller does not know the outcome."""

    def __init__(self, port, timeout=120, tls=None, headers=None):
        self.port, self.timeout, self.tls, self.conn = port, timeout, tls, None
        self.headers = headers or {}

    def call(self, method, path, body=None):
        """Returns (status, body bytes). Raises OSError or HTTPException if there is no answer."""
        if self.conn is None:
            if self.tls:
                conn = http.client.HTTPSConnection("localhost", self.port, timeout=self.timeout, context=self.tls)
            else:
                conn = http.client.HTTPConnection("127.0.0.1", self.port, timeout=self.timeout)
            conn.connect()
            conn.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.conn = conn
        try:
            self.conn.request(method, path, body, self.headers | ({"Content-Type": "application/json"} if body is not None else {}))
            answer = self.conn.getresponse()
            return answer.status, answer.read()
        except BaseException:
            self.close()
            raise

    def close(self):
        if self.conn is not None:
            self.conn.close()
            self.conn = None

    def execute(self, statements, parameters=""):
        """Returns the results of a statement list. Raises Failed if any statement failed."""
        body = json.dumps(statements, separators=(",", ":"))
        return self._results(*self.call("POST", "/db/execute" + parameters, body), what=body)

    def query(self, sql, *parameters, level="weak"):
        """Returns the rows of one query."""
        body = json.dumps([[sql, *parameters]])
        result = self._results(*self.call("POST", "/db/query?level=" + level, body), what=sql)[0]
        return result.get("values", [])

    @staticmethod
    def _results(status, body, what):
        if status != 200:
            raise Failed("%.200s: status %d: %.300r" % (what, status, body))
        answer = json.loads(body)
        if "error" in answer or any("error" in r for r in answer["results"]):
            raise Failed("%.200s: %.300r" % (what, body))
        return answer["results"]


class Node:
    """A data directory and the process that serves it. Ports stay the same over restarts. With HTTPS, `tls` is the ssl.SSLContext
    of its clients."""

    def __init__(self, server, serve_args, data, flags=(), tls=None):
        self.data, self.log, self.tls = data, data + ".log", tls
        self.port, self.raft_port = free_port(), free_port()
        self.command = [server] + shlex.split(serve_args) + ["-node-id", "n1", "-http-addr", "127.0.0.1:%d" % self.port,
                                                             "-raft-addr", "127.0.0.1:%d" % self.raft_port, *flags, data]
        self.proc = None
        atexit.register(self.kill)

    def start(self, limit_s=READY_LIMIT_S):
        """Starts the process. Returns the seconds until /readyz returned 200."""
        began = time.monotonic()
        self.launch()
        self.wait_until_ready(limit_s)
        return time.monotonic() - began

    def launch(self):
        """Starts the process, and sends it no request."""
        with open(self.log, "ab") as log:
            self.proc = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def wait_until_ready(self, limit_s=READY_LIMIT_S):
        began, last = time.monotonic(), "no answer"
        while time.monotonic() < began + limit_s:
            client = Client(self.port, 2, self.tls)
            try:
                status, body = client.call("GET", "/readyz")
                if status == 200:
                    return
                last = "%d %r" % (status, body)
            except (OSError, http.client.HTTPException) as e:
                last = repr(e)
            finally:
                client.close()
            if self.proc.poll() is not None:
                raise Failed("the node ended with status %s before it was ready\n%s" % (self.proc.returncode, self.tail()))
            time.sleep(POLL_PAUSE_S)
        raise Failed("/readyz was not 200 within %g s, last: %s\n%s" % (limit_s, last, self.tail()))

    def kill(self):
        if self.proc is not None and self.proc.poll() is None:
            self.proc.kill()
            self.proc.wait()

    def terminate(self, limit_s=30):
        """Sends SIGTERM. Returns the exit status."""
        self.proc.send_signal(signal.SIGTERM)
        return self.proc.wait(limit_s)

    def client(self, timeout=120, headers=None):
        return Client(self.port, timeout, self.tls, headers)

    def memory(self):
        """Returns (resident memory now, highest resident memory so far) in bytes."""
        return self._sizes("VmRSS", "VmHWM")

    def data_bytes(self):
        """Returns the resident memory without the code and other files."""
        return self._sizes("RssAnon")[0]

    def _sizes(self, *names):
        with open("/proc/%d/status" % self.proc.pid) as f:
            fields = dict(line.split(":", 1) for line in f)
        return tuple(int(fields[name].split()[0]) * 1024 for name in names)

    def cpu_seconds(self):
        """Returns the processor time that the process has used."""
        with open("/proc/%d/stat" % self.proc.pid) as f:
            fields = f.read().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def tail(self, lines=15):
        with open(self.log, "rb") as f:
            return "\n".join("  | " + line for line in f.read().decode("utf-8", "replace").splitlines()[-lines:])


def certificate(folder, kind):
    """Returns the flags for a new certificate, and a context for clients. `kind` is one of KEYS. Needs `openssl`."""
    paths = [os.path.join(folder, kind + end) for end in (".pem", ".key")]
    subprocess.run(["openssl", "req", "-x509", "-nodes", "-days", "2", "-subj", "/CN=x", "-addext", "subjectAltName=DNS:localhost", "-out",
                    paths[0], "-keyout", paths[1], "-newkey", *KEYS[kind].split()], check=True, capture_output=True)
    return ["-http-cert", paths[0], "-http-key", paths[1]], ssl.create_default_context(cafile=paths[0])


def cluster_key(program, folder):
    """Returns the flags for a new cluster key."""
    path = os.path.join(folder, "cluster.key")
    with open(path, "wb") as file:
        subprocess.run([program, "key"], stdout=file, check=True)
    return ["-cluster-key", path]


def bench(program, node, *flags):
    """Runs `ferrolite bench` against a node. Returns its JSON. Raises Failed if any request failed."""
    url = "%s://localhost:%d" % ("https" if node.tls else "http", node.port)
    done = subprocess.run([program, "bench", "-json", *flags, url], capture_output=True, text=True)
    result = json.loads(done.stdout) if done.returncode == 0 else {"first_error": done.stderr}
    if result["first_error"] or not result["all"]["requests"]:
        raise Failed("%s: %s" % (" ".join(flags), result["first_error"] or "no answer in time"))
    return result


_handed_out, _ports = set(), threading.Lock()


@functools.cache
def _reservations():
    """A lock on byte N reserves port N, also while its node is down. jepsen/src/ports.rs uses the same file."""
    return open(os.path.join(tempfile.gettempdir(), f"ferrolite-test-ports-{os.getuid()}"), "ab")


def free_port():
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


def disk_bytes(path):
    """Returns the disk space of the files below a directory: their blocks, not their lengths."""
    total = 0
    for folder, _, files in os.walk(path):
        for name in files:
            try:
                total += os.lstat(os.path.join(folder, name)).st_blocks * 512
            except FileNotFoundError:
                pass    # a running node may remove one meanwhile
    return total
