"""The device's side of the outbox: what it accepts, keeps, sends and shows."""

import contextlib
import json
import os
import shutil
import struct
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path

import pyproxy
from link import Link
from pynode import Json, login
from pyscript import expect, output
from world import (
    REFUSAL,
    VAN,
    Device,
    LeftOut,
    Server,
    World,
    long_story,
    need,
    story,
    wait,
)

TABLE = "CREATE TABLE readings (value CHECK (value >= 0), at DEFAULT (unixepoch('subsec')))"
INSERT = "INSERT INTO readings(value) VALUES(?)"
ROLE = {"role": "sensor", "tables": {"readings": ["insert"]}}
SENSOR = VAN | {"roles": ["sensor"]}
Response = tuple[int, bytes]


class Proxy(pyproxy.FaultyProxy):
    """Stands between an outbox and its member. `respond` gets each batch, and returns None to close the connection."""

    def __init__(self, member: Server) -> None:
        super().__init__()
        self.member = member
        self.respond: Callable[[bytes], Response | None] = lambda _: (503, b"store not open")
        # The number of records in each batch.
        self.sizes: list[int] = []

    def answer(self, request: pyproxy.Request) -> pyproxy.Response | None:
        self.sizes.append(struct.unpack_from("<I", request.body, 33)[0])
        response = self.respond(request.body)
        return response and pyproxy.Response(*response)

    def handle_error(self, *_: object) -> None:
        """The stories end connections in the middle of requests."""

    def forward(self, batch: bytes) -> Response:
        return self.member.call("POST", "/db/edge/writes?after=0:0:", batch, login("van"))


def hub_of(world: World, name: str = "n") -> Server:
    [hub] = world.cluster(name=name)
    hub.set_users(ROLE, SENSOR)
    hub.write(TABLE)
    wait("the role is in force", lambda: hub.call("POST", "/db/query", ["SELECT 1"], login("van"))[0] == 200)
    return hub


def offline(world: World, size: str = "1MiB") -> tuple[Server, Link, Device]:
    hub = hub_of(world)
    link = Link(hub.port)
    van = world.device("van", link.url, "-outbox", size)
    link.cut()
    return hub, link, van


def same(found: Json, wanted: Json) -> None:
    expect(found == wanted, f"{found!r:.500} instead of {wanted!r:.500}")


def post(van: Device, value: Json, key: str = "") -> Response:
    return van.call("POST", "/db/outbox", [[INSERT, value]], van.headers | ({"Idempotency-Key": key} if key else {}))


def accept(van: Device, values: Iterable[Json]) -> None:
    for value in values:
        same(post(van, value)[0], 202)


def error_of(van: Device) -> str:
    return van.ask("/status?key=outbox")["error"] or ""


def delivered(van: Device, hub: Server) -> list[Json]:
    wait(f"no write waits on {van.name}", lambda: van.ask("/db/outbox")["waiting"] == 0)
    return [value for [value] in hub.rows("SELECT value FROM readings ORDER BY rowid")]


def is_stuck(van: Device, cause: str) -> None:
    wait(f"outbox_stuck says {cause!r}", lambda: cause in van.alarms().get("outbox_stuck", ""))


@story
def an_outbox_refuses_what_could_never_run(world: World) -> None:
    hub, link, van = offline(world)
    for sql in ("INSERT INTO nowhere VALUES (1)", "INSERT INTO readings(nothing) VALUES (1)", "DELETE FROM readings; DELETE FRO", "DROP TABLE readings",
                "PRAGMA journal_mode = off", "BEGIN", "SELECT * FROM sqlite_ferrolite", ""):
        same((sql, van.call("POST", "/db/outbox", [[INSERT, 1], sql] if sql else [])[0]), (sql, 400))
    same(post(van, "x" * 2**20)[0], 413)
    same(van.call("POST", "/db/outbox?dry_run", [[INSERT, 1]])[0], 400)
    same(van.call("GET", "/db/outbox?after=x")[0], 400)
    same(van.ask(f"/db/outbox?after={2**64 - 1}")["writes"], [])
    same(hub.call("POST", "/db/outbox", [[INSERT, 1]])[0], 404)
    same(van.ask("/db/execute", [[INSERT, 1]])["error"], REFUSAL + link.url)
    van.set_users(ROLE, SENSOR)
    wait("the role is in force", lambda: van.call("POST", "/db/query", ["SELECT 1"], login("van"))[0] == 200)
    same([van.call(method, "/db/outbox", [[INSERT, 1]], login("van"))[0] for method in ("GET", "POST")], [401, 401])
    with contextlib.closing(van.connect()) as connection:
        script = 'INSERT INTO "readings"(value) VALUES (1);\nINSERT INTO readings(value) VALUES (2); -- two'
        connection.request("POST", "/db/outbox", script, van.headers | {"Content-Type": "text/plain"})
        same(connection.getresponse().read(), b'{"id":1}')
    link.allow()
    same(delivered(van, hub), [1, 2])
    for flags, cause in ((["-outbox=1MiB"], "-outbox needs -follow"), (["-follow", hub.url, "-outbox=256"], "at least 64KiB"),
                         (["-follow", hub.url, "-outbox-to=hub"], "-outbox-to takes URLs")):
        done = subprocess.run([world.server, "check", *flags, world.folder / "unused"], capture_output=True, text=True, check=False)
        expect(done.returncode and cause in done.stdout + done.stderr, f"{flags}: {done}")


