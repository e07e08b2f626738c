// Sends the same statements to a node and to libSQL itself, and compares blobs, texts, errors and results.
import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { after, test } from "node:test";
import { createClient } from "@libsql/client";

const clients = [process.env.FERROLITE_URL, ":memory:"].map((url) => createClient({ url }));
after(() => Promise.all(clients.map((client) => client.close())));

async function answer(client, sql, args) {
  try {
    return (await client.execute({ sql, args })).rows.map((row) => Array.from(row));
  } catch (error) {
    // Without the codes that drivers put before the text.
    return error.message.replace(/^(?:\w+: )*?(?:SQLite error: )?(?=vector)/, "");
  }
}

const both = (sql, ...args) => Promise.all(clients.map((client) => answer(client, sql, args)));

async function assertSame(sql, ...args) {
  const [ours, theirs] = await both(sql, ...args);
  assert.deepEqual(ours, theirs, `${sql} ${args}`.slice(0, 300));
  return ours;
}

let seed = 1;
function random() {
  seed = (seed * 48271) % 2147483647;
  return seed / 2147483647;
}
const vector = (dimensions, scale = () => 1) => JSON.stringify(Array.from({ length: dimensions }, () => (random() * 2 - 1) * scale()));

test("blobs and texts", async () => {
  const odd = ["[]", " [ ] ", "[ 1 ,\n2.5e0\t] ", "[1e39,-1e999,-0,+1,.5,5.,1e-50,1e-40]", "[16777217,100000.5,999999.5,1234567,0.0001,1e-5]"];
  const drawn = Array.from({ length: 40 }, () => vector(500, () => 10 ** Math.floor(random() * 40 - 20)));
  for (const text of [...odd, ...drawn]) {
    assert.ok(Array.isArray(await assertSame("SELECT hex(vector(?)), vector_extract(vector32(?))", text, text)));
  }
  for (const blob of ["x''", "x'01'", "x'0000803f01'", "x'0000c07f0000c0ff0000807f00000080'", "zeroblob(4 * 65536)"]) {
    assert.ok(Array.isArray(await assertSame(`SELECT hex(vector(${blob})), vector_extract(${blob})`)));
  }
});

test("errors of the functions", async () => {
  const texts = ["", "1,2", "[", "[1,2", "[1,2,]", "[,1]", "[1,,2]", "[1,2]x", "[a]", '["1"]', "[[1]]", "[NaN]", "[inf]", "[0x10]", "[1e]", "[-]"];
  const others = ["NULL", "1", "1.5", "x'00'", "x'000001'", "x'0000803f07'", "zeroblob(4 * 65537)", `'[${"1,".repeat(65536)}1]'`];
  for (const value of [...texts.map((text) => `'${text}'`), ...others]) {
    for (const call of [`vector(${value})`, `vector_extract(${value})`, `vector_distance_cos(${value}, ${value})`]) {
      assert.match(await assertSame(`SELECT ${call}`), /^vector: /);
    }
  }
  assert.match(await assertSame("SELECT vector_distance_l2('[1,2]', '[1,2,3]')"), /same length/);
});

test("distances", async () => {
  const sql = "SELECT vector_distance_cos(?, ?), vector_distance_l2(?, ?)";
  await assertSame(sql, "[0,0]", "[1,2]", "[]", "[]");
  for (const dimensions of [1, 2, 3, 15, 16, 17, 100, 384, 1536]) {
    for (let round = 0; round < 10; round++) {
      const pair = [vector(dimensions), vector(dimensions)];
      const [[ours], [theirs]] = await both(sql, ...pair, ...pair);
      // On ARM, libSQL may round a product and a sum only once.
      const tolerance = dimensions < 16 && process.arch === "x64" ? 0 : 2e-6;
      for (const at of [0, 1]) assert.ok(Math.abs(ours[at] - theirs[at]) <= tolerance * Math.max(1, theirs[at]), `${ours} ${theirs}`);
    }
  }
});

test("indexes and searches", async () => {
  await assertSame("CREATE TABLE t(e F32_BLOB(8), x TEXT, z F32_BLOB(0), y F32_BLOB, h F32_BLOB(70000))");
  await assertSame("CREATE TABLE pairs(a, b, e F32_BLOB(8), PRIMARY KEY(a, b)) WITHOUT ROWID");
  const options = ["'metric=dot'", "'foo=1'", "'foo'", "1", "'max_neighbors=x'", "'max_neighbors=0'", "'alpha=x'", "'compress_neighbors=x'"];
  for (const inside of ["x", "z", "y", "h", "vector(e)", "e), (x", ...options.map((option) => `e, ${option}`)]) {
    assert.match(await assertSame(`CREATE INDEX wrong ON t(libsql_vector_idx(${inside}))`), /^vector index: /);
  }
  assert.match(await assertSame("CREATE INDEX wrong ON pairs(libsql_vector_idx(e))"), /^vector index: /);

  await assertSame("CREATE INDEX cosine ON t(libsql_vector_idx(e))");
  await assertSame("CREATE INDEX l2 ON t(libsql_vector_idx(e, 'metric=l2', 'type=diskann', 'compress_neighbors=float32', 'search_l=200'))");
  await assertSame("CREATE TABLE named(name TEXT PRIMARY KEY, e FLOAT32(8)) WITHOUT ROWID");
  await assertSame("CREATE INDEX by_name ON named(libsql_vector_idx(e))");
  // So few rows that libSQL's search is exact too.
  for (let row = 0; row < 40; row++) {
    await assertSame("INSERT INTO t(e) VALUES(vector(?))", vector(8));
    await assertSame("INSERT INTO named VALUES(?, vector(?))", `row ${row}`, vector(8));
  }
  await assertSame("INSERT INTO t(e) VALUES(NULL)");
  for (const value of ["vector('[1,2]')", "5", "'x'"]) assert.match(await assertSame(`INSERT INTO t(e) VALUES(${value})`), /^vector/);
  for (const index of ["cosine", "l2", "main.l2", "by_name"]) {
    for (const k of [1, 5, 20]) assert.equal((await assertSame("SELECT * FROM vector_top_k(?, ?, ?)", index, vector(8), k)).length, k);
  }
  for (const call of ["'l2', '[1]', 1", "'l2', NULL, 1", "1, '[1]', 1", ...[", -1", ", 2.5", ", NULL", ""].map((k) => `'l2', '${vector(8)}'${k}`)]) {
    assert.match(await assertSame(`SELECT * FROM vector_top_k(${call})`), /^vector/);
  }
});

test("a file of libSQL loads once its vector index is dropped", async (t) => {
  const folder = mkdtempSync("libsql-");
  t.after(() => rmSync(folder, { recursive: true }));
  const file = createClient({ url: `file:${folder}/db` });
  t.after(() => file.close());
  const index = "CREATE INDEX i ON t(libsql_vector_idx(e))";
  await file.batch(["CREATE TABLE t(e F32_BLOB(2))", index, "INSERT INTO t VALUES(vector('[1,0]')), (vector('[0,1]'))"]);
  const load = () => fetch(`${process.env.FERROLITE_URL}/db/load`, { method: "POST", body: readFileSync(`${folder}/db`) });
  assert.match(await (await load()).text(), /has a vector index of libSQL/);
  await file.execute("DROP INDEX i");
  assert.equal((await load()).status, 200);
  await clients[0].execute(index);
  assert.deepEqual(await answer(clients[0], "SELECT id FROM vector_top_k('i', '[0,2]', 2)", []), [[2], [1]]);
});
