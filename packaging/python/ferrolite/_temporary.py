"""Lets temporary tables, views and triggers last as long as their connection.

On a node they end with their transaction. So the driver reads and drops them before a commit, and creates them again when a statement needs them.
Outside of a transaction, such a statement gets a short one of its own, so it sees current data, and its changes are stored at once.
"""
import contextlib
import re
import sqlite3
from collections.abc import Callable
from typing import NamedTuple, TypeVar

from ._copy import SEQUENCES, inserts, objects, query
from ._errors import OutcomeUnknownError, TransactionLostError
from ._pragmas import Pragmas
from ._process import reraise_interruption
from ._readers import ReaderSession, is_apart, only_reads
from ._session import NO_ROWS, TAKES_LOCK, Json, Session
from ._statements import (
    CREATE_TEMP,
    READS,
    WRITES,
    folded,
    plain_statement,
    quoted,
    tokens,
    unquoted,
)

T = TypeVar("T")

# Half of the smallest limit of a transaction's size, with base64.
BYTES_MAX = 8 * 1024 * 1024
ATTEMPTS_MAX = 4
# These list or describe temporary objects without naming them in the SQL.
GENERAL_WORDS = r"temp|sqlite_temp_\w+|sqlite_sequence|table_list|pragma_\w+"
SAVEPOINT = "ferrolite_temporary"
UNDO = [f"ROLLBACK TO {SAVEPOINT}", f"RELEASE {SAVEPOINT}"]
COUNTERS = "ferrolite_counters"
SAVE_COUNTERS = f"CREATE TEMP TABLE {COUNTERS} AS SELECT last_insert_rowid() AS id, changes() AS count"
# The first sets `last_insert_rowid()`, and the second `changes()`.
RESTORE_COUNTERS = [
    f"REPLACE INTO temp.{COUNTERS}(rowid, id, count) SELECT id, id, count FROM temp.{COUNTERS}",
    (f"REPLACE INTO temp.{COUNTERS}(rowid, id, count) WITH RECURSIVE n(id, count) AS (SELECT id, count FROM temp.{COUNTERS} WHERE rowid = id "
     f"UNION ALL SELECT * FROM n LIMIT (SELECT max(count) FROM temp.{COUNTERS})) SELECT id, id, count FROM n"),
    f"DROP TABLE temp.{COUNTERS}",
]
# A setting of the program may refuse the driver's own statements. By the error, the PRAGMA that helps, and its two values.
OBSTACLES = {"SQLITE_READONLY": ("query_only", "OFF", "ON"), "SQLITE_CONSTRAINT_FOREIGNKEY": ("defer_foreign_keys", "ON", "OFF")}
# SQLite makes that table only for AUTOINCREMENT.
EMPTY_SEQUENCES = ["CREATE TEMP TABLE ferrolite_ids(id INTEGER PRIMARY KEY AUTOINCREMENT)", "DROP TABLE temp.ferrolite_ids", f"DELETE FROM temp.{SEQUENCES}"]
TABLES = "SELECT name FROM main.sqlite_master WHERE type IN ('table', 'view')"
EXPLAINED = {*READS, *WRITES, CREATE_TEMP, "CREATE", "DROP", "ALTER"}
IN_DOUBT = "the temporary tables are unknown, because the outcome of their commit is. Open a new connection"
ADVICE = "Create, use and drop it between BEGIN and COMMIT, or create it without TEMP"


class CannotOutlastError(sqlite3.OperationalError):
    sqlite_errorcode, sqlite_errorname = sqlite3.SQLITE_ERROR, "SQLITE_ERROR"


class Object(NamedTuple):
    kind: str
    name: str
    table: str
    sql: str
    # They fill it.
    inserts: list[str]


def is_about_savepoint(does: str) -> bool:
    return does in ("SAVEPOINT", "RELEASE") or does.startswith("ROLLBACK ")


def outer_triggers(found: list[Object]) -> list[Object]:
    """Those on permanent tables. A temporary table that is younger than the trigger may have the same name."""
    return [it for at, it in enumerate(found) if it.kind == "trigger" and all(older.kind == "trigger" or folded(older.name) != folded(it.table) for older in found[:at])]


