"""Statements and values in the JSON of Hrana. Requests are built as text, because `json` cannot write an infinite float for it."""
import base64
import functools
import itertools
import json
import math
import os
import re
import sqlite3
import sys
import types
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from json.encoder import encode_basestring
from typing import Any

from ._process import reraise_interruption

Parameters = Sequence[Any] | Mapping[str, Any]
Converter = Callable[[bytes], Any]

WRITES = {"INSERT", "UPDATE", "DELETE", "REPLACE"}
CREATE_TEMP = "CREATE TEMP"
READS = {"SELECT", "VALUES"}
# For SQLite, each character beyond ASCII is a letter, except for a byte order mark before a word.
LETTER = r"[^\0-/:-@\[-^`{-\x7f]"
WORD = rf"[:@$]?(?!\ufeff){LETTER}+(?:\${LETTER}*)*"
TOKEN = re.compile(rf"""--[^\n]*|/\*.*?(?:\*/|\Z)|((?:'[^']*')+|(?:"[^"]*")+|(?:`[^`]*`)+|\[[^\]]*\]|{WORD}|[^\s;\ufeff])""", re.DOTALL)
BEGIN = re.compile(r"\s*BEGIN(\s+(DEFERRED|IMMEDIATE|EXCLUSIVE|CONCURRENT|READONLY))?(\s+TRANSACTION(\s+_\d+)?)?[\s;]*", re.IGNORECASE)
COMMON_VERB = re.compile("(SELECT|INSERT|UPDATE|DELETE|BEGIN) ")
END = re.compile(r"(COMMIT|END|ROLLBACK)( TRANSACTION( \S+)?)?")
TEMPORARY = re.compile(r"TEMP(ORARY)? |(UNIQUE )?\w+ (IF NOT EXISTS )?\W?TEMP\W? \. ")
STORED_PRAGMA = re.compile(r"(user_version|application_id)\W*[=(]", re.IGNORECASE)
NULL = '{"type":"null"}'
# These types cannot have `__conform__`, so only a registered adapter changes them.
BUILT_IN = {str, int, bool, float, bytes, type(None)}


def tokens(sql: str) -> Iterator[str]:
    return (match[1] for match in TOKEN.finditer(sql) if match[1])


def verb(sql: str) -> str:
    """What the statement does, in capitals. It is COMMIT or ROLLBACK only if it ends the transaction, and empty without a statement."""
    if common := COMMON_VERB.match(sql):
        return common[1]
    words = map(str.upper, tokens(sql))
    first = next(words, "")
    if first in ("COMMIT", "END", "ROLLBACK"):
        whole = " ".join([first, *words])
        return whole if not END.fullmatch(whole) else "ROLLBACK" if first == "ROLLBACK" else "COMMIT"
    if first == "CREATE" and TEMPORARY.match(" ".join(itertools.islice(words, 8))):
        return CREATE_TEMP
    if first == "WITH":
        depth, last = 0, ""
        for word in words:
            if depth == 0 and last == ")" and (word in READS or word in WRITES):
                return word
            depth, last = depth + (word == "(") - (word == ")"), word
    return first


def split(script: str) -> Iterator[str]:
    """The statements of a script. The body of a trigger has semicolons too."""
    start = 0
    for match in re.finditer(f"{TOKEN.pattern}|;", script, re.DOTALL):
        if match[0] == ";" and sqlite3.complete_statement(script[start:match.end()]):
            yield script[start:match.end()]
            start = match.end()
    yield script[start:]


def begins_with_cte(sql: str) -> bool:
    return not COMMON_VERB.match(sql) and next(tokens(sql)).upper() == "WITH"


def quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def folded(name: str) -> str:
    """A name in the form in which SQLite compares it."""
    return name.encode().lower().decode()


def unquoted(token: str) -> str:
    return folded(token[1:-1].replace(token[0] * 2, token[0]) if token[0] in "'\"`" else token[1:-1] if token[0] == "[" else token)


@functools.lru_cache(maxsize=256)
def names_in(sql: str) -> frozenset[str]:
    return frozenset(map(unquoted, tokens(sql)))


def parents(sql: str) -> list[str]:
    return [unquoted(name) for word, name in itertools.pairwise(tokens(sql)) if word.upper() == "REFERENCES"]


def may_store(sql: str) -> bool:
    does = verb(sql)
    return bool(STORED_PRAGMA.search(sql)) if does == "PRAGMA" else does not in {*READS, ""}


@functools.lru_cache(maxsize=128)
def names(sql: str) -> frozenset[str]:
    return frozenset(token for token in tokens(sql) if token[0] in ":@$" and len(token) > 1)


