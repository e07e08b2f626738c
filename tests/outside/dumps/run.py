#!/usr/bin/env python3
"""Fills a real PostgreSQL and a real MySQL or MariaDB with awkward values, imports their dumps, and compares every cell.

    run.py --server target/release/ferrolite --postgres BIN_DIR --mysql BIN_DIR [--seed N]

The servers run in a temporary directory and listen on loopback. Exit status 0 if all passed.
"""

import contextlib
import datetime
import gzip
import json
import os
import random
import sqlite3
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

sys.path[:0] = [str(Path(__file__).resolve().parents[2] / name) for name in ("support", "bench")]
import cells
import pgserver
from pynode import Node, free_port
from pyscript import arguments, wait
from pysettings import HTTPS, Settings

ROWS = 400
START_LIMIT_S = 300
# The children come first in every dump, and the triggers and routines hold INSERTs that are no rows.
POSTGRES_SCHEMA = """
CREATE TYPE mood AS ENUM ('sad', 'ok');
CREATE TABLE cells(id bigserial PRIMARY KEY, {columns});
CREATE TABLE a_child(id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, cell bigint NOT NULL REFERENCES cells ON DELETE CASCADE,
    name varchar(9) NOT NULL DEFAULT 'it''s' UNIQUE CHECK (name <> ''));
CREATE INDEX ON a_child(cell);
CREATE VIEW seen AS SELECT id FROM cells;
CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO a_child(cell) VALUES (1); RETURN NULL; END $$;
CREATE TRIGGER t AFTER UPDATE ON cells EXECUTE FUNCTION f();
CREATE PROCEDURE p() BEGIN ATOMIC INSERT INTO a_child(cell) VALUES (1); INSERT INTO a_child(cell) VALUES (2); END;
COMMENT ON TABLE cells IS 'one; two';
"""
MYSQL_SCHEMA = """
CREATE DATABASE shop CHARACTER SET utf8mb4; USE shop; SET time_zone = '+00:00';
CREATE TABLE cells(id bigint AUTO_INCREMENT PRIMARY KEY, {columns});
CREATE TABLE a_child(id int AUTO_INCREMENT PRIMARY KEY, cell bigint NOT NULL, name varchar(9) NOT NULL DEFAULT 'it''s' UNIQUE,
    FOREIGN KEY (cell) REFERENCES cells(id) ON DELETE CASCADE, CHECK (name <> ''));
CREATE VIEW seen AS SELECT id FROM cells;
DELIMITER //
CREATE TRIGGER t AFTER UPDATE ON cells FOR EACH ROW BEGIN SET @a = 1; INSERT INTO a_child(cell) VALUES (1); END//
CREATE PROCEDURE p() BEGIN SELECT 1; INSERT INTO a_child(cell) VALUES (2); END//
DELIMITER ;
"""
CHILDREN = "INSERT INTO a_child(cell, name) VALUES (1, 'a'), (2, 'b'), (2, 'c'); DELETE FROM a_child WHERE name = 'c';"
MIGRATION = [
    "CREATE TABLE cells(id INTEGER PRIMARY KEY AUTOINCREMENT, {columns})",
    "CREATE TABLE a_child(id INTEGER PRIMARY KEY AUTOINCREMENT, cell BIGINT REFERENCES cells ON DELETE CASCADE, name TEXT)",
]


def output(*command: str, given: str = "", **environment: str) -> bytes:
    done = subprocess.run(command, input=given.encode(), capture_output=True, env=os.environ | environment, check=False)
    assert done.returncode == 0, f"{command}: {done.stderr.decode(errors='replace')[-2000:]}"
    return done.stdout


