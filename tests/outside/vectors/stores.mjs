// The vector stores of Mastra and LangChain, unchanged, with fixed embeddings.
import assert from "node:assert/strict";
import { test } from "node:test";
import { LibSQLVectorStore } from "@langchain/community/vectorstores/libsql";
import { createClient } from "@libsql/client";
import { LibSQLVector } from "@mastra/libsql";

const DIMENSIONS = 384;
const COUNT = 250;
const embedding = (n) => Array.from({ length: DIMENSIONS }, (_, at) => Math.sin((n + 1) * (at + 1) ** 1.5));
const numbers = Array.from({ length: COUNT }, (_, n) => n);
const dot = (a, b) => a.reduce((sum, x, at) => sum + x * b[at], 0);
const similarity = (a, b) => dot(a, b) / Math.sqrt(dot(a, a) * dot(b, b));
const QUERY = embedding(7).map((x, at) => x + embedding(8)[at] / 2);
const NEAREST = numbers.toSorted((a, b) => similarity(embedding(b), QUERY) - similarity(embedding(a), QUERY));
const assertClose = (found, wanted) => assert.ok(Math.abs(found - wanted) < 1e-5, `${found} is not ${wanted}`);

for (const scheme of ["http", "ws"]) {
  const url = process.env.FERROLITE_URL.replace("http", scheme);

  test(`Mastra over ${scheme}`, async (t) => {
    const store = new LibSQLVector({ id: "test", url });
    t.after(() => store.close());
    // Mastra only warns if vector_top_k fails, and then searches without it.
    const warn = t.mock.method(store.logger, "warn");
    const indexName = `mastra_${scheme}`;
    const search = (options) => store.query({ indexName, queryVector: QUERY, topK: 5, ...options });
    const found = async (options) => (await search(options)).map((row) => row.metadata.n);

    await store.createIndex({ indexName, dimension: DIMENSIONS });
    await store.createIndex({ indexName, dimension: DIMENSIONS });
    const metadata = numbers.map((n) => ({ n, group: n % 50 }));
    await store.upsert({ indexName, vectors: numbers.map(embedding), metadata, ids: numbers.map((n) => `v${n}`) });
    assert.deepEqual(await store.listIndexes(), [indexName]);
    assert.deepEqual(await store.describeIndex({ indexName }), { dimension: DIMENSIONS, count: COUNT, metric: "cosine" });

    assert.deepEqual(await found(), NEAREST.slice(0, 5));
    const [best] = await search({ includeVector: true });
    assertClose(best.score, similarity(embedding(7), QUERY));
    for (const [at, x] of embedding(7).entries()) assertClose(best.vector[at], x);
    assert.deepEqual(await found({ filter: { group: 3 } }), NEAREST.filter((n) => n % 50 === 3));
    assert.deepEqual(await found({ minScore: 0.8 }), [7]);

    await assert.rejects(store.upsert({ indexName, vectors: [[1, 2]] }), /expects 384 dimensions but got 2/);
    await store.upsert({ indexName, vectors: [QUERY], metadata: [{ n: -1 }], ids: ["v100"] });
    assert.deepEqual(await found({ topK: 2 }), [-1, 7]);
    await store.updateVector({ indexName, id: "v100", update: { vector: QUERY.map((x) => -x) } });
    await store.deleteVector({ indexName, id: "v7" });
    assert.deepEqual(await found({ topK: 1 }), [8]);
    await store.truncateIndex({ indexName });
    assert.deepEqual(await found(), []);
    await store.deleteIndex({ indexName });
    assert.deepEqual(await store.listIndexes(), []);
    assert.equal(warn.mock.callCount(), 0);
  });

  test(`LangChain over ${scheme}`, async (t) => {
    const db = createClient({ url });
    t.after(() => db.close());
    await db.batch([
      `CREATE TABLE docs (id INTEGER PRIMARY KEY AUTOINCREMENT, content TEXT, metadata TEXT, embedding F32_BLOB(${DIMENSIONS}))`,
      "CREATE INDEX IF NOT EXISTS idx_docs_embedding ON docs(libsql_vector_idx(embedding))",
    ]);
    const embeddings = { embedDocuments: async (texts) => texts.map(Number).map(embedding), embedQuery: async () => QUERY };
    const store = new LibSQLVectorStore(embeddings, { db, table: "docs", column: "embedding" });
    const found = async (k, filter) => (await store.similaritySearch("query", k, filter)).map((document) => document.metadata.n);

    const ids = await store.addDocuments(numbers.map((n) => ({ pageContent: String(n), metadata: { n } })));
    assert.deepEqual(await found(10), NEAREST.slice(0, 10));
    const [[best, distance]] = await store.similaritySearchWithScore("query", 1);
    assert.equal(best.id, ids[7]);
    assertClose(distance, 1 - similarity(embedding(7), QUERY));
    assert.deepEqual(await found(10, { n: { operator: ">", value: 7 } }), NEAREST.slice(0, 10).filter((n) => n > 7));
    assert.equal((await store.asRetriever(3).invoke("query")).length, 3);
    await store.delete({ ids: [ids[7]] });
    assert.deepEqual(await found(2), NEAREST.slice(1, 3));
    await store.delete({ deleteAll: true });
    assert.deepEqual(await found(2), []);
    await db.execute("DROP TABLE docs");
  });
}
