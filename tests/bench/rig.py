"""What the benchmarks share beyond the kit in tests/support: file systems and cgroups that are gone afterwards, also after a failure."""
import argparse
import contextlib
import os
import re
import shutil
import sys
import tempfile
from collections.abc import Callable, Iterator

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "support"))
from pycluster import Cluster, joining
from pynode import Node, free_port
from pyscript import Failed, arguments, output, program, run, wait

__all__ = ["Failed", "Node", "arguments", "free_port", "output", "program", "run", "wait"]
TABLE = "CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT)"
INSERT = ["INSERT INTO t(name) VALUES(?)", "fiona"]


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


def need(name: str, package: str) -> None:
    if not shutil.which(name):
        raise Failed(f"{name} is needed: apt install {package}")


def need_disk() -> None:
    if output("stat", "--file-system", "--format=%T", tempfile.gettempdir()).strip() in ("tmpfs", "ramfs"):
        raise Failed(f"{tempfile.gettempdir()} is in memory: set TMPDIR to a directory on a disk")


def need_root(why: str) -> None:
    if os.geteuid() != 0:
        raise Failed(f"root is needed {why}")


def table(head: list[str], rows: list[list[str]]) -> None:
    """Prints a Markdown table."""
    lines = ["| " + " | ".join(cells) + " |" for cells in (head, *rows)]
    print("", lines[0], "|---" * len(head) + "|", *lines[1:], sep="\n", flush=True)


def cluster(stack: contextlib.ExitStack, server: str, folders: list[str]) -> list[Node]:
    """Starts a node in each data directory. The first one leads."""
    nodes = [Node(server, "serve", data, name=f"n{number}") for number, data in enumerate(folders, 1)]
    for node in nodes:
        # Messages go to a journal in real use, not to the device that is measured.
        node.log = os.path.join(stack.enter_context(tempfile.TemporaryDirectory()), "log")
    stack.enter_context(Cluster(joining(nodes)))
    return nodes


def check_rows(node: Node, inserts: int) -> None:
    """Raises Failed unless TABLE has a row for each acknowledged insert."""
    rows = node.query("SELECT count(*) FROM t")[0][0]
    if rows != inserts:
        raise Failed(f"{rows} rows after {inserts} acknowledged inserts")


def evict(folder: str) -> None:
    """Drops the files below a directory from the page cache."""
    output("sync", "--file-system", folder)
    for parent, _, names in os.walk(folder):
        for name in names:
            with open(os.path.join(parent, name), "rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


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


class MemoryGroup:
    """A cgroup, of version 1 or 2, that limits the memory of its processes, with their page cache and without swap."""

    def __init__(self, stack: contextlib.ExitStack, limit: int) -> None:
        need_root("to limit memory with a cgroup")
        with open("/proc/self/cgroup") as file:
            paths = {name: path for _, names, path in (line.strip().split(":", 2) for line in file) for name in names.split(",")}
        self.limit, self.is_v1 = limit, "memory" in paths
        self.home = "/sys/fs/cgroup/memory" + paths["memory"] if self.is_v1 else "/sys/fs/cgroup" + paths.get("", "/")
        try:
            # In version 2, a group with processes cannot have children with limits.
            self.folder = tempfile.mkdtemp(prefix="ferrolite-bench-", dir=self.home if self.is_v1 else "/sys/fs/cgroup")
            stack.callback(self.remove)
            self.write(self.folder, "memory.limit_in_bytes" if self.is_v1 else "memory.max", limit)
            with contextlib.suppress(FileNotFoundError):
                self.write(self.folder, "memory.swappiness" if self.is_v1 else "memory.swap.max", 0)
        except OSError as error:
            raise Failed(f"a writable cgroup file system with the memory controller is needed: {error}") from None

    @staticmethod
    def write(folder: str, name: str, value: int) -> None:
        with open(os.path.join(folder, name), "r+") as file:
            file.write(str(value))

    def read(self, name: str) -> str:
        with open(os.path.join(self.folder, name)) as file:
            return file.read()

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Processes that are started meanwhile stay in the group."""
        try:
            self.write(self.folder, "cgroup.procs", os.getpid())
            yield
        finally:
            self.write(self.home, "cgroup.procs", os.getpid())

    def used(self) -> int:
        return int(self.read("memory.usage_in_bytes" if self.is_v1 else "memory.current"))

    def kills(self) -> int:
        """Returns how many processes the kernel has killed for lack of memory."""
        return int(re.search(r"^oom_kill (\d+)", self.read("memory.oom_control" if self.is_v1 else "memory.events"), re.MULTILINE)[1])

    def remove(self) -> None:
        wait(f"{self.folder} has no processes", lambda: not self.read("cgroup.procs"))
        os.rmdir(self.folder)
