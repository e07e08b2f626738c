"""What the matrix cannot say with one statement: the other ways to rows, changes of the users, and replays."""

import json
import signal
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from datetime import UTC, datetime, timedelta, timezone
from urllib.parse import quote

import content
from cluster import ADMIN, BASE, Caller, Realm, entries
from model import User, grants, names_a_missing_right
from pynode import Json
from pyscript import Failed, wait, write_secret
from routes import ROUTES, Answer, Events, Socket, answer_of, execute, pipeline, send

SCENARIOS: list[Callable[[Realm], None]] = []
NODES = range(3)


def scenario(act: Callable[[Realm], None]) -> Callable[[Realm], None]:
    SCENARIOS.append(act)
    return act


def user(name: str, text: str, *plain: str, **more: Json) -> list[Json]:
    return entries(name, User(grants(text), plain), **more)


def expect(found: Json, expected: Json, what: str) -> None:
    if found != expected:
        raise Failed(f"{what}: {found!r:.400} instead of {expected!r:.400}")


def expect_refusal(answer: Answer, missing: str, what: str) -> None:
    if not names_a_missing_right(answer.error, set(grants(missing))) or "zzsecret" in answer.text:
        raise Failed(f"{what}: {answer.text:.400} instead of a refusal for {missing or 'everybody with roles'}")


def request(caller: Caller, *statements: str, key: str = "") -> Answer:
    return send(caller, "/db/request", list(statements), key)


def new_rows(cluster: Realm, table: str) -> list[str]:
    return [row["v"] for row in cluster.rows(f"SELECT v FROM {table} WHERE v NOT LIKE 'zz%' ORDER BY v")]


@scenario
def a_refusal_fails_only_its_statement_or_its_transaction(cluster: Realm) -> None:
    cluster.set_users(user("ann", "twin:insert"))
    for node in NODES:
        ann = cluster.caller("ann", node)
        for path, kept in (("/db/execute?keep_going", 2), ("/db/request?keep_going", 2), ("/db/execute", 0), ("/db/request?transaction", 0)):
            answer = send(ann, path, ["INSERT INTO twin (v) VALUES ('a')", "DELETE FROM secret", "INSERT INTO twin (v) VALUES ('b')"])
            expect_refusal(answer, "secret:delete", path)
            expect(len(new_rows(cluster, "twin")), kept, f"rows after {path}")
            cluster.write(content.fill(["twin"]))
    expect(len(cluster.rows("SELECT * FROM secret")), 3, "rows of secret")


@scenario
def plain_permissions_do_not_spread_to_other_statements(cluster: Realm) -> None:
    cluster.set_users(user("reader", "twin:insert", "query") + user("writer", "open:read", "execute"))
    for node in NODES:
        for path in ("/db/request", "/db/request?level=strong"):
            answer = send(cluster.caller("writer", node), path, ["UPDATE clock SET ticks = 0", "SELECT * FROM secret"])
            expect_refusal(answer, "secret:read", f"a read behind a write on {path}")
            answer = send(cluster.caller("reader", node), path, ["SELECT 1; DELETE FROM secret"])
            expect(len(cluster.rows("SELECT * FROM secret")), 3, f"rows after a write behind a read on {path}")
    expect(request(cluster.caller("writer"), "CREATE TABLE made (a)", "DROP TABLE made").error, "", "DDL with plain execute")


@scenario
def a_user_who_only_reads_never_holds_the_write_lock(cluster: Realm) -> None:
    cluster.set_users(user("ann", "open:read"))

    def lists_one_item(what: str) -> bool:
        """A node that answers late is missing from the list, and a request that has just ended may still be there."""
        activity = cluster.caller(ADMIN).call("GET", "/db/activity?timeout=60s")[1]
        states = [item["state"] for item in json.loads(activity)["activity"] if item["user"] == "ann"]
        expect([state for state in states if "write lock" in state], [], what)
        return len(states) == 1

    for node, (mode, sql) in enumerate((("immediate", "SELECT 1"), ("deferred", "DELETE FROM open"), ("concurrent", "DROP TABLE open"))):
        ann = cluster.caller("ann", node)
        begun = ann.post(f"/db/transactions?mode={mode}", [sql])["transaction"]
        what = f"{sql} in a {mode} transaction"
        wait(f"{what} is listed once", lambda what=what: lists_one_item(what))
        ann.call("POST", f"/db/transactions/{begun}/rollback")


