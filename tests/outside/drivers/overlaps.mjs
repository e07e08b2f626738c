// `node overlaps.mjs`: two transactions in each ORM, on the accounts 0 to 5. One line of input begins them all, and the next commits them.
// It answers the first with the ids of their history rows, and the second with "ok" or the error of each. Nothing is retried.
import { createInterface } from "node:readline";
import { PrismaLibSql } from "@prisma/adapter-libsql";
import { eq } from "drizzle-orm";
import { drizzle } from "drizzle-orm/libsql";
import { integer, sqliteTable } from "drizzle-orm/sqlite-core";
import { Kysely } from "kysely";
import { Dialect } from "./dialect.mjs";

const config = { url: process.env.FERROLITE_URL, authToken: process.env.FERROLITE_TOKEN };
const accounts = sqliteTable("accounts", { id: integer().primaryKey(), balance: integer() });
const history = sqliteTable("history", { id: integer().primaryKey(), account: integer() });
const causes = (error) => (error ? `${error.code ?? error.name}: ${error.message} ${causes(error.cause)}` : "");

// Each calls `pause` with the id of its history row, and commits when that returns.
const withDrizzle = (account, pause) => drizzle({ connection: config }).transaction(async (tx) => {
  const { balance } = await tx.select().from(accounts).where(eq(accounts.id, account)).get();
  await tx.update(accounts).set({ balance: balance + 1 }).where(eq(accounts.id, account));
  await pause((await tx.insert(history).values({ account }).returning().get()).id);
});

const kysely = new Kysely({ dialect: new Dialect(config) });
const withKysely = (account, pause) => kysely.transaction().execute(async (tx) => {
  const { balance } = await tx.selectFrom("accounts").select("balance").where("id", "=", account).executeTakeFirstOrThrow();
  await tx.updateTable("accounts").set({ balance: balance + 1 }).where("id", "=", account).execute();
  await pause(Number((await tx.insertInto("history").values({ account }).executeTakeFirstOrThrow()).insertId));
});

async function withPrisma(account, pause) {
  const query = (sql, ...args) => ({ sql, args, argTypes: args.map(() => ({ scalarType: "int", arity: "scalar" })) });
  const tx = await (await new PrismaLibSql(config).connect()).startTransaction();
  const value = async (...call) => Number((await tx.queryRaw(query(...call))).rows[0][0]);
  const balance = await value("SELECT balance FROM accounts WHERE id = ?", account);
  await tx.executeRaw(query("UPDATE accounts SET balance = ? WHERE id = ?", balance + 1, account));
  await pause(await value("INSERT INTO history(account) VALUES(?) RETURNING id", account));
  await tx.commit();
}

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
console.log("ready");
while (!(await lines.next()).done) {
  const [order, outcomes] = [lines.next(), []];
  const ids = [withDrizzle, withDrizzle, withKysely, withKysely, withPrisma, withPrisma].map((run, account) => new Promise((report) => {
    const pause = (id) => {
      report(id);
      return order;
    };
    outcomes.push(run(account, pause).then(() => "ok", causes));
    outcomes[account].then(report);
  }));
  console.log(JSON.stringify(await Promise.all(ids)));
  await order;
  console.log(JSON.stringify(await Promise.all(outcomes)));
}
process.exit(0);
