// Requests that are complete in themselves wait here, where each keeps its caller's context. In the client's own queue, they lose it.
import { setTimeout as sleep } from "node:timers/promises";

const RUNNING_MAX = 64;
// The default of the client's option `concurrency`.
const CLIENT_MAX = 20;
const FLUSH_MS = 5000;
const POLL_MS = 2;

export class Queue {
  /** @type {Set<{ mayStore: boolean }>} */
  #requests = new Set();
  /** @type {(() => void)[]} */
  #waiting = [];
  #peak = 0;

  /** @param {Set<Queue>} busy The queues that have requests. */
  constructor(busy) {
    this.busy = busy;
  }

  /** @template T @param {boolean} mayStore @param {() => Promise<T>} send */
  async run(mayStore, send) {
    const request = { mayStore };
    this.#peak = Math.max(this.#peak, this.#requests.add(request).size);
    this.busy.add(this);
    if (this.#requests.size > RUNNING_MAX) await new Promise((resolve) => this.#waiting.push(() => resolve(undefined)));
    try {
      return await send();
    } finally {
      this.#requests.delete(request);
      if (!this.#requests.size) this.busy.delete(this);
      // Not at once, because a write counts for the attempts that its response wakes.
      const next = this.#waiting.shift();
      if (next) setImmediate(next);
    }
  }

  /** Whether the client seems to have a queue of its own, because it has reached that limit and never passed it. */
  get isBehindClient() {
    return this.#peak === CLIENT_MAX;
  }

  /** Waits for the answers to all writes that the client may have queued, and returns whether they came in time. */
  async flush() {
    const deadline = performance.now() + FLUSH_MS;
    let writes;
    while (performance.now() < deadline) {
      await sleep(POLL_MS);
      if (!this.isBehindClient) return true;
      if (this.#requests.size < CLIENT_MAX) writes ??= [...this.#requests].filter((it) => it.mayStore);
      if (writes?.every((it) => !this.#requests.has(it))) return true;
    }
    return false;
  }
}
