#!/usr/bin/env python3
"""What continuous backups cost a cluster of three nodes under a steady load, and how long a restore takes.

    backups.py --server target/release/ferrolite [--size 1000] [--rounds 2] [--seconds 60] [--rate 100]
    backups.py --server target/release/ferrolite --encryption [--size 1000] [--rounds 2] [--keygen age-keygen]

The same cluster works without backups, with the log only, and while one copy of the database follows the other. The three take
turns, so that changes in the speed of the machine become visible as a spread. Times are those of single writes at a fixed rate:
a write that should have begun while another one was under way counts from then on.

With --encryption, one idle node makes plain and encrypted backups of each kind in turns. The script prints the time and the peak
memory (without code and other files) of each, and the ratios of their medians.
"""
import json
import os
import shlex
import shutil
import statistics
import subprocess
import tempfile
import threading
import time

import rig
from pycluster import Cluster, joining, numbered
from pynode import Node
from pyscript import Failed, expect, wait

CONNECTIONS = 8
LAG_S = 10
WAIT_MAX_S = 1800
# Half of it can be compressed, like usual data.
FILL = """INSERT INTO fill(x) WITH n(i) AS (VALUES(1) UNION ALL SELECT i + 1 FROM n WHERE i < 5000)
          SELECT hex(randomblob(1000)) FROM n"""
MODES = {"without": None, "log": "1000h", "copies": "1s"}
# The settings of each kind of backup, and the counter that says that one is complete.
KINDS = {
    "periodic": ({"interval": "1000h"}, "uploader", "num_uploads_ok"),
    "periodic, no_compress": ({"interval": "1000h", "no_compress": True}, "uploader", "num_uploads_ok"),
    "base backup": ({"continuous": True, "verify": False}, "archive", "num_bases"),
}


class Archived(Cluster):
    def __init__(self, server, folder):
        super().__init__(joining(numbered(server, folder, 3)))
        self.folder, self.place = folder, os.path.join(folder, "place")
        self.plain = [node.flags for node in self.nodes]

    def start(self, interval):
        """`interval`: between two copies of the database. None: without backups."""
        flags, config = [], os.path.join(self.folder, "backup.json")
        if interval:
            with open(config, "w") as file:
                json.dump({"version": 1, "type": "file", "continuous": True, "lag": "%ds" % LAG_S, "base_interval": interval,
                           "sub": {"dir": self.place}}, file)
            flags = ["-auto-backup", config]
        for node, plain in zip(self.nodes, self.plain):
            node.flags = plain + flags
        super().start()

    def stop(self):
        # What a node has not applied yet would delay its next start.
        self.settle(WAIT_MAX_S)
        for node in self.nodes:
            node.terminate(60)

    def counters(self):
        return self.leader().ask("/debug/vars?key=archive")["archive"]


def peak_until(what, is_done, measure, pause_s):
    """Returns the seconds until `is_done()` is true, and the highest value of `measure()` meanwhile."""
    began, values = time.monotonic(), [0]

    def probe():
        values.append(measure())
        return is_done()

    wait(what, probe, WAIT_MAX_S, pause_s)
    return time.monotonic() - began, max(values)


