"""The kinds of work. Each prepares its input, and returns what is timed."""
import functools
import json
import shutil
import time
import uuid
from collections.abc import Callable
from typing import Any, NamedTuple

from subject import INSERT, Subject, invoices

Work = Callable[[], float | None]
Prepare = Callable[[Subject, int], Work]
COLUMNS = ["id", "customer", "issued", "amount", "paid", "remark"]
SELECT = "SELECT * FROM invoices"
LIMIT_MS = 120_000
# Playwright's own waits poll too rarely for a measurement.
AWAIT = f"""text => new Promise((found, late) => {{
    setInterval(() => document.body.innerHTML.includes(text) && found(), 5);
    setTimeout(late, {LIMIT_MS}, text);
}})"""
REBUILD = ["CREATE TABLE copy (id INTEGER PRIMARY KEY, customer, issued, amount, paid, remark)", f"INSERT INTO copy {SELECT}", "DROP TABLE invoices",
           "ALTER TABLE copy RENAME TO invoices"]


class Case(NamedTuple):
    interface: str
    title: str
    small: int
    large: int
    prepare: Prepare


@functools.cache
def csv(count: int) -> str:
    return "".join(",".join(map(str, row)) + "\n" for row in [COLUMNS, *invoices(count)])


@functools.cache
def objects(count: int) -> str:
    return json.dumps([dict(zip(COLUMNS, row, strict=True)) for row in invoices(count)])


@functools.cache
def dump(count: int) -> str:
    rows = "".join("\t".join(map(str, row)) + "\n" for row in invoices(count))
    return ("-- PostgreSQL database dump\nCREATE TABLE public.dumped (id integer PRIMARY KEY, customer text, issued date, amount numeric CHECK (amount > 0), "
            f"paid integer, remark text);\nCOPY public.dumped ({', '.join(COLUMNS)}) FROM stdin;\n{rows}\\.\n-- PostgreSQL database dump complete\n")


@functools.cache
def inserts(count: int) -> str:
    return "".join(f"INSERT INTO invoices VALUES {row!r};\n" for row in invoices(count))


def transaction(count: int) -> str:
    return f"BEGIN;\n{inserts(count)}COMMIT;\n"


def tables(count: int) -> str:
    return "".join(f"CREATE TABLE t{at} (id INTEGER PRIMARY KEY, name TEXT UNIQUE);\n" for at in range(count))


@functools.cache
def bound(count: int) -> str:
    return json.dumps([[INSERT, *row] for row in invoices(count)])


@functools.cache
def one_insert(count: int) -> str:
    return json.dumps(["INSERT INTO invoices VALUES " + ",".join(map(repr, invoices(count)))])


def posted(path: str, name: str, text: Callable[[int], str], *, has_key: bool = False) -> Prepare:
    def prepare(it: Subject, count: int) -> Work:
        key = ["-H", f"Idempotency-Key: {uuid.uuid4()}"] if has_key else []
        return functools.partial(it.curl, path, it.file(name, text(count)), *key)
    return prepare


def on_rows(path: str, *statements: str) -> Prepare:
    def prepare(it: Subject, count: int) -> Work:
        it.fill(count)
        return functools.partial(it.curl, path, it.file("sql.body", json.dumps(statements)) if statements else "")
    return prepare


def further_file(it: Subject, count: int) -> Work:
    it.fill(1000)
    it.node.execute(["UPDATE invoices SET id = -id"])
    return posted("/db/import?table=invoices", "in.csv", csv)(it, count)


def load_backup(it: Subject, count: int) -> Work:
    it.fill(count)
    it.curl("/db/backup")
    (it.folder / "response").rename(it.folder / "backup.db")
    return functools.partial(it.curl, "/db/load", "backup.db")


def from_file(command: str, name: str, text: Callable[[int], str]) -> Prepare:
    return lambda it, count: functools.partial(it.shell, command.format(it.file(name, text(count))))


def shell_on_rows(*commands: str) -> Prepare:
    def prepare(it: Subject, count: int) -> Work:
        it.fill(count)
        return functools.partial(it.shell, *commands)
    return prepare


def client(language: str, name: str, *, needs_rows: bool = False) -> Prepare:
    def prepare(it: Subject, count: int) -> Work:
        it.fill(count * needs_rows)
        return functools.partial(getattr(it, language), name, count)
    return prepare


@functools.cache
def browser() -> Any:
    from playwright.sync_api import sync_playwright
    return sync_playwright().start().chromium.launch(executable_path=shutil.which("chromium"))


def in_console(act: Callable[[Subject, Any], None], *, needs_rows: bool = True) -> Prepare:
    def prepare(it: Subject, count: int) -> Work:
        def work() -> float:
            with browser().new_context() as context:
                page = context.new_page()
                page.set_default_timeout(LIMIT_MS)
                page.goto(f"{it.node.url}/console/")
                page.locator("#tables li").first.wait_for()
                began = time.monotonic()
                act(it, page)
                return time.monotonic() - began

        it.fill(count * needs_rows)
        it.file("in.csv", csv(count))
        return work
    return prepare


def browse(_: Subject, page: Any) -> None:
    page.locator("#tables").get_by_text("invoices").click()
    page.get_by_role("button", name="amount", exact=True).click()
    page.evaluate(AWAIT, 'aria-sort="ascending"')


