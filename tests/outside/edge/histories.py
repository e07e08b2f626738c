"""The life of the cluster: loads, cancelled statements, upgrades, restores, recoveries, and clusters that must not be followed."""

import contextlib
import json
import shutil
import sqlite3
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from link import Link
from pyscript import expect
from world import TRANSFER, Device, Server, World, long_story, need, story, wait

ENDLESS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) INSERT INTO ballast(data) SELECT i FROM n WHERE i < 3 OR i < 0"
EXTENSION = """#include <sqlite3ext.h>
SQLITE_EXTENSION_INIT1
static void answer(sqlite3_context *context, int count, sqlite3_value **values) { sqlite3_result_int(context, 42); }
int sqlite3_extension_init(sqlite3 *db, char **error, const sqlite3_api_routines *api) {
    SQLITE_EXTENSION_INIT2(api);
    return sqlite3_create_function(db, "answer", 0, SQLITE_UTF8 | SQLITE_DETERMINISTIC, 0, answer, 0, 0);
}"""


class Followers:
    """A device, its child, and a device that is offline until `all_equal`."""

    def __init__(self, world: World, source: Server) -> None:
        self.world, self.link = world, Link(source.port)
        region = world.device("region", source.url)
        self.all = [region, world.device("shop", region.url), world.device("van", self.link.url)]
        self.all_equal()

    def all_equal(self) -> None:
        self.link.allow()
        self.world.all_equal(*self.all)
        self.link.cut()

    def go_back(self) -> None:
        for device in self.all:
            device.setbacks_allowed = 1


def transfers(source: Server, count: int) -> None:
    for _ in range(count):
        source.write(*TRANSFER)


@story
def loads(world: World) -> None:
    [source] = world.cluster(ballast_kb=500)
    followers = Followers(world, source)
    for route, page_bytes in (("/db/load", 4096), ("/db/load", 1024), ("/boot", 8192)):
        file = world.folder / f"{page_bytes}.sqlite"
        file.write_bytes(source.call("GET", "/db/backup?fmt=delete")[1])
        with contextlib.closing(sqlite3.connect(file, isolation_level=None)) as database:
            database.executescript(f"CREATE TABLE loaded{page_bytes} AS SELECT random() AS a; PRAGMA page_size = {page_bytes}; VACUUM")
        status, text = source.call("POST", route, file.read_bytes())
        expect(status == 200 and source.rows(f"SELECT * FROM loaded{page_bytes}"), f"{route}: {text!r}")
        followers.all_equal()
    rows = "".join(f"INSERT INTO dumped VALUES ({number}, '{'x' * 1000}');\n" for number in range(3000))
    source.ask("/db/load", f"BEGIN;\nCREATE TABLE dumped (a, b);\n{rows}COMMIT;\n".encode())
    expect(source.rows("SELECT count(*) FROM dumped") == [[3000]], "the dump was not loaded")
    followers.all_equal()


@story
def vacuum_and_transactions(world: World) -> None:
    [source] = world.cluster(1, "-fk", ballast_kb=1000)
    followers = Followers(world, source)
    world.keep_writing()
    source.write("CREATE TABLE notes (ballast REFERENCES ballast ON DELETE CASCADE)", "INSERT INTO notes SELECT id FROM ballast")
    begun = source.run("/db/transactions", "DELETE FROM ballast WHERE id % 3 > 0", "INSERT INTO notes SELECT max(id) FROM ballast")
    source.ask(f"/db/transactions/{begun['transaction']}/commit", b"")
    expect(b"FOREIGN KEY" in source.call("POST", "/db/execute", ["INSERT INTO notes VALUES (3)", "INSERT INTO notes VALUES (-1)"])[1], "no -fk")
    source.run("/db/execute", "VACUUM")
    source.write("DELETE FROM notes WHERE rowid % 5 = 0")
    followers.all_equal()
    expect([device.edge()["snapshots"] for device in followers.all] == [1, 1, 1], "a device has computed something else, and was repaired")


@story
def a_cancelled_statement(world: World) -> None:
    [source] = world.cluster()
    followers = Followers(world, source)
    with ThreadPoolExecutor() as pool:
        writing = pool.submit(source.call, "POST", "/db/execute", ["INSERT INTO ballast(data) VALUES ('before')", ENDLESS])
        [running] = wait("the statement runs", lambda: [it for it in source.ask("/db/activity")["activity"] if it["cancellable"] and "RECURSIVE" in it["sql"]])
        wait("it is cancelled", lambda: source.call("DELETE", f"/db/activity/{running['id']}")[0] == 200)
        expect(b"cancelled" in writing.result()[1], f"its client gets {writing.result()}")
    followers.all_equal()
    expect([device.edge()["snapshots"] for device in followers.all] == [1, 1, 1], "a cancelled statement has cost a snapshot")