@scenario
def a_queued_batch_mixes_users(cluster: Realm) -> None:
    cluster.set_users(user("ann", "twin:insert") + user("bob", "target:insert"))

    def enqueue(name: str, node: int) -> None:
        with closing(cluster.nodes[node].client()) as client:
            for number in range(20):
                texts = [[f"INSERT INTO {table} (v) VALUES (?)", f"{name} {node} {number}"] for table in ("twin", "target")]
                for text in texts:
                    Caller(name, cluster.nodes[node], client).post("/db/execute?queue" + "&wait" * (number == 19), [text])

    senders = [(name, node) for name in ("ann", "bob", ADMIN) for node in (0, 1)]
    with ThreadPoolExecutor(len(senders)) as pool:
        list(pool.map(lambda sender: enqueue(*sender), senders))
    for table, owner in (("twin", "ann"), ("target", "bob")):
        expected = sorted(f"{name} {node} {number}" for name, node in senders if name in (owner, ADMIN) for number in range(20))
        expect(new_rows(cluster, table), expected, f"rows of {table}")


@scenario
def pragmas_do_not_switch_the_rules_off(cluster: Realm) -> None:
    cluster.set_users(user("ann", "open:read parent:delete pet:insert"))
    start = cluster.dump()
    for pragma in ("foreign_keys = OFF", "ignore_check_constraints = ON", "recursive_triggers = ON", "defer_foreign_keys = ON"):
        answer = pipeline(cluster.caller("ann"), execute("PRAGMA " + pragma), execute("SELECT * FROM secret"))
        expect("zzsecret" in answer.text, False, f"a read after {pragma}")
    # Without the cascade, the rows of the child would lose their parent.
    ann = cluster.caller("ann")
    pipeline(ann, execute("PRAGMA foreign_keys = OFF"), execute("DELETE FROM parent"))
    expect(cluster.dump(), start, "the tables after a PRAGMA of a stream")
    request(ann, "PRAGMA foreign_keys = OFF", "DELETE FROM parent")
    expect(cluster.dump(), start, "the tables after a PRAGMA of a request")
    request(ann, "BEGIN", "PRAGMA defer_foreign_keys = 1", "INSERT INTO pet VALUES (999, 'stray')", "PRAGMA defer_foreign_keys = 0", "COMMIT")
    expect(cluster.dump(), start, "the tables after a PRAGMA that forgets deferred violations")
    status, text = ann.call("POST", "/db/transactions?pragma=foreign_keys:off", ["DELETE FROM parent"])
    if status == 200 and "transaction" in json.loads(text):
        ann.call("POST", f"/db/transactions/{json.loads(text)['transaction']}/commit")
    expect(cluster.dump(), start, "the tables after a PRAGMA of a transaction")


@scenario
def a_cached_statement_follows_the_schema(cluster: Realm) -> None:
    cluster.set_users(user("ann", "open:read twin:insert"))
    read, write = "SELECT v FROM moving", "INSERT INTO twin (v) VALUES ('a')"
    for table in ("open", "secret", "open"):
        trigger = f"CREATE TRIGGER moving AFTER INSERT ON twin BEGIN SELECT v FROM {table}; END"
        cluster.write([f"CREATE VIEW moving AS SELECT v FROM {table}", trigger])
        try:
            for node in NODES:
                cluster.catch_up(node)
                for route in (route for route in ROUTES[node::3] if not route.is_silent):
                    for sql in [read, write] if route.writes else [read]:
                        answer = route.run(cluster.caller("ann", node), sql)
                        if table == "open":
                            expect(answer.error, "", f"{sql} by {route.name}")
                        else:
                            expect_refusal(answer, "secret:read", f"{sql} by {route.name}")
        finally:
            cluster.write(["DROP VIEW moving", "DROP TRIGGER moving"])


