"""What all checks and benchmarks in Python share: arguments, failures, waiting, other programs and files.

The kit in this directory uses only the standard library.
"""
import argparse
import contextlib
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, NoReturn, TypeVar

ROOT = Path(__file__).resolve().parents[2]
WAIT_S = 90
T = TypeVar("T")


class Failed(Exception):
    """The server gave a wrong answer or did not start."""


def expect(holds: object, otherwise: str) -> None:
    if not holds:
        raise Failed(otherwise)


def leave_out(what: str, reason: object) -> bool:
    """Says that a check cannot run on this machine. Returns whether the script may pass without it."""
    print(f"LEFT OUT: {what}: {reason}", flush=True)
    return os.environ.get("FERROLITE_REQUIRE_ALL") != "1"


def wait(what: str, probe: Callable[[], T | None], limit_s: float = WAIT_S, pause_s: float = 0.05, despite: tuple[type[Exception], ...] = ()) -> T:
    """Returns the first result of `probe` that counts as true. The errors in `despite` only mean "not yet"."""
    deadline, last = time.monotonic() + limit_s, ""
    while True:
        try:
            if found := probe():
                return found
        except despite as error:
            last = f"; the last error: {error}"
        expect(time.monotonic() < deadline, f"{what}: not within {limit_s:g} s{last}")
        time.sleep(pause_s)


def program(name: str) -> str:
    """The type of an argument that names a program."""
    if not (path := shutil.which(os.path.abspath(name)) or shutil.which(name)):
        raise argparse.ArgumentTypeError(f"{name} is not a program")
    return path


def arguments(description: str | None, work: str = "") -> argparse.ArgumentParser:
    """Has --server. With `work` it also has --work, whose default is that directory in target/."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--server", required=True, type=program, metavar="BIN")
    if work:
        parser.add_argument("--work", default=ROOT / "target" / work, type=lambda path: Path(path).resolve(), metavar="DIR")
    return parser


def run(main: Callable[[], int | None]) -> NoReturn:
    """Runs a script, which may return its exit status. Signals become exceptions, so that it cleans up."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    try:
        sys.exit(main())
    except Failed as failure:
        sys.exit(str(failure))


def conclude(passed: Sequence[bool]) -> NoReturn:
    print(f"{sum(passed)} of {len(passed)} checks passed")
    sys.exit(0 if passed and all(passed) else 1)


def output(*command: str, **how: Any) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False, **how)
    expect(done.returncode == 0, f"{' '.join(command)}:\n{done.stdout}{done.stderr}")
    return str(done.stdout)


@contextlib.contextmanager
def serving(command: Sequence[str], log: Path, host: str, port: int, limit_s: float = WAIT_S, **how: Any) -> Iterator[None]:
    """Runs another server meanwhile. The block begins when it listens."""
    def listens() -> bool:
        expect(process.poll() is None, f"{command[0]} has ended:\n{log.read_text(errors='replace')}")
        with socket.socket() as probe:
            return probe.connect_ex((host, port)) == 0

    with log.open("ab") as file, subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, **how) as process:
        try:
            wait(f"{command[0]} listens", listens, limit_s)
            yield
        finally:
            process.terminate()


def folder_in_memory() -> tempfile.TemporaryDirectory[str]:
    """There, a sync costs nothing."""
    return tempfile.TemporaryDirectory(dir="/dev/shm" if os.path.isdir("/dev/shm") else None)


def write_secret(path: str | Path, text: str) -> str:
    """Replaces a file at once, and lets only its owner read it. Returns its path."""
    draft = Path(path).with_suffix(".draft")
    draft.touch(0o600)
    draft.write_text(text)
    return str(draft.replace(path))
