// What applications expect of the JavaScript drivers. `run.py` sets FERROLITE_URL, TRANSACTION_MODE and, if there are users, the tokens.
import assert from "node:assert/strict";
import { after, beforeEach, test } from "node:test";
import { createClient } from "@libsql/client";
import { PrismaLibSql } from "@prisma/adapter-libsql";
import { relations, TransactionRollbackError } from "drizzle-orm";
import { drizzle } from "drizzle-orm/libsql";
import { integer, sqliteTable, text } from "drizzle-orm/sqlite-core";
import { transact } from "ferrolite";
import { Kysely } from "kysely";
import { Migrator } from "kysely/migration";
import { Dialect } from "./dialect.mjs";

const config = { url: process.env.FERROLITE_URL, authToken: process.env.FERROLITE_TOKEN };
const isConcurrent = process.env.TRANSACTION_MODE === "concurrent";
const db = createClient(config);
const retry = (run) => transact(run, { withoutFailover: true });
const values = async (sql, on = db) => (await on.execute(sql)).rows.map((row) => Array.from(row));
const names = async (on = db) => (await values("SELECT name FROM owners ORDER BY id", on)).flat();
const add = (name) => ({ sql: "INSERT INTO owners(name) VALUES(?)", args: [name] });
const times = (count, work) => Promise.all(Array.from({ length: count }, (_, number) => work(number)));

async function transaction(mode, work, client = db) {
  const tx = await client.transaction(mode);
  try {
    const result = await work(tx);
    await tx.commit();
    return result;
  } finally {
    tx.close();
  }
}

async function increment(tx) {
  const [[visits]] = await values("SELECT visits FROM owners WHERE id = 1", tx);
  await tx.execute({ sql: "UPDATE owners SET visits = ? WHERE id = 1", args: [visits + 1] });
}

beforeEach(() => db.migrate([
  ...["pets", "owners", "notes", "kysely_migration", "kysely_migration_lock"].map((table) => `DROP TABLE IF EXISTS ${table}`),
  "CREATE TABLE owners (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, visits INTEGER DEFAULT 0, born DATETIME)",
  "CREATE TABLE pets (id INTEGER PRIMARY KEY, owner INTEGER REFERENCES owners(id) ON DELETE CASCADE)",
  "INSERT INTO owners(name) VALUES('ann')",
]));
after(() => db.close());

test("values keep their types, in and outside a transaction", async () => {
  const client = createClient({ ...config, intMode: "bigint" });
  const args = [null, -(2n ** 63n), 2n ** 63n - 1n, 0.1, 3, 5e-324, "", "'\"\\\n\0ü漢😀", new ArrayBuffer(0), Uint8Array.of(0, 255, 254, 63).buffer];
  const select = { sql: `SELECT ${args.map(() => "?")}`, args };
  assert.deepEqual(await values(select, client), [args]);
  await client.execute("CREATE TABLE notes (v)");
  await transaction("write", (tx) => tx.batch(args.map((v) => ({ sql: "INSERT INTO notes VALUES(?)", args: [v] }))), client);
  assert.deepEqual((await values("SELECT v FROM notes", client)).flat(), args);
  assert.deepEqual(await values("SELECT 1e999, -1e999", client), [[Infinity, -Infinity]]);
  client.close();
});

test("arguments bind by position and by name", async () => {
  assert.deepEqual(await values({ sql: "SELECT ?2, ?1, ?2", args: ["a", "b"] }), [["b", "a", "b"]]);
  assert.deepEqual(await values({ sql: "SELECT :a, @b, $c, :a", args: { a: 1, "@b": 2, c: 3 } }), [[1, 2, 3, 1]]);
  assert.deepEqual(await values({ sql: "SELECT name FROM owners LIMIT ?; -- end", args: [1] }), [["ann"]]);
});

