// When a function runs again: optimistically at first, and at last under the write lock. `failover` reports to the running attempt.
import { AsyncLocalStorage } from "node:async_hooks";
import { setTimeout as sleep } from "node:timers/promises";
import { promiseHooks } from "node:v8";
import { LOST, OutcomeUnknownError, describe, isOutcomeUnknown } from "./errors.js";

/**
 * @typedef {object} Attempt
 * @property {number} id
 * @property {Attempt} [previous]
 * @property {number} number
 * @property {number} began
 * @property {number} stored How many of its requests may have committed something.
 * @property {boolean} isLost
 * @property {boolean} isOver
 * @property {boolean} isReplaced Whether the function runs again. What this attempt has left running must then store nothing.
 */

const OPTIMISTIC_ATTEMPTS = 3;
// Under the lock, only a failover or the loss of that lock ends an attempt.
const WITH_FAILOVER = { attemptsMax: 8, pauseMs: 2 };
// Such a driver neither takes the lock at last nor waits for a node that works.
const WITHOUT_FAILOVER = { attemptsMax: 40, pauseMs: 50 };
// Status 503 alone is not among these, because a proxy such as Envoy also returns it for a COMMIT that has run.
const NOT_DONE = /SQLITE_BUSY|UNAVAILABLE|STREAM_EXPIRED|TRANSACTION_(TIMEOUT|BUSY)|ECONNREFUSED|node is stopping/;

// Bundlers and hot reloading make several copies of this module, which must see each other's commits.
/**
 * @typedef {object} Shared
 * @property {AsyncLocalStorage<Attempt>} storage
 * @property {number} running
 * @property {Function} [stopHook]
 * @property {number} lastId
 * @property {Set<import("./queue.js").Queue>} busyQueues
 */
const globals = /** @type {Record<symbol, Shared>} */ (/** @type {unknown} */ (globalThis));
const KEY = Symbol.for("ferrolite.attempts");
globals[KEY] ??= { storage: new AsyncLocalStorage(), running: 0, lastId: 0, busyQueues: new Set() };
const shared = globals[KEY];
const { storage } = shared;
export const { busyQueues } = shared;

/** A timer or task that an attempt has started may outlive it. It is then on its own, unless the attempt was replaced. */
export function currentAttempt() {
  const attempt = storage.getStore();
  return attempt?.isOver && !attempt.isReplaced ? undefined : attempt;
}

/**
 * Whether the attempt must store nothing more. That an earlier one has stored something may show only after it was replaced.
 * @param {Attempt} attempt
 */
export function isVoid(attempt) {
  for (let earlier = attempt.previous; earlier; earlier = earlier.previous) {
    if (earlier.stored) return true;
  }
  return attempt.isReplaced;
}

/**
 * Both statements keep their meaning under every `-transaction-mode`. A function that cannot run again must not risk a conflict.
 * @param {Attempt} attempt
 */
export function beginOf(attempt) {
  return attempt.number <= OPTIMISTIC_ATTEMPTS && !attempt.stored ? "BEGIN CONCURRENT" : "BEGIN EXCLUSIVE";
}

/**
 * For a write that may have been sent in the context of another caller: counts it for each older attempt that its response wakes.
 * Call it in the microtask that delivers the response.
 * @param {number} sent
 */
export function noteStoredByWoken(sent) {
  if (!shared.running) return;
  const note = () => {
    const attempt = currentAttempt();
    if (attempt && attempt.began <= sent) attempt.stored++;
  };
  // The hooks end when no microtask is left, and before any other response arrives.
  process.nextTick(promiseHooks.createHook({ before: note, settled: note }));
}

/** @type {typeof import("../index.js").transact} */
export async function transact(run, { withoutFailover = false } = {}) {
  if (typeof run !== "function") throw new TypeError("transact() needs a function, such as () => db.transaction(...)");
  if (currentAttempt()) return await run();
  const { attemptsMax, pauseMs } = withoutFailover ? WITHOUT_FAILOVER : WITH_FAILOVER;
  /** @type {Attempt | undefined} */
  let previous;
  for (let number = 1; ; number++) {
    /** @type {Attempt} */
    const attempt = { id: ++shared.lastId, previous, number, began: performance.now(), stored: 0, isLost: false, isOver: false, isReplaced: false };
    // `noteStoredByWoken` sees the end of an `await` only if some hook was set at its beginning.
    if (!shared.running++) shared.stopHook = promiseHooks.onSettled(() => {});
    try {
      // The queries of ORMs run only when they are awaited, so that must happen in the attempt.
      return await storage.run(attempt, async () => await run());
    } catch (error) {
      if (error instanceof OutcomeUnknownError) throw error;
      const text = describe(error);
      if (isOutcomeUnknown(error)) throw new OutcomeUnknownError(text.replace(/^.*OUTCOME_UNKNOWN:?\s*/s, ""), { cause: error });
      // After a loss, the driver refuses a further statement without naming the cause.
      const isLost = text.includes(LOST) || (attempt.isLost && text.includes("TRANSACTION_CLOSED")) || (withoutFailover && NOT_DONE.test(text));
      if (!isLost || attempt.stored || number === attemptsMax) throw error;
      // A write in the client's own queue cannot be refused, because only its response shows whose it is.
      for (const queue of [...busyQueues]) {
        if (queue.isBehindClient && !(await queue.flush())) throw error;
      }
      if (attempt.stored || isVoid(attempt)) throw error;
      attempt.isReplaced = true;
      previous = attempt;
      // The pause is random, so that rivals do not meet again.
      await sleep(Math.random() * pauseMs * number);
    } finally {
      attempt.isOver = true;
      if (!--shared.running) shared.stopHook?.();
    }
  }
}
