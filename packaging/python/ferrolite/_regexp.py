"""Rewrites a pattern of Python's `re`, so that the server's REGEXP finds exactly the same texts.

The server's classes and case know only ASCII. So `re` itself is asked which characters each part of the pattern matches, and they are written out.
If that is too long, as for `\\w`, the pattern begins with a map that lets one character stand for all that the pattern cannot tell apart.
"""
import array
import bisect
import functools
import importlib
import itertools
import re
import sqlite3
import sys
from collections.abc import Iterator
from typing import Any, NamedTuple

# Only this private module says how `re` reads a pattern. What it may add in later versions is refused.
PARSER: Any = importlib.import_module("re._parser")
# The places in `alphabet()` at which a set of characters alternately begins and ends.
Edges = tuple[int, ...]
Items = list[tuple[Any, Any]]

SURROGATES = range(0xD800, 0xE000)
NEWLINE = (10, 11)
ATOMS = {"LITERAL", "NOT_LITERAL", "ANY", "IN"}
CATEGORIES = {"DIGIT": r"\d", "NOT_DIGIT": r"\D", "SPACE": r"\s", "NOT_SPACE": r"\S", "WORD": r"\w", "NOT_WORD": r"\W"}
ASCII_WORD = [chr(it) for it in range(128) if chr(it).isalnum() or chr(it) == "_"]
# Both are well below the server's limits. It makes a copy of a class for each counted repetition.
BYTES_MAX, EXPANDED_BYTES_MAX = 4000, 50_000


class Boundary(NamedTuple):
    """`\\b` or `\\B`, and the characters of words."""

    text: str
    word: Edges


class Chars(NamedTuple):
    edges: Edges


Piece = str | Chars | Boundary


def unsupported(what: str) -> sqlite3.OperationalError:
    return sqlite3.OperationalError(f"this regular expression cannot run on a cluster, because it has {what}")


@functools.cache
def alphabet() -> str:
    """All characters that a text can have, in order."""
    codes = array.array("I", itertools.chain(range(SURROGATES.start), range(SURROGATES.stop, sys.maxunicode + 1)))
    return codes.tobytes().decode(f"utf-32-{sys.byteorder[0]}e")


def character(place: int) -> str:
    return chr(place if place < SURROGATES.start else place + len(SURROGATES))


def contains(edges: Edges, place: int) -> bool:
    return bisect.bisect_right(edges, place) % 2 == 1


@functools.lru_cache(maxsize=1024)
def matched_by(atom: str, flags: int) -> Edges:
    return tuple(edge for run in re.finditer(f"{atom}{atom}*", alphabet(), flags) for edge in run.span())


def source(name: str, value: Any) -> str:
    """A part that matches one character, or a member of a class, in the syntax of `re`."""
    match name:
        case "LITERAL":
            return f"\\U{value:08x}"
        case "NOT_LITERAL":
            return f"[^{source('LITERAL', value)}]"
        case "RANGE":
            return "-".join(source("LITERAL", it) for it in value)
        case "CATEGORY":
            return CATEGORIES[value.name.removeprefix("CATEGORY_")]
        case "IN":
            return "[" + "".join(source(op.name, it) for op, it in value) + "]"
    return {"ANY": ".", "NEGATE": "^"}[name]


def anchor(name: str, flags: int) -> Piece:
    is_of_lines = flags & re.MULTILINE
    if name.endswith("BOUNDARY"):
        return Boundary(r"\b" if name == "AT_BOUNDARY" else r"\B", matched_by(r"\w", flags & re.ASCII))
    return {
        "AT_BEGINNING": "(?m:^)" if is_of_lines else "^",
        "AT_BEGINNING_STRING": "^",
        # Python's `$` also matches before a newline that ends the text.
        "AT_END": "(?m:$)" if is_of_lines else r"\n?$",
        "AT_END_STRING": "$",
    }[name]


def minds_newline(piece: Piece) -> bool:
    """Whether the piece would notice that a `$` before it has consumed the last newline."""
    if isinstance(piece, Chars):
        return contains(piece.edges, NEWLINE[0])
    return isinstance(piece, Boundary) or piece in ("^", "(?m:^)", "$")


def pieces(items: Items, flags: int, *, is_watched: bool) -> list[Piece]:
    """`is_watched`: something that `minds_newline` may follow the items."""
    made: list[list[Piece]] = []
    for op, value in reversed(items):
        made.append(list(pieces_of(op.name, value, flags, is_watched=is_watched)))
        is_watched = is_watched or any(map(minds_newline, made[-1]))
    return [piece for part in reversed(made) for piece in part]


