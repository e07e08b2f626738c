"""The response of a cursor, in a temporary file. The application may then take any time for its rows, and needs the node no more."""
import json
import sqlite3
import tempfile
import weakref
from collections.abc import Iterable, Iterator
from typing import Any

IN_MEMORY_BYTES_MAX = 1024 * 1024
GROUP_BYTES = 64 * 1024


class Spool:
    """Raises ValueError if the response is incomplete. Its lines are the baton, the columns, the rows, and the end or an error."""

    def __init__(self, parts: Iterable[bytes]) -> None:
        self.file = tempfile.SpooledTemporaryFile(IN_MEMORY_BYTES_MAX)  # noqa: SIM115
        weakref.finalize(self, self.file.close)
        # Where the last two lines that have begun do so.
        size, starts = 0, [0, 0]
        for part in parts:
            try:
                self.file.write(part)
            except OSError as error:
                raise sqlite3.OperationalError(f"cannot keep the rows in a temporary file in {tempfile.gettempdir()}: {error}") from None
            last = part.rfind(b"\n")
            starts = [*starts, *(size + at + 1 for at in (part.rfind(b"\n", 0, max(last, 0)), last) if at >= 0)][-2:]
            size += len(part)
        self.file.seek(starts[0])
        end = json.loads(self.file.readline())
        if end.get("type") not in ("step_end", "step_error", "error"):
            raise ValueError("it ends before its last row")
        self.file.seek(0)
        self.baton, self.error = json.loads(self.file.readline())["baton"], end.get("error")
        self.columns = json.loads(self.file.readline()).get("cols")

    def rows(self) -> Iterator[list[Any]]:
        while lines := self.file.readlines(GROUP_BYTES):
            yield [entry["row"] for entry in json.loads(b"[%b]" % b",".join(lines)) if entry["type"] == "row"]
        self.file.close()
