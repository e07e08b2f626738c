#!/usr/bin/env python3
"""What Hrana costs beside the other API, transactions beside PostgreSQL, and the memory of idle connections.

    transactions.py --server target/release/ferrolite [--seconds 2] [--rounds 3] [--scale 16] [--idle 200] [--postgres BIN_DIR]
    transactions.py --server target/release/ferrolite --baseline OLD/ferrolite

Needs `wrk` and PostgreSQL 14 or newer (Debian: wrk postgresql). Both servers are single nodes with default settings on loopback, and sync
every commit to the same disk. The contenders take turns; figures are medians of the rounds. The load generators share the cores, so the
processor time that they use is printed too.
"""
import functools
import itertools
import json
import os
import re
import resource
import socket
import statistics
import subprocess
import tempfile
import time

import pgserver
import rig
from rig import Failed, Node, output, wrk

HERE = os.path.dirname(os.path.abspath(__file__))
CLIENTS = (1, 16)
SINGLE = {"/db/query": ["SELECT name FROM point WHERE id = ?", 7], "/db/execute": ["INSERT INTO point(name) VALUES(?)", 7]}
# The tables of `pgbench -i`, each with its rows for a scale of 1. PostgreSQL pads the filler of accounts, and leaves the others NULL.
TABLES = {
    "branches (bid INTEGER PRIMARY KEY, bbalance INT, filler TEXT)": (1, "0, NULL"),
    "tellers (tid INTEGER PRIMARY KEY, bid INT, tbalance INT, filler TEXT)": (10, "?1 + 1, 0, NULL"),
    "accounts (aid INTEGER PRIMARY KEY, bid INT, abalance INT, filler TEXT)": (100_000, "?1 + 1, 0, printf('%84s', '')"),
}


def execute(sql, *integers):
    return {"type": "execute", "stmt": {"sql": sql, "args": [{"type": "integer", "value": str(value)} for value in integers]}}


def checked(status, body):
    if status != 200 or b'error"' in body:
        raise Failed(f"status {status}: {body!r}")


def compare(title, loads, options):
    """Runs the loads in turn; each returns its rate. Prints each beside the first."""
    results = {name: [] for name in loads}
    for _ in range(options.rounds):
        for name, load in loads.items():
            before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
            rate = load()
            results[name].append((rate, (sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before) / options.seconds))
    first = next(iter(results.values()))
    for name, rounds in results.items():
        rate, cores = (statistics.median(column) for column in zip(*rounds))
        share = statistics.median(this[0] / other[0] for this, other in zip(rounds, first))
        print(f"{title:<22} {name:<24} {rate:7.0f}/s ({min(rounds)[0]:.0f}-{max(rounds)[0]:.0f}) {share:5.0%}, load generator {cores:.2f} cores", flush=True)


def single_statements(node, folder, options):
    def load(path, request, clients):
        # wrk repeats a constant request without running Lua, and so cannot read the responses.
        body, script = json.dumps(request), os.path.join(folder, "single.lua")
        with open(script, "w") as file:
            file.write(f'wrk.method, wrk.body, wrk.headers["Content-Type"] = "POST", [=[{body} ]=], "application/json"')
        text = wrk(node, path, script, 1, clients, options.seconds)
        checked(*node.client().call("POST", path, body))
        return float(re.search(r"Requests/sec: *([\d.]+)", text)[1])

    node.client().execute(["CREATE TABLE point (id INTEGER PRIMARY KEY, name)", "INSERT INTO point VALUES(7, 'seven')"])
    for path, statement in SINGLE.items():
        requests = {path: [statement], "/v2/pipeline": {"requests": [execute(*statement), {"type": "close"}]}}
        for clients in CLIENTS:
            loads = {item[0]: lambda item=item, clients=clients: load(*item, clients) for item in requests.items()}
            compare(f"{statement[0].split()[0]}, {clients} client(s)", loads, options)


def fill(node, options):
    client = node.client()
    client.execute(["CREATE TABLE history (tid INT, bid INT, aid INT, delta INT, mtime TEXT, filler TEXT)"])
    for table, (rows, values) in TABLES.items():
        client.execute([f"CREATE TABLE {table}"])
        for branch in range(options.scale):
            numbers = f"WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {rows})"
            client.execute([[f"{numbers} INSERT INTO {table.split()[0]} SELECT ?1 * {rows} + i, {values} FROM n", branch]])


def transactions_per_second(node, clients, mode, options):
    text = wrk(node, "/v2/pipeline", os.path.join(HERE, "transactions.lua"), clients, clients, options.seconds + 1,
               mode, options.scale, options.seconds)
    return int(re.search(r"committed: (\d+)", text)[1]) / options.seconds


def against_baseline(folder, options):
    """Interactive transactions on this program and on another one, on one node and on three."""
    for count in (1, 3):
        clusters = {}
        for name, program in {"baseline": options.baseline, "this program": options.server}.items():
            nodes = clusters[name] = []
            for number in range(count):
                join = ["-join", f"127.0.0.1:{nodes[0].raft_port}"] if nodes else []
                nodes.append(Node(program, "serve", os.path.join(folder, f"{name} {count} {number}"), [f"-node-id=n{number}", *join]))
                nodes[-1].start()
            fill(nodes[0], options)
        os.sync()
        for clients in CLIENTS:
            loads = {name: functools.partial(transactions_per_second, nodes[0], clients, "interactive", options)
                     for name, nodes in clusters.items()}
            compare(f"{count} node(s), {clients} client(s)", loads, options)
        for node in itertools.chain(*clusters.values()):
            node.kill()


