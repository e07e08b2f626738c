#!/usr/bin/env python3
"""Time and peak memory of imports on one node, beside the `.import` of `sqlite3`.

imports.py target/release/ferrolite [ROUNDS]

The console runs in Chromium, with the packages of `tests/console/run.py`.
"""

import importlib.util
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

sys.path[:0] = [str(Path(__file__).parent.parent / name) for name in ("support", "console")]
from pynode import Node
from pypackages import install
from pyscript import ROOT
from run import PLAYWRIGHT

BROWSER = shutil.which("chromium")
ROWS = {".csv": 336_776, ".json": 500_000}
LIMIT_MS = 300_000


def write_files(folder: Path) -> list[Path]:
    dice = random.Random(1)
    wide, array = folder / "wide.csv", folder / "array.json"
    with wide.open("w") as file:
        print(*(f"c{at}" for at in range(19)), sep=",", file=file)
        for row in range(ROWS[".csv"]):
            numbers = dice.choices(range(-20, 2400), k=13)
            texts = ["UA", f"N{row % 4000}", "EWR", "IAH", "2013-01-01 05:00:00"]
            print(*numbers, row % 999 / 4, *texts, sep=",", file=file)
    with array.open("w") as file:
        for row in range(ROWS[".json"]):
            item = {"id": row, "name": f"person {row}", "zip": f"{row % 99999:05}"}
            item |= {"amount": row / 2, "day": "2024-03-02"}
            file.write(("," if row else "[") + json.dumps(item))
        file.write("]")
    return [wide, array]


def peak_mb(pid: int) -> float:
    """Zero for a process that has ended."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return sum(int(line.split()[1]) / 1000 for line in lines if line.startswith("VmHWM"))


class Run(NamedTuple):
    seconds: float
    cpu_seconds: float
    node_mb: float
    remark: str


def children_cpu_seconds() -> float:
    return sum(os.times()[2:4])


def with_command(command: list[str]) -> tuple[float, float, str]:
    """Seconds, processor seconds and a remark."""
    began, cpu, client_mb = time.monotonic(), children_cpu_seconds(), 0.0
    client = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
    while client.poll() is None:
        client_mb = max(client_mb, peak_mb(client.pid))
        time.sleep(0.01)
    if client.returncode != 0:
        sys.exit(client.communicate()[1].decode())
    return time.monotonic() - began, children_cpu_seconds() - cpu, f"client {client_mb:.0f} MB"


def with_console(url: str, file: Path) -> tuple[float, float, str]:
    """The time counts from the click on Import. The browser's processor time is left out."""
    from playwright.sync_api import expect, sync_playwright

    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=BROWSER).new_page()
        page.goto(f"{url}/console/")
        page.get_by_text("This database is empty").wait_for()
        began = time.monotonic()
        page.locator("input[type=file]").first.set_input_files(file)
        button = page.get_by_role("button", name="Import", exact=True)
        expect(button).to_be_enabled(timeout=LIMIT_MS)
        preview = time.monotonic() - began
        page.get_by_label("Name of the new table").fill("t")
        button.click()
        said = page.get_by_text("rows imported in").inner_text(timeout=LIMIT_MS)
        return float(said.split()[-2]), 0.0, f"after a preview of {preview:.1f} s"


def measure(server: str, way: str, file: Path) -> Run:
    with tempfile.TemporaryDirectory() as folder:
        if way == "sqlite3":
            command = ["sqlite3", f"{folder}/plain.db", f".import --csv {file} t"]
            seconds, cpu, remark = with_command(command)
            return Run(seconds, cpu, 0.0, remark)
        node = Node(server, "serve", f"{folder}/data")
        node.start()
        url = node.url
        commands = {
            "shell": [server, "shell", url, f".import {file} t"],
            "endpoint": ["curl", "-f", "-XPOST", "-T", str(file), f"{url}/db/import?table=t"],
        }
        seconds, cpu, remark = (
            with_console(url, file) if way == "console" else with_command(commands[way])
        )
        run = Run(seconds, cpu + node.cpu_seconds(), peak_mb(node.proc.pid), remark)
        stored = node.query("SELECT count(*) FROM t")
        assert stored == [[ROWS[file.suffix]]], stored
        node.kill()
        return run


def main(server: str, rounds: str = "2") -> None:
    if BROWSER and not importlib.util.find_spec("playwright"):
        python = install(ROOT / "target/imports", [PLAYWRIGHT["chromium"]])
        os.execv(python, [python, *sys.argv])
    if not BROWSER:
        print("LEFT OUT: the console, which needs chromium")
    with tempfile.TemporaryDirectory() as folder:
        for file in write_files(Path(folder)):
            print(f"{file.name}, {file.stat().st_size / 1e6:.0f} MB, the best of {rounds}")
            ways = ["sqlite3"] if file.suffix == ".csv" else []
            ways += ["shell", "endpoint"] + (["console"] if BROWSER else [])
            runs = [{way: measure(server, way, file) for way in ways} for _ in range(int(rounds))]
            best = {way: min(run[way] for run in runs) for way in ways}
            for way, (seconds, cpu, node_mb, remark) in best.items():
                ratio = f" ({seconds / best['sqlite3'].seconds:.1f} x)" if "sqlite3" in best else ""
                node = f"node {node_mb:.0f} MB, " if node_mb else ""
                print(f"  {way:9}{seconds:5.2f} s{ratio}, CPU {cpu:.2f} s, {node}{remark}")


if __name__ == "__main__":
    main(*sys.argv[1:])
