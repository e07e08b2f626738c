"""A load balancer on loopback that sends each HTTP request, and each WebSocket, to the next node that accepts a connection."""
import contextlib
import itertools
import select
import socket
import socketserver
import threading


class Balancer(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, ports):
        super().__init__(("127.0.0.1", 0), Relay)
        self.ports, self.turns, self.port = ports, itertools.count(), self.server_address[1]
        # The turns whose HTTP request reaches a node, but whose response is lost.
        self.losses = range(0)
        # The port of a node that is starting. A real balancer learns that from `/readyz`.
        self.unready = None
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def connect(self, turn):
        first = turn % len(self.ports)
        for port in self.ports[first:] + self.ports[:first]:
            if port == self.unready:
                continue
            with contextlib.suppress(ConnectionError):
                return socket.create_connection(("127.0.0.1", port))
        raise ConnectionError("no node is running")


class Relay(socketserver.BaseRequestHandler):
    def handle(self):
        head = b""
        with contextlib.suppress(OSError):
            while b"\r\n\r\n" not in head:
                if not (data := self.request.recv(65536)):
                    return
                head += data
            head, body = head.split(b"\r\n\r\n", 1)
            lines = head.split(b"\r\n")
            # The node closes the connection after its response, so the next request is balanced again.
            if is_http := b"upgrade: websocket" not in head.lower():
                lines = [line for line in lines if not line.lower().startswith(b"connection:")] + [b"Connection: close"]
            turn = next(self.server.turns)
            with self.server.connect(turn) as node:
                node.sendall(b"\r\n".join(lines) + b"\r\n\r\n" + body)
                copy({self.request: node, node: None if is_http and turn in self.server.losses else self.request})


def copy(peers):
    """Copies bytes in both directions until both sides have closed. Closing earlier could reset the connection and lose a response.

    A side without a peer ends the copying with its first byte.
    """
    for side in peers:
        side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    while peers:
        for side in select.select(list(peers), [], [])[0]:
            if peers[side] is None:
                return
            if data := side.recv(65536):
                peers[side].sendall(data)
            else:
                peers.pop(side).shutdown(socket.SHUT_WR)
