"""Programs that open a SQLite file and know nothing of Ferrolite. `redirected.py` runs each as `file_programs.py NAME`, and compares what they print.

Each imports only its own packages, and prints HALFWAY where the leader is to be killed. `before_NAME` makes the file that is loaded first.
"""
import asyncio
import concurrent.futures
import datetime
import json
import operator
import os
import subprocess
import sys
import typing
import urllib.error
import urllib.request
from pathlib import Path

from pynode import free_port
from pyscript import serving

HALFWAY = "halfway"
FILES = {"diskcache": "cache/cache.db"}
SYNAPSE = [sys.executable, "-m", "synapse.app.homeserver", "-c", "server.yaml"]


def steps(count):
    for number in range(count):
        if number == count // 2:
            print(HALFWAY, flush=True)
        yield number


def huey():
    Path("tasks.py").write_text("import huey\nqueue = huey.SqliteHuey(filename='app.db')\n\n@queue.task()\ndef square(n):\n    return n * n\n")
    sys.path.insert(0, "")
    import tasks

    command = [sys.executable, "-m", "huey.bin.huey_consumer", "tasks.queue", "-w2", "-kprocess", "-d0.02", "-m0.1", "-q"]
    with subprocess.Popen(command) as consumer:
        try:
            results = [tasks.square(number) for number in steps(100)]
            print([it.get(blocking=True, timeout=90) for it in results], tasks.queue.pending_count(), tasks.queue.result_count())
        finally:
            consumer.send_signal(2)


def peewee():
    import peewee as orm

    db = orm.SqliteDatabase("app.db", pragmas={"journal_mode": "wal", "cache_size": -8000}, regexp_function=True)

    class Event(db.Model):
        name = orm.TextField(null=True)
        at = orm.DateTimeField(null=True)
        parent = orm.ForeignKeyField("self", null=True)

    db.create_tables([Event])
    for number in steps(60):
        with db.atomic():
            event = Event.create(name=f"Ä{number}", at=datetime.datetime.fromtimestamp(number * 12345678.25, datetime.UTC).replace(tzinfo=None), parent=999)
            with db.atomic() as inner:
                Event.delete().execute()
                inner.rollback()
            Event.update(parent=event.id).where(Event.at.month == 3).execute()
    texts = [None, "", "2024-02-29", "2024-02-29 23:59", "2024-02-29T23:59:58.5Z", "2024-02-29 23:59:58+05:30", "07:08", "07:08:09.123456"]
    Event.insert_many([{"at": orm.Value(it, converter=False)} for it in texts]).execute()
    units = ("year", "month", "day", "hour", "minute", "second")
    print(db.execute(Event.select(Event.parent, *(getattr(Event.at, it) for it in units), *map(Event.at.truncate, units))).fetchall())
    years = Event.select(Event.at.year, orm.fn.count(Event.id), db.extract_date("day", orm.fn.max(Event.at)))
    print(list(years.where(Event.name.is_null(False)).group_by(Event.at.year).tuples()))
    print([Event.select().where(it).count() for it in (Event.name.regexp(r"^\w1"), ~Event.name.regexp(r"(?i)ä\d$"))])


def diskcache():
    import diskcache as package

    def work(number):
        cache.set(number, {"text": "x" * number * 500}, tag="odd" if number % 2 else None, retry=True)
        with cache.transact(retry=True):
            cache["sum"] = cache.get("sum", 0) + number
        cache.incr("count", retry=True)

    with package.Cache("cache") as cache, concurrent.futures.ThreadPoolExecutor(3) as pool:
        for number in steps(30):
            list(pool.map(work, range(number * 3, number * 3 + 3)))
        print(cache["sum"], cache["count"], cache.evict("odd"), len(cache), [len(cache[it]["text"]) for it in range(0, 90, 2)], cache.check())


def fetch(url, body=None, token=None, method=None):
    request = urllib.request.Request(url, body and json.dumps(body).encode(), {"Authorization": f"Bearer {token}"} if token else {}, method=method)
    try:
        with urllib.request.urlopen(request) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        with error:
            return json.load(error)


def datasette():
    import sqlite3

    db = sqlite3.connect("app.db")
    db.executescript("CREATE TABLE pets(id INTEGER PRIMARY KEY, name TEXT, kind TEXT); CREATE VIRTUAL TABLE pets_fts USING fts5(name, content=\"pets\")")
    db.executemany("INSERT INTO pets(name, kind) VALUES(?, ?)", [(f"pet {number}", "dog" if number % 3 else "cat") for number in range(200)])
    db.executescript("INSERT INTO pets_fts(pets_fts) VALUES('rebuild')")
    queries = {"add": {"sql": "INSERT INTO pets(name) VALUES(:name)", "write": True}}
    Path("metadata.json").write_text(json.dumps({"databases": {"app": {"queries": queries}}}))
    port = free_port()
    url = f"http://127.0.0.1:{port}/app"
    limits = [word for name in ("facet", "facet_suggest") for word in ("--setting", f"{name}_time_limit_ms", "1000")]
    with serving([sys.executable, "-m", "datasette", "app.db", "-m", "metadata.json", "-p", str(port), *limits], Path("log"), "127.0.0.1", port):
        for number in steps(20):
            page = fetch(f"{url}/pets.json?_facet=kind&_size=3&id__gt={number}")
            print(page["rows"], page["filtered_table_rows_count"], [it["count"] for it in page["facet_results"]["kind"]["results"]])
            print(fetch(f"{url}/pets.json?_search={number}")["rows"], fetch(f"{url}/add.json?_json=1", {"name": f"new {number}"})["ok"])
        print(fetch(f"{url}.json?sql=with+recursive+c(n)+as+(select+1+union+all+select+n%2B1+from+c)+select+max(n)+from+c")["title"])
        print(fetch(f"{url}.json?sql=with+c+as+(select+1)+delete+from+pets")["error"])