@scenario
def descriptions_and_plans_show_no_rows(cluster: Realm) -> None:
    cluster.set_users(user("ann", "open:read"))
    ann = cluster.caller("ann", 1)
    for path in ("/db/sql", "/db/sql?split"):
        expect(send(ann, path, ["SELECT * FROM secret"]), send(cluster.caller(ADMIN), path, ["SELECT * FROM secret"]), path)
    describe = {"type": "describe", "sql": "SELECT * FROM open"}
    expect(pipeline(ann, describe), pipeline(cluster.caller(ADMIN), describe), "describe")
    for path in ("/db/query", "/db/request", "/db/query?level=strong"):
        expect_refusal(send(ann, path, ["EXPLAIN SELECT * FROM secret"]), "secret:read", f"EXPLAIN on {path}")
    expect_refusal(request(ann, "EXPLAIN DELETE FROM open"), "open:delete", "EXPLAIN of a write")
    expect_refusal(request(ann, "EXPLAIN DROP TABLE open"), "", "EXPLAIN of DDL")


@scenario
def counters_of_a_connection_show_no_other_writes(cluster: Realm) -> None:
    cluster.set_users(user("ann", "twin:insert,read"))
    for route in ROUTES:
        for sql in ("SELECT changes(), total_changes()", "INSERT INTO twin (v) VALUES (changes() || ' ' || total_changes()) RETURNING 1"):
            seen = []
            for count in (1, 2):
                cluster.write(["DELETE FROM twin", f"UPDATE secret SET v = v WHERE id <= {count}"])
                seen.append((route.run(cluster.caller("ann"), sql), new_rows(cluster, "twin")))
            expect(seen[1], seen[0], f"{sql} by {route.name}")


@scenario
def the_change_stream_shows_only_readable_tables(cluster: Realm) -> None:
    plain = [{"username": "plain", "password": "secret", "perms": ["changes"]}, *user("query", "open:read", "query")]
    cluster.set_users(user("ann", "OPEN:read secret:insert,update,delete") + user("all", "*:read") + plain)
    cluster.write(["UPDATE clock SET ticks = 0"])
    since = cluster.index
    cluster.write(["UPDATE secret SET v = v || '!'", "INSERT INTO docs VALUES (9, 'new')", "INSERT INTO open VALUES (8, 'first')",
                   "DELETE FROM parent", "INSERT INTO open VALUES (9, 'last')"])

    def events(name: str, node: int, parameters: str = "") -> list[Json]:
        cluster.catch_up(node)
        with closing(Events(cluster.caller(name, node), f"since={since}{parameters}")) as stream:
            found = [stream.next()]
            while "op" in found[-1] and found[-1].get("new_row_id") != 9:
                found.append(stream.next())
            return found

    for node in NODES:
        for parameters in ("", "&rows=ids"):
            everything = events(ADMIN, node, parameters)
            expect({event["table"] for event in everything} >= {"open", "secret", "docs", "child"}, True, "the admin's events")
            expect(events("ann", node, parameters), [event for event in everything if event["table"] == "open"], "events")
            for name in ("all", "query"):
                expect(events(name, node, parameters), everything, f"events of {name}")
        named = events("ann", node, "&tables=secret,open")
        if "op" in named[0]:
            expect({event["table"] for event in named}, {"open"}, "events of named tables")
        else:
            expect_refusal(answer_of(named), "secret:read", "events of named tables")
    for parameters in ("", "q=" + quote("SELECT * FROM secret")):
        with closing(Events(cluster.caller("plain"), parameters)) as stream:
            expect(stream.response.status, 401, "a stream with only the permission changes")


@scenario
def a_schema_event_shows_no_rows(cluster: Realm) -> None:
    cluster.set_users(user("ann", "open:read"))
    since = cluster.index
    cluster.write(["CREATE TABLE made AS SELECT 'zzsecretzz' AS v", "DROP TABLE made", "INSERT INTO open VALUES (9, 'last')"])
    with closing(Events(cluster.caller("ann"), f"since={since}")) as stream:
        while (event := stream.next()).get("new_row_id") != 9:
            expect("op" in event and "zzsecret" not in json.dumps(event), True, f"the event {event}")