@story
def an_outbox_outlives_kills_snapshots_and_its_flag(world: World) -> None:
    hub = hub_of(world)
    proxy = Proxy(hub)
    van = world.device("van", hub.url, "-outbox=1MiB", "-outbox-to", proxy.url)
    began = time.time()
    same(post(van, 1, "key"), (202, b'{"id":1}'))
    van.kill()
    same({path.stat().st_mode & 0o777 for path in Path(van.data).glob("outbox.sqlite*")}, {0o600})
    Path(van.data, "db.sqlite-wal").unlink(missing_ok=True)
    Path(van.data, "db.sqlite").write_bytes(b"damaged" * 1000)
    van.start()
    wait("the replica was replaced", lambda: van.edge()["snapshots"])
    same([post(van, 1, "key"), post(van, 2, "key")[0], post(van, 2)], [(202, b'{"id":1}'), 422, (202, b'{"id":2}')])
    same(van.rows("SELECT * FROM readings"), [])
    ended = time.time()
    van.kill()
    van.flags = []
    van.start()
    same(post(van, 3)[0], 404)
    same(delivered(van, hub), [1, 2])
    same(hub.rows(f"SELECT count(*) FROM readings WHERE at BETWEEN {began - 0.002} AND {ended}"), [[2]])
    van.terminate()
    van.start()
    for node in (van, hub):
        expect("outbox" not in node.ask("/status") and b"ferrolite_outbox" not in node.call("GET", "/metrics")[1], f"{node.name} shows an outbox")
    wait("the fleet shows no outbox", lambda: "outbox" not in hub.listed("van"))


@story
def an_outbox_believes_only_receipts(world: World) -> None:
    hub = hub_of(world)
    proxy = Proxy(hub)
    # The sender pauses only when all of its URLs have failed.
    van = world.device("van", hub.url, "-outbox=1MiB", "-outbox-to", ",".join([proxy.url] * 8))
    accept(van, range(40))
    wait("a batch has all writes", lambda: 40 in proxy.sizes)
    responses = [(404, b""), (200, b"<h1>Hotel</h1>"), (200, b'{"through":99,"rejected":[]}'), (400, b"FOREIGN KEY constraint failed"), (507, b"")]

    def respond(batch: bytes) -> Response | None:
        if responses:
            return responses.pop()
        response = proxy.forward(batch)
        # A large batch is committed, but its response never arrives.
        return response if proxy.sizes[-1] <= 5 else None if proxy.sizes[-1] <= 10 else (504, b"")

    proxy.respond = respond
    same(delivered(van, hub), list(range(40)))
    same([max(proxy.sizes), van.ask("/db/outbox")["writes"]], [40, []])
    batches = len(proxy.sizes)
    world.all_equal(van)
    same([len(proxy.sizes), van.alarms()], [batches, {}])


@story
def the_clones_of_an_outbox_lose_and_repeat_nothing(world: World) -> None:
    hub, link, van = offline(world)
    accept(van, [1, -1, 2])
    van.kill()
    clone = Device(world, "clone", hub.url, van.flags)
    shutil.copytree(van.data, clone.data)
    link.allow()
    van.start()
    accept(van, [3, 4])
    same(delivered(van, hub), [1, 2, 3, 4])
    # The clone repeats the first three writes under another user.
    Path(clone.fixed[1]).write_text("admin:secret")
    clone.start()
    accept(clone, [5, 6])
    same(delivered(clone, hub), [1, 2, 3, 4, 5, 6])
    same([[write["id"] for write in it.ask("/db/outbox")["writes"]] for it in (van, clone)], [[2], [2]])
    for device in (van, clone):
        same([device.ask("/db/outbox/retry", b""), len(delivered(device, hub))], [{"queued": 1}, 6])
        same([write["id"] for write in device.ask("/db/outbox")["writes"]], [6])
    hub.write("DROP TABLE readings", "CREATE TABLE readings (value)")
    for device in (van, clone):
        same([device.ask("/db/outbox/retry", b""), delivered(device, hub), device.ask("/db/outbox")["writes"]], [{"queued": 1}, [-1], []])


