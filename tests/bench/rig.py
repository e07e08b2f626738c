"""What the benchmarks share: programs, nodes and file systems that are gone afterwards, also after a failure or a signal."""
import argparse
import contextlib
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "support"))
from pynode import Failed, Node

TABLE = "CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT)"
INSERT = ["INSERT INTO t(name) VALUES(?)", "fiona"]


def run(main: Callable[[], None]) -> None:
    """Runs a script. Signals become exceptions, so that it cleans up."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    try:
        main()
    except Failed as failure:
        sys.exit(str(failure))


def program(path: str) -> str:
    """The type of an argument that names a program."""
    if not os.path.isfile(path) or not os.access(path, os.X_OK):
        raise argparse.ArgumentTypeError(f"{path} is not a program")
    return os.path.abspath(path)


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def some_of(names: list[str]) -> Callable[[str], list[str]]:
    """The type of an argument that chooses among names, with commas between them."""
    def chosen(text: str) -> list[str]:
        if unknown := set(text.split(",")) - set(names):
            raise argparse.ArgumentTypeError(f"{min(unknown)!r} is none of {','.join(names)}")
        return [name for name in names if name in text.split(",")]
    return chosen


def arguments(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--server", required=True, type=program, metavar="BIN")
    return parser


def need(name: str, package: str) -> None:
    if not shutil.which(name):
        raise Failed(f"{name} is needed: apt install {package}")


def need_root(why: str) -> None:
    if os.geteuid() != 0:
        raise Failed(f"root is needed {why}")


def output(*command: str, **how: Any) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False, **how)
    if done.returncode != 0:
        raise Failed(f"{' '.join(command)}:\n{done.stdout}{done.stderr}")
    return done.stdout


def table(head: list[str], rows: list[list[str]]) -> None:
    """Prints a Markdown table."""
    lines = ["| " + " | ".join(cells) + " |" for cells in (head, *rows)]
    print("", lines[0], "|---" * len(head) + "|", *lines[1:], sep="\n", flush=True)


@contextlib.contextmanager
def running(node: Node) -> Iterator[Node]:
    try:
        node.start()
        yield node
    finally:
        node.kill()


def check_rows(node: Node, name: str, least: int, most: int) -> int:
    """Returns the number of rows in a table. Raises Failed if it is out of range."""
    with contextlib.closing(node.client()) as client:
        rows = client.query(f"SELECT count(*) FROM {name}")[0][0]
    if not least <= rows <= most:
        raise Failed(f"{name} has {rows} rows after {least} acknowledged inserts")
    return rows


def need_loop_devices() -> None:
    need_root("to mount loop devices")
    need("mkfs.ext4", "e2fsprogs")
    need("mount", "mount")
    if not os.path.exists("/dev/loop-control"):
        raise Failed("loop devices are needed, but /dev/loop-control is missing")


def make_ext4(image: str, size: int) -> None:
    """Makes a sparse image. Lazy initialisation would write in the background, and a small image would get smaller blocks."""
    with open(image, "wb") as file:
        file.truncate(size)
    output("mkfs.ext4", "-q", "-b", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0", image)


@contextlib.contextmanager
def mounted(image: str, folder: str) -> Iterator[str]:
    """Mounts an image on a loop device, which the kernel frees with the mount. Yields the device's directory in /sys."""
    os.mkdir(folder)
    try:
        output("mount", "-o", "loop", image, folder)
        device = os.stat(folder).st_dev
        yield f"/sys/dev/block/{os.major(device)}:{os.minor(device)}"
    finally:
        if os.path.ismount(folder):
            output("umount", folder)
