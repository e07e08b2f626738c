"""SQL for the functions that peewee, SQLAlchemy, LangGraph and Datasette register. It has their results, and fails for a value whose result is not certain."""
import collections
import itertools
import re
import sqlite3
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from .._statements import TOKEN, Parameters
from .calls import Call, calls

TIME = r"([01]\d|2[0-3]):[0-5]\d"
SECONDS = r":[0-5]\d(\.\d{1,6})?(Z|[+-]([01]\d|2[0-3]):[0-5]\d)?"
UNITS = {"year": (1, 4), "month": (6, 2), "day": (9, 2), "hour": (12, 2), "minute": (15, 2), "second": (18, 2)}
MIDNIGHT = "1900-01-01 00:00:00"


def error(name: str, value: str) -> str:
    """SQL has no statement that raises, but the error for a wrong path quotes it."""
    return f"json_extract('0', 'on a Ferrolite cluster, {name}() cannot take ' || quote({value}))"


def of_time(name: str, unit: str, value: str, result: Callable[[str, str, str], str]) -> str:
    """`result` gets the time as YYYY-MM-DD HH:MM:SS, and where the unit stands in that."""
    # Python does not pad an early year on every system.
    year = r"[1-9]\d{3}" if name == "date_trunc" else r"\d{4}"
    day = f"substr({value}, 1, 10)"
    whole = (f"CASE WHEN typeof({value}) <> 'text' THEN {error(name, value)}"
             rf" WHEN {value} REGEXP '^{year}-\d\d-\d\d([ T]{TIME}({SECONDS})?)?$' AND date({day}, '+0 days') = {day}"
             f" THEN {day} || ' ' || substr({value}, 12, 8) || substr('{MIDNIGHT}', max(length({value}) + 1, 12))"
             f" WHEN {value} REGEXP '^{TIME}({SECONDS})?$' THEN '1900-01-01 ' || substr({value} || ':00', 1, 8) ELSE {error(name, value)} END")
    start, length = (f"CASE {unit} {' '.join(f'WHEN {it!r} THEN {place[at]}' for it, place in UNITS.items())} ELSE {error(name, unit)} END" for at in (0, 1))
    return f"CASE WHEN quote({value}) IN ('NULL', '''''', '0') THEN NULL ELSE {result(whole, start, length)} END"


def date_part(unit: str, value: str) -> str:
    return of_time("date_part", unit, value, lambda whole, start, length: f"CAST(substr({whole}, {start}, {length}) AS INTEGER)")


def date_trunc(unit: str, value: str) -> str:
    return of_time("date_trunc", unit, value, lambda whole, start, length: f"substr({whole}, 1, {start} + {length} - 1) || substr('{MIDNIGHT}', {start} + {length})")


def floor(value: str) -> str:
    return (f"CASE WHEN typeof({value}) = 'integer' THEN {value} WHEN typeof({value}) = 'real' AND abs({value}) < 9e18 THEN CAST(floor({value}) AS INTEGER)"
            f" ELSE {error('floor', value)} END")


# By the module and name of the Python function, and the number of its arguments.
FUNCTIONS: dict[tuple[str, str, int], Callable[..., str]] = {
    ("peewee", "_sqlite_date_part", 2): date_part, ("peewee", "_sqlite_date_trunc", 2): date_trunc, ("math", "floor", 1): floor,
}
# These call `re.search`. The value says whether NULL gives false.
SEARCHES = {("peewee", "_sqlite_regexp"): True, ("sqlalchemy.dialects.sqlite.pysqlite", "regexp"): False}
# These take the text and then the pattern, and give false for NULL.
MATCHES = {("langgraph.store.sqlite.base", "_namespace_match")}
# These depend only on their argument, so for a named parameter they can run before the statement.
PURE = {("datasette.utils", "escape_fts")}


class Plan(NamedTuple):
    sql: str
    is_plain: bool = True
    # The positions of the parameters that are patterns of `re`.
    patterns: tuple[int, ...] = ()
    # Each new text, and what it has replaced.
    replaced: tuple[tuple[str, str], ...] = ()
    # The name of each new parameter, the function that gives its value, and the name of that function's argument.
    computed: tuple[tuple[str, Any, str], ...] = ()

    def bind(self, parameters: Parameters) -> Parameters:
        if self.computed and isinstance(parameters, Mapping):
            values = {name: function(parameters[argument]) for name, function, argument in self.computed}
            return collections.ChainMap(values, parameters)  # type: ignore[arg-type]
        if self.computed or (self.patterns and not isinstance(parameters, list | tuple)):
            raise sqlite3.ProgrammingError("give named parameters in a dict, and others in a list or tuple")
        return [for_server(it) if at in self.patterns and isinstance(it, str) else it for at, it in enumerate(parameters)] if self.patterns else parameters

    def original(self, column: str) -> str:
        """A column without an alias is named after its text."""
        for new, old in self.replaced:
            column = column.replace(new, old)
        return column


