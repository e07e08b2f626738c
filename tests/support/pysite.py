"""Network namespaces, as the sites of a test. They need root and `ip`."""
import contextlib
import ctypes
import os
import subprocess
from collections.abc import Iterator

from pyscript import Failed

LIBC = ctypes.CDLL(None, use_errno=True)
CLONE_NEWNET = 0x40000000
CURRENT = "/proc/thread-self/ns/net"


def run(command: str) -> str:
    return subprocess.run(command.split(), check=True, stdout=subprocess.PIPE, text=True).stdout


def are_allowed() -> bool:
    return subprocess.run(["unshare", "--net", "true"], capture_output=True, check=False).returncode == 0


def enter(handle: int) -> None:
    if LIBC.setns(handle, CLONE_NEWNET):
        raise Failed("setns: " + os.strerror(ctypes.get_errno()))


class Site:
    """A new network namespace, which this thread enters. It ends with this program."""

    def __init__(self, address: str) -> None:
        if LIBC.unshare(CLONE_NEWNET):
            raise Failed("no network namespace: " + os.strerror(ctypes.get_errno()))
        self.address = address
        self.handle = os.open(CURRENT, os.O_RDONLY)
        run("ip link set lo up")

    def enter(self) -> None:
        """New sockets and processes of this thread belong to this site from now on."""
        enter(self.handle)

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        with open(CURRENT, "rb") as before:
            self.enter()
            try:
                yield
            finally:
                enter(before.fileno())

    def run(self, command: str) -> str:
        with self.entered():
            return run(command)

    def connect(self, other: "Site", name: str, addresses: tuple[str, str] | None = None) -> None:
        """Lays a link, whose interface has this name at both sites. Without IPv6 it carries nothing by itself."""
        self.run(f"ip link add name {name} type veth peer name {name} netns /proc/{os.getpid()}/fd/{other.handle}")
        for site, address in zip((self, other), addresses or (self.address, other.address), strict=True):
            site.run(f"ip link set dev {name} addrgenmode none")
            site.run(f"ip address add {address}/24 dev {name}")
            site.run(f"ip link set dev {name} up")
