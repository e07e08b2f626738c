"""Three nodes on loopback, and what docs/proxies.md puts in front of them."""
import base64
import concurrent.futures
import contextlib
import http.client
import json
import random
import re
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from pynode import STEADY, Failed, Node, free_port

ROOT = Path(__file__).resolve().parents[3]
PAGE = (ROOT / "docs/proxies.md").read_text()
TOKEN = base64.b64encode(b"app:secret").decode()
USERS = [{"username": "app", "password": "secret", "perms": ["all"]}, {"username": "*", "perms": ["ready", "join"]}]
WAIT_MAX_S = 90


def wait(what: str, probe: Callable[[], Any]) -> Any:
    end = time.monotonic() + WAIT_MAX_S
    while not (found := probe()):
        if time.monotonic() > end:
            raise Failed(f"waited {WAIT_MAX_S} s for {what}")
        time.sleep(0.05)
    return found


def ask(host: str, port: int, path: str, statements: list[str] | None = None) -> bytes | None:
    """The body of a response with status 200, or None."""
    with contextlib.closing(http.client.HTTPConnection(host, port, timeout=WAIT_MAX_S)) as connection:
        try:
            connection.request("POST" if statements else "GET", path, statements and json.dumps(statements), {"Authorization": f"Bearer {TOKEN}"})
            response = connection.getresponse()
            return response.read() if response.status == 200 else None
        except (OSError, http.client.HTTPException):
            return None


def listens(host: str, port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0


class Cluster:
    """Behind one DNS name all nodes need the same port, so each has a loopback address of its own."""

    def __init__(self, server: str, folder: Path, count: int, flags: list[str]) -> None:
        self.folder, self.port = folder, free_port()
        self.hosts = [f"127.0.0.{at + 1}" for at in range(count)]
        raft = [f"127.0.0.1:{free_port()}" for _ in self.hosts]
        if count > 1:
            (folder / "users.json").write_text(json.dumps(USERS))
            flags = [*flags, "-auth", str(folder / "users.json"), "-bootstrap-expect", str(count), "-join", ",".join(raft), *STEADY]
        self.nodes = [Node(server, "serve", str(folder / f"n{at}"),
                           ["-node-id", f"n{at}", "-http-addr", f"{host}:{self.port}", "-raft-addr", raft[at], *flags])
                      for at, host in enumerate(self.hosts)]
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(self.start, range(count)))

    def start(self, at: int) -> None:
        self.nodes[at].launch()
        wait(f"node {at} to be ready", lambda: ask(self.hosts[at], self.port, "/readyz"))

    def leader(self) -> int:
        def find() -> list[int]:
            nodes = json.loads(ask(self.hosts[0], self.port, "/nodes") or "{}")
            return [int(name[1:]) for name, node in nodes.items() if node["leader"]]
        return wait("a leader", find)[0]

    def run(self, *statements: str) -> list[list[Any]]:
        """Returns the rows of the last statement."""
        body = ask(self.hosts[0], self.port, "/db/request?level=linearizable", list(statements))
        if body is None or b'"error"' in body:
            raise Failed(f"{statements}: {body!r}")
        return json.loads(body)["results"][-1].get("values", [])

    def block(self, pattern: str) -> str:
        """The code block of the page whose opening matches, with the addresses of this cluster."""
        (text,) = re.findall(rf"^```{pattern}\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)
        return text.replace("10.0.0.", "127.0.0.").replace(":4001", f":{self.port}")


@dataclass
class Entrance:
    """How clients reach the cluster. `wrapper` goes before their command."""

    url: str
    wrapper: list[str] = field(default_factory=list)


@contextlib.contextmanager
def serving(command: list[str], log: Path, host: str, port: int) -> Iterator[None]:
    with log.open("ab") as output, subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output) as process:
        try:
            wait(f"{command[0]} to listen", lambda: process.poll() is not None or listens(host, port))
            if process.poll() is not None:
                raise Failed(f"{command[0]} has ended:\n{log.read_text()}")
            yield
        finally:
            process.terminate()


@contextlib.contextmanager
def nginx_with(folder: Path, config: str) -> Iterator[Entrance]:
    """`config` is the content of `http`, and listens on 8080."""
    port = free_port()
    temporary = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "scgi", "uwsgi"))
    config = config.replace("listen 8080", f"listen 127.0.0.1:{port}")
    (folder / "nginx.conf").write_text(f"daemon off; master_process off; pid nginx.pid; events {{}} http {{ access_log off; {temporary}\n{config}}}")
    with serving(["nginx", "-p", str(folder), "-c", "nginx.conf", "-e", "stderr"], folder / "nginx.log", "127.0.0.1", port):
        yield Entrance(f"http://127.0.0.1:{port}")


def nginx(cluster: Cluster) -> contextlib.AbstractContextManager[Entrance]:
    return nginx_with(cluster.folder, cluster.block("nginx"))


@contextlib.contextmanager
def haproxy(cluster: Cluster) -> Iterator[Entrance]:
    port, config = free_port(), cluster.folder / "haproxy.cfg"
    config.write_text("global\n    maxconn 200\n" + cluster.block("haproxy").replace("bind :8080", f"bind 127.0.0.1:{port}"))
    with serving(["haproxy", "-db", "-f", str(config)], cluster.folder / "haproxy.log", "127.0.0.1", port):
        yield Entrance(f"http://127.0.0.1:{port}")


@contextlib.contextmanager
def dns(cluster: Cluster) -> Iterator[Entrance]:
    """dnsmasq knows only the records of the page. The clients get it as their resolver in a mount namespace of their own."""
    records = [line.split() for line in cluster.block(r"text(?=\ndb\.)").splitlines()]
    name, address = records[0][0].rstrip("."), f"127.53.{random.randrange(256)}.{random.randrange(1, 255)}"
    command = ["dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--pid-file=", "--no-resolv", "--no-hosts", "--log-facility=-",
               "--bind-interfaces", f"--listen-address={address}", "--local=/#/", *(f"--host-record={name},{host}" for _, _, host in records)]
    resolver = cluster.folder / "resolv.conf"
    resolver.write_text(f"nameserver {address}\n")
    wrapper = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/resolv.conf && exec "$@"', str(resolver)]
    with serving(command, cluster.folder / "dnsmasq.log", address, 53):
        yield Entrance(f"http://{name}:{cluster.port}", wrapper)
