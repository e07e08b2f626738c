import { createClient } from "@libsql/client";
import { keyed } from "./keyed.mjs";

const client = createClient({ url: process.env.FERROLITE_URL, authToken: process.env.FERROLITE_TOKEN });

export const deposit = (id, amount) => keyed(async (key) => {
  const tx = await client.transaction("write");
  try {
    const { rowsAffected } = await tx.execute({ sql: "INSERT OR IGNORE INTO done VALUES (?)", args: [key] });
    if (rowsAffected === 0) return;
    await tx.execute({ sql: "UPDATE accounts SET balance = balance + ? WHERE id = ?", args: [amount, id] });
    await tx.commit();
  } finally {
    tx.close();
  }
});
