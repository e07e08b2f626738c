"""What a member does with the batches of an outbox. The stories play the device, so they can repeat any batch at any time."""

import json
import os
import struct
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from histories import ENDLESS, backed_up_write, backup_config
from pynode import Json, login
from pyscript import expect
from routes import Events
from serving import caller
from world import NO_ROOM, VAN, Server, World, story, wait

ROUTE = "/db/edge/writes?after=0:0:"
READINGS = "CREATE TABLE readings (n CHECK (n > 0), device, padding, at DEFAULT CURRENT_TIMESTAMP)"
SENSOR: list[Json] = [{"role": "sensor", "tables": {"readings": ["insert"]}}, {**VAN, "roles": ["sensor"]}]
ACCEPTED_S = 1_700_000_000


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def hub(world: World, count: int = 1, *flags: str) -> list[Server]:
    """A cluster in which the user of the devices may insert readings."""
    members = world.cluster(count, *flags)
    members[0].write(READINGS)
    for member in members:
        member.set_users(*SENSOR)
        wait("the role is in force", lambda it=member: it.call("POST", "/db/execute", [], login("van"))[0] == 400)
    return members


def reading(n: int) -> Json:
    return ["INSERT INTO readings (n) VALUES (?)", n]


def readings(member: Server) -> list[int]:
    return [n for [n] in member.rows("SELECT n FROM readings ORDER BY rowid")]


class Stream:
    """Each statement is a write. Their numbers begin at 1."""

    def __init__(self, *statements: Json) -> None:
        self.secret = os.urandom(16)
        self.bodies = [json.dumps([statement]).encode() for statement in statements]

    def batch(self, member: Server, after: int = 0) -> bytes:
        cluster = int(member.ask("/status?key=lineage")["cluster"], 16).to_bytes(16, "little")
        records = [struct.pack("<QqI", number, ACCEPTED_S * 10**6, len(body)) + body for number, body in enumerate(self.bodies, 1)][after:]
        content = b"\2" + cluster + self.secret + struct.pack("<I", len(records)) + b"".join(records)
        return content + struct.pack("<I", crc32c(content))

    def deliver(self, member: Server, user: str = "van") -> dict[int, str]:
        """Sends all writes, also those that it has sent before. Returns the errors by number."""
        through, errors = 0, {}
        while through < len(self.bodies):
            status, text = wait("the member is available", lambda after=through: (
                (response := member.call("POST", ROUTE, self.batch(member, after), login(user)))[0] != 503 and response))
            expect(status == 200, f"a batch gets {status} {text!r}")
            receipt = json.loads(text)
            through = receipt["through"]
            errors.update({it["number"]: it["error"] for it in receipt["rejected"]})
        return errors


@story
def an_outbox_batch_runs_once_although_all_members_get_it_together(world: World) -> None:
    members = hub(world, 3, "-http-max-body-size=2048")
    numbers = [n if n % 9 else -n for n in range(1, 151)]
    stream = Stream(*map(reading, numbers), "DELETE FROM readings", "SELECT 1; PRAGMA journal_mode = OFF", "COMMIT", "-- nothing", reading(999))
    with ThreadPoolExecutor() as pool:
        first, *others = pool.map(stream.deliver, members)
    expect(list(first) == [*range(9, 151, 9), 151, 152, 153, 154] and "permission denied" in first[151] and "PRAGMA" in first[152], f"{first}")
    expect([*others, stream.deliver(members[1], "admin")] == [first] * 3, "a repetition has other rejections")
    expect(readings(members[0]) == [*(n for n in numbers if n > 0), 999], f"the table has {readings(members[0])}")
    stored = b"".join(file.read_bytes() for file in Path(members[0].data).rglob("*") if file.is_file())
    expect(b"DELETE FROM readings" in stored and stream.secret not in stored, "the log has the secret")


