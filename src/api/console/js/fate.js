// Sends a run that writes. The node says what became of each statement.

import { verbOf } from "./sql.js";
import { isEarly, writeSql } from "./write.js";

export const [STORED, UNDONE, SKIPPED] = ["stored", "rolled back", "not run"];

/**
 * @typedef {object} Answer
 * @property {string} [error]
 * @property {string} [fate] A statement that has failed, or has only read, has none.
 *
 * @typedef {Answer[] & { index?: string, error?: string }} Answers `error` is of the whole run.
 */

/**
 * The fate of all statements after an error of the whole request. `null` if it is not known.
 * @param {Error & { status?: number }} error
 * @param {boolean} isTransaction
 */
function fateAfter(error, isTransaction) {
  if (!error.status) return null;
  // If a part had been stored, the status would be 200.
  if (error.status === 507) return UNDONE;
  const hasWaited = isEarly(error) || error.message.endsWith("cancelled while it waited");
  if (error.status !== 200 || hasWaited) return SKIPPED;
  // The commit has failed, as for a deferred foreign key.
  return isTransaction ? UNDONE : null;
}

/**
 * Returns one answer for each statement, and the log `index` if one is stored.
 * @param {string[]} statements
 * @param {(sql: string) => string | { json: string }} bind
 * @param {boolean} isWhole All or nothing. Otherwise the run stops at its first error.
 * @param {{ key: Record<string, string>, until: AbortSignal, parameters: object }} options
 * @returns {Promise<Answers>}
 */
export async function runWrites(statements, bind, isWhole, options) {
  // VACUUM cannot run in a transaction, and needs none if nothing else writes.
  const isTransaction = isWhole && !statements.every((sql) => /^(VACUUM|SELECT)$/.test(verbOf(sql)));
  const mode = isTransaction ? "transaction" : isWhole ? "atomic" : "stop_at_error";
  const parameters = { ...options.parameters, fates: "", [mode]: "" };
  try {
    const results = await writeSql("request", statements.map(bind), { ...options, parameters });
    const isUndone = isTransaction && results.fates?.includes("failed");
    const answers = statements.map((sql, at) => {
      // A request that has only read has no fates.
      const fate = results.fates?.[at] ?? (results[at] ? "done" : SKIPPED);
      if (isUndone && fate === "done" && /^(COMMIT|END|RELEASE)$/.test(verbOf(sql)))
        return { fate: UNDONE };
      if (![STORED, UNDONE, SKIPPED].includes(fate)) return results[at];
      // Such an error only repeats that of the statement that has failed.
      return fate !== STORED && results[at]?.error ? { fate } : { ...results[at], fate };
    });
    return Object.assign(answers, { index: answers.some(isStored) ? results.index : undefined });
  } catch (caught) {
    const error = /** @type {Error} */ (caught);
    const fate = fateAfter(error, isTransaction);
    if (!fate) throw error;
    const answers = statements.map(() => ({ fate }));
    return Object.assign(answers, { error: error.message });
  }
}

/**
 * The node answers reads after an error too, but a run ends there.
 * @param {Answer[]} answers
 */
export function untilError(answers) {
  const failed = answers.findIndex(({ error }) => error);
  return answers.map((answer, at) => (failed >= 0 && at > failed ? { fate: SKIPPED } : answer));
}

/** @param {Answer} answer */
export const isStored = ({ fate }) => fate === STORED;
