"""Two voters and a read replica that share a file of users."""

import base64
import json
import signal
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import content
from model import User
from pynode import STEADY, Client, Failed, Node

WAIT_S = 60
ADMIN = "admin"
FLAGS = ["-fk", "-changes-size", "32MB", "-write-queue-timeout", "1ms", "-write-lock-idle", "10s", "-raft-snap", "10000000", *STEADY]
BASE = [{"username": ADMIN, "password": "secret", "perms": ["all"]}, {"username": "*", "perms": ["ready"]}]
Json = Any


def wait_until(condition: Callable[[], Json], what: str) -> Json:
    deadline = time.monotonic() + WAIT_S
    while not (found := condition()):
        if time.monotonic() > deadline:
            raise Failed(f"waited in vain until {what}")
        time.sleep(0.01)
    return found


def entries(name: str, user: User, **more: Json) -> list[Json]:
    """The entries of a user. Reading and writing come from two roles, which spell the tables differently."""
    roles: dict[str, dict[str, list[str]]] = {f"{name}-reads": {"no such table": ["read"]}, f"{name}-writes": {}}
    for table, right in sorted(user.grants):
        role, spelled = (f"{name}-reads", table) if right == "read" else (f"{name}-writes", table.upper())
        roles[role].setdefault(spelled, []).append(right)
    entry = {"username": name, "password": "secret", "roles": list(roles), "perms": ["changes", *user.perms], **more}
    return [entry, *({"role": role, "tables": tables} for role, tables in roles.items())]


@dataclass
class Caller:
    """A user at a node. All users share the node's connection, as they would behind a proxy."""

    name: str
    node: Node
    client: Client

    @property
    def token(self) -> str:
        return base64.b64encode(f"{self.name}:secret".encode()).decode()

    @property
    def headers(self) -> dict[str, str]:
        return {"Authorization": "Basic " + self.token} if self.name else {}

    def call(self, method: str, path: str, body: Json = None, key: str = "") -> tuple[int, str]:
        self.client.headers = self.headers | ({"Idempotency-Key": key} if key else {})
        status, answer = self.client.call(method, path, body if body is None or isinstance(body, bytes) else json.dumps(body))
        return status, answer.decode(errors="replace")

    def post(self, path: str, body: Json = None, key: str = "") -> Json:
        status, answer = self.call("POST", path, body, key)
        if status != 200:
            raise Failed(f"{path}: status {status}: {answer:.300}")
        return json.loads(answer)


class Cluster:
    def __init__(self, server: str, folder: Path, level: int = 0) -> None:
        """Without a feature `level`, it has the newest."""
        self.server, self.folder = server, folder
        self.generation, self.index = 0, 0
        self.nodes: list[Node] = []
        for number in range(3):
            flags = ["-node-id", f"n{number}", "-auth", str(self.file(number)), "-feature-level-max", str(level), *FLAGS]
            if number:
                flags += ["-join", f"127.0.0.1:{self.nodes[0].raft_port}", "-join-as", ADMIN, *["-raft-non-voter"] * (number == 2)]
            self.nodes.append(Node(server, "serve", str(folder / f"n{number}"), flags))
            self.write_file(number, BASE)
        self.clients = [node.client(WAIT_S) for node in self.nodes]
        self.nodes[0].start()
        self.start(self.nodes[1:])
        wait_until(lambda: self.has_level(level), "the feature level has risen")
        self.write(content.SCHEMA + content.fill() + ["ANALYZE"])
        self.all_catch_up()

    def has_level(self, level: int) -> bool:
        upgrade = json.loads(self.caller(ADMIN).call("GET", "/status?key=upgrade")[1])
        return bool(upgrade["level"] == (level or upgrade["level_newest"]))

    def start(self, nodes: list[Node]) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(Node.start, nodes))

    def file(self, number: int) -> Path:
        return self.folder / f"users{number}.json"

    def write_file(self, number: int, users: list[Json]) -> None:
        draft = self.folder / "draft.json"
        draft.touch(0o600)
        draft.write_text(json.dumps(users))
        draft.replace(self.file(number))

    def set_users(self, users: list[Json], numbers: tuple[int, ...] = (0, 1, 2)) -> None:
        """Returns when the nodes have reloaded the file. A new user in each file shows that."""
        self.generation += 1
        witness = f"witness{self.generation}"
        base = [entry for entry in BASE if all(entry["username"] != other.get("username") for other in users)]
        for number in numbers:
            self.write_file(number, [*base, *users, {"username": witness, "password": "secret", "perms": ["status"]}])
            self.nodes[number].proc.send_signal(signal.SIGHUP)
        for number in numbers:
            caller = self.caller(witness, number)
            wait_until(lambda caller=caller: caller.call("GET", "/status?key=reload")[0] == 200, "the users are reloaded")

    def caller(self, name: str, number: int = 0) -> Caller:
        return Caller(name, self.nodes[number], self.clients[number])

    def write(self, statements: list[str]) -> None:
        answer = self.caller(ADMIN).post("/db/execute?transaction&raft_index", statements)
        if "error" in answer or "error" in answer["results"][-1]:
            raise Failed(f"{statements[len(answer['results']) - 1]}: {answer.get('error') or answer['results'][-1]}")
        self.index = answer["raft_index"]

    def rows(self, sql: str, number: int = 0, level: str = "weak") -> list[Json]:
        result = self.caller(ADMIN, number).post(f"/db/query?associative&level={level}", [sql])["results"][0]
        if "error" in result:
            raise Failed(f"{sql:.80}: {result['error']}")
        return list(result.get("rows", []))

    def dump(self, number: int = 0) -> dict[str, Json]:
        return dict(self.rows(content.DUMP, number)[0])

    def catch_up(self, number: int) -> None:
        """Returns when the node has applied the last `write`."""
        self.caller(ADMIN, number).post(f"/db/query?level=none&min_index={self.index}", ["SELECT 1"])

    def all_catch_up(self) -> None:
        for number in range(len(self.nodes)):
            self.catch_up(number)

    @contextmanager
    def paused(self, number: int) -> Iterator[None]:
        self.nodes[number].proc.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.nodes[number].proc.send_signal(signal.SIGCONT)

    def kill(self) -> None:
        for node, client in zip(self.nodes, self.clients, strict=True):
            client.close()
            node.kill()
