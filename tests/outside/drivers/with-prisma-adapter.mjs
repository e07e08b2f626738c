// The Prisma example without a generated client, in calls of the adapter's own interface.
import { transact } from "ferrolite";
import { adapter } from "./prisma-adapter.mjs";

const connection = await adapter.connect();

const query = (sql, ...args) => ({ sql, args, argTypes: args.map(() => ({ scalarType: "int", arity: "scalar" })) });

export const deposit = (id, amount) => transact(async () => {
  const tx = await connection.startTransaction();
  try {
    const { rows } = await tx.queryRaw(query("SELECT balance FROM accounts WHERE id = ?", id));
    await tx.executeRaw(query("UPDATE accounts SET balance = ? WHERE id = ?", Number(rows[0][0]) + amount, id));
  } catch (error) {
    await tx.rollback();
    throw error;
  }
  await tx.commit();
});