@scenario
def open_streams_lose_a_revoked_table(cluster: Realm) -> None:
    cluster.set_users(user("ann", "open:read secret:read"))
    since = cluster.index
    with ExitStack() as stack:
        def opened(node: int, parameters: str) -> Events:
            cluster.catch_up(node)
            return stack.enter_context(closing(Events(cluster.caller("ann", node), parameters)))

        streams = [opened(node, f"since={since}") for node in NODES]
        queries = [opened(node, "interval=50ms&q=" + quote("SELECT max(id), v FROM secret")) for node in NODES]
        for query in queries:
            expect(answer_of(query.next()).error, "", "the first result")
        cluster.set_users(user("ann", "open:read"))
        cluster.write(["INSERT INTO secret VALUES (9, 'revoked')", "INSERT INTO open VALUES (9, 'last')"])
        for stream in streams:
            expect(stream.next().get("table", "open"), "open", "the table of the next event")
        for query in queries:
            answer = answer_of(query.next())
            expect(bool(answer.error), True, f"a live query ends with {answer.text}")


@scenario
def an_import_needs_the_rights_of_its_statements(cluster: Realm) -> None:
    cluster.set_users(user("ann", "twin:insert"))
    start = cluster.dump()
    dump = b"CREATE TABLE public.made (v text);\nCOPY public.made (v) FROM stdin;\nnew\n\\.\n"
    for node in NODES:
        ann = cluster.caller("ann", node)
        for parameters, body in (("table=secret", b"id,v\n9,new\n"), ("table=made", b"id,v\n9,new\n"), ("format=postgresql", dump)):
            text = ann.call("POST", "/db/import?" + parameters, body)[1]
            expect("permission denied" in text, True, f"an import with {parameters} answers {text}")
        expect("zzsecret" in ann.call("POST", "/db/import?table=secret&dry_run", b"id,v\n1,new\n")[1], False, "a dry run shows rows")
    expect(cluster.dump(), start, "the tables")
    for node in NODES:
        expect(cluster.caller("ann", node).post("/db/import?table=twin", f"id,v\n{10 + node},new\n".encode()).get("rows"), 1, "rows")
    expect(new_rows(cluster, "twin"), ["new"] * 3, "imported rows")


@scenario
def grants_open_no_other_route(cluster: Realm) -> None:
    role = [{"role": "operator", "perms": ["ui", "backup"]}, {"username": "bob", "password": "secret", "roles": ["operator"]}]
    cluster.set_users(user("ann", "*:read,insert,update,delete", perms=[]) + role)
    closed = ["GET /db/backup", "GET /db/backup?fmt=sql&tables=open", "POST /db/load", "POST /boot", "GET /db/activity",
              "DELETE /db/activity/1", "GET /status?key=os", "GET /nodes?ver=2", "GET /metrics", "GET /debug/vars", "GET /console/",
              "POST /snapshot", "POST /reap", "POST /verify", "GET /db/changes", "GET /db/changes?q=SELECT+1", "DELETE /remove", "POST /leader"]
    for node in NODES:
        ann, bob = cluster.caller("ann", node), cluster.caller("bob", node)
        for line in closed:
            expect(ann.call(*line.split())[0], 401, line)
        # With these two, a client finds the nodes.
        expect(list(json.loads(ann.call("GET", "/status")[1])["store"]), ["leader"], "/status")
        expect([sorted(it) for it in json.loads(ann.call("GET", "/nodes")[1]).values()], [["api_addr", "leader", "reachable"]] * 2, "/nodes")
        for path in ("/export/1", "/sync/1/1/2"):
            expect(ann.call("GET", path)[0] >= 400, True, f"{path} is refused")
        for path, status in (("/console/", 200), ("/db/backup?fmt=sql", 200), ("/db/query?q=SELECT+1", 401), ("/status", 401), ("/nodes", 401)):
            expect(bob.call("GET", path)[0], status, f"{path} with the permissions of a role")


