"""The response of a cursor, in a temporary file. The application may then take any time for its rows, and needs the node no more."""
import hashlib
import itertools
import json
import mmap
import sqlite3
import tempfile
from collections.abc import Iterable, Iterator
from typing import Any

from ._process import reraise_interruption
from ._statements import DECODER

IN_MEMORY_BYTES_MAX = 1024 * 1024
GROUP_BYTES = 64 * 1024


class IncompleteError(ValueError):
    """The response ends between two lines."""


class Spool:
    """Raises ValueError if the response is incomplete. Its lines are the baton, the columns, the rows, and the end or an error."""

    def __init__(self, parts: Iterable[bytes]) -> None:
        self.data = store(iter(parts))
        self.position = 0
        last_line = self.data[self.data.rfind(b"\n", 0, len(self.data) - 1) + 1:]
        end = json.loads(last_line)
        if not last_line.endswith(b"\n") or end.get("type") not in ("step_end", "step_error", "error"):
            raise IncompleteError("it ends before its last row")
        self.error = end.get("error")
        self.baton = json.loads(self.lines(0))["baton"]
        self.columns = json.loads(self.lines(0)).get("cols")

    def lines(self, bytes_min: int) -> bytes:
        start = self.position
        self.position = self.data.find(b"\n", start + bytes_min) + 1 or len(self.data)
        return self.data[start:self.position - 1]

    def groups(self) -> Iterator[bytes]:
        while lines := self.lines(GROUP_BYTES):
            if isinstance(self.data, mmap.mmap) and hasattr(mmap, "MADV_DONTNEED"):
                # The pages that were read would count as memory of the process.
                self.data.madvise(mmap.MADV_DONTNEED)
            yield lines

    def rows(self) -> Iterator[list[Any]]:
        for lines in self.groups():
            yield [entry["row"] for entry in DECODER.decode((b"[%b]" % lines.replace(b"\n", b",")).decode()) if entry["type"] == "row"]

    def digest(self) -> bytes:
        """Of the rows that are still to be read."""
        start, state = self.position, hashlib.sha256()
        for lines in self.groups():
            state.update(lines if self.position < len(self.data) else lines.rpartition(b"\n")[0])
        self.position = start
        return state.digest()


def store(parts: Iterator[bytes]) -> bytes | mmap.mmap:
    """The file is mapped, because a child process would share the offset of an open one."""
    first = bytearray()
    while len(first) <= IN_MEMORY_BYTES_MAX:
        if (part := next(parts, None)) is None:
            return bytes(first)
        first += part
    try:
        with tempfile.TemporaryFile() as file:
            file.writelines(itertools.chain([first], parts))
            file.flush()
            return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
    except OSError as error:
        reraise_interruption(error)
        raise sqlite3.OperationalError(f"cannot keep the rows in a temporary file in {tempfile.tempdir or 'TMPDIR'}: {error}") from None
