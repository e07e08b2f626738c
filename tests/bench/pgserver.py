"""PostgreSQL servers on loopback, for the benchmarks that compare with it."""
import argparse
import contextlib
import glob
import os
import shutil
from collections.abc import Iterator
from typing import Any

import rig
from rig import Failed, free_port

PROGRAMS = ("initdb", "pg_ctl", "postgres", "psql")


def add_argument(parser: argparse.ArgumentParser) -> None:
    initdb = shutil.which("initdb") or max(glob.glob("/usr/lib/postgresql/*/bin/initdb"), default="")
    parser.add_argument("--postgres", type=os.path.abspath, default=os.path.dirname(os.path.realpath(initdb)) if initdb else None,
                        metavar="BIN_DIR", help="the directory of PostgreSQL's programs (default: %(default)s)")


def version(programs: str | None) -> str:
    """Raises Failed if a program is missing."""
    for name in PROGRAMS:
        if not programs or not os.path.exists(os.path.join(programs, name)):
            raise Failed(f"PostgreSQL's {name} is needed: apt install postgresql, or name its directory with --postgres")
    return "PostgreSQL " + rig.output(os.path.join(programs, "postgres"), "--version").split()[2]


class Server:
    """A data directory, which is new or a copy of `source`, and the processes that serve it."""

    def __init__(self, programs: str, data: str, *initdb_flags: str, source: str = "") -> None:
        self.programs, self.data, self.port = programs, data, free_port()
        self.name = os.path.basename(data)
        self.address = ["-h", "127.0.0.1", "-p", str(self.port), "-U", "bench"]
        os.mkdir(data, 0o700)
        self.how: dict[str, Any] = {"cwd": data}
        # PostgreSQL refuses to run as root.
        if os.geteuid() == 0:
            os.chmod(os.path.dirname(data), 0o711)
            shutil.chown(data, "nobody")
            self.how["user"] = "nobody"
        if source:
            rig.output("cp", "--archive", source + "/.", data)
        else:
            rig.output(self.program("initdb"), "--no-sync", "--auth=trust", "--username=bench", *initdb_flags, data, **self.how)

    def program(self, name: str) -> str:
        return os.path.join(self.programs, name)

    def follow(self, port: int) -> None:
        """Makes it a standby of the server with the same source."""
        rig.output("touch", "standby.signal", **self.how)
        with open(os.path.join(self.data, "postgresql.auto.conf"), "a") as file:
            file.write(f"primary_conninfo = 'host=127.0.0.1 port={port} user=bench'\n")

    def start(self, *settings: str) -> None:
        always = ("listen_addresses=127.0.0.1", f"port={self.port}", "unix_socket_directories=", f"cluster_name={self.name}")
        flags, log = " ".join(f"-c {setting}" for setting in (*always, *settings)), os.path.join(self.data, "log")
        try:
            rig.output(self.program("pg_ctl"), "start", "-D", self.data, "-l", log, "-o", flags, **self.how)
        except Failed as failure:
            with open(log) as file:
                raise Failed(f"{failure}{file.read()}") from None

    def pid(self) -> int | None:
        """Returns the postmaster, if it runs."""
        with contextlib.suppress(FileNotFoundError), open(os.path.join(self.data, "postmaster.pid")) as file:
            pid = int(file.readline())
            # A zombie has no program.
            return pid if os.path.exists(f"/proc/{pid}/exe") else None
        return None

    def stop(self, mode: str = "immediate") -> None:
        try:
            rig.output(self.program("pg_ctl"), "stop", "-D", self.data, "-m", mode, **self.how)
        except Failed:
            # A server that has crashed, or never started, needs no stop.
            if self.pid():
                raise

    def sql(self, statement: str) -> str:
        return rig.output(self.program("psql"), *self.address, "-XAt", "-c", statement, "postgres").strip()


@contextlib.contextmanager
def running(programs: str, data: str) -> Iterator[Server]:
    server = Server(programs, data)
    try:
        server.start()
        yield server
    finally:
        server.stop()
