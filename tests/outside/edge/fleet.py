"""How devices move between histories, what trouble at the hub does to them, and what the operator sees of them."""

import json
import signal
import subprocess
from functools import partial
from pathlib import Path
from urllib.parse import quote

from histories import backed_up_write, backup_config, transfers, with_an_old_copy
from link import Link
from pynode import Json
from pyscript import WAIT_S, expect
from routes import Events
from serving import caller
from world import TRANSFER, Device, Server, World, long_story, story, wait

PAGE_BYTES = 4096


def with_a_spare(world: World, *flags: str) -> tuple[Server, Server]:
    [main] = world.cluster(1, *flags)
    spare = Server(world, "spare", ["-join", main.raft, "-join-as", "admin", "-raft-non-voter", *flags])
    spare.start()
    spare.catches_up(main.write(*TRANSFER))
    return main, spare


def promote(world: World, spare: Server, *flags: str) -> None:
    spare.terminate()
    world.command("recover", spare.data)
    spare.flags, world.members = list(flags), [spare]
    spare.start()


def may_go_back(*devices: Device) -> None:
    for device in devices:
        device.setbacks_allowed = 1


def adopt(world: World, source: Server, cluster: str) -> None:
    source.terminate()
    source.flags, world.members = [*source.flags, f"-adopt-edges={cluster}"], [source]
    source.start()


def has_answered(link: Link, received: int) -> bool:
    return link.received > received


def has_empty_wal(server: Server) -> bool:
    """The server is stopped. If its WAL holds pages, it is started and stopped for another checkpoint."""
    wal = Path(server.data, "db.sqlite-wal")
    if not wal.exists() or wal.stat().st_size < PAGE_BYTES:
        return True
    server.start()
    server.terminate()
    return False


def flip_a_bit(server: Server, name: str) -> None:
    """In a leaf of this table or index. The server is stopped afterwards."""
    [[page]] = server.rows(f"SELECT pageno FROM dbstat WHERE name = '{name}' AND pagetype = 'leaf' LIMIT 1 OFFSET 1", "level=none")
    server.terminate()
    # A backup can prevent the last checkpoint, and a copy in the WAL would hide the bad page.
    wait("the WAL is empty", partial(has_empty_wal, server))
    file = Path(server.data, "db.sqlite")
    data = bytearray(file.read_bytes())
    data[page * PAGE_BYTES - 100] ^= 1
    file.write_bytes(data)


@story
def a_recovery_is_called_off(world: World) -> None:
    changes = ("-changes-size", "32MB")
    main, spare = with_a_spare(world)
    # A cluster that records changes from its start takes its indexes from the clock. Those of a
    # recovery that follows within seconds are too close to tell them from replication lag.
    main.terminate()
    main.flags = [*main.flags, *changes]
    main.start()
    spare.catches_up(main.write(*TRANSFER))
    van = world.device("van", f"{main.url},{spare.url}")
    till = world.device("till", van.url)
    main.kill()
    promote(world, spare, *changes)
    spare.write("INSERT INTO ballast(data) VALUES ('abandoned')")
    world.all_equal(van, till)
    live, stream = Events(caller(till), "interval=50ms&q=" + quote("SELECT count(*) FROM ballast")), Events(caller(till), "tables=ballast")
    expect(live.next()["results"][0]["values"] == [[1]], "the live query begins with another result")
    abandoned = till.edge()["applied_index"]
    spare.kill()
    may_go_back(van, till)
    world.members = [main]
    main.start()
    wait("the till is back", lambda: till.edge()["applied_index"] < abandoned)
    expect(live.next()["results"][0]["values"] == [[0]], "the live query has missed the move")
    expect("read the tables again" in json.dumps(told := stream.next()), f"the change stream reports {told}")
    world.all_equal(van, till)
    expect(Events(caller(till), f"since={abandoned}").response.status == 410, "an ID of the abandoned history is not refused")
    stream = Events(caller(till), "tables=ballast")
    main.write("INSERT INTO ballast(data) VALUES ('kept')")
    expect(stream.next()["op"] == "INSERT" and live.next()["results"][0]["values"] == [[1]], "the first write after the move is missed")


