// The example of @libsql/client over a WebSocket, where `failover` has no part.
import { createClient } from "@libsql/client";
import { transact } from "ferrolite";

const client = createClient({ url: process.env.FERROLITE_URL, authToken: process.env.FERROLITE_TOKEN });

export const deposit = (id, amount) => transact(async () => {
  const tx = await client.transaction("write");
  try {
    const { rows } = await tx.execute({ sql: "SELECT balance FROM accounts WHERE id = ?", args: [id] });
    await tx.execute({ sql: "UPDATE accounts SET balance = ? WHERE id = ?", args: [rows[0].balance + amount, id] });
    await tx.commit();
  } finally {
    tx.close();
  }
}, { withoutFailover: true });
