"""Runs SQLite's test files in shim.tcl. A subclass of `Driver` executes their SQL, and notes what differs."""
import base64
import collections
import json
import math
import re
import subprocess
import tempfile
import threading
import time
from pathlib import Path

from pyscript import Failed

from sqlite import SqliteError

ROWS_MAX = 200000
START = rb"(?i)(?:\s|--[^\n]*\n)*"
CONTROL = re.compile(START + rb"(?:begin|commit|end|rollback|savepoint|release)\b")
PRAGMA = re.compile(START + rb"(?:explain\s+)?pragma\s+(?:\w+\.)?(\w+)\s*(=|\()?")
PRAGMAS_THAT_LOOK = {b"table_info", b"table_xinfo", b"index_list", b"index_info", b"index_xinfo", b"foreign_key_list",
                     b"integrity_check", b"quick_check", b"foreign_key_check"}
PRAGMAS_THAT_WRITE = {b"user_version", b"application_id"}
# On a node, their value holds until the request ends.
PRAGMAS_THAT_HOLD = {b"foreign_keys", b"recursive_triggers", b"legacy_alter_table", b"automatic_index", b"reverse_unordered_selects"}
OTHER_FILE = re.compile(START + rb"(?:attach|detach|vacuum\b[^;]*\binto)\b")
# Values that differ from run to run.
CHANCE = re.compile(rb"(?i)random|['\"]now['\"]|current_|subsec|(?:date|time|unixepoch|julianday)\(\s*\)|strftime\([^,]*\)")


def add_arguments(parser):
    parser.add_argument("--work", default=str(Path(tempfile.gettempdir(), "ferrolite-sqlite-tests")), help="keeps libraries and reports")
    parser.add_argument("--limit", type=float, default=60, help="seconds for one file")
    parser.add_argument("--total", type=float, default=1e9, help="seconds after which no further file begins")
    parser.add_argument("--skip", type=int, default=0, help="number of files to skip")
    parser.add_argument("--verbose", action="store_true", help="also report tests that expect another result than SQLite's")
    parser.add_argument("files", nargs="+", help="test files, or folders of them")


def without_temp(sql):
    """On a node, temporary tables end with their request. Ordinary tables are sufficient for most tests."""
    return re.sub(rb"(?i)\bcreate\s+temp(?:orary)?\s+", b"CREATE ", sql)


def is_foreign(sql):
    """Whether the text begins with a statement that no node runs: it names another file, or changes a fixed setting."""
    pragma = PRAGMA.match(sql)
    return OTHER_FILE.match(sql) or (pragma and pragma[2] and pragma[1].lower() not in PRAGMAS_THAT_LOOK | PRAGMAS_THAT_WRITE | PRAGMAS_THAT_HOLD)


def decoded(word):
    return base64.b64decode(word[1:]) if word.startswith("+") else word.encode()


def parameter(word):
    name, kind, value = word.split(":", 2)
    value = base64.b64decode(value)
    name = base64.b64decode(name).decode("utf-8", "replace")
    if kind == "blob":
        return name, value
    value = value.decode("utf-8", "surrogateescape")
    return name, int(value) if kind == "int" else float(value) if kind == "real" else value


def tcl_number(value):
    if not math.isfinite(value):
        return "Inf" if value > 0 else "-Inf"
    return re.sub(r"e([+-])0*", lambda m: "e" + m[1].replace("+", ""), repr(value))


def encoded(value):
    if value is None:
        return "null"
    if not isinstance(value, bytes):
        value = (tcl_number(value) if isinstance(value, float) else str(value)).encode("utf-8", "surrogateescape")
    return "+" + base64.b64encode(value).decode()


class Driver:
    def __init__(self, args, folder, report):
        self.args, self.folder, self.report = args, folder, report
        self.count = self.count_before_file = 0
        self.file = self.test = ""
        self.tally = collections.Counter()
        self.unexpected = []

    def reset(self):
        """Begins with an empty database."""
        raise NotImplementedError

    def run(self, sql, parameters):
        """Runs a script. Returns (columns, values) of all its statements together. Raises SqliteError where SQLite fails."""
        raise NotImplementedError

    def begin_file(self, _path):
        self.reset()

    def end_file(self):
        """Returns a remark for the line about this file."""
        return ""

    def close(self):
        """Follows the last file."""

    def reason(self, _line):
        """Says why this line of the report is intended, if it is."""

    def note(self, kind, sql, found, reference):
        self.tally[kind] += 1
        line = {"kind": kind, "file": self.file, "test": self.test, "sql": sql[:3000], "node": str(found)[:600], "sqlite": str(reference)[:600]}
        line["reason"] = self.reason(line)
        if not line["reason"] and kind != "test failed":
            self.unexpected.append(line)
        self.report.write(json.dumps(line) + "\n")
        self.report.flush()

    def run_files(self):
        paths = [Path(name).absolute() for name in self.args.files]
        files = [file for path in paths for file in (sorted(path.glob("*.test")) if path.is_dir() else [path])]
        began = time.monotonic()
        for number, path in enumerate(files[self.args.skip:], self.args.skip):
            if time.monotonic() > began + self.args.total:
                print(f"next: --skip {number}")
                break
            try:
                self.run_file(path)
            except Failed as error:
                print(f"{path}: {error}", flush=True)
        self.close()
        print(self.count, "statements;", dict(self.tally))

    def run_file(self, path):
        self.file, self.test = path.name, ""
        self.begin_file(str(path))
        self.count_before_file, began = self.count, time.monotonic()
        shim = subprocess.Popen(["tclsh", Path(__file__).absolute().with_name("shim.tcl"), path], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                stderr=subprocess.DEVNULL, cwd=tempfile.mkdtemp(dir=self.folder), text=True, encoding="latin-1", bufsize=1)
        ended = "ended early"
        # A test may loop without sending a request.
        watchdog = threading.Timer(self.args.limit, shim.kill)
        watchdog.start()
        try:
            while words := shim.stdout.readline().split():
                if words[0] == "done":
                    ended = "done"
                    break
                if answer := self.answer(words):
                    shim.stdin.write(answer + "\n")
            else:
                ended = "time" if time.monotonic() >= began + self.args.limit else ended
        except BrokenPipeError:
            ended = "time"
        finally:
            watchdog.cancel()
            shim.kill()
            shim.wait()
            shim.stdout.close()
        remark, count = self.end_file(), self.count - self.count_before_file
        print(f"{self.file:28} {ended:12} {count:6} statements {time.monotonic() - began:6.1f} s  {remark}  {dict(self.tally)}", flush=True)

    def answer(self, words):
        """Returns the line for which the shim waits, if it waits."""
        kind = words[0]
        if kind == "reset":
            self.reset()
            return "ok"
        if kind == "sql":
            try:
                columns, values = self.run(decoded(words[1]).split(b"\0")[0], dict(map(parameter, words[2:])))
                return " ".join(["ok", str(len(columns)), *map(encoded, columns), *map(encoded, values)])
            except SqliteError as error:
                return "error 1 " + encoded(str(error))
            except (Failed, ValueError, OverflowError) as error:
                return "error 1 " + encoded(f"UNSUPPORTED: {error}")
        texts = [decoded(word).decode("utf-8", "replace") for word in words[1:]]
        if kind == "test":
            self.test = texts[0]
        else:
            self.tally["test " + kind] += 1
            if kind == "failed" and self.args.verbose:
                self.note("test failed", "", *texts)
        return None
