#!/usr/bin/env python3
"""The memory of an idle HTTP connection, WebSocket and read transaction.

    idle.py --server target/release/ferrolite [--idle 200]
"""
import json
import os
import socket
import tempfile
import time

import rig
from rig import Failed, Node


def execute(sql, *integers):
    return {"type": "execute", "stmt": {"sql": sql, "args": [{"type": "integer", "value": str(value)} for value in integers]}}


def checked(status, body):
    if status != 200 or b'error"' in body:
        raise Failed(f"status {status}: {body!r}")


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
        node.execute(["CREATE TABLE t (a)"])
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
    parser.add_argument("--idle", type=rig.positive, default=200)
    with tempfile.TemporaryDirectory() as folder:
        idle_memory(folder, parser.parse_args())


if __name__ == "__main__":
    rig.run(main)