def backup_config(world: World) -> Path:
    backups = world.folder / "backups.json"
    backups.write_text(json.dumps({"version": 1, "type": "file", "continuous": True, "lag": "1s", "sub": {"dir": str(world.folder / "nas")}}))
    return backups


def backed_up_write(world: World, source: Server, backups: Path) -> int:
    """Returns an index that can be restored. The first write may be older than the base backup."""
    for _ in range(2):
        index = source.write(*TRANSFER)
        wait("the backup has the write", lambda goal=index: (
            (source.ask("/status?key=continuous_backups.sent_index") or 0) >= goal and world.command("backups", str(backups))))
    return index


@story
def a_restore(world: World) -> None:
    backups = backup_config(world)
    [source] = world.cluster(1, "-auto-backup", str(backups), ballast_kb=1000)
    followers = Followers(world, source)
    index = backed_up_write(world, source, backups)
    source.flags = []
    # The second restore is no successor of the first, but of their common ancestor.
    for number in range(2):
        transfers(source, 10)
        followers.all_equal()
        source.kill()
        followers.go_back()
        source.data = str(world.folder / f"restored{number}")
        world.command("restore", "-to-index", str(index), str(backups), source.data)
        source.start()
        before = followers.link.received
        followers.all_equal()
        expect(followers.link.received - before < source.size() / 4, f"following the restore has taken {followers.link.received - before} bytes")


@story
def a_restore_is_followed_although_the_marker_cannot_be_written(world: World) -> None:
    """The database has been replaced by then, so the device and its child must go on from the new one."""
    backups = backup_config(world)
    [source] = world.cluster(1, "-auto-backup", str(backups))
    followers = Followers(world, source)
    index = backed_up_write(world, source, backups)
    transfers(source, 10)
    followers.all_equal()
    source.kill()
    followers.go_back()
    region = followers.all[0]
    marker, obstacle = Path(region.data, "edge-replica"), Path(region.data, "edge-replica.tmp")
    obstacle.mkdir()
    source.flags, source.data = [], str(world.folder / "restored")
    world.command("restore", "-to-index", str(index), str(backups), source.data)
    source.start()
    followers.all_equal()
    expect(obstacle.name in region.tail(100), "the log does not name the file")
    obstacle.rmdir()
    wait("the marker names the new cluster", lambda: region.edge()["cluster"] in marker.read_text())


@story
def after_a_rehearsal_of_auto_restore_the_old_cluster_prevails(world: World) -> None:
    backups = backup_config(world)
    [source] = world.cluster(1, "-auto-backup", str(backups))
    backed_up_write(world, source, backups)
    rehearsal = Server(world, "rehearsal", ["-auto-restore", str(backups)])
    rehearsal.start()
    transfers(source, 10)
    link = Link(source.port)
    device = world.device("van", link.url)
    world.all_equal(device)
    device.setbacks_allowed = 1
    link.lead_to(rehearsal.port)
    wait("the device follows the rehearsal", lambda: world.faults or device.seen == rehearsal.count())
    link.lead_to(source.port)
    world.all_equal(device)


@story
def a_recovery_that_loses_writes(world: World) -> None:
    [main] = world.cluster()
    spare = Server(world, "spare", ["-join", main.raft, "-join-as", "admin", "-raft-non-voter"])
    spare.start()
    device = world.device("van", f"{main.url},{spare.url}")
    spare.catches_up(main.write(*TRANSFER))
    spare.terminate()
    transfers(main, 10)
    world.all_equal(device)
    main.kill()
    device.setbacks_allowed = 1
    world.command("recover", spare.data)
    spare.flags, world.members = [], [spare]
    spare.start()
    world.all_equal(device)
    # The lost machine returns with the history that was given up, and is the only source that answers.
    spare.kill()
    device.setbacks_allowed = 1
    main.start()
    transfers(main, 20)
    wait("the device says why it waits", lambda: "takes precedence" in (device.edge()["error"] or ""))
    world.members = [main]
    world.all_equal(device)
    main.kill()
    device.setbacks_allowed = 1
    spare.start()
    world.members = [spare]
    world.all_equal(device)


def is_not_followed(world: World, device: Device, link: Link, other: Server) -> None:
    content, home = device.content(), link.target
    link.lead_to(other.port)
    device.stops()
    wait("the device is stale", lambda: device.is_stale("1s"))
    device.kill()
    device.start()
    device.stops()
    expect(device.content() == content, "the device has taken data of the other history")
    link.lead_to(home)
    world.all_equal(device)


