// The same work in each ORM. `deposit` is a transaction that calls `between` after its read, and `insert` is a single write.
import { PrismaLibSql } from "@prisma/adapter-libsql";
import { eq } from "drizzle-orm";
import { drizzle } from "drizzle-orm/libsql";
import { integer, sqliteTable, text } from "drizzle-orm/sqlite-core";
import { Kysely } from "kysely";
import { Dialect } from "./dialect.mjs";
import { PrismaClient } from "./generated/index.js";

const accounts = sqliteTable("accounts", { id: integer().primaryKey(), balance: integer() });
const done = sqliteTable("done", { id: integer().primaryKey(), kind: text() });

export const stacks = {
  drizzle(connection) {
    const db = drizzle({ connection });
    return {
      db,
      insert: (kind) => db.insert(done).values({ kind }),
      deposit: (id, between) => db.transaction(async (tx) => {
        const { balance } = await tx.select().from(accounts).where(eq(accounts.id, id)).get();
        await between?.();
        await tx.transaction((inner) => inner.update(accounts).set({ balance: balance + 1 }).where(eq(accounts.id, id)));
      }),
    };
  },
  kysely(connection) {
    const db = new Kysely({ dialect: new Dialect(connection) });
    return {
      db,
      insert: (kind) => db.insertInto("done").values({ kind }).execute(),
      deposit: (id, between) => db.transaction().execute(async (tx) => {
        const { balance } = await tx.selectFrom("accounts").select("balance").where("id", "=", id).executeTakeFirstOrThrow();
        await between?.();
        await tx.updateTable("accounts").set({ balance: balance + 1 }).where("id", "=", id).execute();
      }),
    };
  },
  prisma(connection) {
    const db = new PrismaClient({ adapter: new PrismaLibSql(connection), transactionOptions: { maxWait: 60_000, timeout: 60_000 } });
    return {
      db,
      insert: (kind) => db.done.create({ data: { kind } }),
      deposit: (id, between) => db.$transaction(async (tx) => {
        const { balance } = await tx.accounts.findUnique({ where: { id } });
        await between?.();
        await tx.accounts.update({ where: { id }, data: { balance: balance + 1 } });
      }),
    };
  },
};
