"""Kills, broken links and damaged files."""

import contextlib
import os
import random
import sqlite3
from pathlib import Path

from link import Link
from power_loss import Volume
from pyscript import expect
from world import (
    TRANSFER,
    Device,
    LeftOut,
    Server,
    World,
    long_story,
    need,
    story,
    wait,
)

PAGE_BYTES = 4096


@story
def a_failover(world: World) -> None:
    members = world.cluster(3)
    world.keep_writing()
    leader = world.leader()
    others = [member for member in members if member is not leader]
    roaming = world.device("roaming", ",".join(member.url for member in (leader, *others)))
    settled = world.device("settled", others[0].url)
    by_url = {member.url: member for member in members}
    for victim in (lambda: leader, lambda: by_url[roaming.edge()["source"]]):
        roaming.advances()
        member = victim()
        member.kill()
        roaming.advances()
        member.start()
    world.all_equal(roaming, settled)
    expect([device.edge()["snapshots"] for device in (roaming, settled)] == [1, 1], "a failover has cost a snapshot")


@story
def it_starts_and_serves_offline(world: World) -> None:
    [source] = world.cluster()
    link = Link(source.port)
    link.cut()
    device = Device(world, "van", link.url, [])
    device.launch()
    wait("it tells why it has no data", lambda: device.edge()["error"])
    expect(device.call("GET", "/readyz")[0] == 503, "it is ready without data")
    expect(b"values" not in device.call("POST", "/db/query", ["SELECT count(*) FROM sqlite_schema"])[1], "it serves an empty database")
    link.allow()
    device.wait_until_ready()
    world.all_equal(device)
    content = source.content()
    source.kill()
    for stop in (device.kill, device.terminate):
        stop()
        device.start()
        expect(device.content() == content, "it has other data after a start without its source")
        expect(device.call("GET", "/readyz?sync")[0] == 503, "offline, it says that it is in sync")
        expect(device.is_stale("1ms") and not device.alarms(), f"offline, it is fresh or has an alarm: {device.alarms()}")
    source.start()
    world.all_equal(device)
    expect(device.edge()["snapshots"] == 0, "a restart has cost a snapshot")


def kills(world: World, members: list[Server], rounds: int) -> None:
    world.keep_writing(0.01)
    region = world.device("region", ",".join(member.url for member in members))
    shop = world.device("shop", region.url)
    chance = random.Random(1)
    for number in range(rounds):
        everyone = [region, shop, chance.choice(members)]
        victims = [everyone[number]] if number < 3 else chance.sample(everyone, chance.randint(2, 3))
        for victim in victims:
            victim.kill()
        for victim in victims:
            victim.start()
        shop.advances()
    world.all_equal(region, shop)


@story
def both_ends_are_killed(world: World) -> None:
    kills(world, world.cluster(), 4)


@long_story
def many_kills_with_a_short_log(world: World) -> None:
    kills(world, world.cluster(3, "-raft-snap=20", "-raft-snap-int=200ms", "-raft-wal-segment-size=65536", ballast_kb=2000), 40)


@long_story
def power_cuts(world: World) -> None:
    """What was not synced is lost. The device starts offline, and must still have all that its reader has seen."""
    need("mkfs.ext4", "mount")
    if os.geteuid() or not os.path.exists("/dev/loop-control"):
        raise LeftOut("it needs root and loop devices")
    [source], volume = world.cluster(ballast_kb=2000), Volume(str(world.folder))
    link = Link(source.port)
    device = Device(world, "van", link.url, [])
    device.data = os.path.join(volume.point, "van")
    volume.mount()
    world.stack.callback(volume.unmount)
    world.stack.callback(device.kill)

    def cut_power() -> None:
        device.duty = None
        volume.cut_power()
        device.kill()
        link.cut()
        volume.unmount()
        volume.mount()

    world.keep_writing(0.005)
    link.allow(1e6)
    device.launch()
    wait("a part of the snapshot is there", lambda: (it := device.edge()["snapshot"]) and it["pages"] > 100)
    cut_power()
    link.allow()
    device.start()
    for number in range(12):
        device.advances()
        cut_power()
        device.start()
        expect(device.count() >= device.seen, f"the power cut has taken transfer {device.seen}")
        if number % 4 == 0:
            # The next cut comes right after a snapshot.
            world.drop_log()
        link.allow()
    world.all_equal(device)
    expect(device.rows("PRAGMA integrity_check") == [["ok"]] and not device.alarms(), f"the device is damaged: {device.alarms()}")