@scenario
def nobody_uses_the_key_or_transaction_of_another_user(cluster: Realm) -> None:
    cluster.set_users(user("ann", "twin:insert,read secret:read") + user("bob", "twin:insert"))
    sql = "INSERT INTO twin (v) VALUES ('once') RETURNING (SELECT max(v) FROM secret)"
    begun = cluster.caller("ann").post("/db/transactions?mode=deferred", ["SELECT 1"])["transaction"]
    for node in NODES:
        answer = send(cluster.caller("bob", node), f"/db/transactions/{begun}", ["SELECT * FROM secret"])
        expect(bool(answer.error), True, f"another user's transaction answers {answer.text}")
    cluster.caller("ann").call("POST", f"/db/transactions/{begun}/rollback")
    first = request(cluster.caller("ann"), sql, key="shared")
    expect("zzsecret" in first.text, True, f"the first response {first.text}")
    for node in NODES:
        expect(request(cluster.caller("ann", node), sql, key="shared"), first, "a retry")
        for text in (sql, "INSERT INTO twin (v) VALUES ('again')"):
            answer = request(cluster.caller("bob", node), text, key="shared")
            expect(bool(answer.error) and "zzsecret" not in answer.text, True, f"another user's key answers {answer.text}")
    expect(new_rows(cluster, "twin"), ["once"], "rows")


@scenario
def a_reload_applies_at_the_next_statement(cluster: Realm) -> None:
    # Many transactions are open at once here. In the mode `exclusive`, they would wait for each other until the first ones expire.
    before = user("ann", "secret:read target:insert", transaction_mode="standard")
    after = user("ann", "open:read twin:insert", transaction_mode="standard")
    cluster.set_users(before)
    with ExitStack() as stack:
        def over_http(caller: Caller, mode: str) -> Callable[[str], Answer]:
            path = "/db/transactions/" + caller.post(f"/db/transactions?mode={mode}", [])["transaction"]
            stack.callback(caller.call, "POST", path + "/rollback")
            return lambda sql: send(caller, path + "/rollback", []) if sql == "ROLLBACK" else send(caller, path, [sql])

        def over_socket(caller: Caller, first: str) -> Callable[[str], Answer]:
            stream = stack.enter_context(closing(Socket(caller)))
            stream.request(execute(first))
            return lambda sql: answer_of(stream.request(execute(sql)))

        def with_baton(caller: Caller) -> Callable[[str], Answer]:
            last = caller.post("/v3/pipeline", {"requests": [execute("BEGIN")]})
            stack.callback(lambda: caller.call("POST", "/v3/pipeline", {"baton": last["baton"], "requests": [{"type": "close"}]}))

            def run(sql: str) -> Answer:
                last.update(caller.post("/v3/pipeline", {"baton": last["baton"], "requests": [execute(sql)]}))
                return answer_of(last)

            return run

        ways = {}
        for node in NODES:
            ann = cluster.caller("ann", node)
            ways |= {f"a {mode} transaction on node {node}": over_http(ann, mode) for mode in ("deferred", "concurrent")}
            ways |= {f"a WebSocket after {first} on node {node}": over_socket(ann, first) for first in ("BEGIN", "SELECT 1")}
            ways[f"a pipeline on node {node}"] = with_baton(ann)
        for name, run in ways.items():
            expect(run("SELECT * FROM secret").error, "", name)
            expect_refusal(run("SELECT * FROM open"), "open:read", name)
        cluster.set_users(after)
        for name, run in ways.items():
            expect(run("SELECT * FROM open").error, "", name)
            expect_refusal(run("SELECT * FROM secret"), "secret:read", name)
            # The first write may find a conflict: the transaction has read what is hidden now.
            if "database is locked" not in (answer := run("INSERT INTO target (v) VALUES ('late')")).error:
                expect_refusal(answer, "target:insert", name)
            # The write may have taken the write lock, which the next one would wait for.
            run("ROLLBACK")


@scenario
def a_commit_fails_if_a_right_that_it_used_is_gone(cluster: Realm) -> None:
    for node, mode in enumerate(("immediate", "concurrent", "deferred")):
        cluster.write(content.fill(["twin", "target"]))
        cluster.set_users(user("ann", "twin:insert"))
        ann = cluster.caller("ann", node)
        texts = ["INSERT INTO twin VALUES (9, 'first')", "DELETE FROM secret"]
        path = "/db/transactions/" + ann.post(f"/db/transactions?mode={mode}", texts)["transaction"]
        cluster.set_users(user("ann", "target:insert secret:delete"))
        expect(send(ann, path, ["INSERT INTO target VALUES (9, 'second')"]).error, "", f"a new right in a {mode} transaction")
        expect(bool(send(ann, path + "/commit", []).error), True, f"the commit of a {mode} transaction fails")
        expect(new_rows(cluster, "twin") + new_rows(cluster, "target"), [], "rows")
        expect(len(cluster.rows("SELECT * FROM secret")), 3, "rows after a refused statement whose right came later")