@story
def a_stranger_is_not_followed(world: World) -> None:
    [source], [stranger] = world.cluster(), world.cluster(name="stranger")
    transfers(stranger, 20)
    link = Link(source.port)
    device = world.device("van", link.url)
    world.all_equal(device)
    is_not_followed(world, device, link, stranger)


@story
def a_restore_from_a_file_without_a_cluster_id_is_a_stranger(world: World) -> None:
    [source] = world.cluster()
    link = Link(source.port)
    device = world.device("van", link.url)
    backup, restored = world.folder / "backup.sqlite", Server(world, "restored", [])
    backup.write_bytes(source.call("GET", "/db/backup")[1])
    world.command("restore", str(backup), restored.data)
    restored.start()
    world.all_equal(device)
    is_not_followed(world, device, link, restored)


def with_an_old_copy(world: World, lost: int) -> tuple[Device, Link, Server]:
    """The copy has the ID of the cluster, and lacks so many of the device's transfers."""
    [source] = world.cluster()
    link = Link(source.port)
    device = world.device("van", link.url)
    source.terminate()
    copy = Server(world, "copy", ["-node-id", source.name])
    shutil.copytree(source.data, copy.data)
    source.start()
    transfers(source, lost - 1)
    world.all_equal(device)
    copy.start()
    return device, link, copy


@story
def an_old_copy_of_the_source_is_not_mixed_in(world: World) -> None:
    """It has other entries at the same indexes."""
    device, link, copy = with_an_old_copy(world, 6)
    transfers(copy, 20)
    is_not_followed(world, device, link, copy)


@long_story
def an_old_copy_whose_log_ends_before_the_device_is_not_followed(world: World) -> None:
    device, link, copy = with_an_old_copy(world, 100)
    expect(copy.write(*TRANSFER) < device.edge()["applied_index"], "the copy is not behind the device")
    is_not_followed(world, device, link, copy)


@long_story
def a_stranded_relay_does_not_end_the_alarm_about_an_old_copy(world: World) -> None:
    relay, link, copy = with_an_old_copy(world, 6)
    device, metered = world.device("shop", f"{relay.url},{copy.url}"), world.device("boat", relay.url, "-metered-link")
    transfers(copy, 20)
    link.lead_to(copy.port)
    relay.stops()
    device.stops()
    metered.terminate()
    metered.source = f"{copy.url},{relay.url}"
    metered.start()
    metered.stops()
    wait("both are back at the relay", lambda: device.edge()["source"] == metered.edge()["source"] == relay.url)
    received = metered.edge()["received_bytes"]
    for _ in range(3):
        before = device.edge()["received_bytes"]
        wait("a heartbeat arrives", lambda least=before: device.edge()["received_bytes"] > least)
    expect("edge_stopped" in device.alarms() and "again" not in device.tail(5), "old news have ended the alarm")
    expect(metered.edge()["received_bytes"] < received + 100, "the metered device asks again and again")
    link.lead_to(world.members[0].port)
    world.all_equal(relay, device, metered)


@story
def an_unknown_feature_level_stops_it_until_it_is_upgraded(world: World) -> None:
    held = ("-feature-level-max", "9")
    [source] = world.cluster(1, *held)
    old, new = world.device("old", source.url, *held), world.device("new", source.url)
    world.all_equal(old, new)
    source.terminate()
    source.flags = []
    source.start()
    wait("the level rises without the device", lambda: source.ask("/status?key=upgrade.level") > 9)
    content = source.content()
    world.all_equal(new)
    expect("level" in (text := old.stops()), f"the alarm does not name the cause: {text}")
    wait("the device is stale", lambda: old.is_stale("1s"))
    # Nor may a snapshot bring the level.
    world.drop_log()
    old.kill()
    old.start()
    old.stops()
    expect(old.content() == content, "the device has gone on at a level that it does not know")
    old.terminate()
    old.flags = []
    old.start()
    world.all_equal(old, new)


@story
def a_missing_extension_stops_it_until_it_has_the_file(world: World) -> None:
    need("cc")
    flags = ["-extensions-path", str(world.folder / "answer.so")]
    subprocess.run(["cc", "-shared", "-fPIC", "-x", "c", "-o", flags[1], "-"], input=EXTENSION, text=True, check=True)
    [source] = world.cluster()
    bare, prepared = world.device("bare", source.url), world.device("prepared", source.url, *flags)
    source.terminate()
    source.flags = flags
    source.start()
    world.write("INSERT INTO ballast(data) VALUES (answer())")
    world.all_equal(prepared)
    expect("answer.so" in (text := bare.stops()), f"the alarm does not name the file: {text}")
    bare.terminate()
    bare.flags = flags
    bare.start()
    world.all_equal(bare, world.device("late", prepared.url, *flags))