test("a result has rows, counts and declared types", async () => {
  const inserted = await db.execute("INSERT INTO owners(name) VALUES('bob'), ('cy') RETURNING id");
  assert.deepEqual([inserted.rows.map((row) => row.id), inserted.rowsAffected, inserted.lastInsertRowid], [[2, 3], 2, 3n]);
  assert.equal((await db.execute("UPDATE owners SET visits = 1 WHERE id > 5")).rowsAffected, 0);
  const empty = await db.execute("SELECT name, born, 1 AS one FROM owners WHERE 0");
  assert.deepEqual([empty.columns, empty.columnTypes, empty.rowsAffected], [["name", "born", "one"], ["TEXT", "DATETIME", ""], 0]);
});

test("large statements and results", async () => {
  await db.batch([`INSERT INTO owners(name) VALUES('${"漢".repeat(4000)}')`, add("x".repeat(2e6))], "write");
  assert.deepEqual((await names()).map((name) => name.length), [3, 4000, 2e6]);
  assert.equal((await values("WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 20000) SELECT i FROM n")).length, 20000);
});

test("errors have a code and SQLite's text", async () => {
  for (const [statement, code, message] of [
    [add("ann"), "SQLITE_CONSTRAINT", /UNIQUE constraint failed: owners.name/],
    [add(null), "SQLITE_CONSTRAINT", /NOT NULL constraint failed/],
    ["INSERT INTO pets(owner) VALUES(9)", "SQLITE_CONSTRAINT", /FOREIGN KEY constraint failed/],
    ["INSERT INTO pets(id) VALUES('x')", "SQLITE_MISMATCH", /datatype mismatch/],
    ["SELECT * FROM missing", /^SQL/, /no such table: missing/],
    ["SELEC 1", /^SQL/, /syntax error/],
    ["SELECT 1; SELECT 2", "SQL_MANY_STATEMENTS", /statement/],
    [{ sql: "SELECT ?, ?", args: [1] }, "ARGS_INVALID", /./],
  ]) {
    await assert.rejects(db.execute(statement), { code, message });
    await transaction("write", async (tx) => {
      await increment(tx);
      await assert.rejects(tx.execute(statement), { code, message });
    });
  }
  assert.deepEqual(await values("SELECT name, visits FROM owners"), [["ann", 8]]);
});

test("a batch is atomic", async () => {
  await assert.rejects(db.batch([add("bob"), add("ann"), add("cy")], "write"), { code: "SQLITE_CONSTRAINT", statementIndex: 1 });
  const results = await db.batch([add("bob"), "INSERT INTO pets(owner) VALUES(last_insert_rowid())", "SELECT owner FROM pets"]);
  assert.equal(results[2].rows[0].owner, 2);
  assert.equal((await db.batch(["SELECT count(*) AS n FROM owners"], "read"))[0].rows[0].n, 2);
});

test("a script stops at its first error", async () => {
  await assert.rejects(db.executeMultiple(`
    CREATE TRIGGER welcome AFTER INSERT ON owners BEGIN INSERT INTO pets(owner) VALUES(new.id); END; -- a comment;
    BEGIN; INSERT INTO owners(name) VALUES('b;b'); COMMIT;
    INSERT INTO owners(name) VALUES('ann'); INSERT INTO owners(name) VALUES('cy')`), /UNIQUE/);
  await db.executeMultiple("BEGIN; INSERT INTO owners(name) VALUES('never committed')");
  assert.deepEqual([await names(), await values("SELECT owner FROM pets")], [["ann", "b;b"], [[2]]]);
});

test("only a commit makes writes visible", async () => {
  for (const end of ["rollback", "close", "commit"]) {
    const tx = await db.transaction("write");
    await tx.execute(add(end));
    assert.deepEqual([await names(tx), await names()], [["ann", end], ["ann"]]);
    await tx[end]();
  }
  assert.deepEqual(await names(), ["ann", "commit"]);
});

test("a read transaction sees one state", async () => {
  await transaction("read", async (tx) => {
    assert.deepEqual(await names(tx), ["ann"]);
    await db.execute(add("bob"));
    assert.deepEqual(await names(tx), ["ann"]);
  });
});

