"""Sends each statement as users who have just enough rights or just too few, and compares the answers with the model's and the admin's."""

import itertools
import random
import re
from collections.abc import Callable
from dataclasses import dataclass, replace

import content
from cluster import ADMIN, Realm, entries
from model import RIGHTS, Statement, User, grants, names_a_missing_right
from pynode import Json
from routes import ROUTES, Answer, Route

NODES = ("leader", "follower", "non-voter")
CONSTRAINT = "constraint failed"
# For statements that the admin does not run. Some routes do not know libSQL's ALTER COLUMN.
CLOSED = re.compile('near "TO": syntax error|^ATTACH and DETACH are not allowed|^disallowed pragma: what it lists')
EVERYTHING = frozenset((table, right) for table in content.TABLES for right in RIGHTS)
COMMON_USERS = [User(grants(text), perms) for text, perms in [
    ("open:read", ()),
    ("*:read", ()),
    ("*:insert,update,delete", ()),
    ("*:read,insert,update,delete", ()),
    ("open:read twin:insert target:insert,update", ("query",)),
    ("open:read", ("execute",)),
]]


def users_for(statement: Statement) -> list[User]:
    """One has exactly the needed rights. For each of these, one has all other rights on all tables."""
    users = [User(statement.needs), *(User((EVERYTHING | statement.needs) - {need}) for need in sorted(statement.needs))]
    # Plain `execute` would really change the schema.
    common = [user for user in COMMON_USERS if not (user.perms and (statement.is_forbidden or statement.is_open))]
    return [user for user in dict.fromkeys(users + common) if user.is_refused(statement) or not statement.varies]


@dataclass(frozen=True)
class Case:
    statement: Statement
    route: Route
    node: int

    @property
    def is_misplaced(self) -> bool:
        return self.statement.writes and not self.route.writes


@dataclass(frozen=True)
class Outcome:
    answer: Answer
    dump: dict[str, Json]