@story
def a_broken_snapshot_goes_on_where_it_stopped(world: World) -> None:
    [source] = world.cluster(ballast_kb=8000)
    world.keep_writing()
    size, link = source.size(), Link(source.port)
    device = Device(world, "van", link.url, [])
    link.allow(0)
    device.launch()
    for quarters, victim in enumerate((device, source, None), 1):
        link.allow(size / 4)
        wait("the link has carried its share", link.is_held)
        progress = wait("the device shows its progress", lambda part=quarters / 4: (
            (it := device.edge()["snapshot"]) and it["pages"] > (part - 0.15) * it["pages_total"] and it))
        status, text = device.call("GET", "/readyz")
        expect(status == 503 and any(map(str.isdigit, text.decode())), f"at {progress}, /readyz answers {status} {text!r}")
        if victim:
            victim.kill()
        link.cut()
        if victim:
            victim.launch()
            wait(f"{victim.name} answers", lambda it=victim: it.ask("/status"))
    link.allow()
    device.wait_until_ready()
    # To begin again even once would cost a quarter more.
    expect(link.received < 1.2 * size, f"a database of {size} bytes has taken {link.received}")
    world.all_equal(device)


def away(world: World, change: str) -> tuple[Device, Link]:
    """Returns a device that has missed a change, whose entry is gone from the log. Its link is still cut."""
    [source] = world.cluster(ballast_kb=8000)
    link = Link(source.port)
    device = world.device("van", link.url)
    world.all_equal(device)
    link.cut()
    source.write(change)
    world.drop_log()
    link.received = link.sent = 0
    return device, link


@story
def without_the_log_only_the_pages_that_differ_are_sent(world: World) -> None:
    device, link = away(world, "UPDATE ballast SET data = randomblob(1000) WHERE id % 400 = 0")
    world.keep_writing()
    link.allow()
    world.all_equal(device)
    wait("the device counts a second snapshot, as the log is gone", lambda: device.edge()["snapshots"] == 2)
    expect(link.received + link.sent < device.size() / 10, f"20 changed rows have taken {link.received} bytes down and {link.sent} up")


@story
def a_broken_transfer_of_differing_pages_goes_on(world: World) -> None:
    device, link = away(world, "UPDATE ballast SET data = randomblob(1000) WHERE id <= 6000")
    changed, count = 6000 / 4 * PAGE_BYTES, device.count()
    for is_killed in (False, True):
        link.allow(changed * 0.4)
        wait("the link has carried its share", link.is_held)
        wait("the device has taken that", lambda: device.edge()["received_bytes"] >= link.received * 0.9 + device.size() * 0.95)
        link.cut()
        if is_killed:
            device.kill()
            device.start()
        expect(device.count() == count, "it does not serve its old state meanwhile")
    link.allow()
    world.all_equal(device)
    expect(link.received < 1.3 * changed, f"{changed:.0f} bytes that differ have taken {link.received}")


@long_story
def an_entry_that_is_too_large_for_the_link_arrives_as_pages(world: World) -> None:
    [source] = world.cluster()
    link = Link(source.port)
    device = world.device("van", link.url)
    world.all_equal(device)
    link.cut()
    source.write(["INSERT INTO ballast(data) VALUES (unhex(?))", os.urandom(600_000).hex()])
    for _ in range(12):
        link.allow(400_000)
        wait("the link has carried its share", lambda: link.is_held() or device.edge()["snapshots"] == 2)
        link.cut()
    expect(device.edge()["snapshots"] == 2, f"it still waits for the entry: {device.edge()}")
    link.allow()
    world.all_equal(device)


@story
def an_abandoned_transfer_is_deleted(world: World) -> None:
    device, _, file = stopped_with_all_pages_in_the_file(world)
    part = file.with_name("db.sqlite.incoming")
    part.write_bytes(file.read_bytes())
    device.start()
    wait("the part is gone", lambda: not part.exists())
    world.all_equal(device)


@long_story
def a_link_that_falls_silent_is_replaced(world: World) -> None:
    [source] = world.cluster()
    link = Link(source.port)
    devices = [world.device("van", link.url), world.device("boat", link.url, "-metered-link")]
    world.all_equal(*devices)
    link.forget()
    world.all_equal(*devices, limit_s=300)


def stopped_with_all_pages_in_the_file(world: World, *flags: str) -> tuple[Device, Link, Path]:
    [source] = world.cluster(1, *flags, ballast_kb=4000)
    link = Link(source.port)
    device = world.device("van", link.url)
    world.all_equal(device)
    device.terminate()
    link.received = 0
    return device, link, Path(device.data, "db.sqlite")


def is_repaired(world: World, device: Device, link: Link) -> None:
    wait("the device has repaired itself", lambda: device.edge()["snapshots"] and device.content() == world.members[0].content())
    device.wait_until_ready()
    expect(link.received < device.size() / 4, f"the repair has taken {link.received} bytes")
    world.all_equal(device)
    wait("the alarm `damaged` has ended", lambda: "damaged" not in device.alarms())
    expect(not list(Path(device.data).glob("diverged-*")), "the device keeps a copy of what it has replaced")