def run_sql(it: Subject, page: Any) -> None:
    page.goto(f"{it.node.url}/console/#/query")
    page.get_by_role("textbox", name="SQL").fill("UPDATE invoices SET paid = 1 WHERE id > 0; SELECT 'all' || 'paid', count(*) FROM invoices")
    page.keyboard.press("Control+Enter")
    page.evaluate(AWAIT, "allpaid")


def upload(it: Subject, page: Any) -> None:
    page.locator("input[type=file]").first.set_input_files(it.folder / "in.csv")
    page.get_by_role("button", name="Import", exact=True).click()
    page.evaluate(AWAIT, "rows imported in")


ALL = [
    Case("curl", "a request of inserts", 5, 30_000, posted("/db/execute", "sql.body", bound)),
    Case("curl", "the same with a key", 5, 2_000, posted("/db/execute", "sql.body", bound, has_key=True)),
    Case("curl", "one long INSERT", 5, 50_000, posted("/db/execute", "sql.body", one_insert)),
    Case("curl", "a query", 20, 100_000, on_rows("/db/query", SELECT)),
    Case("curl", "an associative query", 20, 50_000, on_rows("/db/query?associative", SELECT)),
    Case("curl", "an exact query", 20, 200_000, on_rows("/db/query?exact", SELECT)),
    Case("curl", "local times", 20, 200_000, on_rows("/db/query", "SELECT max(datetime(issued, 'localtime')) FROM invoices")),
    Case("curl", "an update with RETURNING", 20, 100_000, on_rows("/db/execute", "UPDATE invoices SET paid = 1 RETURNING id")),
    Case("curl", "a delete", 20, 200_000, on_rows("/db/execute", "DELETE FROM invoices WHERE id % 7")),
    Case("curl", "an index", 20, 200_000, on_rows("/db/execute", "CREATE INDEX by_remark ON invoices (remark)")),
    Case("curl", "the rebuild of a table", 20, 200_000, on_rows("/db/execute?transaction", *REBUILD)),
    Case("curl", "VACUUM", 20, 200_000, on_rows("/db/execute", "VACUUM")),
    Case("curl", "a backup", 20, 200_000, on_rows("/db/backup")),
    Case("curl", "a load of it", 20, 200_000, load_backup),
    Case("curl", "a load of SQL", 20, 100_000, posted("/db/load", "in.sql", transaction)),
    Case("curl", "a load of tables", 5, 1_000, posted("/db/load", "in.sql", tables)),
    Case("curl", "CSV into a new table", 50, 200_000, posted("/db/import?table=fresh", "in.csv", csv)),
    Case("curl", "CSV into a table with rows", 50, 200_000, further_file),
    Case("curl", "JSON into a new table", 50, 200_000, posted("/db/import?table=fresh", "in.json", objects)),
    Case("curl", "a dump of PostgreSQL", 50, 200_000, posted("/db/import", "in.sql", dump)),
    Case("shell", "a script of inserts", 5, 1_000, from_file(".read {}", "in.sql", inserts)),
    Case("shell", "the same in a transaction", 5, 50_000, from_file(".read {}", "in.sql", transaction)),
    Case("shell", "a script of tables", 5, 500, from_file(".read {}", "in.sql", tables)),
    Case("shell", ".restore of SQL", 20, 100_000, from_file(".restore {}", "in.sql", transaction)),
    Case("shell", ".import of CSV", 50, 200_000, from_file(".import {} fresh", "in.csv", csv)),
    Case("shell", ".import of a dump", 50, 200_000, from_file(".import {}", "in.sql", dump)),
    Case("shell", "an export to CSV", 20, 200_000, shell_on_rows(".once out.csv", SELECT)),
    Case("shell", "an export to JSON", 20, 200_000, shell_on_rows(".once out.json", SELECT)),
    Case("shell", "an export as a table", 20, 200_000, shell_on_rows(".mode table", ".once out.txt", SELECT)),
    Case("shell", ".dump", 20, 200_000, shell_on_rows(".dump out.sql")),
    Case("Python", "lookups", 10, 3_000, client("python", "lookups", needs_rows=True)),
    Case("Python", "fetchall", 20, 200_000, client("python", "rows", needs_rows=True)),
    Case("Python", "executemany", 20, 50_000, client("python", "many")),
    Case("Python", "transactions", 5, 500, client("python", "transactions")),
    Case("Python", "executescript", 20, 30_000, client("python", "script")),
    Case("Python", "a temporary table", 20, 200_000, client("python", "temporary", needs_rows=True)),
    Case("Python", "sessions of SQLAlchemy", 5, 500, client("python", "sessions", needs_rows=True)),
    Case("JavaScript", "lookups", 10, 1_000, client("javascript", "lookups", needs_rows=True)),
    Case("JavaScript", "a query", 20, 50_000, client("javascript", "rows", needs_rows=True)),
    Case("JavaScript", "a batch", 20, 10_000, client("javascript", "batch")),
    Case("JavaScript", "transactions", 5, 200, client("javascript", "transactions")),
    Case("console", "a sorted table", 50, 200_000, in_console(browse)),
    Case("console", "a run of SQL", 50, 200_000, in_console(run_sql)),
    Case("console", "an import of CSV", 50, 200_000, in_console(upload, needs_rows=False)),
]
