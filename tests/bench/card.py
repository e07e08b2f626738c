"""A block device with the timing of an SD card: ext4 on a loop device, whose file this program serves through FUSE.

The kernel's page cache, writeback and journal are above the device, so reads and buffered writes wait where they would on a card. Like a
card, it handles one command at a time. The protocol is that of <linux/fuse.h>; one file needs so little of it that no library is used.
"""
import contextlib
import errno
import os
import signal
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

import rig
from rig import Failed

BYTES_PER_S = 20e6
SIZE = 2 << 30
LARGEST_WRITE = 128 << 10
FORGET, GETATTR, OPEN, READ, WRITE, RELEASE, FSYNC, INIT, INTERRUPT, BATCH_FORGET = 2, 3, 14, 15, 16, 18, 20, 26, 36, 42
BIG_WRITES, DIRECT_IO = 1 << 5, 1


def answer(image: int, operation: int, body: bytes, sync_s: float) -> bytes | None:
    """Returns None for an operation that is not supported."""
    if operation in (READ, WRITE):
        offset, size = struct.unpack_from("=8xQI", body)
        time.sleep(size / BYTES_PER_S)
        return os.pread(image, size, offset) if operation == READ else struct.pack("=I4x", os.pwrite(image, body[40:], offset))
    if operation == FSYNC:
        time.sleep(sync_s)
        return b""
    return {
        INIT: struct.pack("=4I2HI", 7, 22, 0, BIG_WRITES, 0, 0, LARGEST_WRITE),
        GETATTR: struct.pack("=Q8x3Q36x2I20x", 3600, 1, SIZE, SIZE // 512, 0o100600, 1),
        OPEN: struct.pack("=QI4x", 0, DIRECT_IO),
        RELEASE: b"",
    }.get(operation)


def serve(fuse: int, path: str, sync_s: float, stall_s: float) -> None:
    """Ends when the file is unmounted. SIGUSR1 is a stall."""
    signal.signal(signal.SIGUSR1, lambda *_: time.sleep(stall_s))
    image = os.open(path, os.O_RDWR)
    while True:
        try:
            request = os.read(fuse, LARGEST_WRITE + 4096)
        except OSError as error:
            if error.errno == errno.ENODEV:
                return
            raise
        operation, unique = struct.unpack_from("=4xIQ", request)
        if operation not in (FORGET, BATCH_FORGET, INTERRUPT):
            body = answer(image, operation, request[40:], sync_s)
            # The kernel forgets a request whose sender was killed.
            with contextlib.suppress(FileNotFoundError):
                os.write(fuse, struct.pack("=IiQ", 16 + len(body or b""), -errno.ENOSYS if body is None else 0, unique) + (body or b""))


class Card:
    def __init__(self, folder: str, process: subprocess.Popen[bytes]) -> None:
        self.folder, self.process = folder, process

    def stall(self) -> None:
        """The card answers nothing for a while. Returns at once."""
        self.process.send_signal(signal.SIGUSR1)


@contextlib.contextmanager
def inserted(sync_s: float, stall_s: float) -> Iterator[Card]:
    rig.need_loop_devices()
    if not os.path.exists("/dev/fuse"):
        raise Failed("FUSE is needed, but /dev/fuse is missing")
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        image, slow, mount = (os.path.join(folder, name) for name in ("image", "slow", "mount"))
        rig.make_ext4(image, SIZE)
        os.mknod(slow)
        with open("/dev/fuse", "r+b", buffering=0) as fuse:
            number = fuse.fileno()
            rig.output("mount", "-i", "-t", "fuse", "-o", f"fd={number},rootmode=100000,user_id=0,group_id=0", "card", slow, pass_fds=[number])
            # Lazy, because the kernel releases the loop device in the background.
            stack.callback(rig.output, "umount", "--lazy", "--no-canonicalize", slow)
            # In a session of its own it outlives a Ctrl-C, so that ext4 can still be unmounted.
            process = subprocess.Popen([sys.executable, __file__, str(number), image, str(sync_s), str(stall_s)],
                                       pass_fds=[number], start_new_session=True)
        stack.callback(process.wait)
        stack.callback(process.kill)
        stack.enter_context(rig.mounted(slow, mount))
        yield Card(mount, process)


if __name__ == "__main__":
    serve(int(sys.argv[1]), sys.argv[2], float(sys.argv[3]), float(sys.argv[4]))
