"""What an edge replica serves and refuses, and what the operator sees."""

import contextlib
import json
import shutil
import socket
import subprocess
from concurrent import futures
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote

from cluster import Caller
from link import Link
from pynode import login
from pyscript import WAIT_S, expect
from routes import ROUTES, Events, Socket, execute
from world import (
    REFUSAL,
    STATE,
    TRANSFER,
    VAN,
    Device,
    Server,
    World,
    need,
    story,
    wait,
)

WRITE = "UPDATE accounts SET balance = 0"


def caller(server: Server) -> Caller:
    return Caller("admin", server, server.client(WAIT_S))


@story
def reads_are_local_on_all_routes(world: World) -> None:
    [source] = world.cluster()
    source.write("CREATE TABLE words (word)", "INSERT INTO words VALUES ('marigold')")
    device = Device(world, "van", source.url, [])
    device.set_users({"username": "driver", "password": "secret", "perms": ["query"]})
    device.start()
    world.all_equal(device)
    source.kill()
    sql, wrong = "SELECT word FROM words", []
    # These ask for the leader, the write lock or the log, even with a read.
    not_local = ("strong", "linearizable", "/db/execute", "queue", "script", "immediate", "validated", "WebSocket transaction")
    for route in ROUTES:
        if any(word in route.name for word in not_local):
            continue
        answer = route.run(caller(device), sql)
        # A sequence returns no rows.
        if answer.error or ("marigold" not in answer.text and "sequence" not in route.name):
            wrong.append(f"{route.name}: {answer.text}")
    expect(not wrong, "reads were not served:\n" + "\n".join(wrong))
    for level in ("none", "auto"):
        expect(device.rows(sql, f"level={level}") == [["marigold"]], f"level {level} has another result")
    for level in ("weak", "linearizable", "strong"):
        for path in ("/db/query", "/db/request"):
            answer = device.call("POST", f"{path}?level={level}", [sql])[1].decode()
            expect(REFUSAL + source.url in answer and "marigold" not in answer, f"{path} at level {level}: {answer}")
    expect("marigold" in world.command("shell", "-p", str(device.port), "-H", "127.0.0.1", "-u", "driver:secret", sql), "the shell has no rows")
    expect(device.call("GET", "/console/")[0] == 200, "there is no console")
    statuses = [device.call("POST", path, [sql], login(user))[0] for user, path in (("driver", "/db/query"), ("van", "/db/query"), ("nobody", "/db/query"))]
    expect(statuses == [200, 401, 401], f"its own user, the user at its source and an unknown one get {statuses}")


@story
def writes_are_refused_on_all_routes(world: World) -> None:
    [source] = world.cluster()
    device = world.device("van", source.url)
    wrong = []
    # A validated transaction needs a write beside it.
    for route in (route for route in ROUTES if route.writes and "validated" not in route.name):
        for sql in (WRITE, "CREATE TABLE other (a)", "DELETE FROM ledger RETURNING n"):
            if REFUSAL + source.url not in (answer := route.run(caller(device), sql)).text:
                wrong.append(f"{route.name}: {sql}: {answer.text}")
    for route in (route for route in ROUTES if not route.writes):
        if not route.run(caller(device), WRITE).error:
            wrong.append(f"{route.name} has no error")
    backup = source.call("GET", "/db/backup")[1]
    for method, path, body in (("POST", "/db/load", backup), ("POST", "/db/load", f"{WRITE};".encode()), ("POST", "/boot", backup),
                               ("POST", "/db/import?table=other", b"a,b\n1,2\n"), ("POST", "/db/execute?queue", [WRITE]),
                               ("POST", "/db/execute", ["VACUUM"]), ("POST", "/db/request", ["PRAGMA user_version = 7"]),
                               ("DELETE", "/remove", {"id": source.name}), ("POST", "/leader", b""), ("POST", "/verify", b"")):
        status, text = device.call(method, path, body)
        if REFUSAL + source.url not in text.decode():
            wrong.append(f"{method} {path}: status {status}: {text[:200]!r}")
    for path in ("/db/execute?redirect", "/db/request?redirect", "/db/query?level=strong&redirect"):
        with contextlib.closing(device.connect()) as connection:
            connection.request("POST", path, json.dumps(["SELECT 1" if "query" in path else WRITE]), login("admin"))
            response = connection.getresponse()
            if (response.status, response.getheader("Location")) != (301, source.url + path):
                wrong.append(f"{path}: status {response.status} to {response.getheader('Location')}")
    expect(not wrong, "not refused with the source's address:\n" + "\n".join(wrong))
    world.all_equal(device)


