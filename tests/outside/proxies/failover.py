"""Drivers run transactions through a set-up while its nodes restart, die or are cut off."""
import contextlib
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pyexamples
from flaky import FlakyProxy
from machines import Backend
from pycluster import Cluster
from pyexamples import Depositor, examples_of_drivers, open_accounts
from setups import Entrance

HERE = Path(__file__).resolve().parent
WITHOUT_RETRY = {"retry.py": "def retry(transaction, is_repeatable=False):\n    return transaction()\n"}
WITHOUT_TRANSACT = ('import { transact } from "ferrolite";', "const transact = (run) => run();")
# They read and rewrite one row, so a transaction that loses the write lock conflicts.
CONFLICTING = ["with-client.mjs", "with_libsql.py"]
OTHERS = ["keyed-knex.mjs", "failover-mikro-orm.mjs", "failover_libsql.py"]
WEBSOCKET = "over-websocket.mjs"
# It has neither `failover` nor a key, so it cannot learn the outcome of a request whose response is lost.
BLIND = ["with_libsql.py"]
PAUSE_S = 0.05


class Client(NamedTuple):
    entrance: Entrance
    example: str
    account: int
    retries: bool = True
    transport: str = "http"

    def start(self, work: Path, folder: Path, may_fail: bool) -> Depositor:
        url = self.entrance.url.replace("http", self.transport, 1)
        for name, code in (examples_of_drivers() | ({} if self.retries else WITHOUT_RETRY)).items():
            (folder / name).write_text(re.sub(r"http://localhost:(4001|8080)", url, code if self.retries else code.replace(*WITHOUT_TRANSACT)))
        script = "deposits" + Path(self.example).suffix
        for path in (HERE.parent / "drivers" / script, HERE.parent / "drivers" / WEBSOCKET, HERE / "failover_libsql.py", *HERE.glob("*.mjs")):
            shutil.copy(path, folder)
        program = "node" if script.endswith(".mjs") else str(work / "venv/bin/python")
        environment = {"PATH": os.environ["PATH"], "DO_NOT_TRACK": "1", "FERROLITE_URL": url, "FERROLITE_TOKEN": ""} | self.entrance.variables
        process = subprocess.Popen([*self.entrance.wrapper, program, script, self.example, str(self.account)], cwd=folder, env=environment,
                                   text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        return Depositor(f"{self.example} at {url}", process, self.account, PAUSE_S, allowed="." if may_fail else None)


@contextlib.contextmanager
def depositing(work: Path, cluster: Cluster, clients: list[Client], may_fail: list[str]) -> Iterator[Callable[[], None]]:
    """Yields a function that waits for progress of all clients. Only the examples in `may_fail` may see errors."""
    open_accounts(cluster.nodes[0], 8)
    cluster.nodes[0].execute(["CREATE TABLE IF NOT EXISTS done (key TEXT PRIMARY KEY)"])
    # Below `work`, where Node.js finds the packages.
    with tempfile.TemporaryDirectory(prefix="clients-", dir=work) as folder:
        depositors = [client.start(work, Path(tempfile.mkdtemp(dir=folder)), client.example in may_fail) for client in clients]
        with pyexamples.depositing(cluster.nodes[0], depositors, step=5) as progress:
            progress()
            yield progress
    print(f"  {sum(depositor.done for depositor in depositors)} transactions", flush=True)


def rolling_restart(work: Path, cluster: Backend, entrance: Entrance) -> None:
    """No transaction fails, although only the client with a WebSocket retries."""
    clients = [*(Client(entrance, example, 0, retries=False) for example in CONFLICTING),
               *(Client(entrance, example, at + 1, retries=False) for at, example in enumerate(["failover-knex.mjs", "failover-mikro-orm.mjs"])),
               Client(entrance, WEBSOCKET, 0, transport="ws"), Client(entrance, "plain-api.mjs", 7)]
    with depositing(work, cluster, clients, may_fail=[]) as progress:
        leader = cluster.nodes.index(cluster.leader())
        for node in [*cluster.nodes[leader:], *cluster.nodes[:leader]]:
            node.stop()
            node.start()
            progress()


def retrying_clients(entrance: Entrance) -> list[Client]:
    return [*(Client(entrance, example, 0) for example in CONFLICTING),
            *(Client(entrance, example, at + 1) for at, example in enumerate(OTHERS)),
            Client(entrance, "keyed-websocket.mjs", 7, transport="ws")]


def killed_leader(work: Path, cluster: Backend, entrance: Entrance) -> None:
    """Only the blind client sees errors, and no transaction is applied twice."""
    with depositing(work, cluster, retrying_clients(entrance), may_fail=BLIND) as progress:
        for _ in range(2):
            leader = cluster.leader()
            leader.kill()
            try:
                progress()
            finally:
                leader.start()
            progress()


def partitioned_node(work: Path, cluster: Backend, entrance: Entrance) -> None:
    """The same while a node runs but is cut off: the one that nginx prefers, and then the leader."""
    with depositing(work, cluster, retrying_clients(entrance), may_fail=BLIND) as progress:
        for find in (lambda: cluster.nodes[0], cluster.leader):
            with cluster.machines[cluster.nodes.index(find())].cut_off():
                progress()
            progress()


def failing_proxy(fault: str, work: Path, cluster: Cluster) -> None:
    """The same, whichever request fails. After status 503, no transaction of any kind fails."""
    examples = [*CONFLICTING, *OTHERS]
    with contextlib.ExitStack() as stack:
        proxies = [stack.enter_context(FlakyProxy(cluster.nodes[0].port, fault)) for _ in examples]
        clients = [Client(Entrance(proxy.url), example, at) for at, (example, proxy) in enumerate(zip(examples, proxies))]
        with depositing(work, cluster, clients, may_fail=[] if fault == "status 503" else BLIND) as progress:
            while not all(proxy.is_done() for proxy in proxies):
                progress()
            progress()
