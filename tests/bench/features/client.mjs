// Prints the seconds that a JavaScript program takes for one kind of work: `node client.mjs URL NAME COUNT plain|failover`.
import { createClient } from "@libsql/client";
import { failover, transact } from "ferrolite";

const [url, name, count, way] = process.argv.slice(2);
const db = createClient(way === "plain" ? { url } : { url, fetch: failover([url]), concurrency: Infinity });
const attempt = way === "plain" ? (work) => work() : transact;
const numbers = Array.from({ length: Number(count) }, (_, at) => at);
const insert = (at) => ({ sql: "INSERT INTO invoices(customer, amount) VALUES (?, ?)", args: [`c${at}`, at / 4] });

const WORK = {
  async lookups() {
    for (const at of numbers) await db.execute("SELECT * FROM invoices WHERE id = ?", [at]);
  },
  rows: () => db.execute("SELECT * FROM invoices"),
  batch: () => db.batch(numbers.map(insert), "write"),
  async transactions() {
    for (const at of numbers) {
      await attempt(async () => {
        const tx = await db.transaction("write");
        await tx.execute("SELECT max(id) FROM invoices");
        await tx.execute(insert(at));
        await tx.commit();
      });
    }
  },
};

await db.execute("SELECT 1");
const began = performance.now();
await WORK[name]();
console.log((performance.now() - began) / 1000);