@story
def transactions_keep_their_snapshot(world: World) -> None:
    [source] = world.cluster()
    device = world.device("van", source.url)
    world.keep_writing()
    first = device.run("/db/transactions?mode=deferred", STATE)
    path = f"/db/transactions/{first['transaction']}"
    with contextlib.closing(Socket(caller(device))) as stream:
        stream.request(execute("BEGIN TRANSACTION READONLY"))
        rows = stream.request(execute(STATE))["response"]["result"]["rows"]

        def reads_again() -> None:
            expect(stream.request(execute(STATE))["response"]["result"]["rows"] == rows, "a driver's transaction has seen a later write")
            expect(device.run(path, STATE)["results"] == first["results"], "a transaction has seen a later write")

        # Both are used meanwhile, because an idle transaction ends.
        with ThreadPoolExecutor() as pool:
            advancing = pool.submit(device.advances)
            while futures.wait([advancing], 0.5).not_done:
                reads_again()
            advancing.result()
        reads_again()
        expect((ended := stream.request(execute("COMMIT")))["type"] == "response_ok", f"COMMIT: {ended}")
    expect(REFUSAL.encode() in device.call("POST", path, [WRITE])[1], "a write after a read was not refused")
    device.call("POST", path + "/commit", b"")
    world.all_equal(device)


@story
def live_queries_and_the_change_stream(world: World) -> None:
    [source] = world.cluster(1, "-changes-size", "32MB")
    link = Link(source.port)
    device = world.device("van", link.url)
    world.all_equal(device)
    live = Events(caller(device), "interval=50ms&q=" + quote("SELECT count(*) FROM ballast"))
    streams = [Events(caller(server), "tables=ballast") for server in (source, device)]
    expect(live.next()["results"][0]["values"] == [[0]], "the live query begins with another result")
    for number in range(1, 4):
        link.cut()
        source.write("INSERT INTO ballast(data) VALUES (random())")
        link.allow()
        wanted, found = (stream.next() for stream in streams)
        expect(found == wanted and wanted["op"] == "INSERT", f"the source reports {wanted}, and the device {found}")
        expect((result := live.next()).get("results", [{}])[0].get("values") == [[number]], f"the live query reports {result}")


@story
def min_index_waits(world: World) -> None:
    [source] = world.cluster()
    link = Link(source.port)
    device = world.device("van", link.url)
    for _ in range(10):
        index = source.write(*TRANSFER)
        expect(device.rows("SELECT n FROM counter", f"min_index={index}") == [[source.count()]], "a read with min_index misses the write")
    link.cut()
    index = source.write(*TRANSFER)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(device.rows, "SELECT n FROM counter", f"min_index={index}&timeout=60s")
        answer = device.call("POST", f"/db/query?min_index={index}&timeout=300ms", ["SELECT n FROM counter"])[1]
        expect(b"values" not in answer, f"a device without the write has answered {answer!r}")
        link.allow()
        expect(waiting.result() == [[source.count()]], "a read that has waited misses the write")


@story
def a_chain_of_three_is_cut_in_the_middle(world: World) -> None:
    [source] = world.cluster(ballast_kb=200)
    world.keep_writing()
    region = world.device("region", source.url)
    link = Link(region.port)
    shop = world.device("shop", link.url)
    till = world.device("till", shop.url)
    till.advances()
    wait("the end of the chain is fresh", lambda: not till.is_stale("2s"))
    wait("the source knows who is below", lambda: source.listed("region")["below"] >= 1)
    expect([list(server.fleet()) for server in (source, region, shop, till)] == [["region"], ["shop"], ["till"], []], "a fleet has others than children")
    link.cut()
    # The till still hears from the shop, whose own age must count.
    wait("the end of the chain is stale", lambda: till.is_stale("2s") and shop.is_stale("2s"))
    wait("the age at the end of the chain grows", lambda: till.edge()["age_seconds"] > 4 and till.metric("ferrolite_edge_age_seconds") > 4)
    expect(till.is_stale("2s") and not till.is_stale("1h"), "freshness does not follow the age")
    wait("the head of the chain is fresh", lambda: not region.is_stale("2s"))
    expect(not till.alarms() and not shop.alarms(), f"being offline is an alarm: {till.alarms()} {shop.alarms()}")
    link.allow()
    wait("the end of the chain is fresh again", lambda: not till.is_stale("2s"))
    till.kill()
    shop.advances()
    shop.kill()
    shop.start()
    till.start()
    world.all_equal(region, shop, till)
    with world.quiet():
        wait("an idle chain is fresh", lambda: source.listed("region")["lag_entries"] == 0 and not till.is_stale("2s"))


