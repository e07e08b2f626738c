"""Compares this build with a release, at the feature level of that release. Every statement goes through the log.

Two clusters get the same requests. Each has one node of either program, and they differ in which one leads. So their responses come
from different programs, and within a cluster both programs apply the same entries, with the same time and the same random numbers.
"""
import itertools
import json
import math
import re
import shutil
import tempfile
from pathlib import Path

from driver import (
    CHANCE,
    CONTROL,
    PRAGMA,
    PRAGMAS_THAT_HOLD,
    ROWS_MAX,
    START,
    Driver,
    is_foreign,
    without_temp,
)
from pycluster import STEADY, Cluster, joining
from pynode import ERRORS, Node
from pyscript import expect, wait

import sqlite

# It changes nothing, but makes its request a write.
WRITE = "DROP TABLE IF EXISTS no_such_table"
# Rows that describe the program, or the connection. Only what such a statement stores is compared.
LOCAL = re.compile(START + rb"(?:explain\s+(?!\s*query)|pragma\s+(?:\w+\.)?(?:compile_options|(?:function|module|pragma|database)_list|data_version))")
TRANSACTION = re.compile(START + rb"begin\b(?s:.*)\b(?:commit|end|rollback)[\s;]*$")


def content(library, node):
    """The stored rows. Those of the node's own table include the result digest, and the responses that are kept under a key."""
    database = sqlite.Database(library, path=Path(node.data, "db.sqlite"), read_only=True)
    rows = []
    for [name] in [["sqlite_schema"], *database.query(b"SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage")]:
        table = name.replace('"', '""')
        # The first rows of the node's own table differ between nodes.
        rest = " WHERE id > 4" if name == "sqlite_ferrolite" else ""
        try:
            is_without_rowid = database.query(b"SELECT wr FROM pragma_table_list(x'%s')" % name.encode().hex().encode()) == [[1]]
            columns = "*" if is_without_rowid else "_rowid_, *"
            rows += [repr((name, row)) for row in database.query(f'SELECT {columns} FROM "{table}"{rest}'.encode())]
        except sqlite.SqliteError as error:
            rows.append(repr((name, error)))
    database.close()
    expect(any(row.startswith("('sqlite_ferrolite', [12, ") for row in rows), f"the file of the {node.name} program has no digest")
    return rows


class Pair:
    """A leader and a follower."""

    def __init__(self, folder, programs):
        self.folder = tempfile.mkdtemp(dir=folder)
        nodes = [Node(program, "serve", f"{self.folder}/{name}", ["-fk=false", "-busy-poll=0", *STEADY], name=name) for name, program in programs]
        self.leader, self.follower = nodes
        self.cluster = Cluster(joining(nodes))
        self.clients = [node.client(timeout=60) for node in nodes]

    def start(self, level):
        for node in self.cluster.nodes:
            node.flags.append(f"-feature-level-max={level}")
        self.cluster.start()
        wait(f"level {level}", lambda: all(node.metric("ferrolite_feature_level") == level for node in self.cluster.nodes), despite=ERRORS)

    def contents(self, library):
        """Returns the rows of both nodes at one entry, or None if the leader has added an entry of its own meanwhile."""
        index = self.clients[0].ask("/db/execute?raft_index", [WRITE])["raft_index"]
        self.clients[1].ask(f"/db/query?level=none&min_index={index}", ["SELECT 1"])
        rows = {node.name: content(library, node) for node in self.cluster.nodes}
        return rows if self.clients[0].ask("/status?key=store.raft.last_log_index") == index else None

    def alarm(self):
        """A repair can remove a difference before the files are compared, but its line stays in the log."""
        lines = [line for node in self.cluster.nodes for line in Path(node.log).read_text("utf-8", "replace").splitlines()]
        return next((line for line in lines if re.search("may have diverged|divergence check .* differ", line)), None)

    def remove(self):
        self.cluster.kill()
        shutil.rmtree(self.folder)


