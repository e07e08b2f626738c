// Finds what the statements of a run destroy.

import { tokens, verbOf } from "./sql.js";

/** @typedef {import("./impact.js").Target} Target */

/**
 * The words of a statement, without comments. Keywords are in upper case, and `name` is unquoted.
 * @param {string} statement
 */
export function wordsOf(statement) {
  let depth = 0;
  return [...tokens(statement)]
    .filter(({ kind, text }) => kind !== "comment" && text.trim() !== "")
    .map(({ kind, text }) => {
      depth += Number(text === "(") - Number(text === ")");
      const isQuoted = kind === "name" || kind === "text";
      const name = isQuoted ? text.slice(1, -1).replaceAll(text[0].repeat(2), text[0]) : text;
      return { word: kind === "keyword" ? text.toUpperCase() : text, name, depth };
    });
}

/**
 * What a DROP, or an UPDATE or DELETE without WHERE, is aimed at. `null` for other statements.
 * @param {string} statement
 * @returns {Target | null}
 */
function targetOf(statement) {
  const verb = verbOf(statement);
  if (!["DELETE", "UPDATE", "DROP", "ALTER"].includes(verb)) return null;
  const all = wordsOf(statement);
  const words = all.slice(all.findIndex(({ word, depth }) => word === verb && depth === 0));
  if (words.some(({ word, depth }) => word === "WHERE" && depth === 0)) return null;
  const word = (/** @type {number} */ at) => words[at]?.word;
  let at = verb !== "UPDATE" ? 2 : word(1) === "OR" ? 3 : 1;
  if (word(at) === "IF" && word(at + 1) === "EXISTS") at += 2;
  if (word(at + 1) === ".") at += 2;
  const table = words[at]?.name;
  if (table === undefined) return null;
  if (verb === "DELETE") return { table, verb };
  if (verb === "DROP") return { table, verb, kind: word(1).toLowerCase() };
  if (verb === "ALTER") return word(at + 1) === "DROP" ? { table, verb, columns: [] } : null;
  // A column is set if it stands between SET or a comma, and the next equals sign.
  let isLeft = false;
  const columns = words.flatMap(({ word, name, depth }) => {
    if (depth === 0 && ["SET", ",", "="].includes(word)) isLeft = word !== "=";
    return isLeft ? [name.toLowerCase()] : [];
  });
  return { table, verb, columns };
}

/**
 * The targets of all statements that need a question.
 * @param {string[]} statements
 * @returns {Target[]}
 */
export function targetsOf(statements) {
  /** @type {boolean | undefined} */
  let isEnforced;
  let isOpen = false;
  return statements.flatMap((statement) => {
    const verb = verbOf(statement);
    // A run may be one transaction, which only PRAGMAs can precede.
    isOpen ||= verb !== "PRAGMA";
    const text = verb === "PRAGMA" ? wordsOf(statement).map(({ name }) => name) : [];
    const value = /\bforeign_keys [=(] (\w+)/i.exec(text.join(" "))?.[1];
    // SQLite ignores this PRAGMA in a transaction. If in doubt, cascades are counted.
    if (value && !/^(0|off|no|false)$/i.test(value)) isEnforced = true;
    else if (value && !isOpen) isEnforced = false;
    const target = targetOf(statement);
    return target ? [{ ...target, isEnforced }] : [];
  });
}

/** Whether its answer is a number of changed rows. */
export const countsRows = (/** @type {string} */ statement) =>
  /^(INSERT|REPLACE|UPDATE|DELETE)$/.test(verbOf(statement)) &&
  !wordsOf(statement).some(({ word }) => word === "RETURNING");