def write(node, rate, seconds):
    """Writes at this rate. Returns the times of all writes in ms, sorted."""
    times, errors = [], []
    begin = time.monotonic() + 0.1

    def work(number):
        client = node.client()
        at = begin + number / rate
        while at < begin + seconds:
            time.sleep(max(0, at - time.monotonic()))
            try:
                client.execute(["INSERT INTO load(name, value) VALUES('somebody', %d)" % number])
            except (Failed, OSError) as error:
                errors.append(error)
                return
            times.append((time.monotonic() - at) * 1e3)
            at += CONNECTIONS / rate

    threads = [threading.Thread(target=work, args=(number,)) for number in range(CONNECTIONS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if errors:
        raise errors[0]
    return sorted(times)


def wait_for_copy(cluster):
    """Returns the seconds until the first copy of the database is at the place and verified, and the memory that the leader needs."""
    leader = cluster.leader()
    before = leader.memory()[0]
    return peak_until("a good copy", lambda: cluster.counters()["num_verifies_ok"] > 0, lambda: leader.memory()[0] - before, 0.2)


def one_backup(server, folder, kind, encrypt):
    """Returns the seconds of one backup to an empty destination, and the peak memory of the node."""
    settings, group, counter = KINDS[kind]
    config, place = os.path.join(folder, "backup.json"), os.path.join(folder, "place")
    with open(config, "w") as file:
        json.dump({**settings, **encrypt, "type": "file", "sub": {"dir": place, "name": "db"}}, file)
    with Node(server, "serve", os.path.join(folder, "n1"), ["-auto-backup", config]) as node:
        client = node.client()
        seconds, most = peak_until("a backup", lambda: client.ask("/debug/vars?key=" + group)[group][counter] > 0, node.data_bytes, 0.02)
        node.terminate(60)
    shutil.rmtree(place)
    os.mkdir(place)
    return seconds, most


def compare_encryption(server, folder, options):
    keys = subprocess.run(shlex.split(options.keygen), check=True, capture_output=True, text=True).stdout
    recipient = next(word for word in keys.split() if word.startswith("age1"))
    modes = {"plain": {}, "encrypted": {"encrypt": {"recipients": [recipient]}}}
    with Node(server, "serve", os.path.join(folder, "n1")) as node:
        client = node.client()
        client.execute(["CREATE TABLE fill(x)"])
        for _ in range(options.size // 10):
            client.execute([FILL])
        node.terminate(60)
    for kind in KINDS:
        runs: dict[str, list[tuple[float, int]]] = {mode: [] for mode in modes}
        for number in range(options.rounds):
            # Neither always runs first.
            for mode in sorted(modes, reverse=number % 2 == 0):
                seconds, memory = one_backup(server, folder, kind, modes[mode])
                runs[mode].append((seconds, memory))
                print("round %d %-22s %-10s %6.2f s %6.1f MB" % (number + 1, kind, mode, seconds, memory / 1e6), flush=True)
        plain, encrypted = ([statistics.median(values) for values in zip(*runs[mode])] for mode in modes)
        print("%s, encrypted against plain: %.2f times the time, %.2f times the memory" % (
            kind, encrypted[0] / plain[0], encrypted[1] / plain[1]), flush=True)


def main():
    parser = rig.arguments(__doc__)
    parser.add_argument("--size", type=int, default=1000, help="of the database, in MB")
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--rate", type=int, default=100, help="writes a second")
    parser.add_argument("--dir", help="where to work")
    parser.add_argument("--encryption", action="store_true", help="compare encrypted backups with plain ones instead")
    parser.add_argument("--keygen", default="age-keygen", help="the command that makes the key for --encryption")
    options = parser.parse_args()
    server = options.server
    with tempfile.TemporaryDirectory(dir=options.dir) as folder:
        if options.encryption:
            compare_encryption(server, folder, options)
            return
        cluster = Archived(server, folder)
        cluster.start(None)
        client = cluster.leader().client()
        client.execute(["CREATE TABLE fill(x)", "CREATE TABLE load(id INTEGER PRIMARY KEY, name, value)"])
        for _ in range(options.size // 10):
            client.execute([FILL])
        cluster.stop()
        cluster.start("1000h")
        seconds, memory = wait_for_copy(cluster)
        print("a copy of %d MB: %.0f s, %.0f MB of memory" % (options.size, seconds, memory / 1e6), flush=True)
        cluster.stop()
        for number in range(options.rounds):
            for mode, interval in MODES.items():
                cluster.start(interval)
                time.sleep(2)   # the start has settled
                if mode == "log":
                    wait_for_copy(cluster)  # the writes without backups are a gap
                before = cluster.counters()
                times = write(cluster.leader(), options.rate, options.seconds)
                # Each stage of a copy must be in the times, up to the end of its trial.
                deadline = time.monotonic() + WAIT_MAX_S
                while mode == "copies" and cluster.counters()["num_verifies_ok"] <= before["num_verifies_ok"]:
                    expect(time.monotonic() < deadline, "there is no good copy")
                    times = sorted(times + write(cluster.leader(), options.rate, LAG_S))
                used = {name: value - before[name] for name, value in cluster.counters().items()}
                print("round %d %-8s p50 %6.2f ms  p99 %6.2f ms  copies %d" % (
                    number + 1, mode, times[len(times) // 2], times[len(times) * 99 // 100], used["num_bases"]), flush=True)
                if mode == "log":
                    hours = options.seconds / 3600
                    print("        an hour: %d requests, %.1f MB" % (
                        used["num_requests"] / hours, used["num_bytes_tx"] / hours / 1e6), flush=True)
                cluster.stop()
        began = time.monotonic()
        subprocess.run([server, "restore", cluster.place, os.path.join(folder, "restored")], check=True, stdout=subprocess.DEVNULL)
        restored = time.monotonic()
        shutil.copyfile(os.path.join(folder, "restored", "db.sqlite"), os.path.join(folder, "copied"))
        with open(os.path.join(folder, "copied")) as file:
            os.fsync(file.fileno())
        print("restore %.1f s, cp and sync %.1f s" % (restored - began, time.monotonic() - restored))


if __name__ == "__main__":
    main()