@story
def an_outbox_fits_its_batches_to_proxies_and_refusals(world: World) -> None:
    hub, link, van = offline(world, "4MiB")
    largest = "x" * (1_048_515 - len(json.dumps([[INSERT, ""]])))
    same(post(van, largest + "x")[0], 413)
    values = ["x" * 5000] * 4 + [largest]
    accept(van, values)
    van.terminate()
    proxy = Proxy(hub)
    van.flags += ["-outbox-to", proxy.url]
    link.allow()
    van.start()
    wait("a refused batch is sent again", lambda: proxy.sizes[1:])
    same(proxy.sizes[:2], [4, 1])
    proxy.respond = lambda _: (413, b"")
    is_stuck(van, "a proxy must allow")
    proxy.respond = lambda batch: proxy.forward(batch) if len(batch) <= 2**20 else (413, b"")
    same(delivered(van, hub), values)


@story
def an_outbox_keeps_and_shows_rejected_writes(world: World) -> None:
    hub = hub_of(world)
    relay = world.device("relay", hub.url)
    van = world.device("van", relay.url, "-outbox=1MiB")
    accept(van, [1, -2, -3, 4])
    same(van.call("POST", "/db/outbox", ["DELETE FROM ballast"])[0], 202)
    is_stuck(van, "-outbox-to")
    same([van.call("DELETE", f"/db/outbox/{name}")[0] for name in (1, 6, 0, "x")], [409, 404, 404, 404])
    same(van.metric('ferrolite_outbox_writes{state="waiting"}'), 5)
    van.terminate()
    van.flags += ["-outbox-to", hub.url]
    van.start()
    same(delivered(van, hub), [1, 4])
    third, fifth = van.ask("/db/outbox?after=2")["writes"]
    same([third["id"], third["state"], json.loads(third["body"])], [3, "rejected", [[INSERT, -3]]])
    expect("CHECK" in third["error"] and "permission denied" in fifth["error"], f"{third}, {fifth}")
    same(list(van.alarms()), ["outbox_rejected"])
    wait("the fleet shows the counts", lambda: [it["outbox"] for it in hub.listed("relay").get("followers", [])] == [{"waiting": 0, "rejected": 3}])
    for node in (hub, van):
        done = subprocess.run([world.server, "status", node.url], env=os.environ | {"RQLITE_USER": "admin:secret"}, capture_output=True, text=True, check=False)
        expect("0 waiting, 3 rejected" in done.stdout, f"{done}")
    same([van.call("DELETE", "/db/outbox/5")[0] for _ in range(2)], [200, 404])
    hub.write("DROP TABLE readings", "CREATE TABLE readings (value)")
    same(van.ask("/db/outbox/retry", b""), {"queued": 2})
    same([delivered(van, hub), van.alarms()], [[-2, -3], {}])


@story
def an_outbox_reaches_no_unrelated_cluster(world: World) -> None:
    hub, stranger = hub_of(world), hub_of(world, "stranger")
    link = Link(hub.port)
    link.cut()
    van = Device(world, "van", link.url, ["-outbox=1MiB", "-outbox-to", stranger.url])
    van.launch()
    wait("a write is accepted before the first contact", lambda: post(van, 1, "key")[0] == 202)
    wait("it waits for a snapshot", lambda: "no snapshot" in error_of(van))
    link.allow()
    is_stuck(van, "409")
    cluster = van.edge()["cluster"]
    van.terminate()
    # Only the outbox moves to a device of the other cluster.
    other = Device(world, "other", stranger.url, ["-outbox=1MiB"])
    os.mkdir(other.data)
    shutil.copy(Path(van.data, "outbox.sqlite"), other.data)
    other.start()
    is_stuck(other, cluster)
    same([post(other, 2)[0], stranger.rows("SELECT * FROM readings")], [503, []])
    stranger.terminate()
    stranger.flags += [f"-adopt-edges={cluster}"]
    stranger.start()
    same(delivered(other, stranger), [1])
    wait("the alarm ends", lambda: "outbox_stuck" not in other.alarms())
    # Rejected writes belong to their cluster too.
    accept(other, [-1])
    same(delivered(other, stranger), [1])
    other.terminate()
    shutil.copy(Path(other.data, "outbox.sqlite"), van.data)
    van.start()
    same([van.call("POST", "/db/outbox/retry", b"")[0], van.call("DELETE", "/db/outbox/2")[0], post(van, 2)[0]], [503, 200, 202])


