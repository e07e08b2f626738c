"""`total_changes`. Nodes tell only the rows that a statement has changed itself, so it fails if others may have changed too."""
import re

from ._batches import send_unsent
from ._control import Control
from ._copy import objects, query
from ._errors import unsupported
from ._statements import (
    CREATE_TEMP,
    WRITES,
    folded,
    names_in,
    parents,
    split,
    tokens,
    unquoted,
    verb,
)

NOTED_BYTES_MAX = 1024 * 1024
# The verbs of the statements that `may_have_spread` looks at.
NOTED = {*WRITES, "CREATE", "DROP", "ALTER", "PRAGMA", CREATE_TEMP}
# Few programs need these patterns, so they are not compiled at the start. They apply to SQL in the form of `spaced`.
# After such a statement, the schema does not show which writes have changed other rows.
LEAVES_NO_TRACE = r"(?i)^(DROP|CREATE TEMP|CREATE TEMPORARY) TRIGGER |\bOR FAIL\b"
# The triggers and foreign keys of such a table are gone, or have another table's name.
ENDS_TABLE = r"(?is)DROP TABLE |ALTER TABLE .* (RENAME TO|DROP) "
KEYWORDS = {"drop", "alter", "table", "if", "exists", "rename", "to", "main", "temp", "."}
# Its module fills tables of its own at once.
CREATES_VIRTUAL = r"(?i)CREATE VIRTUAL "
HAS_OWN_EFFECTS = r"(?i)^CREATE (TRIGGER|VIRTUAL) |\bCONFLICT FAIL\b"
HAS_ACTION = r"(?i)\bON (DELETE|UPDATE) (CASCADE|SET)\b"
# The name of the table that a definition is for.
DEFINED_TABLE = r"(?is)CREATE (?:TRIGGER .*? ON|TABLE(?: IF NOT EXISTS)?) (?:\S+ \. )?(.*)"
UNKNOWN = ("total_changes is unknown, because a Ferrolite cluster does not report the rows of triggers, virtual tables, foreign key actions, OR FAIL, "
           "tables that are gone, and scripts that are long or have queries. Use rowcount or changes()")


def spaced(sql: str) -> str:
    """Without comments, and with one space between its tokens."""
    return " ".join(tokens(sql))


class Changes:
    def __init__(self, control: Control) -> None:
        self.control = control
        # The SQL that may have written. It is read only if the program asks.
        self.noted: set[str] = set()
        self.size = 0

    def note(self, sql: str) -> None:
        if sql not in self.noted and self.size <= NOTED_BYTES_MAX:
            self.noted.add(sql)
            self.size += len(sql)

    def total(self) -> int:
        send_unsent()
        session = self.control.session
        if session.has_uncounted_changes or self.may_have_spread():
            raise unsupported(UNKNOWN)
        return session.changes

    def may_have_spread(self) -> bool:
        """The schema may have been another at the time of a write, so all that this connection has defined or dropped counts too."""
        statements = [spaced(sql) for script in self.noted for sql in split(script)]
        if any(re.match(CREATES_VIRTUAL, sql) for sql in statements):
            return True
        writes = [(does, names_in(sql)) for sql in statements if (does := verb(sql)) in WRITES]
        has_missed = self.size > NOTED_BYTES_MAX
        if not (writes or has_missed):
            return False
        if any(re.search(LEAVES_NO_TRACE, sql) for sql in statements):
            return True
        self.control.prepare()
        session = self.control.session
        definitions = [(folded(table), spaced(sql)) for _, _, table, sql in objects(session if session.held else session.apart(), "main")]
        definitions += [(unquoted(next(tokens(found[1]), "_")), sql) for sql in statements if (found := re.match(DEFINED_TABLE, sql))]
        ended = {name for sql in statements if re.match(ENDS_TABLE, sql) for name in names_in(sql)} - KEYWORDS
        spreading = ended | {table for table, sql in definitions if re.search(HAS_OWN_EFFECTS, sql)}
        cascading = {parent for _, sql in definitions if re.search(HAS_ACTION, sql) for parent in parents(sql)}
        # What a statement has changed or deleted may have had children. A plain INSERT has none.
        changing = [names for does, names in writes if does != "INSERT" or names & {"replace", "update"}]
        may_cascade = bool(cascading) if has_missed else any(ended or names & cascading for names in changing)
        has_switched = any(verb(sql) == "PRAGMA" and "foreign_keys" in names_in(sql) for sql in statements)
        if may_cascade and (has_switched or next(query(session, "PRAGMA foreign_keys"))[0]):
            return True
        return bool(spreading) if has_missed else any(names & spreading for _, names in writes)