@story
def a_refused_outbox_batch_runs_later(world: World) -> None:
    [member], [stranger] = hub(world), world.cluster(name="stranger")
    stream = Stream(reading(1), reading(2))
    batch = stream.batch(member)

    def refuses(server: Server, body: bytes, status: int, cause: bytes) -> None:
        response = server.call("POST", ROUTE, body, login("van"))
        expect(response[0] == status and cause in response[1], f"{server.name} responds with {response} instead of {status}")

    status, text = member.call("POST", ROUTE.partition("?")[0], batch, login("van"))
    expect(status == 400 and b"upgrade" in text, f"a device of release 0.6.0 gets {status} {text!r}")
    refuses(member, batch.replace(b", 1]", b", 9]"), 400, b"intact")
    refuses(stranger, batch, 409, b"cluster")
    refuses(stranger, stream.batch(stranger), 401, b"execute")
    refuses(world.device("relay", member.url), batch, 421, b"-outbox-to")
    member.terminate()
    member.flags = [*NO_ROOM]
    member.launch()
    wait("the member has no room", lambda: member.call("POST", ROUTE, batch)[0] == 507)
    member.terminate()
    member.flags = []
    member.start()
    expect(not stream.deliver(member) and readings(member) == [1, 2], f"the table has {readings(member)}")


@story
def an_endless_outbox_write_is_rejected(world: World) -> None:
    [member] = hub(world)
    stream = Stream(ENDLESS, reading(2))
    with ThreadPoolExecutor() as pool:
        delivery = pool.submit(stream.deliver, member, "admin")
        wait("it is cancelled", lambda: any(member.call("DELETE", f"/db/activity/{it['id']}")[0] == 200
                                            for it in member.ask("/db/activity")["activity"] if it["cancellable"] and "RECURSIVE" in it["sql"]))
        expect("cancelled" in delivery.result()[1], f"the device gets {delivery.result()}")
    member.terminate()
    member.flags = ["-db-write-timeout=200ms"]
    member.start()
    expect(stream.deliver(member) == delivery.result(), "the cancellation is forgotten")
    expect("timeout" in Stream(ENDLESS, reading(3)).deliver(member, "admin")[1] and readings(member) == [2, 3], "a timeout holds up the stream")


@story
def outbox_writes_in_changes_log_undo_loads_and_restores(world: World) -> None:
    backups = backup_config(world)
    [member] = hub(world, 1, "-auto-backup", str(backups), "-changes-size=32MB")
    backed_up_write(world, member, backups)
    events = Events(caller(member), "tables=readings")
    stream = Stream(*map(reading, (101, -102, 103, 104)))
    errors = stream.deliver(member)

    def repeat(when: str, *rows: int) -> None:
        expect(stream.deliver(member) == errors and readings(member) == list(rows), f"{when}, a repetition leaves {readings(member)}")

    repeat("at once", 101, 103, 104)
    Stream(reading(105)).deliver(member)
    expect((seen := [events.next()["after"]["n"] for _ in range(4)]) == [101, 103, 104, 105], f"the change stream has {seen}")
    events.close()
    backed_up_write(world, member, backups)
    attempts = [line for line in world.command("log", "-match", "readings", str(backups)).splitlines() if line.endswith("[103]")]
    expect(len(attempts) == 2 and all("write 3 */" in line for line in attempts), f"ferrolite log prints {attempts}")
    index = attempts[0].split()[0]
    member.ask("/db/load", world.command("undo", str(backups), index).encode())
    repeat("after the undo", 101, 104, 105)
    member.ask("/db/load", member.call("GET", "/db/backup")[1])
    repeat("after a load", 101, 104, 105)
    backed_up_write(world, member, backups)

    schema = member.rows("SELECT name FROM sqlite_schema")
    member.terminate()
    # A single node adopts the file, and a cluster loads it through its log.
    other = Server(world, "other", [])
    together = ["-bootstrap-expect=2", "-join", f"{member.raft},{other.raft}", "-join-as=admin"]
    for nodes, flags in (([member], []), ([member, other], together)):
        for node in nodes:
            node.data, node.flags = f"{node.data}-restored", ["-auto-restore", str(backups), *flags]
            node.set_users(*SENSOR)
            node.launch()
        member.wait_until_ready()
        repeat(f"after -auto-restore on {len(nodes)} nodes", 101, 104, 105)
        expect(member.rows("SELECT name FROM sqlite_schema") == schema, "the restore has left a table")
        for node in nodes:
            node.kill()
    member.data, member.flags = str(world.folder / "earlier"), []
    world.command("restore", "-to-index", index, str(backups), member.data)
    member.start()
    expect(member.rows("SELECT n, unixepoch(at) FROM readings") == [[101, ACCEPTED_S], [103, ACCEPTED_S]], "the restore has other rows or times")
    repeat("after a point-in-time restore", 101, 103, 104)