def statement(sql: str, parameters: Parameters = ()) -> str:
    if not isinstance(parameters, (list, tuple)) and isinstance(parameters, Mapping):
        try:
            # Sorted, because a repeated write must be the same request.
            named = [f'{{"name":"{name}","value":{encode(parameters[name[1:]])}}}' for name in sorted(names(sql))]
        except KeyError as missing:
            reraise_interruption(missing)
            raise sqlite3.ProgrammingError(f"You did not supply a value for binding parameter :{missing.args[0]}.") from None
        return f'{{"sql":{encode_basestring(sql)},"named_args":[{",".join(named)}]}}'
    if not hasattr(parameters, "__getitem__"):
        raise sqlite3.ProgrammingError("parameters are of unsupported type")
    if sys.version_info >= (3, 12) and (":" in sql or "@" in sql) and names(sql):
        text = f"Binding {min(names(sql))!r} is a named parameter, but you supplied a sequence"
        warnings.warn(text, DeprecationWarning, skip_file_prefixes=(os.path.dirname(__file__),))
    # `sqlite3` takes the values by their positions, but a series of pandas has other indexes.
    is_indexed = isinstance(parameters, list) or (not hasattr(parameters, "__iter__") and hasattr(parameters, "__len__"))
    values = map(parameters.__getitem__, range(len(parameters))) if is_indexed else parameters
    return f'{{"sql":{encode_basestring(sql)},"args":[{",".join(map(encode, values))}]}}'


def plain_statement(sql: str, values: Sequence[Any] = ()) -> str:
    """For the driver's own SQL, to which no adapter applies."""
    return f'{{"sql":{encode_basestring(sql)},"args":[{",".join(map(tagged, values))}]}}'


def as_application(function: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """The deprecated adapters and converters of `sqlite3` warn their caller, so they are called in the name of the application's line."""
    if getattr(function, "__module__", None) != "sqlite3.dbapi2":
        return function
    frame = sys._getframe()
    while frame.f_back and frame.f_globals.get("__package__") in (__package__, f"{__package__}._redirect"):
        frame = frame.f_back
    call = (lambda it, value: it(value)).__code__.replace(co_filename=frame.f_code.co_filename, co_firstlineno=frame.f_lineno)
    return functools.partial(types.FunctionType(call, frame.f_globals), function)


def adapt(value: Any) -> Any:
    if adapter := sqlite3.adapters.get((type(value), sqlite3.PrepareProtocol)):
        return as_application(adapter)(value)
    return sqlite3.adapt(value, sqlite3.PrepareProtocol, value)


def encode(value: Any) -> str:
    if type(value) not in BUILT_IN or (type(value), sqlite3.PrepareProtocol) in sqlite3.adapters:
        value = adapt(value)
    return tagged(value)


def tagged(value: Any) -> str:
    if isinstance(value, str):
        return f'{{"type":"text","value":{encode_basestring(value)}}}'
    if isinstance(value, int):
        if not -(1 << 63) <= value < 1 << 63:
            raise OverflowError("Python int too large to convert to SQLite INTEGER")
        return f'{{"type":"integer","value":"{int.__repr__(value)}"}}'
    if value is None:
        return NULL
    if isinstance(value, float):
        return NULL if math.isnan(value) else f'{{"type":"float","value":{float.__repr__(value).replace("inf", "1e999")}}}'
    try:
        blob = bytes(memoryview(value))
    except TypeError as error:
        reraise_interruption(error)
        raise sqlite3.ProgrammingError(f"Error binding parameter: type '{type(value).__name__}' is not supported") from None
    return f'{{"type":"blob","base64":"{base64.b64encode(blob).decode()}"}}'


class InvalidText(bytes):
    """A text that is not UTF-8."""

    # Whether this process has received any. Until then, no row needs a look.
    has_occurred = False


def decode(entry: dict[str, Any]) -> Any:
    """Replaces an object of a response if it is a value. With `plain_values`, only a blob or an invalid text is one."""
    if "base64" not in entry:
        return entry
    data = base64.b64decode(entry["base64"] + "==")
    if entry.get("type") != "text":
        return data
    InvalidText.has_occurred = True
    return InvalidText(data)


DECODER = json.JSONDecoder(object_hook=decode)


def convert(rows: list[list[Any]], columns: list[tuple[str, Converter | None]], text_factory: Converter) -> None:
    for at, (name, converter) in enumerate(columns):
        if converter:
            converted = as_application(converter)
            for row in rows:
                if (value := row[at]) is not None:
                    data = bytes(value) if isinstance(value, bytes) else f"{value}".encode()
                    row[at] = converted(data) if data else None
        elif text_factory is not str:
            for row in rows:
                if isinstance(value := row[at], str | InvalidText):
                    row[at] = text_factory(value.encode() if isinstance(value, str) else bytes(value))
        elif InvalidText.has_occurred:
            for row in rows:
                if type(row[at]) is InvalidText:
                    raise sqlite3.OperationalError(f"Could not decode to UTF-8 column '{name}' with text '{row[at].decode('ascii', 'replace')[:200]}'")


def column(described: dict[str, Any], detect_types: int) -> tuple[str, Converter | None]:
    """The name of a column and its converter, by the rules of `sqlite3`."""
    name, converter = described["name"], None
    if detect_types & sqlite3.PARSE_COLNAMES and "[" in name:
        name, _, rest = name.partition("[")
        name, converter = name.removesuffix(" "), sqlite3.converters.get(rest.partition("]")[0].upper())
    if detect_types & sqlite3.PARSE_DECLTYPES and not converter and (declared := described["decltype"]):
        converter = sqlite3.converters.get(declared.partition("(")[0].partition(" ")[0].upper())
    return name, converter
