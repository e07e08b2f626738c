"""Which file the argument of `connect` names, by the rules of SQLite."""
import _sqlite3
import os

from .target import Target

MODES = ("ro", "rw", "rwc")


def decoded(text: str) -> str:
    if "%" not in text:
        return text
    from urllib.parse import unquote_to_bytes

    return os.fsdecode(unquote_to_bytes(os.fsencode(text))).partition("\0")[0]


def always_reads_uris() -> bool:
    """Some builds of SQLite do not wait for `uri=True`."""
    db = _sqlite3.Connection(":memory:")
    try:
        return bool(db.execute("SELECT sqlite_compileoption_used('USE_URI') AND NOT sqlite_compileoption_used('USE_URI=0')").fetchone()[0])
    finally:
        db.close()


def is_on(value: str) -> bool:
    return value.lower() in ("on", "yes", "true") or (value[:1].isdigit() and bool(value.strip("0")))


def access(database: object, is_uri: object) -> str | None:
    """It is "ro" or "rw" for the redirected file, and None for any other, and for what `sqlite3` will refuse."""
    if not (Target.current and isinstance(database, str | bytes | os.PathLike)):
        return None
    name, options = os.fsdecode(database), []
    if name.startswith("file:") and (is_uri or always_reads_uris()):
        name, _, query = name[5:].partition("#")[0].partition("?")
        if name.startswith("//"):
            host, slash, name = name[2:].partition("/")
            if host not in ("", "localhost"):
                return None
            name = name if os.name == "nt" and name[1:2] == ":" else slash + name
        name = decoded(name)
        options = [(decoded(key), decoded(value)) for key, _, value in (it.partition("=") for it in query.split("&"))]
    modes = [value for key, value in options if key == "mode"]
    if name in ("", ":memory:") or ("vfs", "memdb") in options or {*modes} - {*MODES} or not Target.current.is_named_by(name):
        return None
    return "ro" if "ro" in modes or any(key == "immutable" and is_on(value) for key, value in options) else "rw"
