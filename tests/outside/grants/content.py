"""The tables of the test, and their rows in two variants."""

import re
from collections.abc import Collection

from model import RIGHTS, User

PLAIN = ["open", "secret", "odd name", "docs_extra", "audit", "watched", "copying", "stamped", "purging", "merging", "parent", "owner"]
SCHEMA = [
    *(f'CREATE TABLE "{table}" (id INTEGER PRIMARY KEY, v TEXT)' for table in PLAIN),
    "CREATE INDEX secret_v ON secret (v)",
    "CREATE TABLE clock AS SELECT 0 AS ticks",
    "CREATE TABLE twin (id INTEGER PRIMARY KEY, v TEXT)",
    "CREATE TABLE target (id INTEGER PRIMARY KEY, v TEXT UNIQUE)",
    "CREATE TABLE keyed (id INTEGER PRIMARY KEY, v TEXT) WITHOUT ROWID",
    "CREATE TABLE replacing (id INTEGER PRIMARY KEY ON /* split */ CONFLICT replace, v TEXT)",
    "CREATE TABLE checked (id INTEGER PRIMARY KEY, v TEXT CHECK (v <> 'ON CONFLICT REPLACE'), size AS (length(v)) STORED)",
    "CREATE INDEX checked_v ON checked (lower(v)) WHERE id > 0",
    "CREATE TABLE counted (id INTEGER PRIMARY KEY AUTOINCREMENT, v TEXT)",
    "CREATE TABLE child (id INTEGER PRIMARY KEY REFERENCES parent ON DELETE CASCADE, v TEXT)",
    "CREATE TABLE orphan (id INTEGER UNIQUE REFERENCES child ON DELETE SET NULL ON UPDATE CASCADE, v TEXT)",
    "CREATE TABLE pet (id INTEGER PRIMARY KEY REFERENCES owner, v TEXT)",
    "CREATE TABLE film (id INTEGER PRIMARY KEY, v TEXT, plot F32_BLOB(2))",
    "CREATE INDEX plots ON film (libsql_vector_idx(plot))",
    "CREATE VIRTUAL TABLE docs USING fts5(id UNINDEXED, v)",
    "CREATE VIRTUAL TABLE old_docs USING fts4(id, v)",
    "CREATE VIRTUAL TABLE words USING fts5vocab(docs, row)",
    "CREATE VIRTUAL TABLE geo USING rtree(id, low, high, +v)",
    "CREATE TABLE article (id INTEGER PRIMARY KEY, v TEXT)",
    "CREATE VIRTUAL TABLE search USING fts5(v, content=article, content_rowid=id)",
    "CREATE VIEW open_view AS SELECT * FROM open",
    "CREATE VIEW secret_view AS SELECT * FROM secret",
    "CREATE VIEW nested_view AS SELECT count(*) AS n FROM secret_view",
    "CREATE VIEW joined_view AS SELECT open.id FROM open JOIN secret USING (id)",
    "CREATE VIEW door AS SELECT * FROM target",
    "CREATE TRIGGER door_in INSTEAD OF INSERT ON door BEGIN INSERT INTO target VALUES (new.id, new.v); END",
    "CREATE TRIGGER door_out INSTEAD OF DELETE ON door BEGIN INSERT INTO audit (v) VALUES (old.v); END",
    "CREATE TRIGGER watched_in AFTER INSERT ON watched BEGIN INSERT INTO audit VALUES (50, 'added'); END",
    "CREATE TRIGGER watched_out AFTER DELETE ON watched BEGIN INSERT INTO audit VALUES (50 + old.id, old.v); END",
    "CREATE TRIGGER stamped_in AFTER INSERT ON stamped BEGIN INSERT INTO audit VALUES (new.id, new.v); END",
    "CREATE TRIGGER stamped_up AFTER UPDATE ON stamped BEGIN INSERT INTO audit (v) VALUES (new.v); END",
    """CREATE TRIGGER copying_in BEFORE INSERT ON copying WHEN (SELECT count(*) FROM open NATURAL JOIN secret) > 0
        BEGIN SELECT RAISE(IGNORE); END""",
    "CREATE TRIGGER purging_in AFTER INSERT ON purging BEGIN DELETE FROM secret; END",
    "CREATE TRIGGER merging_in AFTER INSERT ON merging BEGIN REPLACE INTO target VALUES (1, 'merged'); END",
]
# Parents come before their children.
FILLED = [*PLAIN, "twin", "target", "keyed", "replacing", "checked", "counted", "child", "orphan", "pet", "film", "docs", "old_docs",
          "geo", "article"]
