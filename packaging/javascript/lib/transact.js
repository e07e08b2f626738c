// When a function runs again: optimistically at first, and at last under the write lock. `failover` reports to the running attempt.
const { AsyncLocalStorage } = require("node:async_hooks");
const { setTimeout: sleep } = require("node:timers/promises");
const { promiseHooks } = require("node:v8");
const { LOST, OutcomeUnknownError, describe, isOutcomeUnknown } = require("./errors.js");

/**
 * @typedef {object} Attempt
 * @property {number} number
 * @property {number} began
 * @property {number} stored How many of its requests may have committed something.
 * @property {boolean} isLost
 * @property {boolean} isOver
 */

const OPTIMISTIC_ATTEMPTS = 3;
// Under the lock, only a failover or the loss of that lock ends an attempt.
const WITH_FAILOVER = { attemptsMax: 8, pauseMs: 2 };
// Such a driver neither takes the lock at last nor waits for a node that works.
const WITHOUT_FAILOVER = { attemptsMax: 40, pauseMs: 50 };
const NOT_DONE = /SQLITE_BUSY|UNAVAILABLE|STREAM_EXPIRED|TRANSACTION_(TIMEOUT|BUSY)|ECONNREFUSED|node is stopping/;

// Bundlers and hot reloading make several copies of this module, which must see each other's commits.
const globals = /** @type {Record<symbol, { storage: AsyncLocalStorage<Attempt>, running: number }>} */ (/** @type {unknown} */ (globalThis));
const KEY = Symbol.for("ferrolite.attempts");
globals[KEY] ??= { storage: new AsyncLocalStorage(), running: 0 };
const shared = globals[KEY];
const { storage } = shared;

/** A timer or task that an attempt has started may outlive it. */
function currentAttempt() {
  const attempt = storage.getStore();
  return attempt?.isOver ? undefined : attempt;
}

/**
 * Both statements keep their meaning under every `-transaction-mode`. A function that cannot run again must not risk a conflict.
 * @param {Attempt} attempt
 */
function beginOf(attempt) {
  return attempt.number <= OPTIMISTIC_ATTEMPTS && !attempt.stored ? "BEGIN CONCURRENT" : "BEGIN EXCLUSIVE";
}

/**
 * For a write that may have been sent in the context of another caller: counts it for each older attempt that its response wakes.
 * Call it in the microtask that delivers the response.
 * @param {number} sent
 */
function noteStoredByWoken(sent) {
  if (!shared.running) return;
  const stop = promiseHooks.onSettled(() => {
    const attempt = currentAttempt();
    if (attempt && attempt.began <= sent) attempt.stored++;
  });
  // This runs when no microtask is left, and before any other response arrives.
  process.nextTick(stop);
}

/** @type {typeof import("../index").transact} */
async function transact(run, { withoutFailover = false } = {}) {
  if (typeof run !== "function") throw new TypeError("transact() needs a function, such as () => db.transaction(...)");
  if (currentAttempt()) return await run();
  const { attemptsMax, pauseMs } = withoutFailover ? WITHOUT_FAILOVER : WITH_FAILOVER;
  for (let number = 1; ; number++) {
    const attempt = { number, began: performance.now(), stored: 0, isLost: false, isOver: false };
    shared.running++;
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
    } finally {
      attempt.isOver = true;
      shared.running--;
    }
    // The pause is random, so that rivals do not meet again.
    await sleep(Math.random() * pauseMs * number);
  }
}

module.exports = { beginOf, currentAttempt, noteStoredByWoken, transact };