@scenario
def the_leader_judges_a_write_by_its_own_file(cluster: Realm) -> None:
    cluster.set_users(user("ann", "twin:insert"), (0,))
    cluster.set_users(user("ann", "twin:insert secret:delete"), (1,))
    cluster.set_users(user("ann", "", "query", "execute"), (2,))
    start = cluster.dump()
    for node in (1, 2):
        for route in (route for route in ROUTES if route.writes):
            answer = route.run(cluster.caller("ann", node), "DELETE FROM secret")
            expect(cluster.dump()["secret"], start["secret"], f"secret after {route.name} on node {node}, which answers {answer.text}")


@scenario
def everybody_can_have_a_role(cluster: Realm) -> None:
    public = [{"role": "public", "tables": {"open": ["read"], "twin": ["insert"]}}, {"username": "*", "roles": ["public"]}]
    cluster.set_users(public + user("ann", "secret:read"))
    for node in NODES:
        nobody = cluster.caller("", node)
        expect(request(nobody, "SELECT * FROM open", "INSERT INTO twin (v) VALUES ('a')").error, "", "without a name")
        expect_refusal(request(nobody, "SELECT * FROM secret"), "secret:read", "without a name")
        expect(request(cluster.caller("ann", node), "INSERT INTO twin (v) SELECT secret.v FROM open, secret").error, "", "both roles")
        expect(request(cluster.caller(ADMIN, node), "SELECT * FROM secret").error, "", "the admin")
        client = cluster.clients[node]
        client.headers = {"Authorization": "Basic YW5uOndyb25n"}  # ann:wrong
        expect(client.call("GET", "/db/query?q=SELECT+*+FROM+open")[0], 401, "a wrong password")
    cluster.set_users(user("ann", "secret:read"))
    for node in NODES:
        expect(cluster.caller("", node).call("GET", "/readyz")[0], 200, "readiness after everybody has lost its role")


@scenario
def a_user_who_may_only_read_writes_no_log_entry(cluster: Realm) -> None:
    cluster.set_users(user("ann", "open:read"))

    def index() -> int:
        return int(cluster.caller(ADMIN).post("/db/execute?raft_index", ["UPDATE clock SET ticks = ticks"])["raft_index"])

    for route in (route for route in ROUTES if "strong" not in route.name and "validated" not in route.name):
        before = index()
        for node in NODES:
            for sql in ("SELECT * FROM open", "DELETE FROM open"):
                route.run(cluster.caller("ann", node), sql)
        # One is the admin's, and one may be the cluster's own.
        expect(index() - before <= 2, True, f"{route.name} stays out of the log")


@scenario
def a_user_expires(cluster: Realm) -> None:
    now = datetime.now(UTC)
    # The day may end during the test.
    soon = now + timedelta(minutes=10)
    ends = {"today": (str(soon.date()), 200), "yesterday": (str(now.date() - timedelta(days=1)), 401),
            "west": (soon.astimezone(timezone(timedelta(hours=-8))).isoformat(), 200),
            "east": (now.astimezone(timezone(timedelta(hours=8))).isoformat(timespec="seconds"), 401)}
    users = [entry for name, (end, _) in ends.items() for entry in user(name, "open:read", expires=end)]
    cluster.set_users([*users, {"username": "plain", "password": "secret", "perms": ["all"], "expires": "2020-01-01"}])
    for node in NODES:
        for name, (_, status) in (ends | {"plain": ("", 401)}).items():
            expect(cluster.caller(name, node).call("GET", "/db/query?q=SELECT+*+FROM+open")[0], status, f"the user {name}")
    # Without a reload. On a slow machine, the first time may pass before the socket is open.
    for seconds in (1, 4, 16):
        end = time.time() + seconds
        cluster.set_users(user("ann", "open:read", expires=datetime.fromtimestamp(end, UTC).isoformat()))
        ann = cluster.caller("ann", 1)
        try:
            stream = Socket(ann)
        except (Failed, ConnectionError):
            continue
        with closing(stream):
            wait("the user has expired", lambda ann=ann: ann.call("GET", "/db/query?q=SELECT+1")[0] == 401)
            try:
                expect("zzopen" in json.dumps(stream.request(execute("SELECT * FROM open"))), False, "rows over an open WebSocket")
            except ConnectionError:
                pass
            return
    raise Failed("the user was never admitted")