def langgraph():
    from langgraph.checkpoint.sqlite.aio import AsyncSqliteSaver
    from langgraph.graph import StateGraph
    from langgraph.store.sqlite import SqliteStore

    class State(typing.TypedDict):
        seen: typing.Annotated[list, operator.add]

    async def converse(store):
        builder = StateGraph(State).add_node("count", lambda state: {"seen": [len(state["seen"])]}).set_entry_point("count")
        async with AsyncSqliteSaver.from_conn_string("app.db") as saver:
            graph, config = builder.compile(checkpointer=saver), {"configurable": {"thread_id": "1"}}
            for number in steps(20):
                state = await graph.ainvoke({"seen": [-number]}, config)
                store.put(("users", str(number % 2)), f"key {number}", {"number": number, "seen": state["seen"][-1]})
            print(state, len([it async for it in graph.aget_state_history(config)]))

    with SqliteStore.from_conn_string("app.db") as store:
        store.setup()
        asyncio.run(converse(store))
        store.delete(("users", "1"), "key 19")
        print(sorted((it.key, it.value["seen"]) for it in store.search(("users",), filter={"number": {"$gt": 8}}, limit=50)), store.list_namespaces())
        print(store.list_namespaces(prefix=("users", "*")), store.list_namespaces(suffix=("1",)))


def sqlalchemy():
    import sqlalchemy as sa
    from sqlalchemy import orm

    class Base(orm.DeclarativeBase):
        pass

    class Account(Base):
        __tablename__ = "accounts"
        id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
        name: orm.Mapped[str]
        balance: orm.Mapped[float]

    engine = sa.create_engine("sqlite:///app.db")
    Base.metadata.create_all(engine)
    for number in steps(60):
        with orm.Session(engine) as session, session.begin():
            session.add_all(Account(name=f"É{number}{it}", balance=number / 4) for it in "ab")
            session.get(Account, 1).balance += 1
    with orm.Session(engine) as session:
        print(session.execute(sa.select(Account.id, Account.balance // 2, sa.func.floor(Account.balance)).where(Account.name.regexp_match(r"^\w\d?0"))).all())
    print([it["name"] for it in sa.inspect(engine).get_columns("accounts")])


def airflow():
    def call(*words):
        done = subprocess.run([Path(sys.executable).with_name("airflow"), *words], env=variables, capture_output=True, text=True, check=False)
        assert not done.returncode, done.stdout[-3000:] + done.stderr[-3000:]
        return done.stdout

    variables = os.environ | {"AIRFLOW_HOME": os.getcwd(), "AIRFLOW__CORE__LOAD_EXAMPLES": "false", "AIRFLOW__DATABASE__SQL_ALCHEMY_CONN": f"sqlite:///{os.getcwd()}/app.db"}
    Path("dags").mkdir()
    Path("dags/sums.py").write_text(
        "from airflow.sdk import dag, task\n\n@task\ndef add(a, b):\n    open('results', 'a').write(f'{a + b} ')\n    return a + b\n\n"
        "@dag\ndef sums():\n    add(add(1, 2), 4)\n\nsums()\n")
    call("db", "migrate")
    for _ in steps(2):
        call("dags", "test", "sums")
    print(Path("results").read_text(), [it["state"] for it in json.loads(call("dags", "list-runs", "sums", "-o", "json").splitlines()[-1])])


def before_synapse():
    """Its migrations need `PRAGMA writable_schema`, so they run on the file."""
    subprocess.run([*SYNAPSE, "--generate-config", "--server-name", "localhost", "--report-stats=no"], check=True, capture_output=True)
    Path("server.yaml").write_text(Path("server.yaml").read_text().replace("homeserver.db", "app.db"))
    subprocess.run([sys.executable, "-m", "synapse._scripts.update_synapse_database", "--database-config", "server.yaml"], check=True, capture_output=True)


def synapse():
    port = free_port()
    Path("own.yaml").write_text(json.dumps({
        "listeners": [{"port": port, "type": "http", "bind_addresses": ["127.0.0.1"], "resources": [{"names": ["client"]}]}], "trusted_key_servers": [],
        "enable_registration": True, "enable_registration_without_verification": True,
        "rc_message": {"per_second": 1000, "burst_count": 1000}, "federation_domain_whitelist": [],
    }))
    url = f"http://127.0.0.1:{port}/_matrix/client/v3"
    with serving([*SYNAPSE, "-c", "own.yaml"], Path("log"), "127.0.0.1", port, 120):
        token = fetch(f"{url}/register", {"username": "a", "password": "a long password", "auth": {"type": "m.login.dummy"}})["access_token"]
        room = fetch(f"{url}/createRoom", {"name": "room"}, token)["room_id"]
        for number in steps(20):
            print(list(fetch(f"{url}/rooms/{room}/send/m.room.message/{number}", {"msgtype": "m.text", "body": f"text {number}"}, token, "PUT")))
        print([it["content"].get("body") for it in fetch(f"{url}/rooms/{room}/messages?dir=b&limit=50", token=token)["chunk"]])


if __name__ == "__main__":
    globals()[sys.argv[1]]()