class Release(Driver):
    """Stock SQLite only splits the scripts, and answers the test files."""

    def __init__(self, args, folder, report):
        super().__init__(args, folder, report)
        self.library = sqlite.build(args.work, sqlite.pinned_source())
        self.empty = sqlite.empty_file(folder, self.library)
        self.pairs, self.database, self.settings = [], None, {}
        self.is_used = self.has_chance = self.is_apart = False
        self.start()

    def start(self):
        programs = [("new", self.args.server), ("old", self.args.old)]
        self.pairs = [Pair(self.folder, programs), Pair(self.folder, programs[::-1])]
        for pair in self.pairs:
            pair.start(self.args.level)

    def close(self):
        while self.pairs:
            self.pairs.pop().remove()

    def reset(self):
        self.end_file()
        if self.database:
            self.database.close()
        self.database, self.settings = sqlite.Database(self.library), {}
        self.has_chance = self.is_apart = False

    def end_file(self):
        """Compares what the nodes have stored, and empties their databases."""
        if self.is_used and self.pairs:
            try:
                if not all(self.is_equal(pair) for pair in self.pairs):
                    self.close()
                for pair in self.pairs:
                    status, body = pair.clients[0].call("POST", "/db/load", self.empty)
                    expect(status == 200 and b"error" not in body, f"the load has failed: {body[:300]}")
            except (*ERRORS, sqlite.SqliteError) as error:
                self.give_up("", error)
        self.is_used = False
        return ""

    def is_equal(self, pair):
        rows = wait("the log is at rest", lambda: pair.contents(self.library))
        self.tally["databases compared"] += 1
        differing = [(new, old) for new, old in itertools.zip_longest(rows["new"], rows["old"]) if new != old]
        alarm = pair.alarm()
        if differing:
            self.note("other content", f"the {pair.leader.name} program leads", *differing[-1])
        elif alarm:
            self.note("alarm", f"the {pair.leader.name} program leads", alarm, "")
        return not differing and not alarm

    def give_up(self, sql, error):
        nodes = [node for pair in self.pairs for node in pair.cluster.nodes]
        ended = "\n".join(f"{node.name}: {node.tail(3)}" for node in nodes if node.proc and not node.is_running())
        self.note("CRASH" if ended else "no answer", sql, repr(error), ended)
        self.close()
        self.is_apart = True

    def run(self, sql, parameters):
        columns, values, statements = [], [], []
        sql = without_temp(sql)
        # A transaction must end in its request.
        is_transaction = TRANSACTION.match(sql)
        try:
            while sql.strip():
                if is_foreign(sql):
                    sql = sql.partition(b";")[2]
                    continue
                statements.append([sql])
                statement, used = self.database.prepare(sql)
                statements.pop()
                text, sql = sql[:used], sql[used:]
                if statement is None:
                    continue
                if CONTROL.match(text):
                    statement.close()
                    statements += [[text]] if is_transaction else []
                    continue
                bound = [parameters.get(name) for name in statement.parameters]
                statement.bind(bound)
                statements.append([text, *bound])
                values += [value for row in statement.run(ROWS_MAX) for value in row]
                columns = statement.columns or columns
        except sqlite.SqliteError as error:
            if str(error) == "interrupted":
                statements.pop()
            self.send([*statements, [b"COMMIT"]] if is_transaction else statements)
            raise
        self.send(statements)
        return columns, values

    def send(self, statements):
        if self.is_apart or not statements or any(isinstance(value, float) and not math.isfinite(value) for it in statements for value in it):
            return
        # The settings of a test file outlast a request.
        request = [*self.settings.values(), *statements]
        for statement in statements:
            pragma = PRAGMA.match(statement[0])
            if pragma and pragma[2] and pragma[1].lower() in PRAGMAS_THAT_HOLD:
                self.settings[pragma[1].lower()] = statement
            self.has_chance |= bool(CHANCE.search(statement[0]))
        texts = [text.decode("utf-8", "surrogateescape") for text, *_ in request]
        body = [[text, *(list(it) if isinstance(it, bytes) else it for it in values)] for text, (_, *values) in zip(texts, request, strict=True)]
        self.is_used = True
        self.count += len(statements)
        try:
            if not self.pairs:
                self.start()
            new, old = (self.post(pair, json.dumps([*body, WRITE])) for pair in self.pairs)
        except ERRORS as error:
            self.give_up(";".join(texts), error)
            return
        if self.has_chance:
            return
        for text, found, expected in itertools.zip_longest(texts, new, old):
            self.tally["responses compared"] += 1
            if found != expected and not LOCAL.match((text or "").encode("utf-8", "replace")):
                self.note("other response", text or ";".join(texts), found, expected)
                self.is_apart = True
                return

    def post(self, pair, body):
        """Returns the results, and then the error of the whole request."""
        # The clusters draw different numbers. Under a key, both nodes of a cluster store their response, which is then compared.
        pair.clients[0].headers = {"Idempotency-Key": f"key-{self.count}"} if self.has_chance else {}
        status, text = pair.clients[0].call("POST", "/db/request?exact&keep_going&raft_index", body)
        pair.clients[0].headers = {}
        if status != 200:
            return [(status, text)]
        response = json.loads(text)
        self.tally["requests in the log" if "raft_index" in response else "requests refused"] += 1
        return [*response.get("results", []), *([response["error"]] if "error" in response else [])]