@scenario
def a_wrong_file_is_refused(cluster: Realm) -> None:
    good = user("ann", "open:read")
    wrong = {"nobody": [{"role": "somebody"}, {"username": "ann", "password": "secret", "roles": ["nobody"]}],
             "select": [{"role": "reader", "tables": {"open": ["select"]}}],
             "tomorrow": user("ann", "open:read", expires="tomorrow")}
    for word, users in (wrong | {"": good}).items():
        path = write_secret(cluster.folder / "checked.json", json.dumps(users))
        command = [cluster.server, "check", "-auth", path, str(cluster.folder / "unused")]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        expect((done.returncode != 0, word in done.stdout + done.stderr), (bool(word), True), f"check says {done.stdout + done.stderr}")
    cluster.set_users(good)
    cluster.write_file(0, BASE + wrong["nobody"])
    cluster.nodes[0].proc.send_signal(signal.SIGHUP)
    wait("the reload has failed", lambda: "nobody" in cluster.caller(ADMIN).call("GET", "/status?key=reload")[1])
    expect(request(cluster.caller("ann"), "SELECT * FROM open").error, "", "the old file")


@scenario
def a_read_that_the_leader_runs_for_a_replica_is_judged(cluster: Realm) -> None:
    """The replica begins a long write when the leader has finished it, and meanwhile hands its reads to the leader."""
    cluster.set_users(user("ann", "clock:read"))
    ann = cluster.caller("ann", 2)
    for steps in (100_000 * 3**power for power in range(7)):
        with cluster.nodes[2].paused():
            cluster.write([f"""UPDATE clock SET ticks = (WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {steps})
                SELECT max(i) FROM n)"""])
        answer = ann.post("/db/query", ["SELECT ticks FROM clock", "SELECT * FROM secret"])
        expect(answer.get("error"), None, "the error of the request")
        results = answer["results"]
        is_behind = cluster.rows("SELECT ticks FROM clock", 2, "none") != [{"ticks": steps}]
        expect(results[0].get("values"), [[steps]], "the allowed read")
        expect_refusal(answer_of(results[1]), "secret:read", "the other read")
        if is_behind:
            return
    raise Failed("the replica never handed a read to the leader")


@scenario
def replicas_are_equal_also_after_a_replay_without_the_roles(cluster: Realm) -> None:
    """It comes last, because the leader may change."""
    def verify(what: str) -> None:
        verdict = cluster.caller(ADMIN).post("/verify?timeout=60s")
        expect((verdict["equal"], len(verdict["nodes"])), (True, 3), f"{what}: {verdict}")

    verify("after all writes")
    cluster.set_users(user("ann", "twin:insert"))
    cluster.catch_up(2)
    # The replica sees these entries only after the role is gone.
    cluster.nodes[2].kill()
    for route in (route for route in ROUTES if route.writes):
        for sql in (f"INSERT INTO twin (v) VALUES ('{route.name}')", "DELETE FROM secret", "INSERT INTO twin (v) SELECT v FROM secret"):
            route.run(cluster.caller("ann", 1), sql)
    expect(new_rows(cluster, "twin"), sorted(route.name for route in ROUTES if route.writes), "rows")
    before = cluster.dump()
    cluster.kill()
    for node in NODES:
        cluster.write_file(node, BASE + [{"username": "ann", "password": "secret", "perms": ["all"]}] * (node == 1))
    cluster.start()
    for node in NODES:
        expect(cluster.dump(node), before, f"the tables of node {node}")
    verify("after the restart")