test("DDL, temporary tables, random() and the time are committed as the client saw them", async () => {
  const seen = await transaction("deferred", async (tx) => {
    await tx.execute("CREATE TABLE notes (a DEFAULT (hex(randomblob(8))), b DEFAULT CURRENT_TIMESTAMP, c DEFAULT (unixepoch('subsec')), d)");
    await tx.execute("CREATE TEMP TABLE scratch AS SELECT random() % 1000000 AS d");
    await values("SELECT random() % 10", tx);
    // An unrelated write moves the commit to another place in the log.
    await db.execute(add("bob"));
    const rows = await values("INSERT INTO notes(d) SELECT d FROM scratch RETURNING *", tx);
    await tx.execute("DELETE FROM scratch");
    return rows;
  });
  assert.deepEqual(await values("SELECT * FROM notes"), seen);
  await assert.rejects(db.execute("SELECT * FROM scratch"), /no such table/);
});

test("a deferred foreign key fails the commit", async () => {
  const orphan = (tx) => tx.batch(["PRAGMA defer_foreign_keys = ON", "INSERT INTO pets(owner) VALUES(2)"]);
  await assert.rejects(transaction("write", orphan), /FOREIGN KEY constraint failed/);
  await transaction("write", (tx) => orphan(tx).then(() => tx.execute(add("bob"))));
  assert.deepEqual(await values("SELECT owner FROM pets"), [[2]]);
});

test("a conflict is SQLITE_BUSY, and a retry succeeds", async () => {
  const overtaken = async (tx) => {
    await increment(tx);
    await db.execute("UPDATE owners SET visits = visits + 10");
  };
  await assert.rejects(transaction("deferred", overtaken), { code: "SQLITE_BUSY" });
  await times(4, () => retry(() => transaction("deferred", increment)));
  assert.deepEqual(await values("SELECT visits FROM owners"), [[14]]);
});

test("sixteen writers of one row all succeed, and need a retry only in concurrent mode", async () => {
  const errors = [];
  const attempt = isConcurrent ? retry : (once) => once();
  const write = (client) => attempt(() => transaction("write", increment, client)).catch((error) => errors.push(error));
  await times(16, async () => {
    const client = createClient(config);
    for (let round = 0; round < 3; round++) await write(client);
    client.close();
  });
  await times(16, () => write(db));
  assert.deepEqual(errors, []);
  assert.deepEqual(await values("SELECT visits FROM owners"), [[64]]);
});

if (process.env.READER_TOKEN) {
  test("users have their permissions", async () => {
    for (const authToken of [undefined, btoa("app:wrong"), "no base64"]) {
      const stranger = createClient({ ...config, authToken });
      await assert.rejects(names(stranger), { code: /^AUTH_/ });
      stranger.close();
    }
    const reader = createClient({ ...config, authToken: process.env.READER_TOKEN });
    try {
      const refused = { code: /AUTH/ };
      await assert.rejects(reader.execute(add("bob")), refused);
      await assert.rejects(reader.batch([add("bob")]), refused);
      await assert.rejects(reader.executeMultiple("SELECT 1; DELETE FROM owners"), refused);
      await assert.rejects(transaction("deferred", (tx) => tx.execute(add("bob")), reader), refused);
      assert.deepEqual([await names(reader), await transaction("read", names, reader)], [["ann"], ["ann"]]);
    } finally {
      reader.close();
    }
  });
}

