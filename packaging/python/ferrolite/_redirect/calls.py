"""Finds where a statement calls functions."""
from collections.abc import Iterator
from typing import NamedTuple

from .._statements import unquoted

# A name with parentheses after these words is that of a table.
BEFORE_TABLE = {"INTO", "TABLE", "EXISTS", "REFERENCES", "VIEW", "WITH", "RECURSIVE", "USING", "."}
OPERATORS = {"like", "glob", "regexp", "match"}
WITHOUT_PARENTHESES = {"current_date", "current_time", "current_timestamp"}


class Call(NamedTuple):
    name: str
    count: int  # type: ignore[assignment]
    # The positions of its name and of its commas and parentheses among the tokens. An operator has only the first.
    at: int
    marks: tuple[int, ...] = ()


def marks_from(words: list[str], opening: int) -> tuple[int, ...]:
    marks, depth = [opening], 0
    for at in range(opening, len(words)):
        depth += (words[at] == "(") - (words[at] == ")")
        if depth == 0:
            return (*marks, at)
        if depth == 1 and words[at] == ",":
            marks.append(at)
    return (*marks, len(words))


def calls(words: list[str]) -> Iterator[Call]:
    capitals = [*map(str.upper, words)]
    indexed_table = capitals.index("ON") + 1 if "INDEX" in capitals[1:3] and "ON" in capitals else None
    for at, word in enumerate(words):
        name, following = unquoted(word), words[at + 1:at + 3]
        if word.lower() in OPERATORS:
            yield Call(name, 2, at)
            if name == "like" and "ESCAPE" in capitals[at:]:
                yield Call(name, 3, at)
        elif word.lower() in WITHOUT_PARENTHESES:
            yield Call(name, 0, at)
        elif word == "-" and following[:1] == [">"]:
            yield Call("->>" if following == [">", ">"] else "->", 2, at)
        if following[:1] == ["("] and at != indexed_table and capitals[at - 1] not in BEFORE_TABLE:
            marks = marks_from(words, at + 1)
            yield Call(name, 0 if words[at + 2:marks[-1]] in ([], ["*"]) else len(marks) - 1, at, marks)
