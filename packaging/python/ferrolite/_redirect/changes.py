"""`total_changes`. Nodes tell only the rows that a statement has changed itself, so it fails if others may have changed too."""
import re

from .._batches import send_unsent
from .._control import Control
from .._copy import objects, query
from .._statements import TOKEN, WRITES, folded, split, verb
from .callbacks import names_in, parents, unsupported
from .equivalents import Plan

NOTED_BYTES_MAX = 1024 * 1024
CALL = re.compile(rf"(total_changes\s*\(\s*\))|{TOKEN.pattern}", re.IGNORECASE | re.DOTALL)
# The schema does not show that these have changed rows.
LEAVES_NO_TRACE = re.compile(r"\b((DROP|TEMP|TEMPORARY)\s+TRIGGER|OR\s+FAIL)\b", re.IGNORECASE)
HAS_OWN_EFFECTS = re.compile(r"^CREATE (TRIGGER|VIRTUAL) |\bCONFLICT\s+FAIL\b", re.IGNORECASE)
HAS_ACTION = re.compile(r"\bON\s+(DELETE|UPDATE)\s+(CASCADE|SET)\b", re.IGNORECASE)
UNKNOWN = ("total_changes is unknown, because a Ferrolite cluster does not report the rows of triggers, virtual tables, foreign key actions, OR FAIL, "
           "and scripts that are long or have queries. Use rowcount or changes()")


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
        writes = [(does, sql) for script in self.noted for sql in split(script) if (does := verb(sql)) in WRITES]
        has_missed = self.size > NOTED_BYTES_MAX
        if not (writes or has_missed):
            return False
        if any(map(LEAVES_NO_TRACE.search, self.noted)):
            return True
        self.control.prepare()
        session = self.control.session
        schema = objects(session if session.held else session.apart(), "main")
        spreading = {folded(table) for _, _, table, sql in schema if HAS_OWN_EFFECTS.search(sql)}
        cascading = {parent for *_, sql in schema if HAS_ACTION.search(sql) for parent in parents(sql)}
        if cascading and not next(query(session, "PRAGMA foreign_keys"))[0]:
            cascading.clear()
        if has_missed:
            return bool(spreading or cascading)
        return any(names_in(sql) & (spreading if does == "INSERT" and not names_in(sql) & {"replace", "update"} else spreading | cascading) for does, sql in writes)

    def filled_in(self, does: str, plan: Plan) -> Plan:
        """A node's own `total_changes()` begins at 0 in each transaction."""
        if not (texts := [it[1] for it in CALL.finditer(plan.sql) if it[1]]):
            return plan
        if does == "CREATE" or does.startswith("CREATE "):
            raise unsupported("a definition cannot call total_changes(), because a Ferrolite cluster counts only the rows of one transaction")
        value = f"(0 + {self.total()})"
        return plan._replace(sql=CALL.sub(lambda it: value if it[1] else it[0], plan.sql), replaced=((value, texts[0]), *plan.replaced))
