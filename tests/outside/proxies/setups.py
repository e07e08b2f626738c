"""Three nodes on loopback, and what docs/cluster.md puts in front of them."""
import contextlib
import random
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from pycluster import Cluster, electing
from pynode import free_port, login, users
from pyscript import ROOT, serving
from pysettings import AUTH, HTTPS, Settings

PAGE = (ROOT / "docs/cluster.md").read_text()
USERS = [{"username": "app", "password": "secret", "perms": ["all"]}, {"username": "*", "perms": ["ready", "join"]}]


class Backend(Cluster):
    """Behind one DNS name all nodes need the same port, so each has a loopback address of its own."""

    def __init__(self, server: str, folder: Path, count: int, flags: list[str]) -> None:
        auth = users(folder / "users.json", USERS) if count > 1 else []
        settings = Settings(server, folder, [*AUTH, *HTTPS, "http-shutdown-delay"])
        super().__init__(electing(settings.nodes(count, [*flags, *auth])))
        self.folder, self.port = folder, self.nodes[0].port
        for number, node in enumerate(self.nodes, 1):
            node.host, node.port, node.headers = f"127.0.0.{number}", self.port, login("app")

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
def nginx_with(folder: Path, config: str) -> Iterator[Entrance]:
    """`config` is the content of `http`, and listens on 8080."""
    port = free_port()
    temporary = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "scgi", "uwsgi"))
    config = config.replace("listen 8080", f"listen 127.0.0.1:{port}")
    (folder / "nginx.conf").write_text(f"daemon off; master_process off; pid nginx.pid; events {{}} http {{ access_log off; {temporary}\n{config}}}")
    with serving(["nginx", "-p", str(folder), "-c", "nginx.conf", "-e", "stderr"], folder / "nginx.log", "127.0.0.1", port):
        yield Entrance(f"http://127.0.0.1:{port}")


def nginx(cluster: Backend) -> contextlib.AbstractContextManager[Entrance]:
    return nginx_with(cluster.folder, cluster.block("nginx"))


@contextlib.contextmanager
def haproxy(cluster: Backend) -> Iterator[Entrance]:
    port, config = free_port(), cluster.folder / "haproxy.cfg"
    config.write_text("global\n    maxconn 200\n" + cluster.block("haproxy").replace("bind :8080", f"bind 127.0.0.1:{port}"))
    with serving(["haproxy", "-db", "-f", str(config)], cluster.folder / "haproxy.log", "127.0.0.1", port):
        yield Entrance(f"http://127.0.0.1:{port}")


@contextlib.contextmanager
def dns(cluster: Backend) -> Iterator[Entrance]:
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
