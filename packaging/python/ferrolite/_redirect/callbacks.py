"""Functions and collations that a program has registered. Nodes cannot call them, so a statement that needs one fails, unless SQL can do the same.

A node refuses a name that it does not know. If it has a function of the same name, the statement must be stopped here.
"""
import contextlib
import math
import re
import sqlite3
import time
from collections.abc import Iterator

from .._control import Control
from .._copy import objects, query
from .._errors import unsupported
from .._nodes import Cluster
from .._session import Session
from .._statements import (
    READS,
    WRITES,
    folded,
    names_in,
    parents,
    tokens,
    unquoted,
    verb,
)
from .calls import calls
from .equivalents import Plan, equivalent_of, has_equivalent, rewritten

# The schema is read again after this time, because its version differs between nodes.
SCHEMA_S = 1
PLANS_MAX = 512
COLLATIONS = {"nocase", "rtrim"}
UNKNOWN = re.compile(r"(?:no such|unknown) (function|collation sequence): (.+?)(?:\(\))?$")
FUNCTIONS: dict[Cluster, dict[str, dict[int, bool]]] = {}


def functions_of(session: Session) -> dict[str, dict[int, bool]]:
    """Whether each function of the nodes is scalar, by its name and number of arguments."""
    if session.cluster not in FUNCTIONS:
        found: dict[str, dict[int, bool]] = {}
        for name, _, kind, _, count, _ in query(session.apart(), "PRAGMA function_list"):
            found.setdefault(name.lower(), {})[max(count, -1)] = kind == "s"
        FUNCTIONS[session.cluster] = found
    return FUNCTIONS[session.cluster]


def why(what: str) -> str:
    return f"the program has registered {what} in Python, but its SQL runs on a Ferrolite cluster, which cannot call Python"


