"""The members, edge replicas and bank of one story.

Transfer N of the bank depends only on N. So a reader knows from the counter what each balance must be, and can tell any state that was
never committed. Each edge replica has such a reader for as long as the story runs.
"""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import threading
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

import pyscript
from pycluster import STEADY, Cluster, joining
from pynode import ERRORS, Json, Node, login, users
from pyscript import WAIT_S, Failed, expect, write_secret
from pysettings import AUTH, HTTPS, Settings

REFUSAL = "this node is an edge replica and only serves local reads: send this request to "
ADMIN = {"username": "admin", "password": "secret", "perms": ["all"]}
ANYONE = {"username": "*", "perms": ["ready"]}
VAN = {"username": "van", "password": "secret", "perms": ["replicate"]}
# No disk has so much.
NO_ROOM = (f"-disk-min-free={10**15}",)
ACCOUNTS = 10
SCHEMA = ["CREATE TABLE counter (n)", "INSERT INTO counter VALUES (0)", "CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance)",
          *(f"INSERT INTO accounts VALUES ({number}, 100)" for number in range(ACCOUNTS)),
          "CREATE TABLE ledger (n INTEGER PRIMARY KEY, token, at)", "CREATE TABLE ballast (id INTEGER PRIMARY KEY, data)"]
TRANSFER = ["UPDATE counter SET n = n + 1",
            f"UPDATE accounts SET balance = balance - n % 7 - 1 FROM counter WHERE id = n % {ACCOUNTS}",
            f"UPDATE accounts SET balance = balance + n % 7 + 1 FROM counter WHERE id = n * n % 11 % {ACCOUNTS}",
            "INSERT INTO ledger SELECT n, random(), strftime('%s %f', 'now') FROM counter"]
STATE = "SELECT n, (SELECT max(n) FROM ledger), (SELECT json_group_array(balance ORDER BY id) FROM accounts) FROM counter"
STORIES: list[tuple[Callable[["World"], None], bool]] = []
wait = partial(pyscript.wait, despite=ERRORS)


class LeftOut(Exception):
    """The machine lacks a program or a privilege."""


def need(*programs: str) -> None:
    if missing := [program for program in programs if not shutil.which(program)]:
        raise LeftOut(f"it needs {' and '.join(missing)}")


def story(tell: Callable[["World"], None]) -> Callable[["World"], None]:
    STORIES.append((tell, False))
    return tell


def long_story(tell: Callable[["World"], None]) -> Callable[["World"], None]:
    """One that takes long, or needs root."""
    STORIES.append((tell, True))
    return tell


class Server(Node):
    """A member. `fixed` are the flags that stay when a story replaces `flags`."""

    def __init__(self, world: "World", name: str, flags: Sequence[str]) -> None:
        super().__init__(world.server, "serve", str(world.folder / name), flags, name=name)
        self.world, self.fixed, self.headers = world, [*world.settings.flags, *STEADY], login("admin")
        self.auth = self.set_users(VAN)
        world.servers.append(self)

    def command(self) -> list[str]:
        program, serve, *rest = super().command()
        return [program, serve, *self.auth, *self.fixed, *rest]

    def set_users(self, *others: Json) -> list[str]:
        flags = users(self.world.folder / f"{self.name}.json", [ADMIN, ANYONE, *others])
        if self.is_running():
            self.process.send_signal(signal.SIGHUP)
        return flags

    def write(self, *statements: Json) -> int:
        return int(self.run("/db/execute?transaction&raft_index", *statements)["raft_index"])

    def rows(self, sql: str, parameters: str = "") -> list[Json]:
        return list(self.run("/db/query?" + parameters, sql)["results"][0].get("values", []))

    def catches_up(self, index: int) -> None:
        wait(f"{self.name} has applied entry {index}", lambda: self.rows("SELECT 1", f"level=none&min_index={index}"))

    def count(self) -> int:
        return int(self.rows("SELECT n FROM counter")[0][0])

    def content(self) -> Json:
        """A hash of each table, with its rowids."""
        tables = self.rows(r"SELECT name, sql FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE '\_%' ESCAPE '\' AND name NOT LIKE 'sqlite%'")
        hashes = {}
        for name, sql in tables:
            columns = [column for [column] in self.rows(f"SELECT name FROM pragma_table_info('{name}')")]
            row = " || ".join(f"quote(iif(length({column}) > 99, sha256({column}), {column}))" for column in ["rowid", *columns])
            hashes[name] = sql, self.rows(f"SELECT count(*), hex(sha256(group_concat({row}, ' ' ORDER BY rowid))) FROM {name}")
        return hashes

    def size(self) -> int:
        return int(self.rows("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size")[0][0])

    def alarms(self) -> dict[str, str]:
        return {alarm["name"]: alarm["detail"] for alarm in self.ask("/status?key=alarms")}

    def fleet(self) -> dict[str, Json]:
        edges = self.ask("/edges")["edges"]
        named = {edge["name"]: edge for edge in edges}
        expect(len(named) == len(edges), f"an edge replica is listed twice: {edges}")
        return named

    def listed(self, name: str) -> Json:
        """Waits for the line, because the list lacks the devices of a member that answers late."""
        return wait(f"{self.name} lists {name}", lambda: self.fleet().get(name))


