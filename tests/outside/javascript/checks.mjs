// The package against a real cluster, behind proxies that fail chosen requests.
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { once } from "node:events";
import { cpSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { text } from "node:stream/consumers";
import { after, beforeEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { createClient } from "@libsql/client";
import { failover, isOutcomeUnknown, OutcomeUnknownError, TransactionLostError, transact } from "ferrolite";
import { connection } from "./connection.mjs";
import { stacks } from "./stacks.mjs";

const db = createClient(connection);
const value = async (sql) => (await db.execute(sql)).rows[0][0];
const balance = () => value("SELECT balance FROM accounts WHERE id = 0");
const count = (kind = "a") => value({ sql: "SELECT count(*) FROM done WHERE kind = ?", args: [kind] });
const times = (length, run) => Promise.all(Array.from({ length }, (_, at) => run(at)));
const INSERT = "INSERT INTO done(kind) VALUES('a')";
// Without `failover`, the write does not count as one of the running function's.
const overtake = () => createClient({ ...connection, fetch: undefined }).execute("UPDATE accounts SET balance = balance + 100");
const servers = [];

async function listen(handle) {
  const server = createServer(handle).listen(0, "127.0.0.1");
  servers.push(server);
  await once(server, "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

// `fault` gets each body and a function that forwards it. It returns the response, or nothing to close the connection.
async function through(fault, options) {
  const handle = async (request, response) => {
    const body = await text(request);
    const headers = Object.entries(request.headers).filter(([name]) => /^(authorization|idempotency-)/.test(name));
    const forward = async () => {
      const answer = await fetch(connection.url + request.url, { method: "POST", headers, body });
      return { status: answer.status, body: await answer.text() };
    };
    const answer = await fault(body, forward);
    if (!answer) return response.destroy();
    response.writeHead(answer.status, { "content-type": "application/json", ...answer.headers }).end(answer.body);
  };
  const nodes = await times(2, () => listen(handle));
  return { ...connection, url: nodes[0], fetch: failover(nodes, options) };
}

const FAULTS = {
  "a lost request": () => undefined,
  "a lost response": (forward) => forward().then((answer) => (answer.status === 200 ? undefined : answer)),
  "a cut response": (forward) => forward().then(({ status, body }) => ({ status, body: body.slice(0, 30) })),
  "status 502": (forward) => forward().then(() => ({ status: 502, body: "Bad Gateway" })),
};
const drop = FAULTS["a lost response"];

function first(pattern, fault) {
  let isDue = true;
  return (body, forward) => {
    if (!isDue || !pattern.test(body)) return forward();
    isDue = false;
    return fault(forward);
  };
}

beforeEach(() => db.batch(["DELETE FROM done", "UPDATE accounts SET balance = 0"], "write"));
after(() => {
  for (const server of servers) server.close().closeAllConnections();
});

for (const [name, open] of Object.entries(stacks)) {
  test(`${name}: whichever request fails, each write is stored once`, async () => {
    let [countdown, fault, calls] = [0, undefined, 0];
    const { deposit, insert } = open(await through((body, forward) => (/"(sql|sql_id)"/.test(body) && countdown-- === 0 ? fault(forward) : forward())));
    for (fault of Object.values(FAULTS)) {
      for (let at = 0; countdown < 0 || at === 0; at++, calls++) {
        countdown = at;
        await insert("a");
        await transact(() => deposit(0));
      }
    }
    assert.ok(calls >= 20, `only ${calls} calls`);
    assert.deepEqual([await count(), await balance()], [calls, calls]);
  });

  test(`${name}: three attempts overlap with a rival, and the fourth has the lock`, async () => {
    const begins = [];
    const { deposit } = open(await through((body, forward) => {
      begins.push(...(body.match(/BEGIN \w+/) ?? []));
      return forward();
    }));
    await transact(() => deposit(0, () => begins.length < 4 && overtake()));
    assert.deepEqual(begins, [...Array(3).fill("BEGIN CONCURRENT"), "BEGIN EXCLUSIVE"]);
    assert.equal(await balance(), 301);
  });

  test(`${name}: an unknown outcome is an error of its own, and is not repeated`, async () => {
    const { deposit, insert } = open(await through((body, forward) => (/COMMIT|insert|INSERT/.test(body) ? drop(forward) : forward()), { timeout: 100 }));
    let runs = 0;
    await assert.rejects(transact(() => deposit(0, () => runs++)), OutcomeUnknownError);
    await assert.rejects(transact(() => ++runs && insert("a")), OutcomeUnknownError);
    await assert.rejects(async () => await insert("a"), isOutcomeUnknown);
    assert.deepEqual([runs, await balance(), await count()], [2, 1, 2]);
  });

  test(`${name}: a function that has committed something is not repeated`, async () => {
    let isBroken = false;
    const { deposit, insert } = open(await through((body, forward) => (isBroken && /update/i.test(body) ? drop(forward) : forward())));
    for (const earlier of [() => insert("a"), () => deposit(0), () => transact(() => insert("a"))]) {
      await assert.rejects(transact(async () => {
        isBroken = false;
        await earlier();
        isBroken = true;
        await deposit(0);
      }), (error) => !isOutcomeUnknown(error));
    }
    assert.deepEqual([await count(), await balance()], [2, 1]);
  });

  test(`${name}: what a repeated function has left running stores nothing`, async () => {
    const { deposit, insert } = open(connection);
    const [repeated, left] = [Promise.withResolvers(), []];
    await transact(async () => {
      const isFirst = !left.length;
      const late = isFirst ? repeated.promise : Promise.resolve();
      const work = [() => insert("a"), () => deposit(0), () => transact(() => insert("a"))];
      if (isFirst) left.push(...work.map((run) => assert.rejects(late.then(run))));
      await deposit(0, () => isFirst && overtake());
      for (const run of work) await run();
    });
    repeated.resolve();
    await Promise.all(left);
    assert.deepEqual([await count(), await balance()], [2, 102]);
  });
}

test("an open transaction of a repeated function is not committed", async () => {
  const { deposit } = stacks.drizzle(connection);
  const [repeated, commits] = [Promise.withResolvers(), []];
  await transact(async () => {
    const tx = await db.transaction("write");
    await tx.execute(INSERT);
    const commit = repeated.promise.then(() => tx.commit());
    if (commits.push(commit) > 1) repeated.resolve();
    await Promise.all([commit, commits.length > 1 || deposit(0, overtake)]);
  });
  await assert.rejects(commits[0], TransactionLostError);
  assert.equal(await count(), 1);
});

test("what the last call of a function has left running goes on", async () => {
  const [ended, left] = [Promise.withResolvers(), []];
  const leave = () => left.push(ended.promise.then(() => db.execute(INSERT)), ended.promise.then(() => transact(() => db.execute(INSERT))));
  await transact(leave);
  await assert.rejects(transact(() => leave() && Promise.reject(new RangeError())), RangeError);
  ended.resolve();
  await Promise.all(left);
  assert.equal(await count(), 4);
});

for (const concurrency of [undefined, connection.concurrency]) {
  test(`a queued write of a failed call is stored at most once, with concurrency ${concurrency}`, async () => {
    const failed = Promise.withResolvers();
    const client = createClient({ ...await through(async (body, forward) => {
      if (/other/.test(body)) await failed.promise;
      return forward();
    }), concurrency });
    const { deposit } = stacks.drizzle(connection);
    const others = times(70, () => client.execute("INSERT INTO done(kind) VALUES('other')"));
    const writes = [];
    const [{ status }] = await Promise.allSettled([transact(() => {
      const isFirst = writes.push(client.execute(INSERT)) === 1;
      return Promise.all([writes.at(-1), isFirst && deposit(0, overtake).finally(() => setTimeout(failed.resolve, 100))]);
    })]);
    await Promise.allSettled([others, ...writes]);
    assert.deepEqual([status, await count(), await count("other")], [concurrency ? "fulfilled" : "rejected", 1, 70]);
  });
}

test("a repeat stores nothing after a write of the failed call has left the client's queue", async () => {
  const repeated = Promise.withResolvers();
  const client = createClient({ ...await through((_, forward) => repeated.promise.then(forward)), concurrency: 1 });
  const other = client.execute("SELECT 1");
  let runs = 0;
  await assert.rejects(transact(async () => {
    if (!runs++) return Promise.all([client.execute(INSERT), stacks.drizzle(connection).deposit(0, overtake)]);
    repeated.resolve();
    const tx = await client.transaction("write");
    await tx.execute(INSERT);
    await tx.commit();
  }), /only the other call/);
  await other;
  assert.deepEqual([runs, await count()], [2, 1]);
});

test("a function that has written in a transaction of its caller is not repeated", async () => {
  const tx = await db.transaction("write");
  await tx.execute("SELECT 1");
  let runs = 0;
  await assert.rejects(transact(async () => {
    await tx.execute(INSERT);
    if (!runs++) throw new TransactionLostError("another one");
  }), TransactionLostError);
  await tx.commit();
  assert.equal(await count(), 1);
});

test("only the outermost call repeats, and reads do not stop it", async () => {
  const { deposit } = stacks.drizzle(await through(first(/update/, drop)));
  const runs = [];
  await transact(async () => {
    runs.push("outer");
    await db.batch(["SELECT 1", "/* insert */ WITH a AS (SELECT 1) SELECT * FROM a"], "write");
    await transact(() => runs.push("inner") && deposit(0));
  });
  assert.deepEqual([runs, await balance()], [["outer", "inner", "outer", "inner"], 1]);
});

test("other errors, and those of a client without failover, are not repeated", async () => {
  let runs = 0;
  await assert.rejects(transact(() => ++runs && db.execute("INSERT INTO accounts VALUES(0, 0)")), { code: "SQLITE_CONSTRAINT" });
  await assert.rejects(transact(() => ++runs && Promise.reject(new Error("SQLITE_BUSY"))), /SQLITE_BUSY/);
  assert.equal(runs, 2);
});

test("a transaction that is always lost is given up", async () => {
  const { deposit } = stacks.kysely(await through((body, forward) => (/update/.test(body) ? drop(forward) : forward())));
  let runs = 0;
  await assert.rejects(transact(() => deposit(0, () => runs++)), TransactionLostError);
  assert.deepEqual([runs, await balance()], [8, 0]);
});

// Each function stores its own row, and then loses a transaction. A second run would store the row again.
async function expectNoRepeat(callers, store) {
  const loser = createClient(await through((body, forward) => (/SELECT 2/.test(body) ? drop(forward) : forward())));
  await times(callers, (at) => assert.rejects(transact(async () => {
    await store(`caller ${at}`);
    const tx = await loser.transaction("read");
    await tx.execute("SELECT 1");
    await tx.execute("SELECT 2");
  }), TransactionLostError));
  assert.deepEqual([await value("SELECT count(*) FROM done"), await value("SELECT count(DISTINCT kind) FROM done")], [callers, callers]);
}

for (const concurrency of [1, 20]) {
  test(`a write that has waited behind ${concurrency} in the client's queue counts for its own caller`,
    () => expectNoRepeat(concurrency + 10, stacks.drizzle({ ...connection, concurrency }).insert));
}

// Neither way settles a promise of the caller when the write ends.
const WAITS = {
  await: async (written, later) => {
    await written;
    await later;
  },
  "a callback": (written, later) => written.then(() => later),
};
for (const [name, wait] of Object.entries(WAITS)) {
  test(`a write that another task sends counts for the caller that waits for it with ${name}`, () => {
    const elsewhere = AsyncLocalStorage.snapshot();
    return expectNoRepeat(1, () => {
      const written = elsewhere(() => db.execute(INSERT));
      return wait(written, elsewhere(() => written.then(() => sleep(10))));
    });
  });
}

test("a transaction that has waited for a write of Prisma is repeated", async () => {
  const lose = first(/UPDATE/, drop);
  const { deposit, insert } = stacks.prisma(await through((body, forward) => lose(body, forward).finally(() => body.includes("INSERT") && sleep(500))));
  await Promise.all([transact(() => insert("a")), transact(async () => {
    while (!(await count())) await sleep(10);
    await deposit(0);
  })]);
  assert.deepEqual([await count(), await balance()], [1, 1]);
});

test("a batch that Prisma runs in another caller's context counts for its own", () => {
  const { db: prisma, insert } = stacks.prisma(connection);
  return expectNoRepeat(5, (kind) => prisma.$transaction([insert(kind), prisma.done.count()]));
});

test("a second copy of the package sees the commits of the first", async () => {
  assert.equal(createRequire(import.meta.url)("ferrolite").transact, transact);
  cpSync("node_modules/ferrolite", "copy", { recursive: true });
  const copy = await import("./copy/index.js");
  assert.notEqual(copy.failover, failover);
  const client = createClient({ ...connection, fetch: copy.failover(connection.url) });
  await expectNoRepeat(1, () => client.execute(INSERT));
});

test("batches and scripts are stored once, also in parts", async () => {
  const calls = [(client) => client.batch([INSERT, INSERT], "write"), (client) => client.migrate([INSERT, INSERT]),
    (client) => client.executeMultiple(`${INSERT}; VACUUM; ${INSERT}`)];
  for (const call of calls) await call(createClient(await through(first(/INSERT/, drop))));
  assert.equal(await count(), 6);
});

test("a lost result that was too large to keep is an unknown outcome", async () => {
  const client = createClient(await through(first(/INSERT/, drop)));
  await assert.rejects(client.execute(`${INSERT} RETURNING randomblob(200000)`), OutcomeUnknownError);
  assert.equal(await count(), 1);
});

test("a COMMIT inside a script is not taken for lost", async () => {
  const client = createClient(await through(first(/COMMIT/, drop)));
  await assert.rejects(transact(async () => (await client.transaction()).executeMultiple(`${INSERT}; COMMIT`)), OutcomeUnknownError);
  assert.equal(await count(), 1);
});

test("a refusal after a lost response is an unknown outcome", async () => {
  let tries = 0;
  const client = createClient(await through((_, forward) => (tries++ ? { status: 401, body: "{}" } : drop(forward))));
  await assert.rejects(client.execute(INSERT), OutcomeUnknownError);
});

test("a slow node that is alive gets its request only once", async () => {
  const bodies = [];
  const client = createClient(await through(async (body, forward) => {
    if (!body) return { status: 200, body };
    if (/INSERT/.test(body)) await sleep(11_000, bodies.push(body));
    return forward();
  }, { timeout: 100 }));
  await client.execute(INSERT);
  assert.deepEqual([bodies.length, await count()], [1, 1]);
});

test("a slow node that freezes later is left", { timeout: 60_000 }, async () => {
  let [writes, inquiries] = [0, 0];
  const frozen = new Promise(() => {});
  const client = createClient(await through((body, forward) => {
    if (!body) return inquiries++ ? frozen : { status: 200, body };
    return /INSERT/.test(body) && !writes++ ? forward().then(() => frozen) : forward();
  }));
  await client.execute(INSERT);
  assert.deepEqual([writes, inquiries, await count()], [2, 2, 1]);
});

test("neither a redirect nor base_url leads to another host", async () => {
  let visits = 0;
  const other = await listen((_, response) => response.end(String(visits++)));
  const redirected = createClient(await through(() => ({ status: 307, headers: { location: `${other}/v2/pipeline` }, body: "{}" })));
  await assert.rejects(redirected.execute(INSERT), /307/);
  const { deposit } = stacks.drizzle(await through(async (_, forward) => {
    const { status, body } = await forward();
    return { status, body: body.replace('"base_url":null', `"base_url":"${other}"`) };
  }));
  await deposit(0);
  await assert.rejects(createClient({ ...connection, url: other }).execute(INSERT), /must be one of the nodes/);
  assert.deepEqual([visits, await balance()], [0, 1]);
});

test("refusals name their cause, and are no unknown outcomes", async () => {
  const nodes = process.env.FERROLITE_HOSTS;
  const trusting = (ca) => createClient({ ...connection, fetch: failover(nodes, { tls: { ca } }) });
  await trusting(readFileSync(process.env.FERROLITE_CA_CERT)).execute("SELECT 1");
  await assert.rejects(trusting("none").execute(INSERT), { code: "UNAVAILABLE", message: /certificate/ });
  await assert.rejects(createClient({ ...connection, authToken: btoa("app:wrong") }).execute(INSERT), { code: "AUTH_JWT_INVALID" });
  const large = { sql: "INSERT INTO done(kind) VALUES(?)", args: ["a".repeat(20e6)] };
  await assert.rejects(db.execute(large), { code: "SERVER_ERROR", message: /-http-max-body-size/ });
  const url = await listen(() => {});
  servers.pop().close();
  await assert.rejects(createClient({ url, fetch: failover([url], { timeout: 50 }) }).execute(INSERT), { code: "UNAVAILABLE", message: /ECONNREFUSED/ });
  for (const list of [undefined, [], "", ["ws://db1"], ["http://app:secret@db1"], ["http://db1/path"]]) {
    assert.throws(() => failover(list), (error) => error instanceof TypeError && /nodes/.test(error.message) && !/secret/.test(error.message));
  }
  assert.throws(() => failover(nodes, { timeout: "1s" }), /milliseconds/);
  await assert.rejects(transact(Promise.resolve()), /needs a function/);
});

test("values arrive unchanged", async () => {
  const args = [2n ** 63n - 1n, 0.1, "é\0\"😀", null];
  const { rows } = await createClient({ ...connection, intMode: "bigint" }).execute({ sql: "SELECT ?, ?, ?, ?, 1e999", args });
  assert.deepEqual(Array.from(rows[0]), [...args, Infinity]);
});