class Temporaries:
    def __init__(self, session: ReaderSession, pragmas: Pragmas) -> None:
        self.session, self.pragmas = session, pragmas
        # As of the last commit, and what a statement may call them.
        self.kept: list[Object] = []
        self.names = re.compile(GENERAL_WORDS)
        # Those of a commit whose outcome is not known.
        self.committing: list[Object] | None = None
        self.savepoints: list[str] = []
        self.began_with_savepoint = False
        # How many savepoints were open when the transaction got the objects. None if it lacks them.
        self.depth: int | None = None
        self.may_have_changed = False
        # A query has begun the transaction, which `sqlite3` would not have, and there have been only queries since.
        self.is_reader = False
        # The BEGIN of a transaction that has used only temporary tables so far, and its queries and writes since the last change of the schema.
        self.private_begin: str | None = None
        self.private: set[str] = set()
        # Triggers whose table another connection has dropped. They wait for its return.
        self.orphans: list[Object] = []

    @property
    def may_exist(self) -> bool:
        return bool(self.kept or self.committing) or self.depth is not None

    def forget_transaction(self) -> None:
        self.savepoints.clear()
        self.depth = self.private_begin = None
        self.began_with_savepoint = self.may_have_changed = self.is_reader = False

    def are_needed_by(self, does: str, sql: str) -> bool:
        if does == CREATE_TEMP:
            return True
        if not (self.kept or self.committing) or does in ("", "VACUUM", "BEGIN") or is_about_savepoint(does):
            return False
        if does == "PRAGMA" and not only_reads(does, sql):
            return False
        if self.committing is not None or does == "ALTER" or self.names.search(sql):
            return True
        return (does in WRITES or does == "DROP") and any(it.kind == "trigger" for it in self.kept)

    def are_in_way_of(self, does: str, sql: str) -> bool:
        return self.is_reader and self.session.in_transaction and (is_apart(does, sql) or does == "BEGIN")

    def run(self, does: str, sql: str, work: Callable[[], T]) -> T:
        """Runs `work`, which sends the statement, where the objects exist if it needs them."""
        if self.depth is None and self.are_needed_by(does, sql):
            if self.committing is not None:
                raise OutcomeUnknownError(IN_DOUBT)
            if not self.session.in_transaction:
                return self.run_apart(does, sql, work)
            begin = self.session.pending
            self.create()
            self.private.clear()
            self.private_begin = begin if begin and not TAKES_LOCK.search(begin) and self.is_private(does, sql) else None
        elif self.private_begin:
            self.renew_for(does, sql, self.private_begin)
        if self.depth is not None and not only_reads(does, sql):
            self.may_have_changed, self.is_reader = True, False
        return self.follow_savepoints(does, sql, work) if is_about_savepoint(does) else work()

    def run_apart(self, does: str, sql: str, work: Callable[[], T]) -> T:
        session, attempts, changes = self.session, 0, self.session.changes
        while True:
            attempts, session.changes = attempts + 1, changes
            try:
                session.begin("BEGIN READONLY")
                try:
                    self.create()
                    return self.run(does, sql, work)
                except sqlite3.IntegrityError:
                    raise  # OR FAIL keeps the earlier rows.
                except BaseException:
                    self.may_have_changed = False
                    raise
                finally:
                    if self.may_have_changed:
                        self.commit(session.commit)
            except TransactionLostError:
                if attempts == ATTEMPTS_MAX:
                    raise
            finally:
                session.rollback()
                self.forget_transaction()

    def follow_savepoints(self, does: str, sql: str, work: Callable[[], T]) -> T:
        name, is_first = unquoted([*tokens(sql)][-1]), not self.session.in_transaction
        at = max((at for at, it in enumerate(self.savepoints) if it == name), default=None)
        if does == "RELEASE" and at == 0 and self.began_with_savepoint:
            # The driver may have sent a BEGIN before the savepoint.
            result = self.commit(work if self.session.began_with_savepoint else self.commit_as_statement)
        else:
            result = work()
        if does == "SAVEPOINT":
            self.savepoints.append(name)
            self.began_with_savepoint |= is_first
        elif at is not None:
            del self.savepoints[at if does == "RELEASE" else at + 1:]
            if self.depth is not None and self.depth > at:
                self.depth = at if does == "RELEASE" else None
        return result

    def commit_as_statement(self) -> Json:
        self.session.commit()
        return NO_ROWS

    def create(self) -> None:
        reads = self.session.reads
        self.is_reader = bool(reads and reads.first)
        self.restore(self.kept)
        self.depth = len(self.savepoints)

    def restore(self, found: list[Object]) -> None:
        """All tables exist before the first is filled, because of foreign keys. Their triggers come after that."""
        outer = outer_triggers(found)
        tables = {folded(name) for (name,) in query(self.session, TABLES)} if outer else set()
        self.orphans = [it for it in outer if folded(it.table) not in tables]
        late = [it for it in found if it.kind == "trigger" and it not in outer]
        first, last = ([plain_statement(as_temporary(it.sql)) for it in part if it.name != SEQUENCES] for part in (
            [it for it in found if it not in late + self.orphans], late))
        if len(found) > len(self.orphans):
            self.send([*first, *(sql for it in found for sql in it.inserts), *last], f"RELEASE {SAVEPOINT}")

    def is_private(self, does: str, sql: str) -> bool:
        """Whether the statement's program leaves the permanent database alone. It differs between nodes, so no journal may get it."""
        if sql in self.private:
            return True
        try:
            program = does in EXPLAINED and Session.read(self.session, "EXPLAIN", plain_statement(f"EXPLAIN {sql}"))
        except sqlite3.Error as error:
            reraise_interruption(error)
            return False
        if not program or any(opcode == "Transaction" and database == 0 for _, opcode, database, *_ in program["rows"]):
            return False
        if does in READS or does in WRITES:
            self.private.add(sql)
        else:
            self.private.clear()
        return True

    def renew_for(self, does: str, sql: str, begin: str) -> None:
        """SQLite takes its snapshot at the first use of a permanent table, but a node at the first statement. So the transaction begins again."""
        session = self.session
        if self.is_private(does, sql):
            return
        self.private_begin = None
        try:
            found = self.read() if self.may_have_changed else self.kept
        except CannotOutlastError:
            return
        begin = "BEGIN IMMEDIATE" if session.has_asked_for_lock else begin
        try:
            session.rollback()
            session.begin(begin)
            self.restore(found)
        except BaseException:
            session.lose("its temporary tables could not be created again")
            raise

    def send(self, encoded: list[str], *after: str) -> None:
        """Runs the driver's own statements in a savepoint. They change neither the program's counters nor its settings."""
        aside, back = list[str](), list[str]()
        while True:
            try:
                self.session.run(CREATE_TEMP, [
                    *map(plain_statement, [f"SAVEPOINT {SAVEPOINT}", *aside, SAVE_COUNTERS]), *encoded, *map(plain_statement, [*RESTORE_COUNTERS, *back, *after])])
                return
            except sqlite3.Error as error:
                reraise_interruption(error)
                self.undo(*back)
                name, helping, usual = OBSTACLES.get(getattr(error, "sqlite_errorname", ""), ("", "", ""))
                if not (name and self.session.held) or f"PRAGMA {name} = {usual}" in back:
                    raise
            aside.append(f"PRAGMA {name} = {helping}")
            back.append(f"PRAGMA {name} = {usual}")
            # The transaction may end between the two.
            self.pragmas.note(back[-1])

    def undo(self, *before: str) -> None:
        if self.session.held and not self.session.committing:
            with contextlib.suppress(sqlite3.Error):
                self.session.run(CREATE_TEMP, [*map(plain_statement, [*before, *UNDO])])

    def definitions(self) -> list[list[str]]:
        """As `objects` has them."""
        return objects(self.session, "temp") if self.depth is not None and self.session.held else [[*it[:4]] for it in self.kept]

    def commit(self, work: Callable[[], T]) -> T:
        """Runs `work`, which commits. If that fails and the transaction stays open, it still has the objects."""
        session = self.session
        if self.depth is None or not session.in_transaction:
            return work()
        if not session.committing:
            try:
                found = self.read() if self.may_have_changed else self.kept
                dropped = [it for it in reversed(found) if it.kind != "index" and it.name != SEQUENCES]
                self.send([plain_statement(f"DROP {it.kind} IF EXISTS temp.{quoted(it.name)}") for it in dropped])
            except TransactionLostError:
                work()
                raise
            self.committing = found
        try:
            result = work()
        except sqlite3.Error as error:
            reraise_interruption(error)
            if not isinstance(error, OutcomeUnknownError) or self.committing == self.kept:
                self.committing = None
            self.undo()
            raise
        self.keep(self.committing or [])
        return result

    def keep(self, found: list[Object]) -> None:
        self.kept, self.committing, self.depth = found, None, None
        # However a name is quoted, its first word appears as it is.
        words = [re.search(r"\w+", it.name) for it in found]
        self.names = re.compile(rf"\b({'|'.join([GENERAL_WORDS, *(it[0] for it in words if it)])})\b" if all(words) else "", re.IGNORECASE)

    def read(self) -> list[Object]:
        found, size = [], 0
        for kind, name, table, sql in objects(self.session, "temp"):
            if name.startswith("sqlite_") and name != SEQUENCES:
                continue
            statements = [*map(plain_statement, EMPTY_SEQUENCES)] if name == SEQUENCES else []
            for insert in inserts(self.session, "temp", name, sql) if kind == "table" else ():
                statements.append(plain_statement(*insert))
                size += len(statements[-1])
                if size > BYTES_MAX:
                    raise CannotOutlastError(f"cannot commit: the temporary table {name} is too large to outlast its transaction. {ADVICE}")
            found.append(Object(kind, name, table, sql, statements))
        return [it for it in self.orphans if all(other[:2] != it[:2] for other in found)] + found


def as_temporary(sql: str) -> str:
    """SQLite stores a definition without TEMP."""
    if head := re.match("CREATE (UNIQUE )?INDEX ", sql):
        return f"{head[0]}temp.{sql[head.end():]}"
    return f"CREATE TEMP {sql.removeprefix('CREATE ')}"
