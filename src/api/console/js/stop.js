// Cancels a request on the server. Closing its connection would not: a write would still commit.

import { ApiError, call } from "./api.js";
import { newKey } from "./write.js";

const RETRY_MS = 100;

/** The random `key` names the request, so that its sender needs no permission to cancel it. */
export function cancellable() {
  const key = newKey();
  let hasEnded = false;
  return {
    key,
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
          await call("db/activity", { method: "DELETE", headers: key, quiet: true, keepalive: true });
          return;
        } catch (error) {
          if (!hasEnded && error instanceof ApiError && error.status !== 404) report(error.message);
        }
        await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
      }
    },
  };
}

/** @param {string} error */
export const isCancelled = (error = "") =>
  /^(the (statement|query)|not executed: .*) was cancelled/.test(error);

/**
 * What became of a run that somebody has stopped.
 * @param {string | undefined} error The one that has ended it.
 * @param {boolean} hasStored
 */
export function outcomeOf(error, hasStored) {
  if (isCancelled(error))
    return `Cancelled. ${hasStored ? "What was stored before stays." : "Nothing was changed."}`;
  return hasStored
    ? "Too late to stop: it had already been committed."
    : "It ended before it could be stopped, and committed nothing.";
}