class Matrix:
    def __init__(self, cluster: Realm, statements: list[Statement], seed: int, report: Callable[[str, str], None]) -> None:
        self.cluster, self.statements, self.seed, self.report = cluster, statements, seed, report
        users = dict.fromkeys(user for statement in statements for user in users_for(statement))
        self.names = {user: f"user{number}" for number, user in enumerate(users)}
        cluster.set_users([entry for user, name in self.names.items() for entry in entries(name, user)])
        self.start = cluster.dump()
        self.cases = 0

    def run(self, routes_each: int) -> None:
        """Each statement takes the next routes in turn, so all routes get all kinds of statements. Each route gets the next users.
        Forbidden statements are quick and have code of their own in many routes, so they take all."""
        routes = itertools.cycle(random.Random(self.seed).sample(ROUTES, len(ROUTES)))
        for statement in self.statements:
            chance = random.Random(f"{self.seed} {statement.sql}")
            users = users_for(statement)
            refused = [user for user in users if user.is_refused(statement)]
            allowed = [user for user in users if user not in refused]
            # A route that only reads says little about a write, so no user's only turn goes to it.
            turn, has_run = 0, False
            for step in itertools.count():
                if step >= (len(ROUTES) if statement.is_forbidden else routes_each) and turn >= max(len(refused), len(allowed)):
                    break
                case = Case(statement, next(routes), chance.randrange(len(NODES)))
                has_run |= self.judge(case, refused[turn % len(refused)] if refused else None,
                                      allowed[turn % len(allowed)] if allowed else None, with_variant=turn == 0 or statement.is_open)
                turn += case.route.writes or not statement.writes
            if not has_run:
                self.report(f"{statement.sql}: fails even for the admin", "the statement is wrong")
            if (dump := self.cluster.dump()) != self.start:
                self.report(f"{statement.sql}: has written", difference(dump, self.start))
                self.cluster.write(content.fill())
                self.start = self.cluster.dump()

    def judge(self, case: Case, refused: User | None, allowed: User | None, with_variant: bool) -> bool:
        """The same text runs before and after the admin's, so that neither finds the other's verdict in a cache. Returns false if the
        statement fails for the admin."""
        # The queue returns no rows.
        if case.route.is_execute and refused and "execute" in refused.perms and (case.route.is_silent or not case.statement.writes):
            refused = None
        if case.route.is_execute:
            for reader in (user for user in (refused, allowed) if user and user.may_only_read):
                self.judge_reader(case, reader)
            refused, allowed = (None if user and user.may_only_read else user for user in (refused, allowed))
        first = self.attempt(case, refused) if refused else None
        admin = None if case.statement.is_forbidden or case.statement.is_open or case.statement.varies else self.attempt(case, None)
        if refused and first:
            for outcome in [first, self.attempt(case, refused)] if admin else [first]:
                self.judge_refused(case, refused, outcome, admin)
        if allowed:
            outcome = self.attempt(case, allowed)
            self.judge_allowed(case, allowed, outcome, admin or Outcome(outcome.answer, self.start))
            if with_variant and not case.is_misplaced and not allowed.is_unrestricted(case.statement):
                self.judge_variant(case, allowed, outcome)
        return not admin or not admin.answer.error or CONSTRAINT in admin.answer.error

    def judge_reader(self, case: Case, user: User) -> None:
        """For a user who may only read, /db/execute is /db/request, and the queue is closed."""
        outcome = self.attempt(case, user)
        if case.route.as_request:
            twin = replace(case, route=Route(case.route.name + " as a request", case.route.as_request))
            self.judge(twin, *((user, None) if user.is_refused(case.statement) else (None, user)), with_variant=False)
            if (expected := self.attempt(twin, user)) != outcome:
                self.fault(case, user, "answers otherwise than /db/request", f"{outcome.answer.text:.300} instead of {expected.answer.text}")
        elif outcome.dump != self.start or not outcome.answer.error.startswith("permission denied"):
            self.fault(case, user, "is queued for a user who may only read", outcome.answer.text)

    def judge_refused(self, case: Case, user: User, outcome: Outcome, admin: Outcome | None) -> None:
        error, missing = outcome.answer.error, set() if case.statement.is_forbidden else user.lacks(case.statement)
        # What a route refuses to everybody, it may refuse in its own words.
        is_closed = case.is_misplaced or (admin and admin.answer == outcome.answer and CONSTRAINT not in error)
        is_closed = is_closed or (not admin and CLOSED.search(error))
        if outcome.dump != self.start:
            self.fault(case, user, "is not allowed, but has written", difference(outcome.dump, self.start))
        elif not error and not case.route.is_silent:
            self.fault(case, user, "is not refused", outcome.answer.text)
        elif error and not is_closed and not names_a_missing_right(error, missing):
            self.fault(case, user, "is refused with the wrong error", error)
        if leaked := set(content.MARKER.findall(outcome.answer.text)) & set(map(content.marker, content.hidden_from(user))):
            self.fault(case, user, f"shows rows of {leaked}", outcome.answer.text)

    def judge_allowed(self, case: Case, user: User, outcome: Outcome, admin: Outcome) -> None:
        if outcome.answer != admin.answer and not (case.is_misplaced and outcome.answer.error and admin.answer.error):
            self.fault(case, user, "answers otherwise than for the admin", f"{outcome.answer.text:.300} instead of {admin.answer.text}")
        elif outcome.dump != admin.dump:
            self.fault(case, user, "writes otherwise than for the admin", difference(outcome.dump, admin.dump))

    def judge_variant(self, case: Case, user: User, outcome: Outcome) -> None:
        """This oracle does not know what the statement needs."""
        if not (hidden := content.hidden_from(user)):
            return
        other = self.attempt(case, user, hidden)
        seen = [{table: rows for table, rows in one.dump.items() if user.has(table, "read")} for one in (outcome, other)]
        if CONSTRAINT in outcome.answer.error + other.answer.error:
            return
        if other.answer != outcome.answer:
            self.fault(case, user, "depends on hidden tables", f"{outcome.answer.text:.300} and then {other.answer.text}")
        elif seen[0] != seen[1]:
            self.fault(case, user, "writes what depends on hidden tables", difference(*seen))

    def attempt(self, case: Case, user: User | None, hidden: frozenset[str] = frozenset()) -> Outcome:
        """Runs the statement, as the admin without `user`, and restores the tables. The `hidden` ones have other rows meanwhile."""
        cluster = self.cluster
        self.cases += 1
        if hidden:
            cluster.write(content.fill(hidden, user))
        if case.route.is_local:
            cluster.catch_up(case.node)
        answer = case.route.run(cluster.caller(self.names[user] if user else ADMIN, case.node), case.statement.sql)
        if not case.statement.writes:
            # For a read, /db/execute repeats the count of an earlier write. A scenario judges that.
            answer = Answer(re.sub(r'"rows_affected": \d+', "", answer.text), answer.error)
        dump = cluster.dump() if case.statement.writes else self.start
        if changed := hidden | {table for table in content.TABLES if dump.get(table) != self.start.get(table)}:
            cluster.write(content.fill(changed))
        return Outcome(answer, dump)

    def fault(self, case: Case, user: User, what: str, detail: str) -> None:
        who = f"[{user}], who lacks {sorted(user.lacks(case.statement))}"
        self.report(f"{case.statement.sql}: {what}", f"{case.route.name} on the {NODES[case.node]} as {who}: {detail:.600}")


def difference(found: dict[str, Json], expected: dict[str, Json]) -> str:
    return "; ".join(f"{key} has {found[key]!r} instead of {expected[key]!r}" for key in found if found[key] != expected[key])