class Device(Server):
    """An edge replica with its reader. From the moment when it is ready until it is stopped, every read must succeed."""

    def __init__(self, world: "World", name: str, source: str, flags: Sequence[str]) -> None:
        super().__init__(world, name, flags)
        self.source = source
        self.fixed = ["-follow-credentials", write_secret(world.folder / f"{name}.login", "van:secret\n")]
        # It is a new object for each span of time in which the device must answer.
        self.duty: object | None = None
        self.seen, self.reads, self.setbacks_allowed = 0, 0, 0
        self.balances = [[100] * ACCOUNTS]
        world.repeat(self.read, 0.02)

    def wait_until_ready(self, limit_s: float = WAIT_S) -> None:
        super().wait_until_ready(limit_s)
        self.duty = object()

    def kill(self) -> None:
        self.duty = None
        super().kill()

    def terminate(self, limit_s: float = WAIT_S) -> int:
        self.duty = None
        status = super().terminate(limit_s)
        expect(status == 0, f"{self.name} has answered SIGTERM with exit status {status}")
        return int(status)

    def edge(self) -> Json:
        return self.ask("/status?key=edge")

    def read(self) -> None:
        duty = self.duty
        try:
            [state] = self.rows(STATE)
        except ERRORS as error:
            expect(duty is None or duty is not self.duty, f"{self.name} has failed a read: {error!r}")
            return
        count = state[0]
        while len(self.balances) <= count:
            n, balances = len(self.balances), list(self.balances[-1])
            balances[n % ACCOUNTS] -= n % 7 + 1
            balances[n * n % 11 % ACCOUNTS] += n % 7 + 1
            self.balances.append(balances)
        expect((state[1], json.loads(state[2])) == (count, self.balances[count]), f"{self.name} has shown a state that was never committed: {state}")
        if count < self.seen:
            expect(self.setbacks_allowed, f"{self.name} has gone back from transfer {self.seen} to {count}")
            self.setbacks_allowed -= 1
        self.seen, self.reads = count, self.reads + 1

    def advances(self, limit_s: float = WAIT_S) -> None:
        """Returns when the reader has seen a transfer that had not been made at the call."""
        goal = self.world.write(*TRANSFER, then=Server.count)
        wait(f"{self.name} has transfer {goal}", lambda: self.world.faults or self.seen >= goal, limit_s)
        self.world.check()

    def stops(self) -> str:
        """Returns the text of the alarm."""
        text = wait(f"{self.name} raises edge_stopped", lambda: self.alarms().get("edge_stopped"))
        wait(f"{self.name} shows that it has stopped, and why", lambda: (edge := self.edge())["state"] == "stopped" and edge["error"])
        expect(self.call("GET", "/readyz")[0] == 200, f"{self.name} has stopped following, and is not ready")
        return str(text)

    def is_stale(self, freshness: str) -> bool:
        return b"stale read" in self.call("POST", f"/db/query?level=none&freshness={freshness}", ["SELECT 1"])[1]


