// MikroORM with failover. connection.mjs and dialect.mjs are in docs/drivers.md.
import { EntitySchema, MikroORM } from "@mikro-orm/libsql";
import { transact } from "ferrolite";
import { connection } from "./connection.mjs";
import { Dialect } from "./dialect.mjs";

const Account = new EntitySchema({ name: "Accounts", properties: { id: { type: "integer", primary: true }, balance: { type: "integer" } } });
const orm = await MikroORM.init({ entities: [Account], dbName: connection.url, driverOptions: new Dialect(connection) });

export const deposit = (id, amount) => transact(() => orm.em.fork().transactional(async (em) => {
  (await em.findOneOrFail(Account, id)).balance += amount;
}));
