#!/usr/bin/env python3
"""Time and peak memory of imports on one node, beside the `.import` of `sqlite3`.

imports.py target/release/ferrolite [ROUNDS]
"""

import json
import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "support"))
from pynode import Node


def write_files(folder: Path) -> list[Path]:
    dice = random.Random(1)
    wide, array = folder / "wide.csv", folder / "array.json"
    with wide.open("w") as file:
        print(*(f"c{at}" for at in range(19)), sep=",", file=file)
        for row in range(336_776):
            numbers = dice.choices(range(-20, 2400), k=13)
            texts = ["UA", f"N{row % 4000}", "EWR", "IAH", "2013-01-01 05:00:00"]
            print(*numbers, row % 999 / 4, *texts, sep=",", file=file)
    with array.open("w") as file:
        for row in range(500_000):
            item = {"id": row, "name": f"person {row}", "zip": f"{row % 99999:05}"}
            item |= {"amount": row / 2, "day": "2024-03-02"}
            file.write(("," if row else "[") + json.dumps(item))
        file.write("]")
    return [wide, array]


def peak_mb(pid: int) -> float:
    """Zero for a process that has ended."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return sum(int(line.split()[1]) / 1000 for line in lines if line.startswith("VmHWM"))


def measure(server: str, way: str, file: Path) -> tuple[float, float, float]:
    """Seconds, and the megabytes of the client and the node."""
    with tempfile.TemporaryDirectory() as folder:
        node = Node(server, "serve", f"{folder}/data")
        node.start()
        url = f"http://127.0.0.1:{node.port}"
        command = {
            "sqlite3": ["sqlite3", f"{folder}/plain.db", f".import --csv {file} t"],
            "shell": [server, "shell", url, f".import {file} t"],
            "endpoint": ["curl", "-f", "-XPOST", "-T", str(file), f"{url}/db/import?table=t"],
        }[way]
        began, client_mb = time.monotonic(), 0.0
        client = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
        while client.poll() is None:
            client_mb = max(client_mb, peak_mb(client.pid))
            time.sleep(0.01)
        result = time.monotonic() - began, client_mb, peak_mb(node.proc.pid)
        node.kill()
        if client.returncode != 0:
            sys.exit(client.communicate()[1].decode())
        return result


def main(server: str, rounds: str = "3") -> None:
    with tempfile.TemporaryDirectory() as folder:
        for file in write_files(Path(folder)):
            print(f"{file.name}, {file.stat().st_size / 1e6:.0f} MB, the best of {rounds}")
            ways = ["shell", "endpoint"] + (["sqlite3"] if file.suffix == ".csv" else [])
            runs = [{way: measure(server, way, file) for way in ways} for _ in range(int(rounds))]
            for way in ways:
                seconds, client, node = min(run[way] for run in runs)
                print(f"  {way:9}{seconds:6.2f} s   client {client:3.0f} MB   node {node:3.0f} MB")


if __name__ == "__main__":
    main(*sys.argv[1:])