class World:
    def __init__(self, server: str, folder: Path, stack: contextlib.ExitStack) -> None:
        self.server, self.folder, self.stack = server, folder, stack
        # The stories choose their users, certificates and backups. All clusters of a story share the key.
        self.settings = Settings(server, folder, [*AUTH, *HTTPS, "auto-backup"])
        self.servers: list[Server] = []
        self.members: list[Server] = []
        self.faults: list[str] = []
        self.is_over = threading.Event()
        self.writing = threading.RLock()
        stack.callback(self.close)

    def close(self) -> None:
        self.is_over.set()
        for server in self.servers:
            server.kill()

    def repeat(self, step: Callable[[], None], pause_s: float) -> None:
        def loop() -> None:
            try:
                while not self.is_over.wait(pause_s):
                    step()
            except (Failed, ValueError, LookupError, TypeError) as error:
                self.faults.append(str(error) if isinstance(error, Failed) else repr(error))

        threading.Thread(target=loop, daemon=True).start()

    def check(self) -> None:
        expect(not self.faults, "\n".join(self.faults))

    def cluster(self, count: int = 1, *flags: str, name: str = "n", ballast_kb: int = 0) -> list[Server]:
        """Starts a cluster with the bank. The transfers go to the first cluster of the story."""
        members = [Server(self, f"{name}{number}", flags) for number in range(count)]
        Cluster(joining(members, "-join-as", "admin")).start()
        index = members[0].write(*SCHEMA, *TRANSFER)
        for first in range(0, ballast_kb, 1000):
            members[0].write(f"WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {min(1000, ballast_kb - first)}) "
                             "INSERT INTO ballast(data) SELECT randomblob(1000) FROM n")
        # A device that began with the snapshot of a lagging member would have no bank to read.
        for member in members[1:]:
            member.catches_up(index)
        self.members = self.members or members
        return members

    def device(self, name: str, source: str, *flags: str) -> Device:
        device = Device(self, name, source, flags)
        device.start()
        return device

    def keep_writing(self, pause_s: float = 0.05) -> None:
        def transfer() -> None:
            if self.writing.acquire(blocking=False):
                with contextlib.suppress(*ERRORS, StopIteration):
                    next(filter(Server.is_running, self.members)).write(*TRANSFER)
                self.writing.release()

        self.repeat(transfer, pause_s)

    @contextlib.contextmanager
    def quiet(self) -> Iterator[None]:
        with self.writing:
            yield

    def write(self, *statements: Json, then: Callable[[Server], Json] = lambda member: member) -> Json:
        """Repeats the write until a member acknowledges it. Returns that member, or what `then` reads from it."""
        def attempt() -> Json:
            member = next(filter(Server.is_running, self.members))
            member.write(*statements)
            return then(member)

        return wait("the cluster takes a write", attempt)

    def leader(self) -> Server:
        member = self.write(*TRANSFER)
        name = wait("there is a leader", lambda: [name for name, node in member.ask("/nodes").items() if node["leader"]])[0]
        return next(one for one in self.members if one.name == name)

    def all_equal(self, *devices: Device, limit_s: float = WAIT_S) -> None:
        """Returns when the devices have all that the cluster has, and no `edge_stopped`."""
        with self.quiet():
            member = self.write(*TRANSFER)
            for device in devices:
                wait(f"{device.name} has the last transfer", lambda it=device: self.faults or it.seen == member.count(), limit_s)
                self.check()
                wanted, found = wait(f"{member.name} answers", member.content), wait(f"{device.name} answers", device.content)
                expect(found == wanted, f"{device.name} differs in {[name for name in found | wanted if found.get(name) != wanted.get(name)]}")
                wait(f"{device.name} has no edge_stopped", lambda it=device: "edge_stopped" not in it.alarms())

    def drop_log(self) -> None:
        """Leaves no member with the entries so far. The log is dropped in whole files, and a restart empties what is in memory."""
        with self.quiet():
            for _ in range(6):
                self.write(["DELETE FROM ballast WHERE id = -length(?)", os.urandom(500_000).hex()])
            for member in self.members:
                expect(member.call("POST", "/snapshot?trailing_logs=1", b"")[0] in (200, 204), "the log was not compacted")
                member.terminate()
                member.start()

    def command(self, *arguments: str) -> str:
        done = subprocess.run([self.server, *arguments], capture_output=True, text=True, timeout=WAIT_S, check=False)
        expect(done.returncode == 0, f"ferrolite {' '.join(arguments)}: {done.stdout}{done.stderr}")
        return done.stdout
