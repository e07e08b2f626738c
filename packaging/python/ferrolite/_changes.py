"""`total_changes`. Nodes tell only the rows that a statement has changed itself, so it fails if others may have changed too."""
import re

from ._batches import send_unsent
from ._control import Control
from ._copy import objects, query
from ._errors import unsupported
from ._statements import CREATE_TEMP, WRITES, folded, names_in, parents, split, verb

NOTED_BYTES_MAX = 1024 * 1024
# The verbs of the statements that `may_have_spread` looks at.
NOTED = {*WRITES, "DROP", "ALTER", CREATE_TEMP}
# Few programs need these patterns, so they are not compiled at the start. The schema does not show that the first has changed rows.
LEAVES_NO_TRACE = r"(?i)\b((DROP|TEMP|TEMPORARY)\s+TRIGGER|OR\s+FAIL)\b"
# The triggers of such a table are gone, or have another table's name.
ENDS_TABLE = r"(?is)\s*(?:DROP\s+TABLE\b|ALTER\s+TABLE\b.*\bRENAME\s+TO\b)"
KEYWORDS = {"drop", "alter", "table", "if", "exists", "rename", "to", "main", "temp", "."}
HAS_OWN_EFFECTS = r"(?i)^CREATE (TRIGGER|VIRTUAL) |\bCONFLICT\s+FAIL\b"
HAS_ACTION = r"(?i)\bON\s+(DELETE|UPDATE)\s+(CASCADE|SET)\b"
UNKNOWN = ("total_changes is unknown, because a Ferrolite cluster does not report the rows of triggers, virtual tables, foreign key actions, OR FAIL, "
           "tables that are gone, and scripts that are long or have queries. Use rowcount or changes()")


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
        statements = [sql for script in self.noted for sql in split(script)]
        writes = [(does, sql) for sql in statements if (does := verb(sql)) in WRITES]
        has_missed = self.size > NOTED_BYTES_MAX
        if not (writes or has_missed):
            return False
        if any(re.search(LEAVES_NO_TRACE, sql) for sql in self.noted):
            return True
        self.control.prepare()
        session = self.control.session
        schema = objects(session if session.held else session.apart(), "main")
        spreading = {folded(table) for _, _, table, sql in schema if re.search(HAS_OWN_EFFECTS, sql)}
        spreading |= {name for sql in statements if re.match(ENDS_TABLE, sql) for name in names_in(sql)} - KEYWORDS
        cascading = {parent for *_, sql in schema if re.search(HAS_ACTION, sql) for parent in parents(sql)}
        if cascading and not next(query(session, "PRAGMA foreign_keys"))[0]:
            cascading.clear()
        if has_missed:
            return bool(spreading or cascading)
        return any(names_in(sql) & (spreading if does == "INSERT" and not names_in(sql) & {"replace", "update"} else spreading | cascading) for does, sql in writes)
