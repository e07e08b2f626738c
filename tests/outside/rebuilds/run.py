#!/usr/bin/env python3
"""Runs migrations of Knex, MikroORM and Django that rebuild a table with child rows, and Prisma's client, against three real nodes.

    run.py --server target/release/ferrolite [--work DIR] [--only TEXT]

The tools connect as docs/drivers.md and ../drivers/examples say. Their packages come from npm and PyPI into --work (default target/rebuilds).
--only selects the checks whose printed name contains the text. Exit status 0 if all passed.
"""
import shutil
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path[:0] = [str(HERE.parent / "drivers"), str(HERE.parents[1] / "support")]
from project import Project, expect
from pypackages import add_own_package, install_pinned
from pyscript import arguments, conclude
from run import Setup

FAMILY = ["INSERT INTO parents(id, name) VALUES(1, 'ann')", "INSERT INTO children(parent_id) VALUES(1)"]
REFUSAL = "would delete or change rows of children"


def expect_rebuilt(cluster: Setup) -> None:
    expect(cluster.query("""SELECT "notnull" FROM pragma_table_info('parents') WHERE name = 'name'"""), [[1]])
    expect(cluster.query("SELECT name FROM parents JOIN children ON parent_id = parents.id"), [["ann"]])
    expect(cluster.query("""SELECT "table" FROM pragma_foreign_key_list('children')"""), [["parents"]])


def rebuilding(script: str, step: str, *, drop_error: str = "") -> Callable[[Project, Setup], None]:
    def check(project: Project, cluster: Setup) -> None:
        shutil.copy(HERE / script, project.path)
        project.run(script, "create")
        cluster.execute(FAMILY)
        project.run(script, step)
        expect_rebuilt(cluster)
        if drop_error:
            expect(drop_error in project.run(script, "drop", fails=True), True)
            expect_rebuilt(cluster)

    return check


def prisma(project: Project, _: Setup) -> None:
    for name in ["schema.prisma", "with-prisma.mjs"]:
        shutil.copy(HERE / name, project.path)
    # Prisma would otherwise look for updates, and download an engine that only its migrations need.
    project.environment |= {"CHECKPOINT_DISABLE": "1", "PRISMA_SCHEMA_ENGINE_BINARY": "/bin/false"}
    project.run("node_modules/.bin/prisma", "generate")
    project.run("with-prisma.mjs")


CHECKS = {
    "Knex over HTTP": ("http", rebuilding("with-knex.mjs", "rebuild", drop_error=REFUSAL)),
    "Knex over WebSocket": ("ws", rebuilding("with-knex.mjs", "rebuild", drop_error=REFUSAL)),
    "Knex without a transaction": ("http", rebuilding("with-knex.mjs", "rebuild-without-transaction")),
    # It switches the keys off, and checks them itself before it commits.
    "MikroORM's migrator": ("http", rebuilding("with-mikro-orm.mjs", "rebuild", drop_error="left 1 rows that violate foreign keys")),
    "MikroORM's schema generator": ("http", rebuilding("with-mikro-orm.mjs", "update")),
    "Django": ("http", rebuilding("with_django.py", "rebuild")),
    "Prisma's client": ("http", prisma),
}


def main() -> None:
    parser = arguments(__doc__, work="rebuilds")
    parser.add_argument("--only", default="")
    options = parser.parse_args()
    install_pinned(options.work, HERE)
    add_own_package(options.work)
    with tempfile.TemporaryDirectory() as folder, Setup(options.server, folder, count=3) as cluster:
        cluster.environment["DO_NOT_TRACK"] = "1"
        conclude([cluster.passes(name, cluster.check, options.work, check, transport)
                  for name, (transport, check) in CHECKS.items() if options.only in name])


if __name__ == "__main__":
    main()
