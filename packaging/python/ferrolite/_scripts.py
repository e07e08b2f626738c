"""`executescript`. Statements share a request, except for those that the driver must follow."""
import collections
import re

from ._control import Control
from ._pragmas import is_lasting, parse
from ._readers import only_reads
from ._statements import CREATE_TEMP, WRITES, may_store, split, statement, verb
from ._temporary import CannotOutlastError, is_about_savepoint

# The results of a request must be small enough to be stored with its idempotency key.
BATCH_STATEMENTS_MAX = 500
# A longer script is split only if it must be, because that takes time.
SHORT_BYTES = 64 * 1024
MAY_NEED_FOLLOWING = re.compile(r"\b(temp|temporary|savepoint|pragma)\b", re.IGNORECASE)


def run_script(control: Control, script: str) -> None:
    session = control.session
    if verb(script) != "COMMIT":
        session.failure = None
    if control.is_legacy:
        control.end("COMMIT")
    control.prepare()
    is_inside = control.in_transaction
    if len(script) > SHORT_BYTES and not (is_inside or control.temporaries.may_exist or control.trace_callback or MAY_NEED_FOLLOWING.search(script)):
        control.has_stored = True
        session.lose_count()
        return control.run("", "", lambda: session.run_script(script))
    statements = [sql for sql in split(script) if verb(sql)]
    stores = is_inside and any(map(may_store, statements))
    try:
        run_statements(control, collections.deque(statements), is_inside=is_inside)
    finally:
        if stores:
            session.warn_unless_ended()


def run_statements(control: Control, statements: collections.deque[str], *, is_inside: bool) -> None:
    waiting: list[str] = []
    while statements:
        does = verb(sql := statements.popleft())
        is_temporary = does == CREATE_TEMP or control.temporaries.may_exist
        # A node would take a lone COMMIT for the repetition of a lost one.
        if not (is_temporary or is_followed(does, sql, is_inside=control.in_transaction) or (does == "COMMIT" and not waiting)):
            waiting.append(sql)
            continue
        send(control, waiting)
        waiting = []
        if does == "PRAGMA" and is_inside and control.session.in_transaction:
            control.pragmas.may_go_ahead(sql, is_needed=True)
        was_open = control.in_transaction
        try:
            control.execute(does, sql.strip(), is_in_script=True)
        except CannotOutlastError:
            if was_open:
                raise
            statements.appendleft(sql)
            run_together(control, statements)
    send(control, waiting)


def run_together(control: Control, statements: collections.deque[str]) -> None:
    """A temporary table of any size can live in one transaction. This one ends before the script's own next one."""
    control.session.begin("BEGIN READONLY")
    try:
        while statements and not is_followed(does := verb(statements[0]), statements[0], is_inside=True):
            control.execute(does, statements.popleft().strip(), is_in_script=True)
        control.end("COMMIT")
    finally:
        control.session.rollback()


def is_followed(does: str, sql: str, *, is_inside: bool) -> bool:
    if does == "PRAGMA":
        return is_lasting(sql) or (is_inside and parse(sql)[0] == "foreign_keys")
    # A COMMIT is sent alone, so that a failover resolves it.
    return is_about_savepoint(does) or (is_inside and does in ("BEGIN", "COMMIT", "ROLLBACK", "VACUUM"))


def send(control: Control, statements: list[str]) -> None:
    if not statements:
        return
    control.prepare()
    if stored := next(filter(may_store, statements), None):
        control.begin_for(verb(statements[0]), stored, is_in_script=True)
    for sql in statements:
        control.trace(sql.strip())
    statements = [*map(control.session.as_meant, statements)]
    # Only a batch tells how many rows it has changed, but it would also return those of queries.
    has_rows = any(only_reads(verb(sql), sql) or "returning" in sql.lower() for sql in statements)
    script = "".join(statements) if has_rows or len(statements) > BATCH_STATEMENTS_MAX else [statement(sql) for sql in statements]
    if isinstance(script, str) and any(verb(sql) in WRITES for sql in statements):
        control.session.lose_count()
    control.run("", "", lambda: control.session.run_script(script))
