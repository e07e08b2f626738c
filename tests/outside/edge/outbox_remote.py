"""Outboxes on devices that nobody can visit: they spare old copies of their hub, and the hub shows and retries their rejected writes."""

import json
import shutil
from pathlib import Path

from histories import backed_up_write, backup_config, transfers
from link import Link
from outbox import ROLE, SENSOR, TABLE, accept, delivered, error_of, hub_of, same
from outbox_member import Stream, hub, reading
from pynode import Json, login
from pyscript import expect
from world import Device, Server, World, story, wait

VALUES = "SELECT value FROM readings ORDER BY rowid"


def with_an_old_copy(world: World) -> tuple[Server, Server, Link, Device]:
    """The copy lacks the device's first write, and twenty more."""
    real = hub_of(world)
    real.terminate()
    copy = Server(world, "copy", ["-node-id", real.name])
    copy.set_users(ROLE, SENSOR)
    shutil.copytree(real.data, copy.data)
    real.start()
    link = Link(real.port)
    van = world.device("van", link.url, "-outbox=1MiB")
    accept(van, [1])
    same(delivered(van, real), [1])
    transfers(real, 20)
    world.all_equal(van)
    copy.start()
    link.lead_to(copy.port)
    return real, copy, link, van


def damage(van: Device) -> None:
    Path(van.data, "db.sqlite-wal").unlink(missing_ok=True)
    Path(van.data, "db.sqlite").write_bytes(b"damaged" * 1000)


def is_refused(van: Device, status: int) -> None:
    wait(f"the writes get {status}", lambda: f"{status}" in (text := error_of(van)) and "old copy" in text)


def rejected(van: Device) -> list[int]:
    """The ids, which rise with each retry. Empty while a write waits."""
    page = van.ask("/db/outbox")
    return [] if page["waiting"] else [write["id"] for write in page["writes"]]


@story
def an_outbox_spares_an_old_copy(world: World) -> None:
    real, copy, link, van = with_an_old_copy(world)
    accept(van, [2])
    is_refused(van, 503)
    # Now the copy has another entry at the device's index.
    transfers(copy, 40)
    van.kill()
    van.start()
    is_refused(van, 409)
    van.kill()
    van.source = f"{copy.url},{real.url}"
    van.start()
    same(delivered(van, real), [1, 2])
    world.all_equal(van)
    van.kill()
    van.source = link.url
    damage(van)
    van.flags += ["-outbox-to", copy.url]
    link.cut()
    van.launch()
    wait("a write is accepted", lambda: van.call("POST", "/db/outbox", ["INSERT INTO readings(value) VALUES (3)"])[0] == 202)
    is_refused(van, 409)
    van.kill()
    van.flags[-1] = real.url
    van.launch()
    same([delivered(van, real), copy.rows(VALUES)], [[1, 2, 3], []])


@story
def an_outbox_delivers_to_an_old_copy_that_adopts_it(world: World) -> None:
    _, copy, _, van = with_an_old_copy(world)
    accept(van, [2])
    is_refused(van, 503)
    van.setbacks_allowed = 1
    copy.terminate()
    copy.flags += ["-adopt-edges=own"]
    copy.start()
    same(delivered(van, copy), [2])


@story
def an_outdated_outbox_far_behind_delivers_and_retries(world: World) -> None:
    [member] = world.cluster(1, "-feature-level-max=9")
    member.set_users(ROLE, SENSOR)
    member.write(TABLE)
    van = world.device("van", member.url, "-outbox=1MiB", "-feature-level-max=9")
    member.flags = []
    world.drop_log()
    van.stops()
    world.drop_log()
    accept(van, [1, -1, 2])
    same(delivered(van, member), [1, 2])
    member.write("DROP TABLE readings", "CREATE TABLE readings (value)")
    wait("the hub counts the write", lambda: member.metric("ferrolite_edge_rejected_writes") == 1)
    same(member.ask("/edges/retry", b"")["asked"], ["van"])
    wait("the write arrives", lambda: member.rows(VALUES) == [[-1]])


