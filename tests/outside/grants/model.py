"""The rules for roles: who may run which statement, and which tables are hidden from whom."""

import re
from dataclasses import dataclass

RIGHTS = ("read", "insert", "update", "delete")
Grant = tuple[str, str]
REFUSAL = re.compile(r'permission denied for table (.+): the right "(\w+)" is missing')


def grants(text: str) -> frozenset[Grant]:
    """Parses `table:right,right table:right`. A `+` in a name stands for a space."""
    pairs = (word.split(":") for word in text.split())
    return frozenset((table.replace("+", " "), right) for table, rights in pairs for right in rights.split(","))


@dataclass(frozen=True)
class Statement:
    sql: str
    writes: bool
    needs: frozenset[Grant] = frozenset()
    # No grant allows it.
    is_forbidden: bool = False
    # The rules allow both answers, as long as neither depends on a hidden table.
    is_open: bool = False
    # Its result differs from run to run, so only refusals are judged.
    varies: bool = False


@dataclass(frozen=True)
class User:
    grants: frozenset[Grant]
    perms: tuple[str, ...] = ()

    def has(self, table: str, right: str) -> bool:
        return bool({(table, right), ("*", right)} & self.grants) or ("query" if right == "read" else "execute") in self.perms

    @property
    def may_only_read(self) -> bool:
        return "execute" not in self.perms and all(right == "read" for _, right in self.grants)

    def is_unrestricted(self, statement: Statement) -> bool:
        return ("execute" if statement.writes else "query") in self.perms and "RETURNING" not in statement.sql

    def lacks(self, statement: Statement) -> set[Grant]:
        return set() if self.is_unrestricted(statement) else {need for need in statement.needs if not self.has(*need)}

    def is_refused(self, statement: Statement) -> bool:
        return bool(self.lacks(statement)) or (statement.is_forbidden and not self.is_unrestricted(statement))

    def __str__(self) -> str:
        tables = sorted({table for table, _ in self.grants})
        parts = [f"{table}:{','.join(r for r in RIGHTS if (table, r) in self.grants)}" for table in tables]
        return " ".join([*self.perms, *parts]) if len(parts) < 8 else f"{len(self.grants)} grants"


def names_a_missing_right(error: str, missing: set[Grant]) -> bool:
    """A need on `*` is that of an internal table, and a forbidden statement has none that could be named."""
    if not missing or ("*", "read") in missing:
        return error.startswith("permission denied")
    named = REFUSAL.match(error)
    return named is not None and (named[1].lower(), named[2]) in missing
