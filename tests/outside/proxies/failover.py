"""Drivers run transactions through a set-up while its nodes restart or die."""
import contextlib
import os
import re
import shutil
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from flaky import FlakyProxy
from pynode import Failed
from setups import PAGE, ROOT, TOKEN, WAIT_MAX_S, Cluster, Entrance, wait

HERE = Path(__file__).resolve().parent
# A code block whose first line is a comment with the name of a file.
EXAMPLE = re.compile(r"^```(?:js|python)\n(?://|#) ([\w.-]+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
WITHOUT_RETRY = {"retry.mjs": "export const retry = (transaction) => transaction();",
                 "retry.py": "def retry(transaction, is_repeatable=False):\n    return transaction()\n"}
REPEATABLE = ["failover-client.mjs", "failover-knex.mjs", "failover-mikro-orm.mjs", "failover_libsql.py"]
# They read and rewrite one row, so a transaction that loses the write lock conflicts.
PLAIN = ["with-client.mjs", "with_libsql.py"]
PAUSE_S = 0.05


class Depositor(threading.Thread):
    """One process that adds 1 to an account again and again, with `deposit` of an example."""

    def __init__(self, work: Path, entrance: Entrance, example: str, account: int, retries: bool = True, transport: str = "http") -> None:
        url = entrance.url.replace("http", transport, 1)
        super().__init__(name=f"{example} at {url}", daemon=True)
        self.example, self.account, self.done, self.is_stopping = example, account, 0, False
        self.errors: list[str] = []
        # Below `work`, where Node.js finds the packages.
        self.folder = Path(tempfile.mkdtemp(prefix="client-", dir=work))
        files = dict(EXAMPLE.findall((ROOT / "docs/drivers.md").read_text() + PAGE)) | ({} if retries else WITHOUT_RETRY)
        for name, code in files.items():
            (self.folder / name).write_text(re.sub(r"http://localhost:(4001|8080)", url, code))
        script = "deposits" + Path(example).suffix
        for path in (HERE.parent / "drivers" / script, HERE / "failover_libsql.py", HERE / "plain-api.mjs"):
            shutil.copy(path, self.folder)
        program = "node" if script.endswith(".mjs") else str(work / "venv/bin/python")
        environment = {"PATH": os.environ["PATH"], "DO_NOT_TRACK": "1", "FERROLITE_URL": url, "FERROLITE_TOKEN": TOKEN}
        self.process = subprocess.Popen([*entrance.wrapper, program, script, example, str(account)], cwd=self.folder, env=environment,
                                        text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.start()

    def run(self) -> None:
        assert self.process.stdout
        with contextlib.suppress(BrokenPipeError), self.process:
            while not self.is_stopping:
                print(file=self.process.stdin, flush=True)
                if not (line := self.process.stdout.readline().strip()):
                    return
                if line == "ok":
                    self.done += 1
                else:
                    self.errors.append(line)
                time.sleep(PAUSE_S)

    def wait_for(self, count: int) -> None:
        with contextlib.suppress(Failed):
            wait("deposits", lambda: self.done >= count or not self.is_alive())
        if self.done < count:
            raise Failed(f"{self.name} makes no progress; exit status {self.process.poll()}, last errors: {self.errors[-3:]}")


@contextlib.contextmanager
def depositing(cluster: Cluster, start: Callable[[], list[Depositor]], may_fail: list[str]) -> Iterator[Callable[[], None]]:
    """Yields a function that waits for progress of all clients. Only the examples in `may_fail` may see errors."""
    cluster.run("DROP TABLE IF EXISTS accounts", "CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL)",
                "CREATE TABLE IF NOT EXISTS done (key TEXT PRIMARY KEY)", *(f"INSERT INTO accounts VALUES({at}, 0)" for at in range(8)))
    clients = start()

    def progress() -> None:
        for client, count in [(client, client.done + 5) for client in clients]:
            client.wait_for(count)

    try:
        progress()
        yield progress
        for client in clients:
            client.is_stopping = True
        wait("the last deposits", lambda: not any(client.is_alive() for client in clients))
    finally:
        for client in clients:
            client.process.kill()
            shutil.rmtree(client.folder)
    wrong = [f"{client.name}: {error}" for client in clients if client.example not in may_fail for error in client.errors]
    for account, balance in cluster.run("SELECT id, balance FROM accounts"):
        own = [client for client in clients if client.account == account]
        done, failed = sum(client.done for client in own), sum(len(client.errors) for client in own)
        if not done <= balance <= done + failed:
            wrong.append(f"{[client.name for client in own]}: {done} deposits and {failed} errors, but the balance is {balance}")
    if wrong:
        raise Failed("\n".join(wrong))
    print(f"  {sum(client.done for client in clients)} transactions", flush=True)


def rolling_restart(work: Path, cluster: Cluster, entrance: Entrance) -> None:
    """No transaction fails, although only the client with a WebSocket retries."""
    def start() -> list[Depositor]:
        return [*(Depositor(work, entrance, example, 0, retries=False) for example in PLAIN),
                *(Depositor(work, entrance, example, at + 1, retries=False) for at, example in enumerate(REPEATABLE[1:3])),
                Depositor(work, entrance, PLAIN[0], 0, transport="ws"), Depositor(work, entrance, "plain-api.mjs", 7)]

    with depositing(cluster, start, may_fail=[]) as progress:
        leader = cluster.leader()
        for at in [(leader + step) % 3 for step in range(3)]:
            if (status := cluster.nodes[at].terminate(WAIT_MAX_S)) != 0:
                raise Failed(f"node {at} ended with status {status}")
            cluster.start(at)
            progress()


def killed_leader(work: Path, cluster: Cluster, entrance: Entrance) -> None:
    """No repeatable transaction fails, and none of any kind is applied twice."""
    def start() -> list[Depositor]:
        return [*(Depositor(work, entrance, example, 0) for example in PLAIN),
                *(Depositor(work, entrance, example, at + 1) for at, example in enumerate(REPEATABLE)),
                Depositor(work, entrance, REPEATABLE[0], 7, transport="ws")]

    with depositing(cluster, start, may_fail=PLAIN) as progress:
        for _ in range(2):
            leader = cluster.leader()
            cluster.nodes[leader].kill()
            try:
                progress()
            finally:
                cluster.start(leader)
            progress()


def failing_proxy(fault: str, work: Path, cluster: Cluster) -> None:
    """The same, whichever request fails. After status 503, no transaction of any kind fails."""
    examples = [*PLAIN, *REPEATABLE]
    with contextlib.ExitStack() as stack:
        proxies = [stack.enter_context(FlakyProxy(cluster.port, fault)) for _ in examples]
        for proxy in proxies:
            stack.callback(proxy.shutdown)

        def start() -> list[Depositor]:
            return [Depositor(work, Entrance(f"http://127.0.0.1:{proxy.server_port}"), example, at)
                    for at, (example, proxy) in enumerate(zip(examples, proxies))]

        with depositing(cluster, start, may_fail=[] if fault == "status 503" else PLAIN) as progress:
            while not all(proxy.is_done() for proxy in proxies):
                progress()
            progress()
