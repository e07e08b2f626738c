// Uses the client that `prisma generate` has made from schema.prisma.
import assert from "node:assert/strict";
import { after, before, beforeEach, test } from "node:test";
import { PrismaLibSql } from "@prisma/adapter-libsql";
import { transact } from "ferrolite";
import { connection } from "./connection.mjs";
import { Prisma, PrismaClient } from "./generated/index.js";
import { adapter } from "./prisma-adapter.mjs";

const prisma = new PrismaClient({ adapter });
// Without `failover`, its write does not count as one of the running function's.
const other = new PrismaClient({ adapter: new PrismaLibSql({ ...connection, fetch: undefined }) });
const ann = { where: { name: "ann" } };

before(async () => {
  await prisma.$executeRaw`CREATE TABLE Parent (id INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT, name TEXT NOT NULL UNIQUE,
    visits INTEGER NOT NULL DEFAULT 0, born DATETIME, isActive BOOLEAN, big BIGINT, weight REAL, price DECIMAL, photo BLOB, notes JSONB)`;
  await prisma.$executeRaw`CREATE TABLE Child (id INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT,
    parentId INTEGER NOT NULL REFERENCES Parent (id) ON DELETE CASCADE)`;
});
beforeEach(async () => {
  await prisma.parent.deleteMany();
  await prisma.parent.create({ data: { name: "ann", children: { create: [{}, {}] } } });
});
after(() => Promise.all([prisma.$disconnect(), other.$disconnect()]));

test("every type comes back as it was written", async () => {
  const data = {
    born: new Date("2020-01-02T03:04:05.678Z"), isActive: true, big: 2n ** 63n - 1n, weight: 0.1,
    price: new Prisma.Decimal("12.34"), photo: Uint8Array.of(0, 255), notes: { tags: ["é"] },
  };
  const select = Object.fromEntries(Object.keys(data).map((field) => [field, true]));
  assert.deepEqual(await prisma.parent.update({ ...ann, data, select }), data);
  assert.deepEqual(await prisma.parent.findFirst({ where: { born: data.born }, select }), data);
});

test("relations, upserts, aggregates and cascades", async () => {
  assert.equal((await prisma.parent.findUnique({ ...ann, include: { children: true } })).children.length, 2);
  assert.equal((await prisma.parent.upsert({ ...ann, create: { name: "ann" }, update: { visits: { increment: 2 } } })).visits, 2);
  assert.deepEqual(await prisma.parent.createMany({ data: [{ name: "bob", visits: 1 }, { name: "cy" }] }), { count: 2 });
  assert.deepEqual(await prisma.parent.aggregate({ _sum: { visits: true }, where: { children: { none: {} } } }), { _sum: { visits: 1 } });
  await prisma.parent.delete(ann);
  assert.equal(await prisma.child.count(), 0);
  await assert.rejects(prisma.parent.delete(ann), { code: "P2025" });
});

test("a unique violation rolls its transaction back, and is not P2002", async () => {
  const twice = prisma.$transaction([prisma.child.deleteMany(), prisma.parent.create({ data: { name: "ann" } })]);
  await assert.rejects(twice, (error) => error.code !== "P2002" && error.message.includes("UNIQUE constraint failed: Parent.name"));
  assert.equal(await prisma.child.count(), 2);
});

test("transact repeats an interactive transaction after a conflict", async () => {
  let attempts = 0;
  await transact(() => prisma.$transaction(async (tx) => {
    const { visits } = await tx.parent.findUnique(ann);
    if (++attempts === 1) await other.parent.update({ ...ann, data: { visits: 10 } });
    await tx.parent.update({ ...ann, data: { visits: visits + 1 } });
  }, { maxWait: 90_000, timeout: 90_000 }));
  assert.deepEqual([attempts, (await prisma.parent.findUnique(ann)).visits], [2, 11]);
});