test("Drizzle: nested transactions, relations and batches", async () => {
  const owners = sqliteTable("owners", { id: integer().primaryKey(), name: text() });
  const pets = sqliteTable("pets", { id: integer().primaryKey(), owner: integer() });
  const ofOwners = relations(owners, ({ many }) => ({ pets: many(pets) }));
  const ofPets = relations(pets, ({ one }) => ({ of: one(owners, { fields: [pets.owner], references: [owners.id] }) }));
  const orm = drizzle(db, { schema: { owners, pets, ofOwners, ofPets } });
  const bob = await orm.transaction(async (tx) => {
    await assert.rejects(tx.transaction(async (inner) => {
      await inner.insert(owners).values({ name: "undone" });
      inner.rollback();
    }), TransactionRollbackError);
    const [{ id }] = await tx.transaction((inner) => inner.insert(owners).values({ name: "bob" }).returning());
    await tx.insert(pets).values({ owner: id });
    return id;
  });
  // A reserved id that was rolled back leaves a gap.
  assert.equal(bob, isConcurrent ? 3 : 2);
  const [found] = await orm.batch([orm.query.owners.findMany({ with: { pets: true } }), orm.delete(owners)]);
  assert.deepEqual(found, [{ id: 1, name: "ann", pets: [] }, { id: bob, name: "bob", pets: [{ id: 1, owner: bob }] }]);
  assert.equal(await orm.$count(pets), 0);
});

test("Kysely: migrations, introspection and rollback", async () => {
  const orm = new Kysely({ dialect: new Dialect(config) });
  try {
    const up = (on) => on.schema.createTable("notes").addColumn("id", "integer", (it) => it.primaryKey().autoIncrement()).execute();
    assert.ifError((await new Migrator({ db: orm, provider: { getMigrations: async () => ({ first: { up } }) } }).migrateToLatest()).error);
    const notes = (await orm.introspection.getTables()).find((table) => table.name === "notes");
    assert.equal(notes.columns[0].isAutoIncrementing, true);
    await assert.rejects(orm.transaction().execute(async (tx) => {
      assert.equal((await tx.insertInto("owners").values({ name: "bob" }).executeTakeFirst()).insertId, 2n);
      await tx.insertInto("owners").values({ name: "bob" }).execute();
    }), { code: "SQLITE_CONSTRAINT" });
    assert.deepEqual(await names(), ["ann"]);
  } finally {
    await orm.destroy();
  }
});

test("Prisma's adapter: scripts, savepoints and column types", async () => {
  const connection = await new PrismaLibSql(config).connect();
  try {
    const query = (sql) => ({ sql, args: [], argTypes: [] });
    await connection.executeScript("UPDATE owners SET born = '2020-01-02T03:04:05.000+00:00'; DELETE FROM pets");
    const tx = await connection.startTransaction("SERIALIZABLE");
    await tx.createSavepoint("one");
    assert.equal(await tx.executeRaw(query("DELETE FROM owners")), 1);
    await tx.rollbackToSavepoint("one");
    await tx.commit();
    const { columnTypes, rows } = await connection.queryRaw(query("SELECT id, name, born FROM owners"));
    const [int32, string, dateTime] = [0, 7, 10];
    assert.deepEqual([columnTypes, rows[0][1]], [[int32, string, dateTime], "ann"]);
  } finally {
    await connection.dispose();
  }
});

test("retry recognises a conflict that Prisma's adapter has wrapped", async () => {
  const connection = await new PrismaLibSql(config).connect();
  let attempts = 0;
  await retry(async () => {
    const tx = await connection.startTransaction();
    try {
      await tx.queryRaw({ sql: "SELECT visits FROM owners", args: [], argTypes: [] });
      if (++attempts === 1) await db.execute("UPDATE owners SET visits = 1");
      await tx.executeRaw({ sql: "UPDATE owners SET visits = 2", args: [], argTypes: [] });
    } catch (error) {
      await tx.rollback();
      throw error;
    }
    await tx.commit();
  }).finally(() => connection.dispose());
  assert.equal(attempts, 2);
});

if (config.url.startsWith("http")) {
  test("an embedded replica is refused", async () => {
    const replicate = async () => createClient({ url: "file:replica.db", syncUrl: config.url, authToken: config.authToken }).sync();
    await assert.rejects(replicate, /does not support embedded replicas/);
  });
}
