#!/usr/bin/env python3
"""A seeded campaign that damages one file of a data directory in each case, while a client writes and reads.

    damage.py --server target/release/ferrolite --seeds 0..1000 [--jobs 3] [--keep FOLDER]

No client may read a wrong value, no acknowledged write may be lost, a cluster must heal by itself, and no sound node may report
damage. A damaged single node may fail requests or refuse to start. A node that exits is started again, as by a service manager.
The seed fixes the choices of a case, but not the timing. The range excludes its end.
"""
import argparse
import concurrent.futures
import contextlib
import hashlib
import http.client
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

sys.path[:0] = [str(Path(__file__).resolve().parents[1] / name) for name in ("support", "bench")]
from nodes import Cluster
from pynode import Failed, Node

ROWS, BLOCK, HEAL_LIMIT_S, RESTARTS = 300, 4096, 30, 3
FLAGS = ["-busy-poll", "0"]
ERRORS = (Failed, OSError, http.client.HTTPException)
FILES = ["db.sqlite"] * 3 + ["db.sqlite-wal", "raft-wal/*", "[!d]*"] * 2 + ["db.sqlite-sums", "db.sqlite-shm", None]
READS = ["SELECT id, version, body FROM item NOT INDEXED", "SELECT id, version, NULL FROM item INDEXED BY by_version ORDER BY version"]


def body(key, version):
    """Every tenth row needs an overflow page."""
    return hashlib.sha256(b"%d %d" % (key, version)).hexdigest() * (4 if key % 10 else 80)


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
        self.name = f"seed {seed}: {self.size} node(s), {self.state}"
        self.sent, self.acknowledged, self.version = {(key, 0) for key in range(ROWS)}, [0] * ROWS, 0
        self.nodes, self.damaged, self.restarts, self.failures = [], None, 0, {}

    def write(self, node):
        """Versions only grow, so a write that arrives late undoes no other. Half of the rows are never updated."""
        self.version += 1
        key, version = self.keys.randrange(ROWS // 2), self.version
        self.sent.add((key, version))
        node.client(5).execute([["UPDATE item SET version = ?1, body = ?2 WHERE id = ?3 AND version < ?1", version, body(key, version), key]])
        self.acknowledged[key] = version

    def read(self, node, level):
        for sql in READS:
            rows, where = node.client(5).query(sql, level=level), f"{Path(node.data).name}, level {level}"
            if len(rows) != ROWS or {row[0] for row in rows} != set(range(ROWS)):
                self.failures.setdefault("wrong rows", f"{where}: {len(rows)} rows")
            for key, version, text in rows:
                if (key, version) not in self.sent or text != (body(key, version) if "body" in sql else None):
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

    def strike(self, victim, earlier):
        if self.state != "running":
            victim.kill() if self.state == "killed" else victim.terminate()
        files = sorted(p for p in Path(victim.data).glob(self.pattern) if p.is_file() and p.stat().st_size) if self.pattern else []
        path = self.rng.choice(files) if files else None
        at = damage(path, self.kind, earlier.get(path, b""), self.rng) if path else None
        self.damaged = None if at is None else victim
        self.name += f", {self.kind} {path.relative_to(Path(victim.data).parent)} at {at}" if self.damaged else ", no damage"
        if self.state != "running":
            victim.launch()

    def probe(self):
        """Raises an error unless every node serves, and all replicas are equal."""
        for node in self.nodes:
            if node.proc.poll() is not None and node is self.damaged and self.restarts < RESTARTS:
                self.restarts += 1
                node.launch()
        for node in self.nodes:
            node.wait_until_ready(3)
            self.read(node, "linearizable")
            self.read(node, "none")
            self.write(node)
        answer = self.nodes[0].client(10).call("POST", "/verify", "")
        if answer[0] != 200 or not json.loads(answer[1])["equal"] or json.loads(answer[1])["missing"]:
            raise Failed(f"/verify: {answer}")
        for node in self.nodes:
            alarms = node.client(5).call("GET", "/status?key=alarms")[1].decode()
            if node is not self.damaged and re.search('"(damaged|quarantine|repaired)"', alarms):
                self.failures.setdefault("false verdict", alarms)
            if re.search('"(damaged|quarantine)"', alarms):
                raise Failed(alarms)

    def settle(self):
        """Returns whether all nodes serve again."""
        may_refuse = self.size == 1 and self.damaged
        deadline = time.monotonic() + (1 if may_refuse else HEAL_LIMIT_S)
        while True:
            try:
                self.probe()
                return True
            except ERRORS as error:
                if "no such" in str(error):
                    self.failures.setdefault("lost schema", str(error))
                gone = self.restarts == RESTARTS and self.damaged.proc.poll() is not None
                if gone or time.monotonic() > deadline:
                    lines = str(error).splitlines() or [repr(error)]
                    if may_refuse:
                        self.name += f" (refuses: {lines[-1][:300]})"
                    else:
                        self.failures["not healed"] = lines[0][:300] + "".join(lines[1:][-1:])[:400]
                    return False
                time.sleep(0.3)

    def run(self, server, folder, age_s):
        self.nodes = Cluster(server, folder, "n", FLAGS).nodes if self.size == 3 else [Node(server, "serve", folder + "/n-1", FLAGS)]
        first, victim = self.nodes[0], self.rng.choice(self.nodes[:2])
        if self.size == 1:
            first.start()
        first.client().execute(["CREATE TABLE item (id INTEGER PRIMARY KEY, version, body)", "CREATE INDEX by_version ON item (version)",
                                *(["INSERT INTO item VALUES (?, 0, ?)", key, body(key, 0)] for key in range(ROWS))], "?transaction")
        for round_ in range(2):
            for _ in range(15):
                self.write(first)
            victim.client().call("POST", "/snapshot", "")    # moves the pages into db.sqlite
            if round_ == 0:
                earlier = {p: p.read_bytes() for p in Path(victim.data).rglob("*") if p.is_file()}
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
        if (self.settle() or self.size == 1) and self.state == "running":
            victim.kill()    # caches hide damage, and most files are read only at a start
            victim.launch()
            self.settle()


def run_case(options, seed):
    case = Case(seed)
    with tempfile.TemporaryDirectory(prefix="damage-", ignore_cleanup_errors=True) as folder:
        try:
            case.run(options.server, folder, options.age)
        except (*ERRORS, ValueError, subprocess.TimeoutExpired) as error:
            case.failures["not finished"] = repr(error)[:400]
        for node in case.nodes:
            node.kill()
        if case.failures and options.keep:
            shutil.copytree(folder, Path(options.keep, str(seed)), dirs_exist_ok=True)
    print(f"FAILED {case.name}: {case.failures}" if case.failures else f"ok {case.name}", flush=True)
    return case.failures


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--server", required=True)
    parser.add_argument("--seeds", default="0..20", type=lambda text: range(*map(int, text.split(".."))))
    parser.add_argument("--jobs", type=int, default=3)
    parser.add_argument("--age", type=float, default=0, help="further seconds of traffic before the damage")
    parser.add_argument("--keep", help="where to keep the files and logs of failed cases")
    options = parser.parse_args()
    with concurrent.futures.ThreadPoolExecutor(options.jobs) as pool:
        results = pool.map(lambda seed: run_case(options, seed), options.seeds)
        failed = [seed for seed, failures in zip(options.seeds, results) if failures]
    print(f"{len(options.seeds) - len(failed)} passed, {len(failed)} failed", *failed)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