def pieces_of(name: str, value: Any, flags: int, *, is_watched: bool) -> Iterator[Piece]:
    if name == "LITERAL" and not flags & re.IGNORECASE and value < SURROGATES.start:
        yield Chars((value, value + 1))
    elif name in ATOMS:
        yield Chars(matched_by(source(name, value), flags & (re.ASCII | re.IGNORECASE | re.DOTALL)))
    elif name == "AT":
        if is_watched and value.name == "AT_END" and not flags & re.MULTILINE:
            raise unsupported(r"a $ before something that may match a newline. Write \Z")
        yield anchor(value.name, flags)
    elif name == "SUBPATTERN":
        _, added, removed, inner = value
        kept = flags & ~re.ASCII if added & re.UNICODE else flags
        yield from pieces(inner.data, (kept | added) & ~removed, is_watched=is_watched)
    elif name == "BRANCH":
        for number, branch in enumerate(value[1]):
            yield "|" if number else "(?:"
            yield from pieces(branch.data, flags, is_watched=is_watched)
        yield ")"
    elif name in ("MAX_REPEAT", "MIN_REPEAT"):
        least, most, inner = value
        body = pieces(inner.data, flags, is_watched=is_watched)
        if most > 1 and not is_watched and r"\n?$" in body and any(map(minds_newline, body)):
            pieces(inner.data, flags, is_watched=True)
        yield from body if len(body) == 1 and isinstance(body[0], Chars) else ["(?:", *body, ")"]
        count = f"{{{least},{'' if most == PARSER.MAXREPEAT else most}}}"
        yield {"{0,}": "*", "{1,}": "+", "{0,1}": "?"}.get(count, count)
    else:
        raise unsupported("a backreference, a look-around, an atomic group or a possessive repetition")


def escaped(char: str) -> str:
    return f"\\x{ord(char):02x}" if char.isascii() and not char.isalnum() else char


def class_of(ranges: list[tuple[str, str]]) -> str:
    if len(ranges) == 1 and ranges[0][0] == ranges[0][1]:
        return escaped(ranges[0][0])
    members = "".join(escaped(first) if first == last else f"{escaped(first)}-{escaped(last)}" for first, last in ranges)
    return f"[{members}]" if members else r"[^\s\S]"


def written_out(edges: Edges) -> str:
    return class_of([(character(start), character(end - 1)) for start, end in zip(edges[::2], edges[1::2], strict=True)])


def with_map(all_pieces: list[Piece], word: Edges) -> str:
    """Characters that lie in the same sets are of one kind. Its first member stands for it, but the server's `\\b` needs one of ASCII."""
    sets = [word, (0, 1), NEWLINE, *{it.edges for it in all_pieces if isinstance(it, Chars)}]
    starts = sorted({edge for edges in sets for edge in edges} - {len(alphabet())})
    kinds = [tuple(contains(edges, start) for edges in sets) for start in starts]
    stand_ins = dict(zip(reversed(kinds), map(character, reversed(starts)), strict=True))
    unused = [it for it in ASCII_WORD if it not in stand_ins.values()]
    for kind in dict.fromkeys(kinds):
        if kind[0] and not stand_ins[kind].isascii():
            if not unused:
                raise unsupported(rf"\b and more than {len(ASCII_WORD)} different letters")
            stand_ins[kind] = unused.pop()

    def written(edges: Edges) -> str:
        at = sets.index(edges)
        return class_of(sorted((char, char) for kind, char in stand_ins.items() if kind[at]))

    # The first range has only NUL, which stays as it is, because SQL cannot hold it.
    pairs = [character(start) + stand_ins[kind] for start, kind in zip(starts[1:], kinds[1:], strict=True)]
    pattern = "".join(written(it.edges) if isinstance(it, Chars) else it.text if isinstance(it, Boundary) else it for it in all_pieces)
    return f"(*MAP:{len(pairs)}){''.join(pairs)}{pattern}"


@functools.lru_cache(maxsize=256)
def for_server(pattern: str) -> str:
    """A pattern with which `text REGEXP pattern` is true exactly if `re.search` finds this one. Raises OperationalError if there is none."""
    try:
        # `\z` is the server's spelling, and Python's from 3.14 on.
        parsed = PARSER.parse(re.sub(r"\\.", lambda it: r"\Z" if it[0] == r"\z" else it[0], pattern))
    except (re.error, OverflowError, ValueError) as error:
        raise sqlite3.OperationalError(f"invalid regular expression: {error}") from None
    all_pieces = pieces(parsed.data, parsed.state.flags, is_watched=False)
    boundaries = {it for it in all_pieces if isinstance(it, Boundary)}
    if len(words := {it.word for it in boundaries}) > 1:
        raise unsupported(r"\b both with and without the flag ASCII")
    if any(it.text == r"\B" for it in boundaries) and parsed.getwidth()[0] == 0 and not re.search(r"\B", ""):
        raise unsupported(r"\B and needs no character, so that it would also find the empty text")
    if words:
        return with_map(all_pieces, words.pop())
    plain = "".join(written_out(it.edges) if isinstance(it, Chars) else str(it) for it in all_pieces)
    size, copies = len(plain.encode()), max(map(int, re.findall(r"(\d+),?\}", plain)), default=1)
    return plain if size <= BYTES_MAX and size * copies <= EXPANDED_BYTES_MAX else with_map(all_pieces, ())


def checked(text: str, pattern: str) -> str:
    """SQL for a pattern that only the server computes, so that it cannot be rewritten. It fails for a row on which `re` might differ."""
    differs = (
        rf"({pattern}) REGEXP '\[[^\]]*(?:\[|&&|--|~~)|\\[<>B]|\\b\x7b'"
        rf" OR ({pattern}) REGEXP '\\[bdDsSwW]|\(\?[a-zA-Z]*i' AND (({text}) || ({pattern})) REGEXP '[^\x00-\x1b -\x7f]'"
        rf" OR instr({pattern}, '$') AND ({text}) REGEXP '\n$'"
    )
    # The error of a bad path is the only one that an expression can give a text of its own.
    why = "a regular expression from a column or function could find other rows than in Python. Pass it as a value"
    return f"CASE WHEN {differs} THEN json_extract('0', '{why}') ELSE {pattern} END"