@story
def a_member_without_a_leader_makes_nothing_fresh(world: World) -> None:
    first, second = world.cluster(2)
    device = world.device("van", second.url)
    wait("the device is fresh", lambda: not device.is_stale("2s"))
    first.kill()
    wait("the age grows", lambda: device.edge()["age_seconds"] > 4)
    expect(device.is_stale("2s"), "a read is fresh although the cluster has no leader")
    first.start()
    world.all_equal(device)
    wait("the device is fresh again", lambda: not device.is_stale("2s"))


@story
def the_fleet_is_seen_from_every_member(world: World) -> None:
    members = world.cluster(3)
    devices = [world.device(f"van{number}", member.url) for number, member in enumerate(members)]
    world.all_equal(*devices)
    version = world.command("version")
    for member in members:
        wait(f"{member.name} lists all as current", lambda it=member: [
            (edge["name"], edge["source"], edge["connected"], edge["lag_entries"]) for _, edge in sorted(it.fleet().items())
        ] == [(f"van{number}", f"n{number}", True, 0) for number in range(3)])
        edge = member.listed("van1")
        expect(edge["user"] == "van" and edge["version"] and edge["version"] in version and "127.0.0.1" in edge["address"], f"it lists {edge}")
        wait("the metric counts its follower", lambda it=member: it.metric('ferrolite_edge_replicas{state="connected"}') == 1)
    expect(len(members[0].ask("/nodes?nonvoters")) == 3, "an edge replica is a member")
    expect(members[0].call("GET", "/edges", headers=login("van"))[0] in (401, 403), "a device may see the fleet")
    devices[1].kill()
    world.write(*TRANSFER)
    wait("the lost device is away and behind", lambda: not (edge := members[0].listed("van1"))["connected"] and edge["last_contact_seconds"] > 1)
    wait("the metric counts it", lambda: members[1].metric('ferrolite_edge_replicas{state="away"}') == 1)
    devices[1].source = members[0].url
    devices[1].start()
    wait("it is listed once, at its new source", lambda: (edge := members[2].listed("van1"))["connected"] and edge["source"] == "n0")
    members[2].kill()
    wait("the lost member is named", lambda: members[0].ask("/edges")["unreachable"] == ["n2"])


@story
def devices_from_one_disk_image_are_listed_each(world: World) -> None:
    [source] = world.cluster()
    devices = [Device(world, f"van{number}", source.url, []) for number in range(3)]
    devices[0].start()
    devices[0].terminate()
    for clone in devices[1:]:
        shutil.copytree(devices[0].data, clone.data)
    for device in devices:
        device.start()
    world.all_equal(*devices)

    def shows(*connected: bool) -> bool:
        lines = {name: edge["connected"] for name, edge in source.fleet().items()}
        counts = [source.metric(f'ferrolite_edge_replicas{{state="{state}"}}') for state in ("connected", "away")]
        return lines == {f"van{number}": it for number, it in enumerate(connected)} and counts == [connected.count(True), connected.count(False)]

    wait("all three are connected", lambda: shows(True, True, True))
    devices[1].kill()
    wait("the lost one is away", lambda: shows(True, False, True))


