#!/usr/bin/env python3
"""SQLite's own test files, sent through a node's API. See README.md beside this file."""
import argparse
import base64
import http.client
import json
import math
import os
import re
import subprocess
import sys
import tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
ROOT = os.path.dirname(os.path.dirname(os.path.dirname(HERE)))
sys.path.insert(0, os.path.join(ROOT, "tests", "support"))
from pynode import Node  # noqa: E402
from pyscript import Failed  # noqa: E402
from pysettings import HTTPS, Settings  # noqa: E402
import differences  # noqa: E402
import sqlite  # noqa: E402
from driver import CONTROL, PRAGMA, PRAGMAS_THAT_LOOK, PRAGMAS_THAT_WRITE, ROWS_MAX, Driver, add_arguments, without_temp  # noqa: E402
from release import Release  # noqa: E402

# Documented differences. Neither side runs such a statement.
REFUSED = re.compile(
    "not allowed|disallowed pragma|prohibited|not authorized|largest rowid|no such function: fts3_tokenizer|"
    "too many columns of the same name|database or disk is full|execute timeout|query timeout|needs too much memory|result larger than|"
    "string or blob too big|attempt to change database via query|half of a surrogate pair")
# Values that differ by design, or depend on the earlier use of a connection.
CHANCE = re.compile(
    rb"(?i)random|'now'|current_|sqlite_version|sqlite_source|changes\(|last_insert_rowid|sqlite_master|sqlite_schema|pragma_|"
    rb"rootpage|dbstat|sqlite_stat|compileoption|fts5_locale|localtime|\bdate\(|time\(\)|unixepoch\(\)|julianday\(\)")
CONVERTED = ("boolean", "date", "datetime", "timestamp")


def is_same(shown, value, kind):
    """True if the value in the API's answer stands for this value of SQLite."""
    if kind in CONVERTED:
        return True
    if isinstance(value, bytes):
        if isinstance(shown, list):
            return bytes(shown) == value
        return shown == base64.b64encode(value).decode()
    if isinstance(value, float):
        if isinstance(shown, str):
            return shown == {math.inf: "Infinity", -math.inf: "-Infinity"}.get(value)
        return isinstance(shown, (int, float)) and math.isclose(shown, value, rel_tol=1e-14, abs_tol=1e-300)
    return shown == value and isinstance(shown, bool) == isinstance(value, bool)


def are_same(result, rows):
    shown, kinds = result.get("values", []), result.get("types", [])
    return len(shown) == len(rows) and all(
        len(one) == len(other) and all(map(is_same, one, other, kinds)) for one, other in zip(shown, rows))