@story
def of_two_histories_with_leaders_the_successor_wins_with_an_alarm(world: World) -> None:
    main, spare = with_a_spare(world)
    van = world.device("van", f"{main.url},{spare.url}")
    world.all_equal(van)
    may_go_back(van)
    promote(world, spare)
    world.all_equal(van)
    wait("the device names both", lambda: main.url in van.alarms().get("other_history", ""))
    wait("the successor is told", lambda: "other_history" in json.dumps(spare.listed("van")["alarms"]))
    world.all_equal(van)
    expect(van.edge()["snapshots"] == 2, "the device has moved to and fro")


@story
def a_late_relay_takes_nobody_back(world: World) -> None:
    backups = backup_config(world)
    [source] = world.cluster(1, "-auto-backup", str(backups))
    uplink = Link(source.port)
    first, late = world.device("first", source.url), world.device("late", uplink.url)
    to_late = Link(late.port)
    van = world.device("van", f"{first.url},{to_late.url}")
    backed_up_write(world, source, backups)
    world.all_equal(first, late, van)
    uplink.cut()
    source.terminate()
    may_go_back(first, late, van)
    source.data, source.flags = str(world.folder / "restored"), ["-auto-restore", str(backups)]
    source.start()
    transfers(source, 5)
    world.all_equal(first, van)
    van.setbacks_allowed = 0
    first.kill()
    for _ in range(3):
        wait("the late relay answers the van", partial(has_answered, to_late, to_late.received))
    expect(van.edge()["snapshots"] == 2, "the van has gone back")
    uplink.allow()
    world.all_equal(late, van)


@long_story
def a_device_is_away_during_twenty_recoveries_and_twenty_restores(world: World) -> None:
    backups = backup_config(world)
    [source] = world.cluster(1, "-auto-backup", str(backups))
    van = world.device("van", source.url)
    for restores in (False, True):
        van.terminate()
        for number in range(20):
            backed_up_write(world, source, backups)
            source.terminate()
            if restores:
                source.data = str(world.folder / f"restored{number}")
            world.command(*(["restore", str(backups)] if restores else ["recover"]), source.data)
            source.start()
        van.start()
        world.all_equal(van)


@story
def a_stranger_adopts_the_fleet_when_its_operator_says_so(world: World) -> None:
    [source], [stranger] = world.cluster(), world.cluster(name="stranger")
    transfers(stranger, 20)
    link = Link(source.port)
    relay = world.device("relay", link.url)
    van = world.device("van", relay.url)
    world.all_equal(relay, van)
    link.lead_to(stranger.port)
    advice = relay.stops()
    listed = wait("the stranger lists it as stopped", lambda: (it := stranger.listed("relay"))["alarms"] and it)
    expect(listed["state"] == "stopped" and listed["lag_entries"] > 0 and f"-adopt-edges={listed['cluster']}" in advice, f"{listed}: {advice}")
    adopt(world, stranger, "f" * 32)
    wait("an order for others changes nothing", lambda: stranger.listed("relay")["state"] == "stopped")
    may_go_back(relay, van)
    adopt(world, stranger, listed["cluster"])
    world.all_equal(relay, van)
    link.lead_to(source.port)
    relay.stops()


@story
def an_old_copy_adopts_the_fleet_when_its_operator_says_so(world: World) -> None:
    relay, link, copy = with_an_old_copy(world, 30)
    uplink = Link(link.target)
    late = world.device("late", uplink.url)
    van = world.device("till", f"{relay.url},{late.url}")
    world.all_equal(relay, late, van)
    late.terminate()
    uplink.cut()
    may_go_back(relay, van)
    adopt(world, copy, "own")
    link.lead_to(copy.port)
    world.all_equal(relay, van)
    # This relay has kept the abandoned log.
    relay.kill()
    late.start()
    wait("the device refuses it", lambda: "lately" in (van.edge()["error"] or ""))
    relay.start()
    world.all_equal(relay, van)


@story
def an_empty_cluster_adopts_nobody(world: World) -> None:
    [source] = world.cluster()
    link = Link(source.port)
    van = world.device("van", link.url)
    world.all_equal(van)
    new = Server(world, "new", [f"-adopt-edges={van.edge()['cluster']}"])
    new.start()
    link.lead_to(new.port)
    van.stops()
    new.ask("/db/load", van.call("GET", "/db/backup")[1])
    world.members = [new]
    world.all_equal(van)


