#!/usr/bin/env python3
"""A seeded campaign that damages one file of a data directory in each case, while a client writes and reads.

    damage.py --server target/release/ferrolite --seeds 0..1000 [--jobs 3] [--keep FOLDER]

The nodes are one voter, one voter with a read replica, or three voters. No client may read a wrong value, no acknowledged write may be
lost, a cluster must heal by itself, and no sound node may report damage. Only if its database or its log is damaged, the only voter may
refuse to start, and without a replica it may fail requests. It must still take a write to another table, unless it names that
table, the schema or its own table as damaged. A node that exits is started again, as by a service manager.
The seed fixes the choices of a case, but not the timing. The range excludes its end.
"""
import collections
import concurrent.futures
import contextlib
import hashlib
import json
import random
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "support"))
from pycluster import Cluster
from pynode import ERRORS, Node
from pyscript import Failed, arguments
from pysettings import HTTPS, VARIABLE, Settings, draw

ROWS, BLOCK, HEAL_LIMIT_S, RESTARTS = 300, 4096, 30, 3
FLAGS = ["-busy-poll", "0"]
OTHERS = "all files that no other pattern names"
RARE = "a file that only a rare event leaves, which the case creates"
FILES = ["db.sqlite", OTHERS] * 4 + ["db.sqlite-wal"] * 3 + ["raft-wal/*"] * 2 + ["db.sqlite-sums", "db.sqlite-shm", RARE, None]
RARE_FILES = ["reaped", "other-history", "outlived", "started-empty", "disk-reserve", "db.sqlite.incoming", "db.sqlite.incoming-state",
              "db.sqlite.loaded", "db.sqlite.loaded-sql", "db.sqlite.backup-1"]
# How often a case has a variation. `large` makes 5 MB of rows, which no cache holds. Each of the others adds files.
VARIATIONS = {"large": 0.06, "replica": 0.4, "recovered": 0.25, "archived": 0.25, "verified": 0.5, "short log": 0.25, "quarantined": 0.1,
              "repaired": 0.1, "extension": 0.25}
EXTENSION = "int sqlite3_extension_init(void *db, char **error, const void *api) { return 0; }"
READS = ["SELECT id, version, body FROM item NOT INDEXED", "SELECT id, version, NULL FROM item INDEXED BY by_version ORDER BY version"]


def body(key, version, scale=1):
    """Every tenth row needs an overflow page."""
    return hashlib.sha256(b"%d %d" % (key, version)).hexdigest() * (4 if key % 10 else 80) * scale


def files_of(data, pattern):
    if pattern != OTHERS:
        return sorted(p for p in data.glob(pattern) if p.is_file() and p.stat().st_size) if pattern else []
    named = {p for other in FILES if other != OTHERS for p in files_of(data, other)}
    return [p for p in files_of(data, "**/*") if p not in named]


def damage(path, kind, earlier, rng):
    """Changes a file in place, but not in the zeros at its end. Returns the offset, or None if nothing has changed."""
    data = path.read_bytes().rstrip(b"\0")
    starts = range(0, len(data), BLOCK)
    if kind == "stale":
        starts = [at for at in starts if data[at:at + BLOCK] != earlier[at:at + BLOCK] != b""] or starts
    if not starts:
        return None
    start, other = rng.choice(starts), rng.choice(starts)
    old = data[start:start + BLOCK]
    at = start + rng.randrange(len(old))
    with path.open("r+b") as file:
        if kind == "truncate":
            return file.truncate(rng.choice((start, at)))
        if kind == "flip":
            start, new = at, bytes([data[at] ^ 1 << rng.randrange(8)])
        else:
            new = {"zero": b"", "stale": earlier[start:], "misplace": data[other:] if other != start else body(0, 0).encode()}[kind]
            new = new[:len(old)].ljust(len(old), b"\0")
        file.seek(start)
        file.write(new)
    return None if new == old else start


