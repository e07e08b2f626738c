// Makes an error between BEGIN and COMMIT keep nothing, although a request goes on after errors.
//
// A string of several statements does end at its first error. So each statement of a transaction
// first releases a savepoint, which the one before has set only if it has succeeded. The run stays
// one request, with its PRAGMAs, temporary tables and log index.

import { verbOf } from "./sql.js";
import { countsRows, isChange, wordsOf } from "./statements.js";

/** @typedef {{ error?: string, values?: unknown[][], time?: number, rows_affected?: number, isUndone?: boolean }} Answer */

const MARK = "console_no_error";
const SKIPPED = "not run: an earlier statement of its transaction has failed";

const mayWrite = (/** @type {string} */ one) => isChange(one) || verbOf(one) === "PRAGMA";

/**
 * The first and last positions of the transactions that would commit a change.
 * @param {string[]} statements
 */
function blocksOf(statements) {
  /** @type {(string | undefined)[]} */
  const open = [];
  let first = 0;
  return statements.flatMap((statement, at) => {
    const [verb, wasOpen] = [verbOf(statement), open.length > 0];
    const words = /^(SAVEPOINT|RELEASE|ROLLBACK)$/.test(verb) ? wordsOf(statement) : [];
    const name = words.findLast(({ word }) => word !== ";")?.name.toLowerCase();
    const keeps = words.some(({ word }) => word === "TO");
    if (!wasOpen) first = at;
    if (verb === "BEGIN" || verb === "SAVEPOINT") open.push(name);
    else if (verb === "RELEASE" || keeps) {
      if (open.includes(name)) open.length = open.lastIndexOf(name) + Number(keeps);
    } else if (/^(COMMIT|END|ROLLBACK)$/.test(verb)) open.length = 0;
    const commits = wasOpen && open.length === 0 && verb !== "ROLLBACK";
    return commits && statements.slice(first, at).some(mayWrite) ? [[first, at]] : [];
  });
}

/**
 * The `texts` to send, and a function that turns their answers into those of the statements.
 * @param {string[]} statements
 * @param {boolean} isTransaction The whole run is one, and ends at an error anyway.
 */
export function guarded(statements, isTransaction) {
  const blocks = isTransaction ? [] : blocksOf(statements);
  const texts = [...statements];
  for (const [first, last] of blocks.toReversed()) {
    for (let at = first; at < last; at += 1) {
      texts[at] += `\n;${countsRows(statements[at]) ? "SELECT changes();" : ""}SAVEPOINT ${MARK}`;
      texts[at + 1] = `RELEASE ${MARK};${texts[at + 1]}`;
    }
    // The end of the request rolls back by itself.
    if (last + 1 < texts.length) texts.splice(last + 1, 0, "ROLLBACK");
  }
  const restore = (/** @type {Answer[]} */ answers) => {
    for (const [first, last] of blocks.filter(([, end]) => end < answers.length)) {
      answers.splice(last + 1, 1);
      const isUndone = Boolean(answers[last]?.error);
      for (let at = first; at <= last; at += 1) {
        const { error, values, time } = answers[at] ?? {};
        if (error?.endsWith(MARK)) answers[at] = { error: SKIPPED };
        else if (error && !error.includes("COMMIT is missing")) continue;
        else if (isUndone) answers[at] = { isUndone };
        else if (countsRows(statements[at]))
          answers[at] = { rows_affected: Number(values?.[0][0]), time };
      }
    }
    return answers;
  };
  return { texts, restore };
}
