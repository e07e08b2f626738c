"""Calls SQLite itself through ctypes. Its results are compared with the node's answers.

The library is the amalgamation that Ferrolite bundles, compiled with the same options; see `build`.
"""
import ctypes
import glob
import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
ROW, DONE = 100, 101
DBCONFIG = {1002: 0, 1010: 1, 1013: 1, 1014: 1}   # foreign keys (see open), defensive, "text" as a string in DML, in DDL
LIMITS = {0: 16 << 20, 1: 16 << 20, 6: 1000, 7: 1, 8: 5000}


def pinned_source():
    """Returns the path of the amalgamation that Cargo.lock names."""
    packages = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    [version] = (package["version"] for package in packages if package["name"] == "libsqlite3-sys")
    home = os.environ.get("CARGO_HOME", os.path.expanduser("~/.cargo"))
    sources = glob.glob(f"{home}/registry/src/*/libsqlite3-sys-{version}/sqlite3/sqlite3.c")
    if not sources:
        raise SystemExit(f"the source of libsqlite3-sys {version} is not there: build Ferrolite first")
    return Path(sources[0])


def version(source):
    return re.search(r'#define SQLITE_VERSION +"(.*)"', source.with_suffix(".h").read_text())[1]


def build(folder, source):
    """Compiles an amalgamation once. Returns the path of the library."""
    path = os.path.join(os.path.abspath(folder), f"libsqlite3-{version(source)}.so")
    if not os.path.exists(path):
        options = re.findall(r'(?m)^ +"(-D\w+(?:=\w+)?)",$', (ROOT / "src/sqlite/build.rs").read_text())
        subprocess.run(["cc", "-O1", "-w", "-shared", "-fPIC", "-Wl,-Bsymbolic", "-ffp-contract=off", *options,
                        source, "-o", path, "-lm", "-ldl", "-lpthread"], check=True)
    return path


def empty_file(folder, library):
    """Returns the bytes of a database without tables."""
    path = Path(folder, "empty.sqlite")
    database = Database(library, path=path)
    for sql in (b"CREATE TABLE t(a)", b"DROP TABLE t", b"VACUUM"):
        database.query(sql)
    database.close()
    return path.read_bytes()


class SqliteError(Exception):
    """An error with the message of SQLite."""


class Statement:
    """A prepared statement. It is finalised when it has run or is closed."""

    def __init__(self, db, handle, sql):
        self.db, self.handle, self.sql = db, handle, sql
        lib = db.lib
        self.readonly = bool(lib.sqlite3_stmt_readonly(handle))
        self.explains = bool(lib.sqlite3_stmt_isexplain(handle))
        self.columns = [(lib.sqlite3_column_name(handle, i) or b"").decode("utf-8", "replace")
                        for i in range(lib.sqlite3_column_count(handle))]
        self.parameters = [(lib.sqlite3_bind_parameter_name(handle, i + 1) or b"").decode("utf-8", "replace")
                           for i in range(lib.sqlite3_bind_parameter_count(handle))]

    def bind(self, values):
        """Binds the values in order. Each is None, int, float, str or bytes."""
        lib = self.db.lib
        for i, value in enumerate(values, 1):
            if isinstance(value, int):
                lib.sqlite3_bind_int64(self.handle, i, value)
            elif isinstance(value, float):
                lib.sqlite3_bind_double(self.handle, i, value)
            elif isinstance(value, str):
                data = value.encode("utf-8", "surrogatepass")
                lib.sqlite3_bind_text(self.handle, i, data, len(data), -1)
            elif isinstance(value, bytes):
                lib.sqlite3_bind_blob(self.handle, i, value, len(value), -1)

    def run(self, rows_max):
        """Returns all rows. Raises SqliteError if any step fails, even after some rows."""
        lib, handle, rows = self.db.lib, self.handle, []
        try:
            while True:
                rc = lib.sqlite3_step(handle)
                if rc == ROW:
                    if len(rows) < rows_max:
                        rows.append([self.value(i) for i in range(len(self.columns))])
                elif rc == DONE:
                    return rows
                else:
                    raise SqliteError(self.db.message())
        finally:
            self.close()

    def value(self, i):
        lib, handle = self.db.lib, self.handle
        kind = lib.sqlite3_column_type(handle, i)
        if kind == 1:
            return lib.sqlite3_column_int64(handle, i)
        if kind == 2:
            return lib.sqlite3_column_double(handle, i)
        if kind == 5:
            return None
        pointer = lib.sqlite3_column_text(handle, i) if kind == 3 else lib.sqlite3_column_blob(handle, i)
        data = ctypes.string_at(pointer, lib.sqlite3_column_bytes(handle, i)) if pointer else b""
        return data.decode("utf-8", "replace") if kind == 3 else data

    def close(self):
        if self.handle:
            self.db.lib.sqlite3_finalize(self.handle)
            self.handle = None