@story
def a_removed_user_is_cut_off(world: World) -> None:
    [source] = world.cluster()
    world.keep_writing()
    # The answer for a metered link would go on for ten minutes.
    device, metered = world.device("van", source.url), Device(world, "boat", source.url, ["-metered-link"])
    metered.fixed, metered.variables = [], {"FERROLITE_FOLLOW_CREDENTIALS": "van:secret"}
    metered.start()
    for one in (device, metered):
        one.advances()
    source.set_users(VAN | {"username": "lorry"}, {"username": "clerk", "password": "secret", "perms": ["query", "execute", "backup", "status"]})
    for one in (device, metered):
        expect("secret" not in one.stops() + json.dumps(one.ask("/status")) + one.tail(100), "the password is shown")
    count = device.count()
    world.write(*TRANSFER)
    wait("the device is stale", lambda: device.is_stale("2s"))
    expect(device.count() == count, "writes still reach a device whose user is removed")
    for path in ("/db/edge/snapshot", "/db/edge/snapshot?from=1", "/db/edge/log?cluster=1&after=1:1:&name=a&version=1"):
        expect(source.call("GET", path, headers=login("clerk"))[0] in (401, 403), f"{path} needs no permission `replicate`")
    for path in ("/db/query", "/db/execute", "/db/request", "/db/load"):
        expect(source.call("POST", path, [WRITE], headers=login("lorry"))[0] in (401, 403), f"the permission `replicate` opens {path}")
    Path(device.fixed[1]).write_text("lorry:secret\n")
    world.all_equal(device)


@story
def bad_and_stalled_clients_do_not_harm_the_source(world: World) -> None:
    [source] = world.cluster(ballast_kb=8000)
    device = world.device("van", source.url)
    for path, body in (("/db/edge/log", None), ("/db/edge/log?cluster=zz&after=1:1:", None), ("/db/edge/log?cluster=1&after=x", None),
                       ("/db/edge/snapshot?from=x", None), ("/db/edge/snapshot?key=zz&page_bytes=4096", bytes(8))):
        status, text = source.call("GET" if body is None else "POST", path, body, login("van"))
        expect(status == 400 and text, f"{path}: status {status}: {text[:100]!r}")
    for _ in range(3):
        stalled = world.stack.enter_context(socket.socket())
        stalled.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        stalled.settimeout(WAIT_S)
        stalled.connect(("127.0.0.1", source.port))
        stalled.sendall(f"GET /db/edge/snapshot?from=1 HTTP/1.1\r\nHost: a\r\nAuthorization: {login('van')['Authorization']}\r\n\r\n".encode())
        expect(stalled.recv(12) in (b"HTTP/1.1 200", b"HTTP/1.1 503"), "a snapshot was refused")
    # A read transaction that waited for these clients would keep all of the 96 MB in the `-wal` file.
    for _ in range(48):
        source.write("UPDATE ballast SET data = randomblob(1000) WHERE id <= 2000")
    size = Path(source.data, "db.sqlite-wal").stat().st_size
    expect(size < 80e6, f"the -wal file of the source has grown to {size} bytes")
    world.all_equal(device)


@story
def wrong_flags_and_directories_are_refused(world: World) -> None:
    def refusal(server: Server, *flags: str) -> str:
        command = server.command()
        try:
            done = subprocess.run([*command[:-1], *flags, command[-1]], capture_output=True, text=True, timeout=WAIT_S, check=False)
        except subprocess.TimeoutExpired:
            done = None
        expect(done and done.returncode > 0 and "panicked" not in done.stderr, f"{server.name} was not refused with {flags}: {done}")
        return done.stderr

    need("ss")
    [source] = world.cluster()
    device = world.device("van", source.url)
    sockets = subprocess.run(["ss", "--listening", "--tcp", "--udp", "--processes"], capture_output=True, text=True, check=True).stdout
    expect(sockets.count(f"pid={device.proc.pid},") == 1, "the device listens on more than its HTTP port")
    device.terminate()
    key = world.folder / "cluster.key"
    key.write_text(world.command("key"))
    for flags in (["-join", source.raft], ["-raft-non-voter"], ["-cluster-key", str(key)], ["-cdc-config", "stdout"]):
        expect(flags[0] in (text := refusal(device, *flags)) and "-follow" in text, f"{flags}: {text}")
    expect("absent" in refusal(device, "-follow-ca-cert", str(world.folder / "absent")), "a missing file is not named")
    source.terminate()
    source.data, device.data = device.data, source.data
    for server in (source, device):
        expect("-follow" in (text := refusal(server)), f"{server.name} on the other's directory: {text}")
    source.data, device.data = device.data, source.data
    source.start()
    device.start()
    world.all_equal(device)
