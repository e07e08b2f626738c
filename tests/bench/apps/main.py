"""The load generator of postgres.py for Python applications. Its arguments and output are those of ../load/main.rs.

Each client is a process, as in an application server. Ferrolite's driver is the one of this checkout. It needs `pip install "psycopg[binary]" Django`.
"""
import functools
import importlib
import json
import multiprocessing
import random
import statistics
import sys
import time
from collections.abc import Callable
from multiprocessing.queues import SimpleQueue
from multiprocessing.synchronize import Barrier
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "packaging" / "python"))

# Runs one transaction or request. Returns what it adds to the sum that postgres.py checks, and how often it was repeated.
Work = Callable[[], tuple[int, int]]
# The mean of so many of the longest waits is reported.
LONGEST = 5
ARGUMENTS = dict(argument.split("=", 1) for argument in sys.argv[1:])
WARM_S, MEASURE_S, PAUSE_S = (int(ARGUMENTS.get(name, 0)) / 1e6 for name in ("warm_us", "measure_us", "pause_us"))


def client(connect: Callable[[int], Work], number: int, ready: Barrier, tallies: SimpleQueue) -> None:
    work = connect(number)
    ready.wait()
    start = time.monotonic() + WARM_S
    # Clients that begin together would stay in step.
    time.sleep(random.uniform(0, WARM_S / 10))
    latencies, counts = [], {"completed": 0, "retries": 0, "added": 0}
    while (began := time.monotonic()) < start + MEASURE_S:
        added, retries = work()
        counts["added"] += added
        if (now := time.monotonic()) > start:
            latencies.append((now - began) * 1e3)
            counts["completed"] += now <= start + MEASURE_S
            counts["retries"] += retries
    tallies.put((latencies, counts))
    # The connection stays open, so that it can be weighed.
    ready.wait()


def client_or_abort(connect: Callable[[int], Work], number: int, ready: Barrier, tallies: SimpleQueue) -> None:
    try:
        client(connect, number, ready, tallies)
    except BaseException:
        ready.abort()
        tallies.put(None)
        raise


def main() -> None:
    connect = functools.partial(importlib.import_module(ARGUMENTS["workload"]).client, ARGUMENTS["protocol"] == "postgres", int(ARGUMENTS["port"]), PAUSE_S)
    count, fork = int(ARGUMENTS["clients"]), multiprocessing.get_context("fork")
    ready, tallies = fork.Barrier(count + 1), fork.SimpleQueue()
    for number in range(count):
        fork.Process(target=client_or_abort, args=(connect, number, ready, tallies), daemon=True).start()
    ready.wait()
    for seconds in WARM_S, MEASURE_S:
        time.sleep(seconds)
        print(flush=True)
    latencies, counts = zip(*(tallies.get() or sys.exit("a client has failed") for _ in range(count)), strict=True)
    ordered = sorted(each for some in latencies for each in some)
    sums = {name: sum(each[name] for each in counts) for name in counts[0]}
    print(json.dumps([sums | {"p99_ms": ordered[len(ordered) * 99 // 100], "longest_ms": statistics.mean(ordered[-LONGEST:])}]), flush=True)
    sys.stdin.readline()


if __name__ == "__main__":
    main()
