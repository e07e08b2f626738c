// Cancels a request on the server. Closing its connection would not: a write would still commit.

import { ApiError, call } from "./api.js";
import { count } from "./values.js";

const RETRY_MS = 100;
const DOUBT = /outcome unknown|leadership lost/;
export const UNKNOWN =
  "The outcome is unknown: it may have been committed, or may still be. Check the data before you run it again.";

/** The random key in `headers` names the request, so that its sender needs no permission to cancel it. */
export function cancellable() {
  const headers = {
    "Idempotency-Key": `console-${crypto.getRandomValues(new Uint32Array(4)).join("-")}`,
    "Idempotency-Key-Lifetime": "short",
  };
  let hasEnded = false;
  return {
    headers,
    end: () => {
      hasEnded = true;
    },
    /**
     * Tries until it is cancelled or has ended: it may not have arrived, or may wait for its turn.
     * @param {(obstacle: string) => void} report
     */
    async cancel(report) {
      while (!hasEnded) {
        try {
          await call("db/activity", { method: "DELETE", headers, quiet: true, keepalive: true });
          return;
        } catch (error) {
          if (!hasEnded && error instanceof ApiError && error.status !== 404) report(error.message);
        }
        await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
      }
    },
  };
}

/** @param {{ error?: string }} answer */
export const isCancelled = ({ error = "" }) =>
  /^(the (statement|query)|not executed: .*) was cancelled/.test(error);

/**
 * Whether a write that has failed in this way may have been applied.
 * @param {Error & { status?: number }} error
 */
export const isUnknown = ({ status = 0, message }) =>
  DOUBT.test(message) || ![200, 400, 401, 403, 413, 429, 503, 507].includes(status);

/**
 * What became of a run that somebody has stopped.
 * @param {{ error?: string }[]} answers
 * @param {number} committed The number of its writes that stay.
 */
export function outcomeOf(answers, committed) {
  if (answers.some(({ error = "" }) => DOUBT.test(error))) return UNKNOWN;
  if (!answers.some(isCancelled))
    return committed > 0
      ? "Too late to stop: it had already been committed."
      : "It ended before it could be stopped, and committed nothing.";
  if (committed === 0) return "Cancelled. Nothing was changed.";
  const writes = committed === 1 ? "write was" : "writes were";
  return `Cancelled, but ${count(committed)} earlier ${writes} already committed.`;
}