TABLES = [*FILLED, "words", "search"]
# Virtual tables that show the content of another table, and are judged by their own name.
SHOWN_BY = {"docs": "words", "article": "search"}
# An insert into these fires a trigger, so the tables that it changes are filled after them.
TRIGGERING = ["watched", "copying", "stamped", "purging", "merging"]
COUPLED = [{*TRIGGERING, "audit", "secret", "target"}, {"parent", "child", "orphan"}, {"owner", "pet"}, {"article", "search"}]
MARKER = re.compile(r"zz([a-z]+?)zz")


def marker(table: str) -> str:
    """The word in all values of a table."""
    return re.sub("[^a-z]", "", table)


def hidden_from(user: User) -> frozenset[str]:
    return frozenset(table for table in FILLED if not user.has(table, "read") and not user.has(SHOWN_BY.get(table, table), "read"))


def insert(table: str, is_changed: bool, is_longer: bool) -> str:
    # A row of `watched` inserts a fixed key, and only one owner has a pet.
    ids = [1] if table in ("watched", "pet") else [1, 2, 3, 4, 5] if is_longer and table not in ("child", "orphan") else [1, 2, 3]
    columns, values = {
        "film": (", plot", f", vector('[1, {int(is_changed)}]')"),
        "geo": (", low, high", f", {int(is_changed)}, 9"),
        "docs": (", rowid", ", {n}"),
        "old_docs": (", rowid", ", {n}"),
    }.get(table, ("", ""))
    rows = ", ".join(f"({n}, 'zz{marker(table)}zz{n}{'changed' * is_changed}'{values.format(n=n)})" for n in ids)
    return f'INSERT INTO "{table}" (id, v{columns}) VALUES {rows}'


def fill(tables: Collection[str] = TABLES, user: User | None = None) -> list[str]:
    """Statements that give these tables, and those that this disturbs, their rows. Tables that are hidden from `user` get other values.
    They also get more rows, unless the user may write them: the number of affected rows is no secret from a writer."""
    wanted = set(tables).union(*(group for group in COUPLED if not group.isdisjoint(tables)))
    hidden = hidden_from(user) if user else frozenset()
    written = {table for table in hidden if user and any(user.has(table, right) for right in RIGHTS)}
    statements = []
    for group in ([t for t in TRIGGERING if t in wanted], [t for t in FILLED if t in wanted and t not in TRIGGERING]):
        statements += [f'DELETE FROM "{table}"' for table in reversed(group)]
        for table in group:
            statements += ["DELETE FROM audit"] * (table in TRIGGERING)
            statements.append(insert(table, table in hidden, table in hidden - written))
    return statements + ["INSERT INTO search (search) VALUES ('rebuild')"] * ("search" in wanted)


def rows_of(table: str) -> str:
    # Which rowid an insert gets depends on earlier inserts.
    row = "v" if table in ("counted", "audit") else "quote(id) || v"
    return f"""(SELECT group_concat({row}, ' ') FROM "{table}") AS "{table}\""""


# One row with all that a statement could change.
DUMP = "SELECT " + ", ".join([
    *map(rows_of, FILLED),
    "(SELECT count(*) FROM search('zz*')) AS search",
    "(SELECT count(*) || ' ' || sum(length(sql)) FROM sqlite_schema) AS schema",
    "(SELECT group_concat(stat) FROM sqlite_stat1) AS statistics",
    "(SELECT count(*) FROM sqlite_sequence) AS sequences",
    "(SELECT * FROM pragma_user_version) AS user_version",
])