@story
def the_hub_counts_and_retries_the_rejected_writes_of_outboxes(world: World) -> None:
    members = world.cluster(2)
    for member in members:
        member.set_users(ROLE, SENSOR, {"username": "app", "password": "secret", "perms": ["status", "execute", "query"]})
        wait("the role is in force", lambda it=member: it.call("POST", "/db/execute", [], login("van"))[0] == 400)
    first, second = members
    second.catches_up(first.write(TABLE))
    relay = world.device("relay", second.url)
    link = Link(first.port)
    vans = [world.device("near", first.url, "-outbox=1MiB"), world.device("boat", second.url, "-outbox=1MiB", "-metered-link"),
            world.device("far van", relay.url, "-outbox=1MiB", "-outbox-to", second.url), world.device("away", link.url, "-outbox=1MiB")]

    def total(name: str) -> float:
        return sum(member.metric(name) for member in members)

    def have(*ids: int) -> None:
        wait(f"the rejected writes have the ids {ids}", lambda: [rejected(van) for van in vans] == [[it] for it in ids])

    def retry(query: str = "") -> Json:
        return first.ask("/edges/retry" + query, b"")

    for value, van in enumerate(vans, 1):
        accept(van, [-value])
    have(1, 1, 1, 1)
    same(total("ferrolite_edge_rejections_total"), 4)
    # The metered device reports only after minutes.
    wait("the members count what the devices hold", lambda: total("ferrolite_edge_rejected_writes") >= 3)
    link.cut()
    wait("one device is away", lambda: not first.listed("away")["connected"])
    same(first.metric("ferrolite_edge_rejected_writes"), 1)

    same([first.call("POST", "/edges/retry", b"", login(user))[0] for user in ("van", "app")], [401, 401])
    same([first.call("POST", f"/edges/retry?{query}", b"")[0] for query in ("name=typo", "name=away", "name=", "dry_run", "nme=van")], [404, 404, 404, 400, 400])
    same(first.call("GET", "/edges/retry")[0], 405)
    same(retry("?name=far%20van"), {"asked": ["far van"], "unreachable": []})
    have(1, 1, 2, 1)
    same(retry()["asked"], ["boat", "far van", "near"])
    have(2, 2, 3, 1)
    # Neither a return nor a restart brings an order again.
    link.allow()
    vans[0].kill()
    vans[0].start()
    world.all_equal(*vans)
    have(2, 2, 3, 1)

    first.write("DROP TABLE readings", "CREATE TABLE readings (value)")
    same(len(retry()["asked"]), 4)
    wait("all writes arrive once", lambda: sorted(first.rows(VALUES)) == [[-4], [-3], [-2], [-1]])
    wait("the count falls", lambda: first.metric("ferrolite_edge_rejected_writes") == 0)
    same(total("ferrolite_edge_rejections_total"), 8)


@story
def the_log_marks_outbox_writes_that_changed_nothing(world: World) -> None:
    backups = backup_config(world)
    [member] = hub(world, 1, "-auto-backup", str(backups))
    backed_up_write(world, member, backups)
    stream = Stream(reading(1), reading(-2))
    for _ in range(2):
        stream.deliver(member)
    expect(b"CHECK" in member.call("POST", "/db/execute", [reading(-3)])[1], "the write has not failed")
    backed_up_write(world, member, backups)
    log = ["log", "-match", "INSERT INTO readings", str(backups)]
    same([line.split()[2] for line in world.command(*log).splitlines()], ["/*", "(rejected)", "(repeated)", "(repeated)", "INSERT"])
    same([it.get("outbox") for it in json.loads(world.command("log", "-json", *log[1:]))["entries"]], [None, "rejected", "repeated", "repeated", None])
