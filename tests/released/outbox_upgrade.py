#!/usr/bin/env python3
"""Checks that the writes of an outbox wait while its cluster runs release 0.5.0, and arrive after a rolling upgrade.

    outbox_upgrade.py --old BIN --server target/release/ferrolite

The device follows through a relay that stays at 0.5.0, and must still be listed.
"""
import os
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))
from pycluster import STEADY, Cluster, joining
from pynode import ERRORS, Node
from pyscript import arguments, expect, folder_in_memory, program, run, wait

READ = "SELECT value FROM readings ORDER BY rowid"


def upgrade(members: list[Node], van: Node) -> None:
    hub = members[0]
    wait("the old cluster lists the device", lambda: '"van"' in hub.call("GET", "/edges")[1].decode())
    for value, member in enumerate(members):
        response = van.call("POST", "/db/outbox", [["INSERT INTO readings VALUES(?)", value]])
        expect(response[0] == 202, f"the write was refused: {response}")
        # After a restart, the error is that of an attempt with all writes so far.
        van.stop()
        van.start()
        wait("the device says why it waits", lambda: "level 7" in (van.ask("/status?key=outbox")["error"] or ""))
        expect(van.ask("/db/outbox")["waiting"] == value + 1 and not hub.query(READ), "a write has not waited")
        member.stop()
        member.server = van.server
        member.start()
    wait("the outbox is empty", lambda: not van.ask("/db/outbox")["writes"])
    rows = wait("the cluster responds", lambda: hub.query(READ), despite=ERRORS)
    expect(rows == [[0], [1], [2]], f"the cluster has {rows}")


def main() -> None:
    parser = arguments(__doc__)
    parser.add_argument("--old", required=True, type=program, metavar="BIN")
    options = parser.parse_args()
    with folder_in_memory() as folder:
        members = [Node(options.old, "serve", os.path.join(folder, name), STEADY, name=name) for name in ("n1", "n2", "n3")]
        relay = Node(options.old, "serve", os.path.join(folder, "relay"), name="relay")
        relay.source = members[0].url
        flags = ["-outbox", "1MiB", "-outbox-to", ",".join(member.url for member in members)]
        van = Node(options.server, "serve", os.path.join(folder, "van"), flags, name="van")
        van.source = relay.url
        with Cluster(joining(members)):
            members[0].execute(["CREATE TABLE readings(value)"])
            with relay, van:
                wait("the device has the table", lambda: van.query("SELECT count(*) FROM readings", level="none"), despite=ERRORS)
                upgrade(members, van)
    print("the writes have waited, and have arrived once and in order")


if __name__ == "__main__":
    run(main)
