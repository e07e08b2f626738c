#!/usr/bin/env python3
"""The instructions that the profile `dist` runs for a request of each of five kinds, compared with those in instructions.json.

    instructions.py --server target/dist/ferrolite [--record] [--profiles DIR] [--auth]

Needs valgrind. Unlike a time, the count does not depend on what else the machine does. It covers all threads, but not the kernel. One node
runs under callgrind, with one client and without polling. After a warm-up, the counters are zeroed before a series of requests and dumped after it. The
mean counts, so work that is done once in many requests is included.

The exit status is 1 if a count is more than 5 % above the recorded one. If that is intended, or comes from another compiler or C library,
--record rewrites the counts of this architecture. --profiles keeps the dumps, for callgrind_annotate. With --auth the client logs in as a user
without roles; those counts are recorded separately.
"""
import contextlib
import json
import os
import platform
import re
import tempfile
from collections.abc import Callable

import rig
from pynode import login, users
from rig import Failed, Node

RECORDED = os.path.join(os.path.dirname(os.path.abspath(__file__)), "instructions.json")
TOLERANCE = 0.05
WARM_UP, REQUESTS = 200, 3000
# The rows of the large UPDATE, of 200 bytes each, and how often it runs.
LARGE_ROWS, LARGE_REQUESTS = 20_000, 5
USERS = [{"username": "app", "password": "secret", "perms": ["all"]}, {"username": "*", "perms": ["ready", "status"]}]


def measure(server: str, folder: str, profiles: str | None, has_auth: bool) -> dict[str, int]:
    """Returns the instructions for one request of each kind."""
    flags = ["-busy-poll=0", *(users(os.path.join(folder, "users.json"), USERS) if has_auth else [])]
    node, pipes, dumps = Node(server, "serve", os.path.join(folder, "data"), flags), f"--vgdb-prefix={folder}/vgdb", 0
    node.wrapper = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={folder}/dump", pipes]

    def series(name: str, request: Callable[[int], None], count: int = REQUESTS) -> int:
        nonlocal dumps
        rig.output("vgdb", pipes, f"--pid={node.proc.pid}", "zero")
        for number in range(count):
            request(number)
        rig.output("vgdb", pipes, f"--pid={node.proc.pid}", "dump")
        dumps += 1
        with open(os.path.join(folder, f"dump.{dumps}")) as file:
            dump = file.read()
        if profiles:
            with open(os.path.join(profiles, f"callgrind.out.{name}"), "w") as file:
                # Calls that began before the series have a count of 0, which callgrind_annotate misreads.
                file.write(dump.replace("\ncalls=0 ", "\ncalls=1 "))
        if not (total := re.search(r"^totals: ([1-9]\d*)", dump, re.MULTILINE)):
            raise Failed(f"callgrind counted nothing\n{node.tail()}")
        return int(total[1]) // count

    with node, contextlib.closing(node.client(headers=login("app") if has_auth else None)) as client:
        def write(_: int) -> None:
            client.execute([rig.INSERT])

        def read(number: int) -> None:
            if (rows := client.query("SELECT name FROM t WHERE id = ?", number + 1)) != [[rig.INSERT[1]]]:
                raise Failed(f"row {number + 1} is {rows}")

        def transaction(number: int) -> None:
            baton, row = None, f"WHERE id = {number % 10 + 1}"
            for sql in ("BEGIN IMMEDIATE", f"SELECT name FROM t {row}", f"UPDATE t SET name = name {row}", "COMMIT"):
                request = {"baton": baton, "requests": [{"type": "execute", "stmt": {"sql": sql}}]}
                answer = client.ask("/v2/pipeline", request)
                if answer["results"][0]["type"] != "ok":
                    raise Failed(f"{sql}: {answer}")
                baton = answer["baton"]

        def insert_text(number: int) -> None:
            client.execute([["INSERT INTO texts VALUES(?)", f"order {number} was sent to customer {number % 97} today"]])

        def update_all(_: int) -> None:
            client.execute(["UPDATE orders SET amount = amount + 1"])

        client.execute([rig.TABLE])
        counts = {}
        for name, request in {"write": write, "read": read, "transaction": transaction}.items():
            for number in range(WARM_UP):
                request(number)
            counts[name] = series(name, request)
        if (rows := client.query("SELECT count(*) FROM t")) != [[WARM_UP + REQUESTS]]:
            raise Failed(f"{WARM_UP + REQUESTS} rows were acknowledged, and the table has {rows}")
        numbers = f"WITH s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT {LARGE_ROWS})"
        client.execute(["CREATE VIRTUAL TABLE texts USING fts5(body)",
                        "CREATE TABLE orders (id INTEGER PRIMARY KEY, amount INTEGER, note TEXT)",
                        f"{numbers} INSERT INTO orders SELECT n, 1000, printf('%190d', n) FROM s"])
        for number in range(WARM_UP):
            insert_text(number)
        counts["insert into FTS5"] = series("fts5", insert_text, REQUESTS // 3)
        update_all(0)
        counts["large UPDATE"] = series("update", update_all, LARGE_REQUESTS)
    return counts


def main() -> None:
    parser = rig.arguments(__doc__)
    parser.add_argument("--record", action="store_true")
    parser.add_argument("--profiles", metavar="DIR")
    parser.add_argument("--auth", action="store_true")
    options = parser.parse_args()
    for name in ("valgrind", "vgdb"):
        rig.need(name, "valgrind")
    with open(RECORDED) as file:
        recorded, machine = json.load(file), platform.machine() + (" with -auth" if options.auth else "")
    if machine not in recorded and not options.record:
        raise Failed(f"{RECORDED} has no counts for {machine}: run with --record")
    if options.profiles:
        os.makedirs(options.profiles, exist_ok=True)
    with tempfile.TemporaryDirectory() as folder:
        counts = measure(options.server, folder, options.profiles, options.auth)
    before = counts | recorded.get(machine, {})
    rig.table([f"instructions, {machine}", "now", "recorded", "change"], [
        [f"one {name}", f"{count:,}", f"{before[name]:,}", f"{count / before[name] - 1:+.1%}"]
        for name, count in counts.items()])
    if options.record:
        with open(RECORDED, "w") as file:
            print(json.dumps(recorded | {machine: counts}, indent=2), file=file)
    elif higher := [name for name, count in counts.items() if count > before[name] * (1 + TOLERANCE)]:
        raise Failed(f"more than {TOLERANCE:.0%} above the recorded count: {', '.join(higher)}. Find the cause with --profiles, or accept it with --record")
    elif any(count < before[name] * (1 - TOLERANCE) for name, count in counts.items()):
        print("\nA count has fallen: keep the gain with --record.")


if __name__ == "__main__":
    rig.run(main)