def for_server(pattern: str) -> str:
    from .._regexp import for_server

    return for_server(pattern)


def origin(function: object) -> tuple[Any, Any]:
    return getattr(function, "__module__", None), getattr(function, "__name__", None)


def has_equivalent(function: object) -> bool:
    return origin(function) in {*SEARCHES, *MATCHES, *PURE, *(it[:2] for it in FUNCTIONS)}


def equivalent_of(function: object, call: Call, words: list[str]) -> bool:
    if origin(function) in PURE:
        return call.marks == (call.at + 1, call.at + 3) and words[call.at + 2].startswith(":")
    if origin(function) in MATCHES:
        return call.count == 2 and bool(call.marks) and words[call.marks[1] + 1:call.marks[2] + 1] == ["?", ")"]
    if call.marks:
        return (*origin(function), call.count) in FUNCTIONS and call.marks[-1] < len(words)
    pattern, after = [*words[call.at + 1:call.at + 3], ")", ")"][:2]
    is_alone = after in (")", ",") or (after.isalpha() and after.upper() not in ("COLLATE", "ESCAPE"))
    return call.name == "regexp" and origin(function) in SEARCHES and is_alone and (pattern == "?" or pattern[0] == "'")


def rewritten(sql: str, registered: Callable[[str, int], object]) -> Plan:
    matches = [it for it in TOKEN.finditer(sql) if it[1]]
    words = [it[1] for it in matches]
    found = [(call, function) for call in calls(words) if (function := registered(call.name, call.count)) and equivalent_of(function, call, words)]
    if not found:
        return Plan(sql)
    # Each token with the space before it.
    starts = [0, *(it.end() for it in matches)]
    spaces = [sql[start:it.start()] for start, it in zip(starts, matches, strict=False)]
    texts, numbers = words.copy(), numbered(words)
    for at, number in numbers.items():
        texts[at] = f"?{number}"
    patterns, replaced, computed = [], [], []
    # Inner calls come first. The first token of a call takes all of its text.
    for call, function in reversed(found):
        last = call.marks[-1] if call.marks else call.at + 1
        if origin(function) in PURE:
            new = f":ferrolite_{call.at}"
            computed.append((new[1:], function, words[call.at + 2][1:]))
        elif call.marks:
            arguments = [f"({''.join(spaces[at] + texts[at] for at in range(mark + 1, end))})" for mark, end in itertools.pairwise(call.marks)]
            if origin(function) in MATCHES:
                patterns.append(numbers[last - 1] - 1)
                new = f"({' REGEXP '.join(arguments)} IS 1)"
            else:
                new = f"({FUNCTIONS[*origin(function), call.count](*arguments)})"
        else:
            if last in numbers:
                patterns.append(numbers[last] - 1)
            else:
                texts[last] = "'" + for_server(words[last][1:-1].replace("''", "'")).replace("'", "''") + "'"
            new = f"REGEXP {texts[last]}"
            if SEARCHES[origin(function)]:
                new += " IS NOT 0" if words[call.at - 1].upper() == "NOT" else " IS 1"
        replaced.append((new, sql[matches[call.at].start():matches[last].end()]))
        texts[call.at:last + 1] = [new, *[""] * (last - call.at)]
        spaces[call.at + 1:last + 1] = [""] * (last - call.at)
    replaced = replaced[::-1] + [(f"?{number}", "?") for number in sorted(numbers.values(), reverse=True)]
    return Plan("".join(map(str.__add__, spaces, texts)) + sql[starts[-1]:], False, tuple(patterns), tuple(replaced), tuple(computed))


def numbered(words: list[str]) -> dict[int, int]:
    """The number that SQLite gives each bare `?`, by its position. With it, an argument can be repeated."""
    numbers, names, highest = {}, set(), 0
    for at, word in enumerate(words):
        if word == "?" and re.fullmatch(r"\d+", following := "".join(words[at + 1:at + 2])):
            highest = max(highest, int(following))
        elif word == "?":
            numbers[at] = highest = highest + 1
        elif word[0] in ":@$" and word not in names:
            names.add(word)
            highest += 1
    return numbers
