"""What docs/proxies.md puts in front of a cluster. The recipes run as printed, except for the path of the CA's certificate."""
import contextlib
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from machines import Backend
from pynode import free_port
from pyscript import ROOT, serving

PAGE = (ROOT / "docs/proxies.md").read_text()
CA = "/etc/ferrolite/ca.pem"
NAME_SERVER = "127.0.0.53"


def block(pattern: str) -> str:
    """The code block of the page whose opening matches."""
    (text,) = re.findall(rf"^```{pattern}\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)
    return str(text)


def plain_nginx(ports: list[int]) -> str:
    """The recipe as the page changes it for plain HTTP, for nodes on loopback. It suits `nginx_with`."""
    config = re.sub(r".*proxy_ssl_.*\n", "", block("nginx")).replace("https", "http").replace("listen localhost:8080", "listen 8080")
    for number, port in enumerate((ports * 3)[:3], 1):
        config = config.replace(f"10.0.0.{number}:4001", f"127.0.0.1:{port}")
    return config


@dataclass
class Entrance:
    """How clients reach the cluster. `wrapper` goes before their command, and `variables` into their environment."""

    url: str
    wrapper: list[str] = field(default_factory=list)
    variables: dict[str, str] = field(default_factory=dict)


@contextlib.contextmanager
def nginx_with(folder: Path, config: str) -> Iterator[Entrance]:
    """`config` is the content of `http`. A free port replaces that of `listen 8080`."""
    port = free_port() if "listen 8080" in config else 8080
    temporary = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "scgi", "uwsgi"))
    config = config.replace("listen 8080", f"listen 127.0.0.1:{port}")
    (folder / "nginx.conf").write_text(f"daemon off; master_process off; pid nginx.pid; events {{}} http {{ access_log off; {temporary}\n{config}}}")
    with serving(["nginx", "-p", str(folder), "-c", "nginx.conf", "-e", "stderr"], folder / "nginx.log", "127.0.0.1", port):
        yield Entrance(f"http://127.0.0.1:{port}")


@contextlib.contextmanager
def nginx(cluster: Backend) -> Iterator[Entrance]:
    with nginx_with(cluster.folder, block("nginx").replace(CA, cluster.ca)):
        yield Entrance("http://localhost:8080", [], cluster.app)


@contextlib.contextmanager
def haproxy(cluster: Backend) -> Iterator[Entrance]:
    config = cluster.folder / "haproxy.cfg"
    config.write_text("global\n    maxconn 200\n" + block("haproxy").replace(CA, cluster.ca))
    with serving(["haproxy", "-db", "-f", str(config)], cluster.folder / "haproxy.log", "127.0.0.1", 8080):
        yield Entrance("http://localhost:8080", [], cluster.app)


@contextlib.contextmanager
def dns(cluster: Backend) -> Iterator[Entrance]:
    """dnsmasq knows only the records of the page, in a fixed order. The clients get it as their resolver in a mount namespace of their own."""
    records = [line.split() for line in block(r"text(?=\ndb\.)").splitlines()]
    name = records[0][0].rstrip(".")
    command = ["dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--pid-file=", "--no-resolv", "--no-hosts", "--log-facility=-",
               "--no-round-robin", "--bind-interfaces", f"--listen-address={NAME_SERVER}", "--local=/#/",
               *(f"--host-record={name},{host}" for _, _, host in records)]
    resolver = cluster.folder / "resolv.conf"
    resolver.write_text(f"nameserver {NAME_SERVER}\n")
    wrapper = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/resolv.conf && exec "$@"', str(resolver)]
    trust = dict.fromkeys(["SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"], cluster.ca)
    with serving(command, cluster.folder / "dnsmasq.log", NAME_SERVER, 53):
        yield Entrance(f"https://{name}:4001", wrapper, cluster.app | trust)
