// The time of a request through `failover` and through plain `fetch`: `node javascript.mjs URL`, in a folder with @libsql/client and ferrolite.
// They take turns, and each figure is a median.
import { createClient } from "@libsql/client";
import { failover } from "ferrolite";

const [url, authToken] = [process.argv[2], process.env.FERROLITE_TOKEN];
const clients = { fetch: createClient({ url, authToken }), failover: createClient({ url, authToken, fetch: failover([url]) }) };
const write = (text) => ({ sql: "REPLACE INTO javascript_bench VALUES(1, ?)", args: [text] });
const large = Array(5000).fill(write("a".repeat(200)));
const ROWS = "WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 20000) SELECT i, printf('%050d', i) FROM n";
const CASES = [
  ["small read", 1500, (db) => db.execute("SELECT 1")],
  ["small write", 500, (db) => db.execute(write("a"))],
  ["transaction of 3 requests", 300, async (db) => {
    const tx = await db.transaction("write");
    await tx.execute("SELECT * FROM javascript_bench");
    await tx.execute(write("b"));
    await tx.commit();
  }],
  ["read of 20,000 rows", 15, (db) => db.execute(ROWS)],
  ["batch of 5,000 writes", 15, (db) => db.batch(large, "write")],
];

await clients.fetch.execute("CREATE TABLE javascript_bench (id INTEGER PRIMARY KEY, text)");
for (const [name, rounds, call] of CASES) {
  const times = { fetch: [], failover: [] };
  for (let round = 0; round < rounds; round++) {
    for (const [way, db] of Object.entries(clients)) {
      const began = performance.now();
      await call(db);
      times[way].push(performance.now() - began);
    }
  }
  console.log(`${name}: ${Object.entries(times).map(([way, all]) => `${way} ${all.sort((a, b) => a - b)[rounds >> 1].toFixed(2)} ms`).join(", ")}`);
}
await clients.fetch.execute("DROP TABLE javascript_bench");
