#!/usr/bin/env python3
"""Tries the newest SQLite of the registry: lists our patches that do not fit it, and the results that it changes.

The exit status is 1 if it is newer than the one in Cargo.lock.
"""
import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "support"))
from driver import CHANCE, ROWS_MAX, START, Driver, add_arguments, is_foreign
from pyscript import ROOT, output

import sqlite

# Programs differ in every version. Query plans are compared.
EXPLAIN = re.compile(START + rb"explain\s+(?!\s*query)")


def fetch(requirement, folder):
    """Returns the amalgamation of the newest libsqlite3-sys that meets the requirement."""
    manifest = Path(folder, "Cargo.toml")
    manifest.write_text(f'[workspace]\n[package]\nname = "fetch"\nedition = "2021"\n[lib]\npath = "lib.rs"\n'
                        f'[dependencies]\nlibsqlite3-sys = {{ version = "{requirement}", default-features = false }}\n')
    packages = json.loads(output("cargo", "metadata", "--format-version=1", f"--manifest-path={manifest}"))["packages"]
    [path] = (package["manifest_path"] for package in packages if package["name"] == "libsqlite3-sys")
    return Path(path).with_name("sqlite3") / "sqlite3.c"


def misfits(source):
    """Applies the patches in the order of build.rs, and like it without fuzz. Returns the lines of the hunks that do not fit, by patch."""
    text, found = source.read_text(), {}
    patches = ROOT / "src/sqlite/patches"
    for path in [*sorted(patches.glob("*/*.patch")), *sorted(patches.glob("*.patch"))]:
        for line, body in re.findall(r"(?m)^@@ -\S+ \+(\d+).*\n((?:[-+ ].*\n|\n)*)", path.read_text()):
            lines = [it or " " for it in body.split("\n")[:-1]]
            before, after = ("\n" + "".join(it[1:] + "\n" for it in lines if it[0] != sign) for sign in "+-")
            places, at = [], -1
            while (at := text.find(before, at + 1)) >= 0:
                places.append(at)
            if not places:
                found.setdefault(path.relative_to(patches), []).append(line)
                continue
            at = places[0] if len(places) == 1 else min((abs(text.count("\n", 0, it) + 2 - int(line)), it) for it in places)[1]
            text = text[:at] + after + text[at + len(before):]
    return found


def step(database, sql, parameters):
    """Runs the first statement. Returns its length, its columns, and its rows or its error."""
    used = len(sql)
    try:
        statement, used = database.prepare(sql)
        if statement is None:
            return used, [], []
        statement.bind([parameters.get(name) for name in statement.parameters])
        return used, statement.columns, statement.run(ROWS_MAX)
    except sqlite.SqliteError as error:
        return used, [], error


class Versions(Driver):
    """Two stock versions of SQLite, which run the same statements."""

    def __init__(self, args, folder, report, libraries):
        super().__init__(args, folder, report)
        self.libraries, self.databases, self.has_chance = libraries, [], False

    def reset(self):
        for database in self.databases:
            database.close()
        self.databases, self.has_chance = [sqlite.Database(library) for library in self.libraries], False

    def run_file(self, path):
        if path.suffix != ".sql":
            super().run_file(path)
            return
        self.file, self.test = path.name, ""
        self.reset()
        for line in path.read_bytes().splitlines():
            self.compare(line, {})

    def run(self, sql, parameters):
        columns, values = [], []
        while sql.strip():
            if is_foreign(sql):
                sql = sql.partition(b";")[2]
                continue
            used, names, rows = self.compare(sql, parameters)
            if isinstance(rows, sqlite.SqliteError):
                raise rows
            sql, columns = sql[used:], names or columns
            values += [value for row in rows for value in row]
        return columns, values

    def compare(self, sql, parameters):
        self.count += 1
        pinned, other = (step(database, sql, parameters) for database in self.databases)
        text = sql[:pinned[0]]
        self.has_chance |= bool(CHANCE.search(text))
        if repr(pinned[1:]) != repr(other[1:]) and not self.has_chance and not EXPLAIN.match(text):
            self.note("changed", " ".join(text.decode("utf-8", "replace").split()), other[1:], pinned[1:])
        return pinned


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--version", default="*", help="another requirement for libsqlite3-sys, such as =0.40.0")
    parser.add_argument("--if-fitting", metavar="COMMAND", help="runs with FERROLITE_SQLITE_DIR if the source differs and all patches fit")
    add_arguments(parser)
    args = parser.parse_args()
    os.makedirs(args.work, exist_ok=True)
    with tempfile.TemporaryDirectory() as folder, Path(args.work, "changes.jsonl").open("w") as report:
        other, pinned = fetch(args.version, folder), sqlite.pinned_source()
        ours, theirs = sqlite.version(pinned), sqlite.version(other)
        patches, changes = misfits(other), []
        if ours != theirs:
            driver = Versions(args, folder, report, [sqlite.build(args.work, source) for source in (pinned, other)])
            driver.run_files()
            changes = driver.unexpected
    for line in changes:
        print(f"changed: {line['file']} {line['test']}: {line['sql']:.300}\n  {ours}: {line['sqlite']:.300}\n  {theirs}: {line['node']:.300}")
    for name, lines in patches.items():
        print(f"does not fit: {name}, at {', '.join(lines)}")
    print(f"We have SQLite {ours}. With {theirs}, {len(patches)} patches do not fit, and {len(changes)} results change.", flush=True)
    if args.if_fitting and ours != theirs and not patches:
        status = subprocess.run(args.if_fitting, shell=True, check=False, env=os.environ | {"FERROLITE_SQLITE_DIR": str(other.parent)}).returncode
        print(f"With {theirs} and our patches, this has {'failed' if status else 'passed'}: {args.if_fitting}")
    if [*map(int, theirs.split("."))] > [*map(int, ours.split("."))]:
        sys.exit(f"A release must have the newest SQLite, which is {theirs}.")


if __name__ == "__main__":
    main()
