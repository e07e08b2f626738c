// The nodes for one request in turn, and when to give up.
import { setTimeout as sleep } from "node:timers/promises";

// A write is not repeated later than this after it may have been applied, because the cluster keeps its key for only five minutes.
const KEY_LIFETIME_MS = 120_000;

export class Tries {
  count = 0;
  /** Whether a write may have been applied. */
  isInDoubt = false;
  /** @type {Map<import("./nodes.js").Node, import("./nodes.js").Failure>} */
  #failures = new Map();
  #deadline = Infinity;
  #began = now();

  /** @param {import("./nodes.js").Cluster} cluster @param {import("./nodes.js").Node} node @param {number} timeout @param {boolean} writes */
  constructor(cluster, node, timeout, writes) {
    this.cluster = cluster;
    this.node = node;
    this.timeout = timeout;
    this.writes = writes;
  }

  /** Moves to the next node, and returns whether to try it. Each gets a try, however short the timeout is. @param {import("./nodes.js").Failure} failure */
  async failed(failure) {
    const { length } = this.cluster.nodes;
    this.count++;
    this.#deadline = Math.min(this.#deadline, performance.now() + this.timeout);
    this.#failures.set(this.node, failure);
    this.isInDoubt ||= this.writes && failure.facts.mayHaveRun;
    this.node = this.cluster.leave(this.node);
    if (this.count >= length && (performance.now() >= this.#deadline || this.#failures.values().every((it) => it.facts.isLasting))) return false;
    if (this.count % length === 0) await sleep(Math.min((20 * this.count) / length, 250) * (1 + Math.random()));
    if (!this.isInDoubt) this.#began = now();
    return now().every((time, clock) => time - this.#began[clock] < KEY_LIFETIME_MS);
  }

  /** @param {string[]} more */
  report(...more) {
    return [...Array.from(this.#failures, ([node, failure]) => `${node.url.host}: ${failure.message}`), ...more].join("; ");
  }
}

/** The monotonic clock stands still while a machine is suspended, and the other one can be set back. */
function now() {
  return [performance.now(), Date.now()];
}