class Database:
    """A database in memory or in the file `path`, with the same settings as the node's."""

    def __init__(self, library, foreign_keys=False, path=":memory:", read_only=False):
        lib = self.lib = ctypes.CDLL(library)
        for name, result in [("sqlite3_errmsg", ctypes.c_char_p), ("sqlite3_column_name", ctypes.c_char_p),
                             ("sqlite3_bind_parameter_name", ctypes.c_char_p), ("sqlite3_column_int64", ctypes.c_int64),
                             ("sqlite3_column_double", ctypes.c_double), ("sqlite3_column_text", ctypes.c_void_p),
                             ("sqlite3_column_blob", ctypes.c_void_p), ("sqlite3_changes64", ctypes.c_int64),
                             ("sqlite3_last_insert_rowid", ctypes.c_int64)]:
            getattr(lib, name).restype = result
        void, number = ctypes.c_void_p, ctypes.c_int
        lib.sqlite3_bind_int64.argtypes = [void, number, ctypes.c_int64]
        lib.sqlite3_bind_double.argtypes = [void, number, ctypes.c_double]
        lib.sqlite3_bind_text.argtypes = lib.sqlite3_bind_blob.argtypes = [void, number, ctypes.c_char_p, number, void]
        for name in ("step", "finalize", "stmt_readonly", "stmt_isexplain", "column_count", "bind_parameter_count", "errmsg",
                     "changes64", "last_insert_rowid", "close_v2", "get_autocommit"):
            getattr(lib, "sqlite3_" + name).argtypes = [void]
        for name in ("column_name", "column_type", "column_int64", "column_double", "column_text", "column_blob", "column_bytes",
                     "bind_parameter_name"):
            getattr(lib, "sqlite3_" + name).argtypes = [void, number]
        lib.sqlite3_prepare_v2.argtypes = [void, void, number, void, void]
        lib.sqlite3_limit.argtypes = [void, number, number]
        self.handle = ctypes.c_void_p()
        assert lib.sqlite3_open_v2(os.fsencode(path), ctypes.byref(self.handle), 1 if read_only else 6, None) == 0
        for option, value in {**DBCONFIG, 1002: int(foreign_keys)}.items():
            lib.sqlite3_db_config(self.handle, number(option), number(value), ctypes.c_void_p(0))
        for limit, value in LIMITS.items():
            lib.sqlite3_limit(self.handle, limit, value)
        # Stop endless statements after some hundred million steps.
        self.steps = 0
        callback = ctypes.CFUNCTYPE(number, void)

        def progress(_):
            self.steps += 1
            return int(self.steps > 200)
        self.progress = callback(progress)
        lib.sqlite3_progress_handler.argtypes = [void, number, callback, void]
        lib.sqlite3_progress_handler(self.handle, 1000000, self.progress, None)

    def message(self):
        return (self.lib.sqlite3_errmsg(self.handle) or b"").decode("utf-8", "replace")

    def prepare(self, sql):
        """Prepares the first statement in `sql` (bytes). Returns (statement or None, number of bytes used)."""
        self.steps = 0
        text = ctypes.create_string_buffer(sql)
        start = ctypes.addressof(text)
        handle, tail = ctypes.c_void_p(), ctypes.c_void_p()
        if self.lib.sqlite3_prepare_v2(self.handle, start, -1, ctypes.byref(handle), ctypes.byref(tail)) != 0:
            raise SqliteError(self.message())
        used = (tail.value or start) - start
        return (Statement(self, handle, sql[:used]) if handle.value else None), used

    def query(self, sql):
        """Runs one statement, and returns all its rows."""
        return self.prepare(sql)[0].run(sys.maxsize)

    def changes(self):
        return self.lib.sqlite3_changes64(self.handle)

    def last_insert_rowid(self):
        return self.lib.sqlite3_last_insert_rowid(self.handle)

    def close(self):
        self.lib.sqlite3_close_v2(self.handle)
