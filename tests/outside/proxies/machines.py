"""The cluster of docs/proxies.md: three machines in network namespaces, which run the folders from `ferrolite init`."""
import contextlib
import functools
import http.client
import re
import ssl
from collections.abc import Iterator
from pathlib import Path

from pycluster import STEADY, Cluster
from pynode import Node, login
from pyscript import ROOT, WAIT_S, output, wait
from pysite import Site

PEERS = "table inet cut { chain in { type filter hook input priority 0; tcp dport 4002 drop; tcp sport 4002 drop; }; }"


@functools.cache
def network() -> dict[str, Site]:
    """Moves this thread to a machine for clients, which reaches only those of the nodes."""
    sites = {address: Site(address) for address in ("10.0.0.1", "10.0.0.2", "10.0.0.3")}
    desk = Site("10.0.0.9")
    desk.run("ip link add lan up type bridge")
    desk.run(f"ip address add {desk.address}/24 dev lan")
    for number, site in enumerate(sites.values()):
        desk.connect(site, f"cable{number}")
        desk.run(f"ip address flush dev cable{number}")
        desk.run(f"ip link set cable{number} master lan")
    return sites


class Machine(Node):
    def __init__(self, server: str, folder: Path, host: str, flags: list[str]) -> None:
        trust = ssl.create_default_context(cafile=folder / "site/ca.pem")
        super().__init__(server, "serve", str(folder / host), ["-config", str(folder / "site" / host), *flags], trust, host)
        self.host, self.port, self.site = host, 4001, network()[host]

    def command(self) -> list[str]:
        return [self.server, "serve", *self.flags, self.data]

    def connect(self, timeout: float = WAIT_S) -> http.client.HTTPConnection:
        return http.client.HTTPSConnection(self.host, self.port, timeout=timeout, context=self.tls)

    @contextlib.contextmanager
    def cut_off(self) -> Iterator[None]:
        """From the other nodes, but not from clients. The block begins when the node has noticed it."""
        with self.at_home():
            output("nft", PEERS)
        try:
            wait(f"{self.name} is not ready", lambda: self.call("GET", "/readyz?timeout=1s")[0] == 503, pause_s=0.3)
            yield
        finally:
            with self.at_home():
                output("nft", "flush ruleset")
        self.wait_until_ready()


class Backend(Cluster):
    def __init__(self, server: str, folder: Path, flags: list[str]) -> None:
        (init,) = re.findall(r"`ferrolite (init -name [^`]*)`", (ROOT / "docs/proxies.md").read_text())
        output(server, *init.split(), cwd=folder)
        self.server, self.folder, self.ca = server, folder, str(folder / "site/ca.pem")
        self.app, self.admin = self.variables("app"), self.variables("admin")
        self.machines = [Machine(server, folder, host, [*STEADY, *flags]) for host in network()]
        super().__init__(self.machines)
        for node in self.nodes:
            node.headers = login(*self.admin["RQLITE_USER"].split(":"))

    def variables(self, user: str) -> dict[str, str]:
        lines = output("sh", "-c", f". site/{user}.env; env", cwd=self.folder).splitlines()
        return dict(line.split("=", 1) for line in lines if line.startswith(("RQLITE_USER=", "FERROLITE_TOKEN=", "FERROLITE_CA_CERT=")))

    def start(self) -> None:
        for node in self.nodes:
            if not node.is_running():
                node.launch()
        super().start()