def tpcb(node, pgbench, folder, options):
    fill(node, options)
    # The same transaction in one round trip.
    builtin = subprocess.run([pgbench[0], "--show-script=tpcb-like"], capture_output=True, text=True, check=True).stderr
    pipelined = os.path.join(folder, "pipelined.sql")
    with open(pipelined, "w") as file:
        file.write(builtin.replace("BEGIN;", "\\startpipeline\nBEGIN;").replace("END;", "END;\n\\endpipeline"))
    os.sync()

    def theirs(clients, *flags):
        text = output(*pgbench, "-n", "-c", str(clients), "-j", str(min(clients, 2)), "-T", str(options.seconds), *flags)
        return float(re.search(r"tps = ([\d.]+)", text)[1])

    def ours(clients, mode):
        return transactions_per_second(node, clients, mode, options)

    for clients in CLIENTS:
        compare(f"TPC-B, {clients} client(s)", {
            "PostgreSQL, interactive": lambda clients=clients: theirs(clients),
            "Ferrolite, interactive": lambda clients=clients: ours(clients, "interactive"),
            "PostgreSQL, pipelined": lambda clients=clients: theirs(clients, "-M", "prepared", "-s", str(options.scale), "-f", pipelined),
            "Ferrolite, one batch": lambda clients=clients: ours(clients, "batch"),
        }, options)
    columns = {"history": "delta", "branches": "bbalance", "tellers": "tbalance", "accounts": "abalance"}
    sums = {table: node.client().query(f"SELECT sum({column}) FROM {table}")[0][0] for table, column in columns.items()}
    if len(set(sums.values())) != 1:
        raise Failed(f"the balances disagree: {sums}")


def idle_http(node, *statements):
    client = node.client()
    checked(*client.call("POST", "/v2/pipeline", json.dumps({"requests": [execute(sql) for sql in statements]})))
    return client


def idle_websocket(node, sql):
    connection = socket.create_connection(("127.0.0.1", node.port), timeout=30)
    connection.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
                       b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: hrana2\r\n\r\n")
    received = connection.recv(4096)
    requests = [{"type": "request", "request_id": number, "request": {**request, "stream_id": 0}}
                for number, request in enumerate([{"type": "open_stream"}, execute(sql)])]
    for message in [{"type": "hello"}, *requests]:
        # A text frame with a length of two bytes and a mask of zeros.
        text = json.dumps(message).ljust(126).encode()
        connection.sendall(b"\x81\xfe" + len(text).to_bytes(2, "big") + bytes(4) + text)
    while b'"rows"' not in received:
        received += (data := connection.recv(4096))
        if not data or b"_error" in received:
            raise Failed(f"WebSocket: {received!r}")
    return connection


def idle_memory(folder, options):
    read = "SELECT count(*) FROM sqlite_schema"
    kinds = {"HTTP connection": lambda node: idle_http(node, read), "WebSocket": lambda node: idle_websocket(node, read),
             "open read transaction": lambda node: idle_http(node, "BEGIN", read)}
    for name, connect in kinds.items():
        # A new node, because an old one has free memory that new connections would use.
        node = Node(options.server, "serve", os.path.join(folder, name))
        node.start()
        node.client().execute(["CREATE TABLE t (a)"])
        connections = [connect(node) for _ in range(16)]
        before = node.data_bytes()
        connections += [connect(node) for _ in range(options.idle)]
        time.sleep(0.5)
        print(f"idle {name}: {(node.data_bytes() - before) / options.idle / 1e3:.1f} kB", flush=True)
        node.kill()
        for connection in connections:
            connection.close()


def main():
    parser = rig.arguments(__doc__)
    parser.add_argument("--seconds", type=int, default=2)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", type=int, default=16)
    parser.add_argument("--idle", type=int, default=200)
    parser.add_argument("--baseline", help="compare interactive transactions with this program, and measure nothing else")
    pgserver.add_argument(parser)
    options = parser.parse_args()
    rig.need("wrk", "wrk")
    if options.baseline:
        with tempfile.TemporaryDirectory() as folder:
            against_baseline(folder, options)
        return
    version = pgserver.version(options.postgres)
    with tempfile.TemporaryDirectory() as folder:
        idle_memory(folder, options)
        node = Node(options.server, "serve", os.path.join(folder, "ferrolite"))
        node.start()
        single_statements(node, folder, options)
        with pgserver.running(options.postgres, os.path.join(folder, "postgres")) as postgres:
            output(*postgres.pgbench, "-i", "-s", str(options.scale))
            print(f"{version}, scale {options.scale}")
            tpcb(node, postgres.pgbench, folder, options)
        node.kill()


if __name__ == "__main__":
    rig.run(main)
