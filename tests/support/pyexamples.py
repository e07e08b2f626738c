"""Runs the examples of the documentation as clients that deposit into accounts, and checks the balances."""
import contextlib
import re
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence

from pynode import Node
from pyscript import ROOT, Failed, expect, wait

# A code block whose first line is a comment with the name of a file.
EXAMPLE = re.compile(r"^```(?:js|python)\n(?://|#) ([\w.-]+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
ACCOUNTS = "CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL)"


def examples_of(*pages: str) -> dict[str, str]:
    """The code of each file on these pages."""
    return {name: code for page in pages for name, code in EXAMPLE.findall((ROOT / page).read_text())}


def examples_of_drivers() -> dict[str, str]:
    """The code of each file in docs/drivers.md, and in the folder of examples that it links to."""
    files = (ROOT / "tests/outside/drivers/examples").iterdir()
    return examples_of("docs/drivers.md") | {path.name: path.read_text() for path in files if path.suffix in (".py", ".mjs")}


def open_accounts(node: Node, count: int) -> None:
    node.execute(["DROP TABLE IF EXISTS accounts", ACCOUNTS, *(f"INSERT INTO accounts VALUES({account}, 0)" for account in range(count))])


class Depositor(threading.Thread):
    """Lets a process of tests/outside/drivers/deposits.* add 1 to an account again and again. Its errors must match `allowed`."""

    def __init__(self, name: str, process: subprocess.Popen[str], account: int, pause_s: float, allowed: str | None) -> None:
        super().__init__(name=name, daemon=True)
        self.process, self.account, self.pause_s, self.allowed = process, account, pause_s, allowed
        self.done, self.is_stopping = 0, False
        self.errors: list[str] = []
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
                time.sleep(self.pause_s)

    def wait_for(self, count: int) -> None:
        with contextlib.suppress(Failed):
            wait("deposits", lambda: self.done >= count or not self.is_alive())
        if self.done < count or not self.is_alive():
            raise Failed(f"{self.name} makes no progress; exit status {self.process.poll()}, last errors: {self.errors[-3:]}")


@contextlib.contextmanager
def depositing(node: Node, clients: Sequence[Depositor], step: int) -> Iterator[Callable[[], None]]:
    """Yields a function that waits for `step` more deposits of each client. Afterwards it checks their errors and the balances."""
    def progress() -> None:
        for client, count in [(client, client.done + step) for client in clients]:
            client.wait_for(count)

    try:
        yield progress
        for client in clients:
            client.is_stopping = True
        wait("the last deposits", lambda: not any(client.is_alive() for client in clients))
    finally:
        for client in clients:
            client.process.kill()
    wrong = [f"{client.name}: {error}" for client in clients for error in client.errors if not (client.allowed and re.search(client.allowed, error))]
    balances = dict(node.query("SELECT id, balance FROM accounts", level="linearizable"))
    for account in {*balances, *(client.account for client in clients)}:
        own = [client for client in clients if client.account == account]
        done, failed = sum(client.done for client in own), sum(len(client.errors) for client in own)
        if not done <= balances[account] <= done + failed:
            wrong.append(f"{[client.name for client in own]}: {done} deposits and {failed} errors, but the balance is {balances[account]}")
    expect(not wrong, "\n".join(wrong))