class Bench(Driver):
    """A node and SQLite itself, which run the same statements."""

    def __init__(self, args, folder, report):
        super().__init__(args, folder, report)
        self.library = sqlite.build(args.work, sqlite.pinned_source())
        self.empty = sqlite.empty_file(folder, self.library)
        self.node = self.client = self.database = None
        self.nodes = 0
        self.foreign_keys = False
        self.since_reset = []
        self.is_apart = self.may_fail_halfway = False

    def reason(self, line):
        return differences.reason(line)

    def begin_file(self, path):
        foreign_keys = bool(re.search("fkey|foreign", path))
        if foreign_keys != self.foreign_keys:
            self.foreign_keys = foreign_keys
            self.close()
        self.reset()

    def end_file(self):
        _, memory = self.node.memory() if self.node.is_running() else (0, 0)
        return "node %4d MB" % (memory >> 20)

    def close(self):
        if self.node is not None:
            self.node.kill()

    def turn(self, of):
        """Counts the statements of one file, so that its report does not depend on the files before it."""
        return (self.count - self.count_before_file) % of

    def start(self):
        self.nodes += 1
        # Each test file loads an empty database, which would start a new base backup.
        flags = Settings(self.args.server, self.folder, [*HTTPS, "auto-backup", "fk"]).flags
        flags += ["-fk" if self.foreign_keys else "-fk=false"]
        self.node = Node(self.args.server, "serve", os.path.join(self.folder, "node-%d" % self.nodes), flags)
        self.node.start()
        self.client = self.node.client(timeout=60)

    def reset(self):
        """Makes an empty database on both sides."""
        if self.database is not None:
            self.database.close()
        self.database = sqlite.Database(self.library, self.foreign_keys)
        self.since_reset, self.is_apart, self.may_fail_halfway = [], False, False
        if self.node is None or self.node.proc.poll() is not None:
            return self.start()
        status, body = self.call("POST", "/db/load", self.empty)
        if status != 200 or b"error" in body:
            self.note("reset", "", "%s %r" % (status, body[:300]), "")
            self.node.kill()
            self.start()

    def call(self, method, path, body):
        """Returns the node's answer. If the node has ended, reports it with all requests that it had received, and starts a new one."""
        try:
            return self.client.call(method, path, body)
        except (OSError, http.client.HTTPException) as error:
            try:
                status = self.node.proc.wait(3)
            except subprocess.TimeoutExpired:
                status = None
            if status is None:
                self.note("no answer", path + " " + str(body)[:2000], repr(error), "")
            else:
                name = os.path.join(self.args.work, "crash-%s-%d.json" % (os.path.basename(self.file), self.count))
                with open(name, "w") as f:
                    json.dump(self.since_reset, f)
                self.note("CRASH", path + " " + str(body)[:2000], "status %s\n%s" % (status, self.node.tail(40)[-550:]), name)
            self.node.kill()
            self.start()
            raise Failed("the node had to be replaced") from None

    def send(self, path, sql, values):
        values = [list(value) if isinstance(value, bytes) else value for value in values]
        text = sql.decode("utf-8", "surrogateescape") if isinstance(sql, bytes) else sql
        body = json.dumps([[text, *values] if values else text], allow_nan=False)
        self.since_reset.append([path, body])
        status, answer = self.call("POST", path, body)
        if status != 200:
            return {"error": "status %d: %s" % (status, answer[:300])}
        answer = json.loads(answer)
        return answer["results"][0] if answer.get("results") else {"error": answer.get("error", "no result")}

    def paths(self, statement):
        """Chooses the endpoint of a statement. The three endpoints take turns."""
        turn = self.turn(4)
        # FAIL in a constraint or a trigger keeps a part of any later statement.
        self.may_fail_halfway |= bool(re.search(rb"(?is)\bcreate\b.*\b(?:or\s+|conflict\s+|raise\s*\(\s*)fail\b", statement.sql))
        if statement.readonly or statement.explains:
            return ["/db/query?level=none", "/db/request", "/db/query?level=strong", "/db/request?transaction"][turn]
        # An error rolls back the whole of an atomic request.
        if self.may_fail_halfway or re.search(rb"(?i)\bor\s+fail\b", statement.sql):
            return ["/db/execute?keep_going", "/db/request?keep_going"][turn % 2]
        # VACUUM cannot run in a transaction.
        if re.search(rb"(?i)\bvacuum\b", statement.sql):
            turn %= 2
        return ["/db/execute", "/db/request", "/db/execute?transaction", "/db/request?transaction"][turn]

    def run(self, sql, parameters):
        """Runs a script. Returns (columns, values) of all its statements together. Raises SqliteError where SQLite fails."""
        columns, values = [], []
        sql = without_temp(sql)
        while sql.strip():
            self.count += 1
            pragma = PRAGMA.match(sql)
            if pragma and pragma[2] and pragma[1].lower() not in PRAGMAS_THAT_LOOK | PRAGMAS_THAT_WRITE:
                # SQLite changes the connection when it prepares such a statement, and the node does not.
                text, _, sql = sql.partition(b";")
                self.send("/db/request", text, [])
                continue
            try:
                statement, used = self.database.prepare(sql)
            except sqlite.SqliteError as error:
                self.compare_errors(sql, str(error))
                raise
            text, sql = sql[:used], sql[used:]
            if statement is None:
                continue
            try:
                rows = self.run_one(statement, text, parameters)
            finally:
                statement.close()
            if rows is not None:
                columns = statement.columns or columns
                values += [value for row in rows for value in row]
        return columns, values

    def compare_errors(self, sql, error):
        shown = self.send(["/db/execute", "/db/query", "/db/request"][self.turn(3)], sql, [])
        if self.is_apart or "error" in shown:
            if not self.is_apart and shown["error"] != error and not REFUSED.search(shown["error"]):
                self.note("other error", sql.decode("utf-8", "replace"), shown["error"], error)
            return
        self.note("no error", sql.decode("utf-8", "replace"), shown, error)
        self.is_apart = not re.match(rb"(?i)\s*select\b", sql)

    def run_one(self, statement, text, parameters):
        shown_text = text.decode("utf-8", "replace")
        # Both sides report success and do nothing, so that the rest of the file can still be compared.
        if CONTROL.match(text):
            return []
        pragma = PRAGMA.match(text)
        bound = [parameters.get(name) for name in statement.parameters]
        if any(isinstance(value, float) and not math.isfinite(value) for value in bound):
            raise Failed("a number that JSON does not have")
        path = self.paths(statement)
        if not statement.readonly and not statement.explains and self.turn(16) == 0:
            refused = self.send("/db/query", text, bound)
            if "error" not in refused:
                self.note("written by a read", shown_text, refused, "")
        result = self.send(path + ("&" if "?" in path else "?") + "blob_array&db_timeout=20s", text, bound)
        error = result.get("error")
        if error and REFUSED.search(error):
            self.tally["refused"] += 1
            raise Failed("refused: " + error)
        if pragma and pragma[1].lower() not in PRAGMAS_THAT_LOOK | PRAGMAS_THAT_WRITE:
            return []
        statement.bind(bound)
        try:
            rows = statement.run(ROWS_MAX)
        except sqlite.SqliteError as reference:
            if str(reference) == "interrupted":
                raise Failed("takes too long") from None
            if not self.is_apart and error != str(reference):
                self.note("other error" if error else "no error", shown_text, error or result, reference)
                self.is_apart = self.is_apart or not error and not statement.readonly
            raise
        self.compare(statement, text, path, result, rows)
        return rows

    def compare(self, statement, text, path, result, rows):
        shown_text = text.decode("utf-8", "replace")
        if self.is_apart:
            return
        # The statement has run on both sides, and JSON cannot hold its text.
        if "not valid UTF-8" in result.get("error", "") and any("\ufffd" in value for row in rows for value in row if isinstance(value, str)):
            return
        if "error" in result:
            self.note("error", shown_text, path + ": " + result["error"], rows[:20])
            self.is_apart = not statement.readonly
            return
        if statement.explains or CHANCE.search(text) or len(rows) >= ROWS_MAX:
            # From here on, the stored data may differ.
            self.is_apart = not statement.readonly and not statement.explains
            return
        answers_rows = path.startswith(("/db/query", "/db/request")) or not statement.readonly
        if statement.columns and answers_rows:
            if not are_same(result, rows):
                by_value = dict(result, values=sorted(result.get("values", []), key=repr))
                same_rows = sorted(map(repr, result.get("values", []))) == sorted(map(repr, map(list, rows)))
                kind = "other order" if same_rows or are_same(by_value, sorted(rows, key=repr)) else "other rows"
                self.note(kind, shown_text, path + ": " + str(result.get("values")), rows[:50])
        elif not statement.readonly and re.match(rb"(?i)\s*(insert|update|delete|replace)\b", text):
            if result.get("rows_affected", 0) != self.database.changes():
                self.note("other count", shown_text, path + ": " + str(result), self.database.changes())


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--server", default=os.path.join(ROOT, "target", "release", "ferrolite"))
    parser.add_argument("--old", metavar="PROGRAM", help="compare with this release instead of SQLite")
    parser.add_argument("--level", type=int, default=9, help="the feature level of that release")
    add_arguments(parser)
    args = parser.parse_args()
    os.makedirs(args.work, exist_ok=True)
    with tempfile.TemporaryDirectory() as folder, open(os.path.join(args.work, "report.jsonl"), "a") as report:
        driver = (Release if args.old else Bench)(args, folder, report)
        driver.run_files()
    for line in driver.unexpected:
        print("not intended:", json.dumps(line))
    sys.exit(1 if driver.unexpected or not driver.count else 0)


if __name__ == "__main__":
    main()