class Judge:
    """The expected cells of one server, and a node that enforces foreign keys."""

    def __init__(self, program: str, node: Node, columns: list[cells.Column], quote: str, seed: int) -> None:
        self.program, self.node, self.columns = program, node, columns
        self.rows = cells.rows(columns, random.Random(seed), ROWS)
        self.names = [quote + column.name + quote for column in columns]

    def script(self, schema: str) -> str:
        columns = ", ".join(f"{name} {column.of_server}" for name, column in zip(self.names, self.columns, strict=True))
        values = ",\n".join("(" + ", ".join(sql for sql, _ in row) + ")" for row in self.rows)
        return schema.format(columns=columns) + f"INSERT INTO cells({', '.join(self.names)}) VALUES {values};" + CHILDREN

    def check(self, label: str, dump: bytes, is_migrated: bool = False, by_position: bool = False) -> None:
        client, file = self.node.client(), Path(self.node.data + ".dump")
        status, text = client.call("POST", "/db/load", dump)
        assert status == 400 and b"/db/import" in text, (label, text[:300])
        for way in ("endpoint", "shell"):
            if is_migrated:
                columns = ", ".join(f'"{column.name}" {column.of_migration}' for column in self.columns)
                client.execute([sql.format(columns=columns) for sql in MIGRATION])
            if way == "endpoint":
                if by_position:
                    status, text = client.call("POST", "/db/import", dump)
                    assert status == 400 and b"in another order" in text, (label, text[:2000])
                status, text = client.call("POST", "/db/import" + "?header=0" * by_position, dump)
                assert status == 200, (label, text[:2000])
                notes = [note["text"] for note in json.loads(text)["notes"]]
                wrong = [note for note in notes if "loses" in note or "parent" in note or "checked" in note]
                assert not wrong, (label, wrong[:3])
                assert is_migrated or all(any(it in note for note in notes) for it in ("view", "trigger")), notes
            else:
                file.write_bytes(dump)
                output(self.program, "shell", self.node.url, f".import {'--header 0 ' * by_position}{file}")
            file.write_bytes(client.call("GET", "/db/backup")[1])
            self.compare(f"{label}, {way}", file, is_migrated)
            if not is_migrated:
                # Defaults, ids that never repeat, and the action of the foreign key.
                client.execute(["INSERT INTO a_child(cell) VALUES (1)", "DELETE FROM cells WHERE id = 2"])
                assert client.query("SELECT id, name FROM a_child ORDER BY id") == [[1, "a"], [4, "it's"]], label
                assert b"CHECK constraint failed" in client.call("POST", "/db/execute", b'''["UPDATE a_child SET name = '' WHERE id = 1"]''')[1], label
            client.execute(["DROP TABLE a_child", "DROP TABLE cells"])
        print(f"ok {label}: {ROWS * len(self.columns)} cells, twice", flush=True)

    def compare(self, label: str, file: Path, is_migrated: bool) -> None:
        with contextlib.closing(sqlite3.connect(f"file:{file}?immutable=1", uri=True)) as database:
            found = database.execute("SELECT * FROM cells ORDER BY id").fetchall()
            assert database.execute("SELECT * FROM a_child ORDER BY id").fetchall() == [(1, 1, "a"), (2, 2, "b")], label
        for number, (row, expected) in enumerate(zip(found, self.rows, strict=True), 1):
            assert row[0] == number, label
            for column, cell, (_, dumped) in zip(self.columns, row[1:], expected, strict=True):
                right = dumped
                if is_migrated and column.name == "at" and isinstance(right, str):
                    right = datetime.datetime.fromisoformat(right).replace(tzinfo=None).isoformat(" ")
                # Servers print JSON in their own way, and a column of decimals stores 3.00 as 3.
                is_json = column.name == "doc" and isinstance(cell, str) and isinstance(right, str)
                is_equal = json.loads(cell) == json.loads(right) if is_json else cell == right
                assert is_equal and (column.name == "money" or type(cell) is type(right)), (label, number, column.name, cell, right)