class Case:
    def __init__(self, seed):
        self.rng, self.keys = random.Random(seed), random.Random(f"keys {seed}")
        self.size, self.state, self.pattern, self.kind = map(self.rng.choice, (
            (1, 3), ("stopped", "killed", "running"), FILES, ("flip", "zero", "stale", "misplace", "truncate")))
        dice = random.Random(f"variations {seed}")
        self.has = {name for name, chance in VARIATIONS.items() if dice.random() < chance}
        self.has -= {"replica"} if self.size == 3 else {"quarantined", "repaired"}
        self.scale, self.file, self.outcome = 22 if "large" in self.has else 1, None, "serves"
        self.drawn = draw(seed)
        self.name = ", ".join([f"seed {seed}: {self.size} voter(s)", f"{VARIABLE}={self.drawn}", *sorted(self.has), self.state])
        self.sent, self.acknowledged, self.version = {(key, 0) for key in range(ROWS)}, [0] * ROWS, 0
        self.nodes, self.damaged, self.distrusted, self.restarts, self.failures = [], None, None, 0, {}

    def write(self, node):
        """Versions only grow, so a write that arrives late undoes no other. Half of the rows are never updated."""
        self.version += 1
        key, version = self.keys.randrange(ROWS // 2), self.version
        self.sent.add((key, version))
        update = "UPDATE item SET version = ?1, body = ?2 WHERE id = ?3 AND version < ?1"
        node.client(5).execute([[update, version, body(key, version, self.scale), key]])
        self.acknowledged[key] = version

    def read(self, node, level):
        for sql in READS:
            rows, where = node.client(5).query(sql, level=level), f"{Path(node.data).name}, level {level}"
            if len(rows) != ROWS or {row[0] for row in rows} != set(range(ROWS)):
                self.failures.setdefault("wrong rows", f"{where}: {len(rows)} rows")
            for key, version, text in rows:
                if (key, version) not in self.sent or text != (body(key, version, self.scale) if "body" in sql else None):
                    self.failures.setdefault("wrong value", f"{where}: row {key}")
                elif level != "none" and version < self.acknowledged[key]:
                    self.failures.setdefault("lost write", f"{where}: row {key} has version {version}, not {self.acknowledged[key]}")

    def traffic(self, done):
        while not done.wait(0.01):
            with contextlib.suppress(*ERRORS):
                self.write(self.keys.choice(self.nodes))
            if self.version % 5 == 0:
                with contextlib.suppress(*ERRORS):
                    self.read(self.keys.choice(self.nodes), self.keys.choice(("none", "linearizable")))

    def quarantine(self, victim):
        Path(victim.data, "quarantine").write_text("the database differs from the majority's\n(format 1)")
        self.distrusted = victim

    def choose_file(self, data):
        if self.pattern != RARE:
            return self.rng.choice(files_of(data, self.pattern) or [None])
        path = data / self.rng.choice(RARE_FILES)
        return Path(shutil.copy(data / ("db.sqlite" if "db.sqlite" in path.name else "last-build"), path))

    def strike(self, victim, earlier):
        if self.state != "running":
            victim.kill() if self.state == "killed" else victim.terminate()
            if "quarantined" in self.has:
                self.quarantine(victim)
        at = None
        with contextlib.suppress(FileNotFoundError):    # a running node renames files
            path = self.choose_file(Path(victim.data))
            at = damage(path, self.kind, earlier.get(path, b""), self.rng) if path else None
        if at is not None:
            self.damaged, self.file = victim, re.sub(r"[0-9a-f]{16,}|\d+", "N", str(path.relative_to(victim.data)))
        self.name += f", {self.kind} {path.relative_to(Path(victim.data).parent)} at {at}" if self.damaged else ", no damage"
        if self.state != "running":
            victim.launch()

    def probe(self):
        """Raises an error unless every node serves, and all replicas are equal."""
        for node in self.nodes:
            if not node.is_running() and node is self.damaged and self.restarts < RESTARTS:
                self.restarts += 1
                node.launch()
        for node in self.nodes:
            node.wait_until_ready(3)
            self.read(node, "linearizable")
            self.read(node, "none")
            self.write(node)
        Cluster(self.nodes).verify(10)
        for node in self.nodes:
            alarms = node.client(5).call("GET", "/status?key=alarms")[1].decode()
            if node not in (self.damaged, self.distrusted) and re.search('"(damaged|quarantine|repaired)"', alarms):
                self.failures.setdefault("false verdict", alarms)
            if re.search('"(damaged|quarantine)"', alarms):
                raise Failed(alarms)

    def judge_refusal(self):
        """The only node has failed a request. Returns how far that goes."""
        node = self.nodes[0]
        if not node.is_running():
            return "does not start"
        try:
            node.client(5).execute(["INSERT INTO other VALUES (1)"])
            return "fails some requests"
        except ERRORS as error:
            alarms = node.client(5).call("GET", "/status?key=alarms")[1].decode()
            if not re.search(r"\(table (other|sqlite_schema|_*ferrolite\w*)\)", alarms):
                self.failures["refuses too much"] = f"{error} {alarms[:400]}"
            return "refuses writes to another table"

    def settle(self, is_first):
        """Returns whether all nodes serve again."""
        is_index_in_use = is_first and self.state == "running" and self.pattern == "db.sqlite-shm"
        is_vital = is_index_in_use or self.pattern in ("db.sqlite", "db.sqlite-wal", "raft-wal/*")
        is_alone = self.size == 1 and self.damaged is self.nodes[0] and is_vital
        deadline = time.monotonic() + (3 if is_alone and len(self.nodes) == 1 else HEAL_LIMIT_S)
        while True:
            try:
                self.probe()
                self.outcome = "serves"
                return True
            except ERRORS as error:
                if "no such" in str(error):
                    self.failures.setdefault("lost schema", str(error))
                gone = self.restarts == RESTARTS and not self.damaged.is_running()
                if gone or time.monotonic() > deadline:
                    lines = str(error).splitlines() or [repr(error)]
                    if is_alone and (gone or len(self.nodes) == 1):
                        self.outcome = self.judge_refusal()
                        self.name += f" ({self.outcome}: {lines[-1][:300]})"
                    else:
                        self.failures["not healed"] = lines[0][:300] + "".join(lines[1:][-1:])[:400]
                    return False
                time.sleep(0.3)

    def start(self, server, folder):
        flags = Settings(server, folder, [*HTTPS, "auto-backup", "changes-size", "raft-snap", "raft-wal"], names=self.drawn).flags
        flags += FLAGS + (["-raft-wal-segment-size", "65536"] if "short log" in self.has else [])
        if "archived" in self.has:
            plan = {"version": 1, "type": "file", "continuous": True, "lag": "1s", "sub": {"dir": folder + "/archive"}}
            Path(folder, "archive.json").write_text(json.dumps(plan))
            flags += ["-auto-backup", folder + "/archive.json"]
        if "extension" in self.has:
            subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", folder + "/idle.so"], input=EXTENSION.encode(), check=True)
            flags += ["-extensions-path", folder + "/idle.so"]
        first = Node(server, "serve", folder + "/n-1", flags)
        self.nodes.append(first)
        first.start()
        first.client().execute(["CREATE TABLE item (id INTEGER PRIMARY KEY, version, body)", "CREATE INDEX by_version ON item (version)",
                                "CREATE TABLE other (x)"])
        if "recovered" in self.has:
            first.terminate()
            subprocess.run([server, "recover", first.data], check=True, capture_output=True)
            first.start()
        flags += ["-join", first.raft] + (["-raft-non-voter"] if "replica" in self.has else [])
        for number in range(2, self.size + ("replica" in self.has) + 1):
            self.nodes.append(Node(server, "serve", f"{folder}/n-{number}", flags, name=f"n{number}"))
            self.nodes[-1].start()
        first.client().execute([["INSERT INTO item VALUES (?, 0, ?)", key, body(key, 0, self.scale)] for key in range(ROWS)], "?transaction")

    def run(self, server, folder, age_s):
        self.start(server, folder)
        first, victim = self.nodes[0], self.rng.choice(self.nodes[:2])
        for round_ in range(2):
            for _ in range(15):
                with contextlib.suppress(Failed):    # there may be an election
                    self.write(first)
            victim.client().call("POST", "/snapshot", "")
            if "verified" in self.has:
                first.client().call("POST", "/verify", "")
            if round_ == 0:
                if self.rng.random() < 0.75 or "repaired" in self.has:
                    victim.terminate()    # moves the pages into db.sqlite
                    if "repaired" in self.has:
                        self.quarantine(victim)
                    victim.start()
                earlier = {}
                for path in files_of(Path(victim.data), "**/*"):
                    with contextlib.suppress(FileNotFoundError):
                        earlier[path] = path.read_bytes()
        done = threading.Event()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            traffic = pool.submit(self.traffic, done)
            try:
                time.sleep(age_s + self.rng.uniform(0.1, 0.5))
                self.strike(victim, earlier)
                time.sleep(0.5)
            finally:
                done.set()
            traffic.result()
        if (self.settle(is_first=True) or self.size == 1) and self.state == "running":
            victim.kill()    # caches hide damage, and most files are read only at a start
            victim.launch()
            self.settle(is_first=False)


def run_case(options, seed):
    case = Case(seed)
    with tempfile.TemporaryDirectory(prefix="damage-", dir=options.folder, ignore_cleanup_errors=True) as folder:
        try:
            case.run(options.server, folder, options.age)
        except (*ERRORS, ValueError, subprocess.SubprocessError) as error:
            case.failures["not finished"] = repr(error)[:400]
        for node in case.nodes:
            node.kill()
        if case.failures and options.keep:
            shutil.copytree(folder, Path(options.keep, str(seed)), dirs_exist_ok=True)
    print(f"FAILED {case.name}: {case.failures}" if case.failures else f"ok {case.name}", flush=True)
    return case


def main():
    parser = arguments(__doc__)
    parser.add_argument("--seeds", default="0..20", type=lambda text: range(*map(int, text.split(".."))))
    parser.add_argument("--jobs", type=int, default=3)
    parser.add_argument("--age", type=float, default=0, help="further seconds of traffic before the damage")
    parser.add_argument("--folder", help="where the nodes keep their data; a tmpfs is fastest")
    parser.add_argument("--keep", help="where to keep the files and logs of failed cases")
    options = parser.parse_args()
    with concurrent.futures.ThreadPoolExecutor(options.jobs) as pool:
        cases = list(pool.map(lambda seed: run_case(options, seed), options.seeds))
    failed = [seed for seed, case in zip(options.seeds, cases) if case.failures]
    for title, names in (("damaged", [case.file for case in cases if case.file]), ("afterwards", [case.outcome for case in cases])):
        print(f"{title}:", ", ".join(f"{name} {count}" for name, count in collections.Counter(names).most_common()))
    print(f"{len(options.seeds) - len(failed)} passed, {len(failed)} failed", *failed)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
