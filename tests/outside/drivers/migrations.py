"""drizzle-kit and Alembic, configured as in docs/drivers.md and examples/. Each needs an empty database, and rebuilds a table that others refer to."""
from project import expect

KIT = "node_modules/.bin/drizzle-kit"
DRIZZLE_SCHEMA = """
import { sql } from "drizzle-orm";
import { check, index, integer, sqliteTable, text } from "drizzle-orm/sqlite-core";
export const parents = sqliteTable("parents", { id: integer().primaryKey({ autoIncrement: true }), %s }, (t) => [%s]);
export const children = sqliteTable("children", { parent: integer().references(() => parents.id, { onDelete: "cascade" }) },
  (t) => [index("by_parent").on(t.parent)]);
"""
POSITIVE = 'check("positive", sql`id > 0`)'
REQUIRED_NAME = 'name: text().notNull().default("x")'
FAMILY = ["INSERT INTO parents(id, name) VALUES(1, 'ann')", "INSERT INTO children(parent) VALUES(1)"]

UPGRADE = ("venv/bin/alembic", "upgrade")
USUAL_ENV = """
with engine.connect() as connection:
    connection.exec_driver_sql("PRAGMA foreign_keys = OFF")
    connection.commit()
    context.configure(connection, render_as_batch=True)
    with context.begin_transaction():
        context.run_migrations()
"""
REVISION = """
import sqlalchemy as sa
from alembic import op
revision, down_revision = %r, %r
def upgrade():
    %s
"""
CREATE = """op.create_table("parents", sa.Column("id", sa.Integer, primary_key=True), sa.Column("name", sa.Text))
    op.create_table("children", sa.Column("parent", sa.Integer, sa.ForeignKey("parents.id", ondelete="CASCADE")))"""
REBUILD = """with op.batch_alter_table("parents") as table:
        table.alter_column("name", nullable=False)"""
FAILING = """op.add_column("parents", sa.Column("age", sa.Integer))
    op.execute("UPDATE parents SET name = NULL")"""


def columns(db):
    """The columns of `parents`, and whether each is NOT NULL."""
    return dict(db.query("""SELECT name, "notnull" FROM pragma_table_info('parents') WHERE name != 'id'"""))


def expect_family(db):
    expect(db.query("SELECT name FROM parents JOIN children ON parent = id"), [["ann"]])


def drizzle_push(project, db):
    project.write("schema.js", DRIZZLE_SCHEMA % ("name: text()", ""))
    project.run(KIT, "push")
    db.execute(FAMILY)
    expect("No changes detected" in project.run(KIT, "push"), True)
    # A changed column is sent as ALTER COLUMN ... TO.
    project.write("schema.js", DRIZZLE_SCHEMA % (REQUIRED_NAME, ""))
    project.run(KIT, "push")
    expect(db.query("""SELECT "notnull", dflt_value FROM pragma_table_info('parents') WHERE name = 'name'"""), [[1, "'x'"]])
    expect_family(db)
    expect("No changes detected" in project.run(KIT, "push"), True)
    # A new constraint needs a rebuild.
    project.write("schema.js", DRIZZLE_SCHEMA % (REQUIRED_NAME, POSITIVE))
    project.run(KIT, "push")
    expect(db.query("SELECT name FROM sqlite_schema WHERE sql LIKE '%positive%'"), [["parents"]])
    expect_family(db)
    project.run(KIT, "pull")
    pulled = (project.path / "drizzle/schema.ts").read_text()
    expect([part for part in ("autoIncrement: true", 'onDelete: "cascade"', 'index("by_parent")') if part not in pulled], [])


def drizzle_push_as_sqlite(project, db):
    """This dialect sends each statement on a stream of its own, `PRAGMA foreign_keys=OFF` too."""
    project.write("drizzle.config.js", (project.path / "drizzle.config.js").read_text().replace('"turso"', '"sqlite"'))
    project.write("schema.js", DRIZZLE_SCHEMA % ("name: text()", ""))
    project.run(KIT, "push")
    db.execute(FAMILY)
    project.write("schema.js", DRIZZLE_SCHEMA % (REQUIRED_NAME, POSITIVE))
    project.run(KIT, "push", "--force")
    expect(columns(db), {"name": 1})
    expect_family(db)
    project.write("schema.js", "export {};")
    project.run(KIT, "push", "--force")
    expect(db.query("SELECT name FROM sqlite_schema WHERE name IN ('parents', 'children')"), [])


def drizzle_migrate(project, db):
    project.write("schema.js", DRIZZLE_SCHEMA % ("name: text()", ""))
    project.run(KIT, "generate")
    project.run(KIT, "migrate")
    db.execute(FAMILY)
    project.write("schema.js", DRIZZLE_SCHEMA % ("name: text().notNull()", ""))
    project.run(KIT, "generate", "--dialect", "sqlite", "--schema", "schema.js")
    project.run(KIT, "migrate")
    expect((columns(db), db.query("SELECT count(*) FROM __drizzle_migrations")), ({"name": 1}, [[2]]))
    expect_family(db)
    project.write("schema.js", DRIZZLE_SCHEMA % ("name: text()", ""))
    project.run(KIT, "generate")
    project.run(KIT, "migrate")
    expect((columns(db), db.query("SELECT count(*) FROM __drizzle_migrations")), ({"name": 0}, [[3]]))
    expect_family(db)


def rebuild_with_alembic(project, db):
    project.write("alembic.ini", "[alembic]\nscript_location = .\nprepend_sys_path = .\npath_separator = os\n")
    for revision, before, body in (("create", None, CREATE), ("rebuild", "create", REBUILD), ("failing", "rebuild", FAILING)):
        project.write(f"versions/{revision}.py", REVISION % (revision, before, body))
    project.run(*UPGRADE, "create")
    db.execute(FAMILY)
    project.run(*UPGRADE, "rebuild")


def alembic_with_a_lost_pragma(project, db):
    """The usual env.py. The driver closes the stream that has the PRAGMA."""
    head = (project.path / "env.py").read_text().split("@event")[0]
    project.write("env.py", head + USUAL_ENV)
    rebuild_with_alembic(project, db)
    expect(columns(db), {"name": 1})
    expect_family(db)
    project.write("versions/drop.py", REVISION % ("drop", "rebuild", 'op.drop_table("parents")'))
    expect("would delete or change rows of children" in project.run(*UPGRADE, "drop", fails=True), True)
    expect_family(db)


def alembic(project, db):
    rebuild_with_alembic(project, db)
    expect("NOT NULL constraint failed" in project.run(*UPGRADE, "failing", fails=True), True)
    expect((columns(db), db.query("SELECT * FROM alembic_version")), ({"name": 1}, [["rebuild"]]))
    expect_family(db)
