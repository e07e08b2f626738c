"""Several nodes, and the two ways in which they form a cluster."""
import contextlib
import ssl
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Self

from pynode import ERRORS, Node
from pyscript import WAIT_S, Failed, expect, wait

# For a cluster whose leader must not lose its lease on a busy machine.
STEADY = [f"-raft-{name}-timeout=3s" for name in ("leader-lease", "heartbeat", "election")]


def numbered(server: str, folder: str | Path, count: int, flags: Sequence[str] = (), tls: ssl.SSLContext | None = None,
             serve_args: str = "serve") -> list[Node]:
    """The nodes n1, n2 and so on, which are not started."""
    return [Node(server, serve_args, f"{folder}/n{number}", flags, tls, f"n{number}") for number in range(1, count + 1)]


def joining(nodes: Sequence[Node], *flags: str) -> Sequence[Node]:
    """Lets the others join the first node, which therefore leads. Only they get the flags."""
    for node in nodes[1:]:
        node.flags += ["-join", nodes[0].raft, *flags]
    return nodes


def electing(nodes: Sequence[Node]) -> Sequence[Node]:
    """Lets several nodes wait for each other, and elect a steady leader."""
    if len(nodes) > 1:
        for node in nodes:
            node.flags += ["-bootstrap-expect", str(len(nodes)), "-join", ",".join(other.raft for other in nodes), *STEADY]
    return nodes


class Cluster:
    """Nodes from `joining` or `electing`. `with` starts them and kills them afterwards."""

    def __init__(self, nodes: Sequence[Node]) -> None:
        self.nodes = nodes

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self) -> None:
        """Starts the nodes that do not run. Returns when all are ready, and all but the read replicas vote."""
        first = self.nodes[0]
        # A join that comes too early is repeated only after seconds. After a restart, the first node needs the others to be ready.
        if first.proc is None and "-join" not in first.flags:
            first.start()
        for node in self.nodes:
            if not node.is_running():
                node.launch()
        for node in self.nodes:
            node.wait_until_ready()
        voters = sum("-raft-non-voter" not in node.flags for node in self.nodes)
        if voters > 1:
            wait("all members vote", lambda: sum(member["voter"] for member in first.ask("/nodes").values()) == voters, despite=ERRORS)

    def kill(self) -> None:
        for node in self.nodes:
            node.kill()

    def leader(self) -> Node:
        def find() -> Node | None:
            members = self.nodes[0].ask("/nodes")
            return next((node for node in self.nodes if members.get(node.name, {}).get("leader")), None)

        return wait("there is a leader", find, despite=ERRORS)

    def settle(self, limit_s: float = WAIT_S) -> None:
        """Returns when all nodes have applied what any has applied now."""
        goal = max(node.applied() for node in self.nodes)
        wait(f"all nodes have applied entry {goal}", lambda: all(node.applied() >= goal for node in self.nodes), limit_s)

    def verify(self, timeout: float = WAIT_S) -> None:
        """Raises Failed unless all nodes hold the same data."""
        with contextlib.closing(self.nodes[0].client(timeout)) as client:
            report = client.ask("/verify", b"")
        expect(report["equal"] and not report["missing"], f"the replicas are not known to be equal: {report}")

    def tails(self, lines: int = 8) -> str:
        return "\n\n".join(node.tail(lines) for node in self.nodes)

    def passes(self, name: str, check: Callable[..., None], *arguments: object) -> bool:
        """Runs a check and prints its outcome."""
        began = time.monotonic()
        try:
            check(*arguments)
        except Failed as failure:
            print(f"{name}: FAILED\n{failure}\n{self.tails()}", flush=True)
            return False
        print(f"{name}: passed in {time.monotonic() - began:.0f} s", flush=True)
        return True