class Callbacks:
    def __init__(self, control: Control) -> None:
        self.session, self.temporaries = control.session, control.temporaries
        # By name and number of arguments.
        self.functions: dict[str, dict[int, object]] = {}
        self.collations: set[str] = set()
        self.plans: dict[str, Plan] = {}
        # What a statement must contain to be of concern.
        self.words: list[str] = []
        # The views and tables whose definitions, triggers or indexes need a callback: what they need, and whether a read does too.
        self.dependents: dict[str, tuple[str, bool]] = {}
        self.valid_until = math.inf
        # That of the schema. It is set if a node's function could do something else than the program's, and then each statement asks for it.
        self.version: int | None = None

    def add_function(self, name: str, count: int, function: object) -> None:
        self.functions.setdefault(folded(name), {})[count] = function
        self.forget()

    def remove_function(self, name: str, count: int) -> None:
        self.functions.get(folded(name), {}).pop(count, None)
        self.forget()

    def set_collation(self, name: str, *, is_defined: bool) -> None:
        if is_defined and folded(name) == "binary":
            raise unsupported(why("the collation BINARY, which all comparisons use,"))
        (self.collations.add if is_defined else self.collations.discard)(folded(name))
        self.forget()

    def forget(self) -> None:
        self.plans.clear()
        self.valid_until = 0

    def are_unused_by(self, sql: str) -> bool:
        """A quick test, which may miss that they are."""
        if not (self.functions or self.collations):
            return True
        return self.version is None and time.monotonic() < self.valid_until and (plan := self.plans.get(sql)) is not None and plan.is_plain

    def may_concern(self, sql: str) -> bool:
        if time.monotonic() >= self.valid_until or (self.version is not None and self.version != self.current_version()):
            self.look_at_schema()
        text = sql.lower() if self.words else ""
        return any(word in text for word in self.words)

    def plan(self, sql: str) -> Plan:
        """What to send for the statement. Raises if a node would run a function of its own in place of the program's."""
        if not (self.functions or self.collations) or verb(sql) in ("BEGIN", "COMMIT", "ROLLBACK", "SAVEPOINT", "RELEASE"):
            return Plan(sql)
        is_of_concern = self.may_concern(sql)
        if sql not in self.plans:
            if len(self.plans) >= PLANS_MAX:
                self.plans.clear()
            self.plans[sql] = self.make_plan(sql) if is_of_concern else Plan(sql)
        return self.plans[sql]

    def make_plan(self, sql: str) -> Plan:
        does = verb(sql)
        is_rewritten = does in {*READS, *WRITES, "EXPLAIN"}
        if needed := self.needed_by(sql, but_equivalents=is_rewritten):
            raise unsupported(why(needed) + ". The cluster's own of that name might give other results")
        for name in names_in(sql) & self.dependents.keys() if does not in ("DROP", "PRAGMA") else ():
            needed, concerns_reads = self.dependents[name]
            if concerns_reads or does not in READS:
                raise unsupported(f"{why(needed)}. The schema of {name} uses it, and the cluster's own of that name might give other results")
        return rewritten(sql, self.registered) if is_rewritten else Plan(sql)

    def registered(self, name: str, count: int) -> object:
        """It is None if the program has no such function."""
        functions = self.functions.get(name, {})
        return next((functions[it] or "none" for it in (count, -1) if it in functions), None)

    def needed_by(self, sql: str, *, but_equivalents: bool = False) -> str | None:
        """A callback of the statement that has the name of one of the nodes."""
        words = [*tokens(sql)]
        for call in calls(words):
            is_shadowing = (function := self.registered(call.name, call.count)) and call.name in functions_of(self.session)
            if is_shadowing and not (but_equivalents and equivalent_of(function, call, words)):
                return f"the function {call.name}()"
        for word, name in zip(words, map(unquoted, words[1:]), strict=False):
            if name in self.collations & COLLATIONS and word.upper() == "COLLATE":
                return f"the collation {name}"
        return None

    def current_version(self) -> int:
        return int(next(query(self.session.apart(), "PRAGMA schema_version"))[0])

    def look_at_schema(self) -> None:
        known = functions_of(self.session)
        is_replacing = self.collations & COLLATIONS or any(
            (count == -1 or known[name].keys() & {count, -1}) and not has_equivalent(function)
            for name in self.functions.keys() & known.keys() for count, function in self.functions[name].items())
        version = self.current_version() if is_replacing else None
        shadowing = sorted(self.functions.keys() & known.keys() | self.collations & COLLATIONS)
        dependents: dict[str, tuple[str, bool]] = {}
        if shadowing:
            session = self.session if self.session.held and self.session.has_written else self.session.apart()
            temporary = self.temporaries.definitions()
            condition = " OR ".join(f"instr(lower(sql), '{name}')" for name in shadowing)
            if any(self.needed_by(sql) for *_, sql in [*query(session, f"SELECT sql FROM main.sqlite_master WHERE {condition}"), *temporary]):
                dependents = self.find_dependents(objects(session, "main") + temporary)
        if dependents != self.dependents:
            self.plans.clear()
        self.dependents, self.version = dependents, version
        # A name may have quotes in it, which SQL doubles.
        self.words = [re.split("[\"'`]", name.lower())[0] for name in {*self.functions, *shadowing, *dependents}]
        self.valid_until = time.monotonic() + SCHEMA_S if shadowing else math.inf

    def find_dependents(self, schema: list[list[str]]) -> dict[str, tuple[str, bool]]:
        found: dict[str, tuple[str, bool]] = {}
        while True:
            before = found.copy()
            for kind, _, table, sql in schema:
                names = names_in(sql)
                inherited = (found[it][0] for it in names & found.keys() if kind != "index" and (found[it][1] or kind != "view"))
                own = self.needed_by(sql)
                # A write to a parent table may cascade.
                for parent in parents(sql) if kind == "table" and folded(table) in found else ():
                    found.setdefault(parent, (found[folded(table)][0], False))
                if needed := own or (kind != "table" and next(inherited, None)):
                    concerns_reads = kind == "view" or (kind == "table" and ("collation" in needed or "as" in names))
                    found[folded(table)] = needed, concerns_reads or found.get(folded(table), ("", False))[1]
            if {name: it[1] for name, it in found.items()} == {name: it[1] for name, it in before.items()}:
                return found

    def explain(self, error: sqlite3.Error) -> None:
        """Adds the reason if a node misses what the program has registered."""
        if unknown := UNKNOWN.search(str(error)):
            is_function = unknown[1] == "function"
            if folded(unknown[2]) in (self.functions if is_function else self.collations):
                error.args = (f"{error}: {why('that function' if is_function else 'that collation')}",)

    @contextlib.contextmanager
    def explaining(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.OperationalError as error:
            self.explain(error)
            raise
