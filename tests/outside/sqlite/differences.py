"""The kinds of difference between a node and SQLite that are intended. Any other one fails the run."""
import re

# Each reason has patterns for fields of a line of the report. All of them must match a whole field.
INTENDED = {
    "The node has the function REGEXP, which SQLite leaves to the application.": {
        "kind": "no error|other error",
        "sqlite": "no such function: (REGEXP|regexp)",
    },
    "The node refuses virtual tables in the schema temp.": {
        "kind": "error|other error",
        "sql": r"(?i)\s*CREATE VIRTUAL TABLE (IF NOT EXISTS )?temp\..*",
        "node": ".*temporary tables cannot be virtual, and cannot be analyzed",
    },
    "With foreign keys on, the node refuses a DROP TABLE that would run ON DELETE actions.": {
        "kind": "error",
        "node": r".*: DROP TABLE \w+ would delete or change rows of .*",
    },
    "/db/query takes BEGIN, COMMIT and ROLLBACK for the limits of a transaction, also after EXPLAIN.": {
        "kind": "error",
        "sql": r"\s*EXPLAIN (BEGIN|COMMIT|ROLLBACK)\W*",
        "node": "/db/query.*: a transaction of reads begins and ends in one request.*",
    },
    "SQLite counts this PRAGMA as a write, although it changes nothing without a value.": {
        "kind": "written by a read",
        "sql": r"(?i)\s*PRAGMA (\w+\.)?journal_mode\W*",
    },
    "After a change of the content table, the node opens an FTS4 table anew. SQLite's connection keeps the old columns.": {
        "kind": "no error|other error",
        "file": r"fts4content\.test",
        "test": r"6\.2\.\d+",
        "sqlite": "SQL logic error",
    },
    "With SQLITE_DEBUG, FTS3 has commands for its tests. The SQLite for the comparison is compiled without it.": {
        "kind": "no error",
        "sql": r"\s*INSERT INTO \w+\(\w+\) VALUES\('(nodesize|test-no-incr-doclist)=\d+'\)\W*",
        "sqlite": "SQL logic error",
    },
    "FTS5 counts the pages that one connection has read, and a node has several connections.": {
        "kind": "other rows",
        "sql": r".* MATCH '\*reads'\W*",
    },
    "The node closes the connection while a request of 300 MB, which exceeds its limit, is still being sent.": {
        "kind": "no answer",
        "file": r"fts5bigpl\.test",
        "test": r"2\.1\.\.\.slow",
        "node": "(BrokenPipe|ConnectionReset)Error.*",
    },
}


def reason(line: dict[str, str]) -> str | None:
    """Says why this line of the report is intended, if it is."""
    for why, patterns in INTENDED.items():
        if all(re.fullmatch(pattern, line[field], re.DOTALL) for field, pattern in patterns.items()):
            return why
    return None