@story
def a_damaged_page_is_repaired(world: World) -> None:
    device, link, file = stopped_with_all_pages_in_the_file(world)
    data = bytearray(file.read_bytes())
    data[data.index(bytes.fromhex(world.members[0].rows("SELECT hex(data) FROM ballast WHERE id = 2000")[0][0])) + 10] ^= 1
    file.write_bytes(data)
    device.launch()
    sql = "SELECT hex(data) FROM ballast WHERE id = 2000"
    expect(wait("the row can be read", lambda: device.rows(sql)) == world.members[0].rows(sql), "the damaged row was served")
    is_repaired(world, device, link)


@story
def a_destroyed_database_is_fetched_again(world: World) -> None:
    device, _, file = stopped_with_all_pages_in_the_file(world)
    with file.open("r+b") as opened:
        opened.write(bytes(PAGE_BYTES))
    device.start()
    world.all_equal(device)


@story
def a_database_that_has_lost_commits_is_not_served(world: World) -> None:
    device, link, file = stopped_with_all_pages_in_the_file(world)
    older = file.read_bytes()
    device.start()
    world.all_equal(device)
    device.terminate()
    file.write_bytes(older)
    link.cut()
    link.received = 0
    device.launch()
    wait("it tells why it has no data", lambda: device.edge()["error"])
    expect(device.call("GET", "/readyz")[0] == 503, "it is ready with an older state than it has shown")
    link.allow()
    is_repaired(world, device, link)


@story
def a_destroyed_database_is_not_replaced_by_an_older_one(world: World) -> None:
    [source] = world.cluster()
    link = Link(source.port)
    relay, device = world.device("relay", link.url), world.device("van", source.url)
    link.cut()
    world.all_equal(device)
    device.terminate()
    with Path(device.data, "db.sqlite").open("r+b") as file:
        file.write(bytes(100))
    device.source = relay.url
    device.launch()
    wait("it refuses the snapshot of the relay", lambda: world.faults or "behind" in (device.edge()["error"] or ""))
    world.check()
    expect(device.call("GET", "/readyz")[0] == 503, "it is ready with an older state than it has shown")
    link.allow()
    device.wait_until_ready()
    world.all_equal(relay, device)


@story
def a_damaged_wal_does_not_set_it_back(world: World) -> None:
    """SQLite drops the commits from the damaged frame on, and reports nothing."""
    [source] = world.cluster(ballast_kb=4000)
    link = Link(source.port)
    device = world.device("van", link.url)
    for _ in range(9):
        device.advances()
    device.kill()
    link.cut()
    link.received = 0
    file = Path(device.data, "db.sqlite-wal")
    data = bytearray(file.read_bytes())
    # A byte in the page of the first frame.
    data[1000] ^= 1
    file.write_bytes(data)
    device.launch()
    wait("it tells why it has no data", lambda: device.edge()["error"])
    expect(device.call("GET", "/readyz")[0] == 503, "it is ready with an older state than it has shown")
    link.allow()
    is_repaired(world, device, link)


def changed_behind_its_back(world: World, sql: str, *flags: str) -> tuple[Device, Link]:
    device, link, file = stopped_with_all_pages_in_the_file(world, *flags)
    with contextlib.closing(sqlite3.connect(file, isolation_level=None)) as database:
        database.execute(sql)
    device.launch()
    wait("the device follows", lambda: device.edge()["state"] == "following")
    return device, link


@story
def a_lone_member_checks_its_devices_by_itself(world: World) -> None:
    device, link = changed_behind_its_back(world, "UPDATE ballast SET data = zeroblob(1000) WHERE id = 7", "-verify-int=2s")
    wait("a check has found the change", lambda: world.write(*TRANSFER) and device.edge()["snapshots"])
    is_repaired(world, device, link)


@story
def a_changed_row_is_found_by_a_divergence_check(world: World) -> None:
    device, link = changed_behind_its_back(world, "UPDATE ballast SET data = zeroblob(1000) WHERE id = 7")
    expect(world.members[0].ask("/verify", b"")["equal"], "an edge replica has a say in the check")
    is_repaired(world, device, link)


@story
def a_changed_value_is_found_by_the_last_write(world: World) -> None:
    device, link = changed_behind_its_back(world, "UPDATE ballast SET data = zeroblob(1000) WHERE id = 7")
    world.members[0].write("UPDATE ballast SET data = (SELECT data FROM ballast WHERE id = 7) WHERE id = 8")
    is_repaired(world, device, link)


@story
def a_missing_row_is_found_by_the_result_of_a_write(world: World) -> None:
    device, link = changed_behind_its_back(world, "DELETE FROM ballast WHERE id = 7")
    world.members[0].write("UPDATE ballast SET data = randomblob(1000) WHERE id = 7", *TRANSFER)
    is_repaired(world, device, link)
