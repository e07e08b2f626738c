// Knex behind a proxy. `validate` removes broken connections from the pool, and costs one request for each query or transaction.
import LibsqlClient from "@libsql/knex-libsql";
import { transact } from "ferrolite";
import Knex from "knex";

export const knex = Knex({
  client: LibsqlClient,
  connection: { filename: `http://localhost:8080?authToken=${encodeURIComponent(process.env.FERROLITE_TOKEN ?? "")}` },
  useNullAsDefault: true,
  pool: { validate: (db) => new Promise((resolve) => db.get("SELECT 1", (error) => resolve(!error))) },
});

export const deposit = (id, amount) => transact(() => knex.transaction(async (tx) => {
  await tx("accounts").where({ id }).increment("balance", amount);
}), { withoutFailover: true });
