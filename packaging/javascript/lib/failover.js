// What happens to the requests of a Hrana stream when a node fails.
//
// A request that may store something has an idempotency key, under which any node can repeat it. Inside of a transaction, a baton is
// valid only once, so a request can be sent again without harm: it is refused if it has already run, and then the transaction is lost.
// Only a COMMIT is resolved instead.
import { randomUUID } from "node:crypto";
import { LOST, OutcomeUnknownError, TransactionLostError } from "./errors.js";
import { Cluster, Failure, PIPELINE } from "./nodes.js";
import { faultsOf, foresee, isLone } from "./pipeline.js";
import { Queue } from "./queue.js";
import { beginOf, busyQueues, currentAttempt, isVoid, noteStoredByWoken } from "./transact.js";
import { Tries } from "./tries.js";

/** @import { Headers, Node, Reply } from "./nodes.js" */
/** @import { Order, Result, Stream } from "./pipeline.js" */
/** @typedef {{ baton: string | null, results: Result[] }} Answer */

// Nothing was done, and another node or a later try may succeed.
const NOT_NOW = ["UNAVAILABLE", "TRANSACTION_BUSY"];
// The node has rolled the transaction back.
const ABORTED = [...NOT_NOW, "SQLITE_BUSY", "TRANSACTION_TIMEOUT"];
// A node may refuse a repeated write for these reasons before it looks at the key.
const REFUSED_EARLY = ["SQLITE_AUTH", "SQLITE_FULL"];
// These answers to a repeated write have no code of their own.
const APPLIED_BEFORE = "SQLite error: the request was applied before";
const KEY_USED = "SQLite error: the idempotency key was used";
// This refusal has the code of a passing failure, but it lasts.
const EDGE_REFUSAL = "this node is an edge replica";
// A node waits twice this long for a frozen holder before it asks the log about a COMMIT.
const INQUIRY = "?timeout=2s";
// Prisma sends one request at a time, so the client never queues these.
const PRISMA_WRITE = /^(INSERT( OR IGNORE)? INTO|UPDATE|DELETE FROM) `main`\.`/;
const ROLLBACK_MS = 2000;
const GET_AUTOCOMMIT = { type: "get_autocommit" };
// A node takes this even with the baton of a response that was lost.
const ABANDON = [{ type: "execute", stmt: { sql: "ROLLBACK" } }, GET_AUTOCOMMIT, { type: "close" }];
const NO_ROWS = { cols: [], rows: [], affected_row_count: 0 };
/** @type {Stream} */
const NEW_STREAM = { baton: null, isOpen: false, hasWritten: false, mayBeBatch: false, kinds: {} };

/** One request of the client, with all its tries. */
class Call {
  attempt = currentAttempt();

  /** @param {Cluster} cluster @param {number} timeout @param {Headers} headers @param {Stream} stream @param {Order[]} orders */
  constructor(cluster, timeout, headers, stream, orders) {
    this.cluster = cluster;
    this.timeout = timeout;
    this.headers = headers;
    this.stream = stream;
    this.orders = orders;
    this.plan = foresee(stream, orders);
    this.plan.after.mayBeBatch ||= this.plan.begin?.sql === "BEGIN DEFERRED";
    this.mayHaveStored = this.plan.mayStore;
    this.closes = orders.at(-1)?.type === "close";
    this.isCommit = stream.isOpen && this.plan.mayStore && isLone("commit", orders);
    if (this.plan.begin) this.plan.after.owner = this.attempt?.id;
    this.tries = this.newTries();
  }

  newTries() {
    const { cluster } = this;
    return new Tries(cluster, cluster.nodes[this.stream.holder ?? -1] ?? cluster.current, this.timeout, this.plan.mayStore);
  }

  /** @param {Buffer} original The body as the client has encoded it. */
  async run(original) {
    // The request may have waited in the queue.
    this.tries = this.newTries();
    const { attempt, orders, plan, stream, tries } = this;
    if (this.closes && (orders.length === 1 || isLone("rollback", orders))) {
      // An ORM would report an error of its rollback in place of the one that has caused it.
      await this.abandon(stream.baton, tries.node);
      return respond({ baton: null, results: orders.map(({ type }) => ({ type: "ok", response: { type, result: NO_ROWS } })) });
    }
    // A write in a transaction that is not the attempt's own outlasts the attempt.
    const mayLast = plan.mayStore || (plan.writes && stream.isOpen && stream.owner !== attempt?.id);
    if (attempt && isVoid(attempt) && (mayLast || plan.after.owner === attempt.id)) {
      this.mayHaveStored = false;
      throw new TransactionLostError("transact() has called its function twice, and only the other call may store anything");
    }
    if (attempt && plan.begin?.sql && /^BEGIN( DEFERRED| IMMEDIATE)?$/i.test(plan.begin.sql)) plan.begin.sql = beginOf(attempt);
    if (attempt && mayLast) attempt.stored++;
    const headers = plan.mayStore ? { ...this.headers, "idempotency-key": randomUUID(), "idempotency-key-lifetime": "short" } : this.headers;
    const body = !stream.baton && this.closes ? original : encode(stream.baton, this.closes ? orders : [...orders, GET_AUTOCOMMIT]);
    // Healthy nodes would wait for a frozen holder.
    const needsHolder = stream.baton && !this.isCommit;
    for (;;) {
      try {
        const path = this.isCommit && tries.count ? PIPELINE + INQUIRY : PIPELINE;
        const reply = await tries.node.send(path, headers, body, needsHolder && tries.count ? Math.max(this.timeout, ROLLBACK_MS) : undefined);
        return reply.status === 200 ? this.accept(reply) : this.refuse(reply);
      } catch (failure) {
        if (!(failure instanceof Failure)) throw failure;
        if (!(await tries.failed(failure)) || (needsHolder && failure.facts.isFrozen)) throw this.giveUp(tries.report());
      }
    }
  }

  /** Handles a status other than 200. @param {Reply} reply */
  refuse({ status, headers, text }) {
    const { message = text.slice(0, 300).trim(), code } = parse(text) ?? {};
    const why = `${message} (HTTP status ${status})`;
    // It may come from a proxy, which does not know what the node has done.
    if (status >= 500 || status < 300) throw new Failure(why, { mayHaveRun: true });
    const isAboutBaton = this.stream.baton && status === 400 && (code === undefined || code === "STREAM_EXPIRED");
    if (this.tries.isInDoubt || isAboutBaton) throw this.giveUp(this.tries.report(why));
    // The client follows no redirect, and makes its usual error of this.
    return new Response(text || null, { status, headers: { "content-type": headers["content-type"] ?? "text/plain" } });
  }

  /** @param {Reply} reply */
  accept(reply) {
    const { plan, stream, tries } = this;
    /** @type {Answer | undefined} */
    const answer = parse(reply.text);
    if (answer?.results?.length !== this.orders.length + Number(!this.closes)) throw new Failure("the response is not Hrana", { mayHaveRun: true });
    const { baton, results } = answer;
    const isAutocommit = this.closes || results.pop()?.response?.is_autocommit;
    const faults = faultsOf(results);
    if (faults.length) this.judge(faults, baton);
    this.cluster.seekLeader(tries.node, reply, this.headers);
    // A statement that should have ended the transaction may have failed.
    const isOpen = !isAutocommit && (plan.after.isOpen || stream.isOpen);
    const next = { ...plan.after, baton, isOpen, holder: this.cluster.nodes.indexOf(tries.node) };
    return respond({ baton: baton && JSON.stringify(next), results });
  }

  /** Throws unless the client is to get these errors. @param {import("./pipeline.js").Fault[]} faults @param {string | null} baton */
  judge(faults, baton) {
    const { isCommit, plan, stream, tries } = this;
    const { code = "", message } = faults.find((fault) => fault.code === "OUTCOME_UNKNOWN") ?? faults[0];
    const isUnknown = code === "OUTCOME_UNKNOWN";
    // That an inquiry has failed says nothing about the commit.
    if (isCommit && (isUnknown || (tries.isInDoubt && [...NOT_NOW, "SQLITE_AUTH"].includes(code)))) throw new Failure(message, { mayHaveRun: true });
    if (!stream.baton && (isUnknown || NOT_NOW.includes(code))) {
      void this.abandon(baton, tries.node);
      throw new Failure(message, { mayHaveRun: isUnknown || plan.hasParts, isLasting: message.includes(EDGE_REFUSAL) });
    }
    if (message.startsWith(APPLIED_BEFORE) || (!isCommit && message.startsWith(KEY_USED))) {
      throw new OutcomeUnknownError("the write has run, but its result was lost with a response. Do not repeat it");
    }
    if (isUnknown || (!isCommit && tries.isInDoubt && REFUSED_EARLY.includes(code))) throw inDoubt(tries.report(message));
    // This is the answer about a COMMIT that was never applied.
    if (isCommit && code === "SQLITE_ERROR") throw this.lose(tries.report(`its commit has failed (${message})`));
    if (code === "UNAVAILABLE") this.cluster.leave(tries.node);
    if ((stream.isOpen || plan.begin) && ABORTED.includes(code) && (isCommit || !plan.mayStore)) {
      this.noteLoss();
      // The error keeps its code. By these words, `transact` knows it whatever an ORM makes of it.
      for (const fault of faults) fault.message += ` (${LOST})`;
    }
  }

  /** @param {string} why */
  giveUp(why) {
    if (this.tries.isInDoubt) return inDoubt(why);
    if (this.stream.isOpen) return this.lose(why);
    return Object.assign(new Error(`UNAVAILABLE: no node could serve the request. ${why}`), { code: "UNAVAILABLE" });
  }

  /** The client then closes its stream, which frees the write lock. @param {string} why */
  lose(why) {
    this.noteLoss();
    return new TransactionLostError(why);
  }

  noteLoss() {
    this.mayHaveStored = false;
    if (!this.attempt) return;
    this.attempt.isLost = true;
    if (this.plan.mayStore) this.attempt.stored--;
  }

  /**
   * Ends a stream. It may fail, because a transaction also ends when its client is silent.
   * @param {string | null} baton @param {Node} holder
   */
  async abandon(baton, holder) {
    if (!baton) return;
    const { nodes } = this.cluster;
    for (const node of [holder, nodes[(nodes.indexOf(holder) + 1) % nodes.length]]) {
      const reply = await node.send(PIPELINE, this.headers, encode(baton, ABANDON), ROLLBACK_MS).catch(() => undefined);
      if (reply && reply.status < 500) return;
    }
  }
}

/** @param {string} why */
function inDoubt(why) {
  return new OutcomeUnknownError(`the write may have been applied. ${why}`);
}

/** @param {string | null} baton @param {Order[]} requests */
function encode(baton, requests) {
  return Buffer.from(JSON.stringify({ baton, requests }));
}

/** @param {string} text */
function parse(text) {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** The client only calls `json`, so large results are parsed once. It gets no `base_url`, which could name another host. @param {Answer} answer */
function respond(answer) {
  return Object.assign(new Response(), { json: async () => answer });
}

/** @type {typeof import("../index.js").failover} */
export function failover(nodes, { timeout = 30_000, tls } = {}) {
  if (!(typeof timeout === "number" && timeout >= 0 && timeout < 2 ** 31)) throw new TypeError("the option timeout must be a number of milliseconds");
  const cluster = new Cluster(nodes, tls);
  const endpoints = new Set(cluster.nodes.flatMap(({ url }) => [`${url.origin}/v2/pipeline`, url.origin + PIPELINE]));
  const queue = new Queue(busyQueues);
  let isDelivering = false;
  return async (request) => {
    if (!endpoints.has(request.url)) {
      throw new TypeError(`failover() serves only @libsql/client, whose url must be one of the nodes, but it was asked for ${request.url ?? request}`);
    }
    const [sent, followsAtOnce] = [performance.now(), isDelivering];
    const body = Buffer.from(await request.arrayBuffer());
    const { baton, requests } = JSON.parse(body.toString());
    /** @type {Stream} */
    const stream = baton ? JSON.parse(baton) : { ...NEW_STREAM };
    // Prisma runs a batch in the context of another caller. In an interactive transaction, it waits a tick before each statement.
    stream.mayBeBatch &&= followsAtOnce;
    const call = new Call(cluster, timeout, Object.fromEntries(request.headers), stream, requests);
    // A busy client queues requests outside of transactions, and later sends each in the context of another caller.
    const mayBeForeign = stream.mayBeBatch || (!baton && call.closes && !PRISMA_WRITE.test(requests[0].stmt?.sql ?? ""));
    try {
      return await (!baton && call.closes ? queue.run(call.plan.mayStore, () => call.run(body)) : call.run(body));
    } finally {
      if (mayBeForeign && call.mayHaveStored) noteStoredByWoken(sent);
      isDelivering = true;
      process.nextTick(() => { isDelivering = false; });
    }
  };
}