@story
def an_outbox_sends_nothing_damaged(world: World) -> None:
    hub, link, van = offline(world)
    accept(van, [1, 1000, 3])
    van.terminate()
    file = Path(van.data, "outbox.sqlite")
    intact = file.read_bytes()
    # Byte 63 is the end of `user_version`.
    for content, cause in ((intact[:63] + b"\2" + intact[64:], "later release"), (intact.replace(b'"settled":0', b'"settled":2'), "damaged")):
        file.write_bytes(content)
        van.start()
        is_stuck(van, cause)
        same(post(van, 4)[0], 503)
        van.terminate()
        same(file.read_bytes(), content)
    file.write_bytes(intact.replace(b" 1000]", b" 9000]"))
    link.allow()
    van.start()
    same(delivered(van, hub), [1, 3])
    same(van.ask("/db/outbox/retry", b""), {"queued": 0})
    same([(write["id"], "damaged" in write["error"]) for write in van.ask("/db/outbox")["writes"]], [(2, True)])


@story
def a_damaged_page_does_not_keep_an_outbox_full(world: World) -> None:
    hub, link, van = offline(world, "64KiB")
    values = [f"{number:800}" for number in range(70)]
    taken = [post(van, value)[0] for value in values].count(202)
    van.terminate()
    file = Path(van.data, "outbox.sqlite")
    intact = file.read_bytes()
    page = intact.index(values[30].encode()) // 1024 * 1024
    file.write_bytes(intact[:page] + bytes(1024) + intact[page + 1024:])
    link.allow()
    van.start()
    same(delivered(van, hub), values[:30] + values[31:taken])
    wait("there is room again", lambda: post(van, "x" * 45_000)[0] == 202)


@story
def a_full_outbox_drops_nothing(world: World) -> None:
    hub, link, van = offline(world, "64KiB")
    values = [f"{number:1000}" for number in range(70)]
    statuses = [post(van, value, value.strip())[0] for value in values]
    taken = statuses.count(202)
    expect(40 < taken < 64 and set(statuses[taken:]) == {507}, f"{statuses}")
    same(post(van, values[0], "0"), (202, b'{"id":1}'))
    link.allow()
    same(delivered(van, hub), values[:taken])
    wait("there is room again", lambda: post(van, values[-1])[0] == 202)


@story
def a_delivered_backlog_gives_its_space_back(world: World) -> None:
    hub, link, van = offline(world, "32MiB")
    accept(van, [-1, *["x" * 500_000] * 20])
    link.allow()
    same(len(delivered(van, hub)), 20)
    wait("the outbox shrinks", lambda: sum(file.stat().st_size for file in Path(van.data).glob("outbox*")) < 4e6)
    same([write["id"] for write in van.ask("/db/outbox")["writes"]], [1])


@long_story
def an_outbox_delivers_from_a_full_card(world: World) -> None:
    need("mount")
    hub, card = hub_of(world), world.folder / "card"
    card.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", card], capture_output=True, check=False).returncode:
        raise LeftOut("it needs the right to mount")
    world.stack.callback(output, "umount", str(card))
    proxy = Proxy(hub)
    van = Device(world, "van", hub.url, ["-outbox=1GiB", "-outbox-to", proxy.url, "-disk-min-free=0"])
    van.data = str(card / "van")
    world.stack.callback(van.kill)
    van.start()
    accept(van, range(-1, 1100))
    # A clean stop removes the WAL, whose space could be used again.
    van.terminate()
    van.start()
    with contextlib.suppress(OSError):
        (card / "photos").write_bytes(bytes(16 << 20))
    same(post(van, 5)[0], 507)
    proxy.respond = proxy.forward
    for _ in range(2):
        same(delivered(van, hub), list(range(1100)))
        is_stuck(van, "the disk is full")
        van.kill()
        van.start()
    (card / "photos").unlink()
    accept(van, [1100])
    same(delivered(van, hub), list(range(1101)))
    same([write["id"] for write in van.ask("/db/outbox")["writes"]], [1])
    wait("the alarm ends", lambda: "outbox_stuck" not in van.alarms())


@long_story
def an_outbox_gives_up_on_a_silent_member(world: World) -> None:
    hub, link, van = offline(world)
    accept(van, range(40))
    van.terminate()
    proxy = Proxy(hub)
    proxy.respond = lambda _: (503, b"") if proxy.sizes[1:] or world.is_over.wait() else None
    van.flags += ["-outbox-to", proxy.url]
    link.allow()
    van.start()
    is_stuck(van, "no write was delivered")
    proxy.respond = proxy.forward
    same(delivered(van, hub), list(range(40)))
    same([proxy.sizes[:2], van.alarms()], [[40, 10], {}])
