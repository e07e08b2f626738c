"""Two voters and a read replica that share a file of users."""

import json
import signal
from dataclasses import dataclass
from pathlib import Path

import content
from model import User
from pycluster import STEADY, Cluster, joining
from pynode import Client, Json, Node, login, users
from pyscript import WAIT_S, Failed, wait
from pysettings import AUTH, HTTPS, Settings

ADMIN = "admin"
FLAGS = ["-fk", "-changes-size", "32MB", "-write-queue-timeout", "1ms", "-write-lock-idle", "10s", "-raft-snap", "10000000", *STEADY]
BASE = [{"username": ADMIN, "password": "secret", "perms": ["all"]}, {"username": "*", "perms": ["ready"]}]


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
    def headers(self) -> dict[str, str]:
        return login(self.name) if self.name else {}

    def call(self, method: str, path: str, body: Json = None, key: str = "") -> tuple[int, str]:
        self.client.headers = self.headers | ({"Idempotency-Key": key} if key else {})
        status, answer = self.client.call(method, path, body)
        return status, answer.decode(errors="replace")

    def post(self, path: str, body: Json = None, key: str = "") -> Json:
        status, answer = self.call("POST", path, body, key)
        if status != 200:
            raise Failed(f"{path}: status {status}: {answer:.300}")
        return json.loads(answer)


class Realm(Cluster):
    def __init__(self, server: str, folder: Path) -> None:
        settings = Settings(server, folder, [*AUTH, *HTTPS])
        super().__init__(joining(settings.nodes(3, [*FLAGS]), "-join-as", ADMIN))
        self.server, self.folder = server, folder
        self.generation, self.index = 0, 0
        self.nodes[2].flags += ["-raft-non-voter"]
        for number, node in enumerate(self.nodes):
            node.flags += self.write_file(number, BASE)
            node.headers = login(ADMIN)
        self.clients = [node.client(WAIT_S) for node in self.nodes]
        self.start()
        wait("the feature level has risen", self.has_newest_level)
        self.write(content.SCHEMA + content.fill() + ["ANALYZE"])
        self.all_catch_up()

    def has_newest_level(self) -> bool:
        upgrade = self.nodes[0].ask("/status?key=upgrade")
        return bool(upgrade["level"] == upgrade["level_newest"])

    def write_file(self, number: int, entries: list[Json]) -> list[str]:
        return users(self.folder / f"users{number}.json", entries)

    def set_users(self, users: list[Json], numbers: tuple[int, ...] = (0, 1, 2)) -> None:
        """Returns when the nodes have reloaded the file. A new user in each file shows that."""
        self.generation += 1
        witness = f"witness{self.generation}"
        base = [entry for entry in BASE if all(entry["username"] != other.get("username") for other in users)]
        for number in numbers:
            self.write_file(number, [*base, *users, {"username": witness, "password": "secret", "perms": ["status"]}])
            self.nodes[number].process.send_signal(signal.SIGHUP)
        for number in numbers:
            caller = self.caller(witness, number)
            wait("the users are reloaded", lambda caller=caller: caller.call("GET", "/status?key=reload")[0] == 200, pause_s=0.01)

    def caller(self, name: str, number: int = 0) -> Caller:
        return Caller(name, self.nodes[number], self.clients[number])

    def as_admin(self, number: int) -> Client:
        self.clients[number].headers = login(ADMIN)
        return self.clients[number]

    def write(self, statements: list[str]) -> None:
        self.index = self.as_admin(0).run("/db/execute?transaction&raft_index", statements)["raft_index"]

    def rows(self, sql: str, number: int = 0, level: str = "weak") -> list[Json]:
        return list(self.as_admin(number).run(f"/db/query?associative&level={level}", [sql])["results"][0].get("rows", []))

    def dump(self, number: int = 0) -> dict[str, Json]:
        return dict(self.rows(content.DUMP, number)[0])

    def catch_up(self, number: int) -> None:
        """Returns when the node has applied the last `write`."""
        self.caller(ADMIN, number).post(f"/db/query?level=none&min_index={self.index}", ["SELECT 1"])

    def all_catch_up(self) -> None:
        for number in range(len(self.nodes)):
            self.catch_up(number)

    def kill(self) -> None:
        for client in self.clients:
            client.close()
        super().kill()
