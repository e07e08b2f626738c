"""Rows that can be indexed by the name of a column."""
import _sqlite3
import contextlib
import functools
import sqlite3
from collections.abc import Sequence
from typing import Any, Protocol, Self

from ._statements import folded, quoted


class Described(Protocol):
    @property
    def description(self) -> Sequence[tuple[Any, ...]] | None: ...


class Row(tuple[Any, ...]):
    """A `row_factory` whose rows can also be indexed by the name of a column. Unlike `sqlite3.Row`, it is a tuple."""

    _names: list[str]

    def __new__(cls, cursor: Described, values: tuple[Any, ...]) -> Self:
        row = super().__new__(cls, values)
        row._names = [it[0] for it in cursor.description or ()]
        return row

    def keys(self) -> list[str]:
        return list(self._names)

    def __eq__(self, other: object) -> bool:
        return False if isinstance(other, Row) and self._names != other._names else super().__eq__(other)

    __ne__ = object.__ne__
    __hash__ = tuple.__hash__

    def __getitem__(self, key: Any) -> Any:
        if isinstance(key, slice) or hasattr(key, "__index__"):
            return super().__getitem__(key)
        # SQLite ignores the case of ASCII only, so "é" and "É" may be two columns.
        for fold in (folded, str.lower):
            for name, value in zip(self._names, self, strict=True):
                if isinstance(key, str) and fold(name) == fold(key):
                    return value
        raise IndexError(f"No item with that key: {key!r}")


@functools.lru_cache(maxsize=256)
def stand_in(description: tuple[tuple[Any, ...], ...]) -> sqlite3.Cursor:
    """`sqlite3.Row` takes only a cursor of its own module, of which it needs the names of the columns."""
    with contextlib.closing(_sqlite3.Connection(":memory:")) as db:
        return db.execute(f"SELECT {', '.join(f'0 AS {quoted(name)}' for name, *_ in description)} WHERE 0")
