// Sends a run that writes, and reads from the node's answer what became of each statement.

import { ApiError } from "./api.js";
import { isRead, verbOf } from "./sql.js";
import { textOf } from "./values.js";
import { newKey, writeSql } from "./write.js";

export const [STORED, UNDONE, SKIPPED] = ["stored", "rolled back", "not run"];
const UNTOLD = "may have been rolled back: only a user with the permission execute is told";

/**
 * @typedef {object} Answer
 * @property {string} [error]
 * @property {string[]} [columns]
 * @property {string[][]} [values]
 * @property {string} [fate] A statement that has run and changes nothing has none.
 *
 * @typedef {Answer[] & { index?: string }} Answers
 * @typedef {{ sql: string, isOwn?: boolean, mark?: string }} Step
 */

/**
 * The node answers for a statement before a ROLLBACK has undone it. So a temporary view is made
 * wherever a ROLLBACK may begin or end, and the run finally asks which of them are left.
 * @param {string[]} statements
 * @returns {Step[]}
 */
function marked(statements) {
  const verbs = statements.map(verbOf);
  if (!verbs.includes("ROLLBACK")) return statements.map((sql) => ({ sql }));
  const steps = statements.flatMap((sql, at) => {
    // A mark before all else would keep `PRAGMA foreign_keys` from taking effect.
    if (at === 0 || !/^(BEGIN|SAVEPOINT|ROLLBACK)$/.test(verbs[at])) return [{ sql }];
    const mark = `console_mark_${at}`;
    return [{ sql: `CREATE TEMP VIEW ${mark} AS SELECT 1`, isOwn: true, mark }, { sql }];
  });
  return [...steps, { sql: "SELECT name FROM sqlite_temp_schema", isOwn: true }];
}

/**
 * The node gives no `values` for a write, unless it has RETURNING.
 * @param {string} sql
 * @param {Answer} answer
 */
const hasWritten = (sql, { columns, values }) => (columns ? !isRead(sql) : !values);

/**
 * @param {Step[]} steps
 * @param {Answer[]} answers Those of a transaction end at its first error.
 * @param {boolean} isTransaction
 * @returns {Answer[]}
 */
function withFates(steps, answers, isTransaction) {
  const failed = isTransaction ? answers.find((answer) => answer.error) : undefined;
  const left = steps.at(-1)?.isOwn ? answers.at(-1)?.values?.map(([name]) => textOf(name)) : [];
  const lastRollback = steps.findLastIndex(({ sql }) => verbOf(sql) === "ROLLBACK");
  const fateOf = (/** @type {number} */ at) => {
    if (failed) return UNDONE;
    if (at > lastRollback) return STORED;
    const mark = steps.find((step, later) => later > at && step.mark)?.mark;
    return !mark ? UNTOLD : left?.includes(mark) ? STORED : UNDONE;
  };
  return steps.flatMap(({ sql, isOwn }, at) => {
    const answer = answers[at];
    if (isOwn) return [];
    if (!answer) return [{ fate: SKIPPED }];
    if (answer.error) return [answer];
    const isWrite = hasWritten(sql, answer);
    return [{ ...answer, fate: isWrite || (failed && !isRead(sql)) ? fateOf(at) : undefined }];
  });
}

/**
 * Runs statements, all or none. Returns one answer for each, and the log `index` if one is stored.
 * @param {string[]} statements
 * @param {(sql: string) => string | { json: string }} bind
 * @param {{ key: Record<string, string>, until: AbortSignal, parameters: object }} options
 * @returns {Promise<Answers>}
 */
export async function runWrites(statements, bind, options) {
  // VACUUM cannot run in a transaction, and needs none if nothing else writes.
  const isTransaction = !statements.every((sql) => /^(VACUUM|SELECT)$/.test(verbOf(sql)));
  const parameters = { ...options.parameters, ...(isTransaction && { transaction: "" }) };
  /** @type {(steps: Step[]) => Promise<Answers>} */
  const send = (steps) =>
    writeSql(
      "request",
      steps.map(({ sql }) => bind(sql)),
      { ...options, parameters },
    );
  let steps = marked(statements);
  let answers = await send(steps);
  const own = answers.find(({ error }, at) => error && steps[at].isOwn)?.error;
  if (own && !own.startsWith("permission denied")) throw new ApiError(own, 200);
  if (own) {
    // A role allows no temporary view. The refusal has rolled everything back.
    Object.assign(options.key, newKey());
    steps = statements.map((sql) => ({ sql }));
    answers = await send(steps);
  }
  const all = withFates(steps, answers, isTransaction);
  return Object.assign(all, { index: all.some(mayBeStored) ? answers.index : undefined });
}

/** @param {Answer} answer */
export const mayBeStored = ({ fate }) => fate === STORED || fate === UNTOLD;