@story
def a_bad_page_at_the_hub_stays_there(world: World) -> None:
    backups = backup_config(world)
    [source] = world.cluster(1, "-auto-backup", str(backups), ballast_kb=300)
    relay = world.device("relay", source.url)
    van = world.device("van", relay.url)
    source.write("CREATE TABLE notes (n)")
    backed_up_write(world, source, backups)
    world.all_equal(relay, van)
    relay.terminate()
    flip_a_bit(source, "ballast")
    source.start()
    bad = "UPDATE ballast SET data = length(data || '')"
    for statements in (["INSERT INTO notes VALUES (random())", bad, "INSERT INTO notes VALUES (0)"], [bad],
                       [f"INSERT INTO notes VALUES (2); BEGIN; INSERT INTO notes VALUES (0); COMMIT; BEGIN; DELETE FROM notes; {bad}; COMMIT"]):
        expect(b"damaged" in (answer := source.call("POST", "/db/execute?keep_going", statements)[1]), f"the write has not failed: {answer!r}")
    expect(b"damaged" in source.call("POST", "/db/execute", ["INSERT INTO notes VALUES (3)", bad])[1], "the atomic write has not failed")
    wait("the hub takes writes", lambda: source.write(*TRANSFER))
    source.terminate()
    source.start()
    relay.start()
    index = backed_up_write(world, source, backups)
    restored = Server(world, "restored", [])
    world.command("restore", str(backups), restored.data)
    restored.start()
    kept = source.rows("SELECT n FROM notes")
    for server in (relay, van, restored):
        server.catches_up(index)
        expect(len(kept) == 3 and server.rows("SELECT n FROM notes") == kept, f"{server.name} lacks rows of {kept}")
    expect(van.call("GET", "/db/backup")[0] == 200 and van.edge()["snapshots"] == 1, "the device is in quarantine")
    expect("An edge replica" in source.alarms()["damaged"], "the alarm does not say that the devices have all rows")


@story
def a_device_returns_after_seventy_writes_have_failed_on_a_bad_page(world: World) -> None:
    [source] = world.cluster(1, ballast_kb=300)
    van = world.device("van", source.url)
    source.write("CREATE TABLE notes (n)")
    world.all_equal(van)
    van.terminate()
    flip_a_bit(source, "ballast")
    source.start()
    for n in range(70):
        status, answer = source.call("POST", "/db/execute?keep_going", [f"INSERT INTO notes VALUES ({n})", "UPDATE ballast SET data = length(data || '')"])
        expect(status == 200 and b"damaged" in answer, f"the write has not failed in the log: {answer!r}")
    source.terminate()
    source.start()
    van.start()
    van.catches_up(source.write("INSERT INTO notes VALUES (70)"))
    expect(van.rows("SELECT count(*) FROM notes") == [[71]] and van.call("GET", "/db/backup")[0] == 200, "the device lacks rows")


@story
def a_bad_index_page_costs_no_row(world: World) -> None:
    [source] = world.cluster(ballast_kb=300)
    source.write("CREATE INDEX by_data ON ballast (substr(data, 1, 100))")
    content = source.content()
    flip_a_bit(source, "by_data")
    source.start()
    source.call("POST", "/db/query", ["SELECT max(id) FROM ballast INDEXED BY by_data WHERE substr(data, 1, 100) > x''"])
    wait("the alarm advises a dump", lambda: "saves every row" in source.alarms().get("damaged", ""))
    new = Server(world, "new", [])
    new.start()
    new.ask("/db/load", source.call("GET", "/db/backup?fmt=sql&noleader")[1])
    expect(new.content() == content, "the dump lacks rows")


@story
def a_sound_read_replica_keeps_its_data_beside_a_damaged_successor(world: World) -> None:
    [first, second] = world.cluster(2, ballast_kb=300)
    replica = Server(world, "replica", ["-join", second.raft, "-join-as", "admin", "-raft-non-voter"])
    replica.start()
    index = first.write(*TRANSFER)
    for node in (second, replica):
        node.catches_up(index)
    first.kill()
    replica.terminate()
    flip_a_bit(second, "ballast")
    for flags in (["-dry-run"], []):
        expect("(table ballast) fails its checksum" in (text := world.command("recover", *flags, second.data)), f"recover says: {text}")
    second.flags = []
    second.start()
    replica.launch()
    wait("the replica has met the successor", lambda: "other_history" in replica.alarms())
    expect(replica.rows("SELECT sum(length(hex(data))) FROM ballast", "level=none") == [[600_000]], "the replica has given up its rows")
    expect("damaged" in second.alarms(), "the recovered node does not know of its damage")


