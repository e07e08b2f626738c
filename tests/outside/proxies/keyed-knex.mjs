import { knex } from "./failover-knex.mjs";
import { keyed } from "./keyed.mjs";

export const deposit = (id, amount) => keyed((key) => knex.transaction(async (tx) => {
  if (await tx("done").where({ key }).first()) return;
  await tx("done").insert({ key });
  await tx("accounts").where({ id }).increment("balance", amount);
}));