def check_postgres(judge: Judge, programs: str, folder: str) -> None:
    with pgserver.running(programs, os.path.join(folder, "postgres")) as server:
        psql = [server.program("psql"), *server.address, "-Xq", "-v", "ON_ERROR_STOP=1"]
        output(*psql, "postgres", given="CREATE DATABASE shop ENCODING 'UTF8' TEMPLATE template0")
        output(*psql, "shop", given=judge.script(POSTGRES_SCHEMA))

        def dump(*flags: str, settings: str = "") -> bytes:
            return output(server.program("pg_dump"), *server.address, *flags, "shop", PGTZ="Europe/Amsterdam", PGOPTIONS=settings)

        for flags in ("", "-Z1 --clean --if-exists --create", "--inserts", "--rows-per-insert=7 --column-inserts --on-conflict-do-nothing",
                      "--quote-all-identifiers"):
            judge.check(f"pg_dump {flags}", dump(*flags.split()))
        judge.check("pg_dump with escaped bytea", dump(settings="-c bytea_output=escape"))
        judge.check("pg_dumpall", output(server.program("pg_dumpall"), *server.address, PGTZ="Asia/Kolkata"))
        for flags in ("", "--data-only", "--data-only --inserts --disable-triggers"):
            judge.check(f"pg_dump {flags} into tables that exist", dump(*flags.split()), is_migrated=True, by_position="--inserts" in flags)
        for flag in ("-Fc", "-Ft"):
            for path in ("/db/import", "/db/load"):
                status, text = judge.node.client().call("POST", path, dump(flag))
                assert status == 400 and b"pg_restore" in text, (flag, path, text[:300])


@contextlib.contextmanager
def running_mysql(programs: Path, folder: str) -> Iterator[list[str]]:
    """Gives the flags of its clients."""
    data, port = os.path.join(folder, "mysql"), free_port()
    own = ["--no-defaults", f"--datadir={data}", *(["--user=root"] if os.geteuid() == 0 else [])]
    if (programs / "mariadb-install-db").exists():
        output(str(programs / "mariadb-install-db"), *own, f"--basedir={programs.parent}", "--auth-root-authentication-method=normal")
        command = [str(programs.parent / "sbin" / "mariadbd"), *own, f"--basedir={programs.parent}"]
    else:
        output(str(programs / "mysqld"), *own, "--initialize-insecure")
        command = [str(programs / "mysqld"), *own, "--mysqlx=OFF"]
    address = ["--no-defaults", "-h127.0.0.1", f"-P{port}", "-uroot", "--default-character-set=utf8mb4"]
    with open(f"{data}.log", "wb") as log:
        server = subprocess.Popen([*command, "--bind-address=127.0.0.1", f"--port={port}", f"--socket={data}.sock"], stdout=log, stderr=log)

    def answers() -> bool:
        assert server.poll() is None, Path(f"{data}.log").read_text()
        return subprocess.run([programs / "mysql", *address, "-e", "SELECT 1"], capture_output=True, check=False).returncode == 0

    try:
        wait("MySQL answers", answers, START_LIMIT_S, pause_s=0.2)
        yield address
    finally:
        server.kill()
        server.wait()


def check_mysql(judge: Judge, programs: Path, folder: str) -> None:
    with running_mysql(programs, folder) as address:
        output(str(programs / "mysql"), *address, given=judge.script(MYSQL_SCHEMA))

        def dump(flags: str) -> bytes:
            return output(str(programs / "mysqldump"), *address, *flags.split(), "shop")

        for flags in ("", "--hex-blob --routines --databases", "--skip-extended-insert --complete-insert --insert-ignore", "--compact --replace"):
            judge.check(f"mysqldump {flags}", dump(flags))
        judge.check("mysqldump, gzipped", gzip.compress(dump("--single-transaction")))
        for flags in ("", "--no-create-info", "--no-create-info --compact --skip-triggers", "--no-create-info --complete-insert --hex-blob"):
            by_position = "--no-create-info" in flags and "--complete-insert" not in flags
            judge.check(f"mysqldump {flags} into tables that exist", dump(flags), is_migrated=True, by_position=by_position)


def main() -> None:
    parser = arguments(__doc__)
    parser.add_argument("--postgres", type=os.path.abspath, metavar="BIN_DIR")
    parser.add_argument("--mysql", type=os.path.abspath, metavar="BIN_DIR")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    if not (options.postgres or options.mysql):
        parser.error("name the programs of at least one server")
    with tempfile.TemporaryDirectory() as folder, Settings(options.server, folder, HTTPS).node("-fk") as node:
        if options.postgres:
            check_postgres(Judge(options.server, node, cells.POSTGRES, '"', options.seed), options.postgres, folder)
        if options.mysql:
            check_mysql(Judge(options.server, node, cells.MYSQL, "`", options.seed), Path(options.mysql), folder)


if __name__ == "__main__":
    main()