@story
def the_hub_shows_a_stopped_device_behind_a_relay(world: World) -> None:
    [source] = world.cluster(1, "-feature-level-max", "9")
    relay = world.device("relay", source.url)
    old = world.device("old", relay.url, "-feature-level-max", "9")
    source.terminate()
    source.flags = []
    source.start()
    old.stops()

    def listed() -> Json:
        return [it for it in source.listed("relay").get("followers", []) if it["alarms"]]

    [entry] = wait("the hub lists it", listed)
    expect((entry["name"], entry["source"], entry["state"], entry["alarms"][0]["name"]) == ("old", "relay", "stopped", "edge_stopped"), f"{entry}")
    expect(source.listed("relay")["state"] == "following", "the relay is not listed as sound")
    status = [world.server, "status", "-user", "admin:secret", source.url]
    text = subprocess.run(status, capture_output=True, text=True, timeout=WAIT_S, check=False).stdout
    expect("1 stopped or with an alarm" in text and "old: edge_stopped: " in text and "upgrade it" in text, f"ferrolite status prints:\n{text}")


@story
def a_device_that_has_changed_its_relay_is_listed_once(world: World) -> None:
    [source] = world.cluster()
    relay = world.device("relay", source.url)
    link = Link(source.port)
    world.device("van", link.url)
    source.listed("van")
    link.lead_to(relay.port)
    wait("it is listed only below the relay", lambda: list(fleet := source.fleet()) == ["relay"] and fleet["relay"].get("followers"))


@long_story
def a_device_that_is_cut_off_for_a_minute_has_an_alarm(world: World) -> None:
    [source] = world.cluster()
    link = Link(source.port)
    relay = world.device("relay", link.url)
    van = world.device("van", relay.url)
    world.all_equal(relay, van)
    wait("both have heard of the leader", lambda: all(it.edge()["age_seconds"] is not None for it in (relay, van)))
    link.cut()
    for device in (relay, van):
        wait(f"{device.name} raises edge_offline", lambda it=device: "edge_offline" in it.alarms(), 60 + WAIT_S)
        expect(device.edge()["age_seconds"] >= 60, "the alarm has come early")
    link.allow()
    wait("the alarms end", lambda: not relay.alarms() and not van.alarms())


@story
def a_mistyped_read_gets_its_error(world: World) -> None:
    [source] = world.cluster()
    device = world.device("van", source.url)
    for sql, error in (("SELECT m FROM counter", "no such column"), ("WITH a AS (SELECT 1) SELECT m FROM a", "no such column"),
                       ("SELCT 1", "syntax error"), ("EXPLAIN SELECT 1 FROM absent", "no such table")):
        results = json.loads(device.call("POST", "/db/request", ["SELECT 1", sql, "SELECT 2"])[1])["results"]
        expect([it.get("values") for it in results] == [[[1]], None, [[2]]] and error in results[1]["error"], f"{sql}: {results}")
    expect(b"edge replica" in device.call("POST", "/db/request", ["DELETE FROM absent"])[1], "a write is not sent to the source")


@story
def a_device_serves_during_its_shutdown_delay(world: World) -> None:
    [source] = world.cluster()
    device = world.device("van", source.url, "-http-shutdown-delay=10m")
    device.process.send_signal(signal.SIGTERM)
    wait("/readyz fails", lambda: device.call("GET", "/readyz")[0] == 503)
    device.advances()
    device.terminate()


@story
def a_list_of_pages_may_exceed_the_body_limit_and_nothing_else(world: World) -> None:
    [source] = world.cluster(1, "-http-max-body-size", "2048", ballast_kb=4000)
    world.all_equal(world.device("van", source.url))
    expect(source.call("POST", "/db/edge/snapshot?key=1", bytes(100_000))[0] == 413, "a list for a larger database is read")
