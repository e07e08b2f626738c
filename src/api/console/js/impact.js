// Counts the rows that a write will delete or change, with the actions of foreign keys.

import { query, rowsOf } from "./api.js";
import { describe, foreignKeys } from "./schema.js";
import { tokens } from "./sql.js";
import { name, textOf } from "./values.js";

/**
 * @typedef {object} Target Rows that a statement deletes, or whose `columns` it changes.
 * @property {string} table
 * @property {string} verb DELETE, UPDATE, DROP, ALTER or LOAD.
 * @property {string} [kind] What is dropped.
 * @property {boolean} [isEmptied] A DELETE precedes the DROP, which itself changes no other table.
 * @property {string[]} [columns] In lower case.
 * @property {string} [where] Without it, all rows.
 * @property {boolean} [isEnforced] Whether foreign keys are, if not as the cluster says.
 *
 * @typedef {Target & { effect: number, isCascade?: boolean }} Step
 * @typedef {{ table: string, parent: string, from: string[], to: string[], onDelete: string, onUpdate: string }} Key
 * @typedef {{ parent: number, child: number, key: Key }} Edge
 * @typedef {Step & { rows: number, isExact: boolean }} Count `rows` is NaN if it is unknown.
 */

/** The effects on a row. If it has several, the first counts. */
export const [DELETED, CHANGED, ORPHANED] = [0, 1, 2];
const TIMEOUT = { db_timeout: "10s" };
const lower = (/** @type {string} */ text) => text.toLowerCase();

/**
 * @param {Target[]} targets
 * @param {AbortSignal} [signal]
 */
export async function impactOf(targets, signal) {
  const [[[setting]], objects, keys] = await Promise.all([
    rowsOf("PRAGMA foreign_keys", { signal }),
    rowsOf(`SELECT type, tbl_name, iif(type = 'trigger', sql, '') FROM sqlite_schema`, { signal }),
    foreignKeys(),
  ]);
  /** @type {string[][]} */
  const schema = objects.map((/** @type {string[]} */ row) => row.map(textOf));
  const known = new Map(schema.filter(([, , sql]) => !sql).map(([, text]) => [lower(text), text]));
  const aimed = targets.filter(({ kind = "table" }) => kind === "table");
  const missing = aimed.map(({ table }) => table).filter((table) => !known.has(lower(table)));
  /** @type {Step[]} */
  const steps = aimed.flatMap((target) => {
    const [table, isEnforced] = [
      known.get(lower(target.table)),
      target.isEnforced ?? setting === "1",
    ];
    return table
      ? [{ ...target, table, isEnforced, effect: target.columns ? CHANGED : DELETED }]
      : [];
  });
  const edges = follow(steps, keys);
  const counts = await countRows(steps, edges, { signal, parameters: TIMEOUT });
  const reached = steps.filter((step) => counts.some((count) => isSame(count, step)));
  const triggers = schema.filter(([, table, sql]) =>
    reached.some((step) => lower(step.table) === lower(table) && step.verb === eventOf(sql)),
  );
  return { counts, missing, triggered: [...new Set(triggers.map(([, table]) => table))] };
}

/** @type {(one: Step, other: Step) => boolean} */
const isSame = (one, other) => one.table === other.table && one.effect === other.effect;

/** @param {string} trigger */
function eventOf(trigger) {
  const words = [...tokens(trigger)].map(({ text }) => text.toUpperCase());
  return words.find((word) => ["INSERT", "UPDATE", "DELETE"].includes(word));
}

/**
 * Adds the steps to which foreign keys lead, each only once, and returns how they are connected.
 * @param {Step[]} steps
 * @param {Key[]} keys
 */
function follow(steps, keys) {
  /** @type {Edge[]} */
  const edges = [];
  for (const [parent, { table, verb, columns, effect, isEnforced, isEmptied }] of steps.entries()) {
    if (!isEnforced || effect === ORPHANED || (verb === "DROP" && !isEmptied)) continue;
    for (const key of keys.filter((key) => lower(key.parent) === lower(table))) {
      if (columns && !key.to.some((column) => columns.includes(lower(column)))) continue;
      const action = columns ? key.onUpdate : key.onDelete;
      const isRefused = ["NO ACTION", "RESTRICT"].includes(action);
      const how = isRefused
        ? { verb: "", effect: ORPHANED }
        : action === "CASCADE" && !columns
          ? { verb: "DELETE", effect: DELETED }
          : { verb: "UPDATE", effect: CHANGED, columns: key.from.map(lower) };
      const step = { ...how, table: key.table, isEnforced, isCascade: true };
      const found = steps.findIndex((other) => JSON.stringify(other) === JSON.stringify(step));
      edges.push({ parent, key, child: found < 0 ? steps.push(step) - 1 : found });
    }
  }
  return edges;
}

/**
 * If the cascades cannot be counted, the sizes of their tables are the upper bounds.
 * @param {Step[]} steps
 * @param {Edge[]} edges
 * @param {object} options
 * @returns {Promise<Count[]>}
 */
async function countRows(steps, edges, options) {
  const lines = steps.filter((step, at) => steps.findIndex((other) => isSame(step, other)) === at);
  if (lines.length === 0) return [];
  /** @type {string[][] | null} */
  const exact =
    edges.length === 0
      ? null
      : await closure(steps, edges)
          .then((sql) => rowsOf(sql, options))
          .catch(() => null);
  if (exact) {
    const counts = lines.map((step) => {
      const first = steps.findIndex(({ table }) => table === step.table);
      const row = exact.find(([table, effect]) => +table === first && +effect === step.effect);
      return { ...step, rows: Number(row?.[2] ?? 0), isExact: true };
    });
    return counts.filter(({ rows, isCascade }) => rows > 0 || !isCascade);
  }
  const sizes = lines.map(
    ({ table, where = "" }) => `SELECT count(*) FROM ${name(table)} ${where}`,
  );
  const results = await query(sizes, options);
  return lines.map((step, at) => {
    return { ...step, rows: Number(results[at].values?.[0][0]), isExact: !step.isCascade };
  });
}

/**
 * A query for the number of rows by table and effect. It collects the keys of the rows, so that a
 * row counts once even if cycles or several foreign keys lead to it.
 * @param {Step[]} steps
 * @param {Edge[]} edges
 */
async function closure(steps, edges) {
  const tables = steps.map(({ table }) => table);
  /** @type {Map<string, string[]>} */
  const keys = new Map();
  for (const table of new Set(tables)) keys.set(table, (await describe(table)).key);
  const keyOf = (/** @type {number} */ at) => keys.get(tables[at]) ?? [];
  const width = Math.max(...tables.map((_, at) => keyOf(at).length));
  const slots = Array.from({ length: width }, (_, slot) => slot);
  /** @type {(at: number, alias: string) => string[]} The key of a row, padded to the longest one. */
  const keyAs = (at, alias) =>
    slots.map(
      (slot) => `${keyOf(at)[slot] ? `${alias}.${keyOf(at)[slot]}` : 0} AS ${alias}${slot}`,
    );
  const labels = (/** @type {number} */ at) => [at, tables.indexOf(tables[at]), steps[at].effect];
  const starts = steps.flatMap(({ table, where = "", isCascade }, at) =>
    isCascade
      ? []
      : [`SELECT ${labels(at)}, ${keyAs(at, "c")} FROM main.${name(table)} c ${where}`],
  );
  // For whole tables, all pairs of parent and child are found at once, so the child needs no index.
  const how = steps.some(({ where }) => where) ? "NOT MATERIALIZED" : "MATERIALIZED";
  const pairs = edges.map(({ parent, child, key }, at) => {
    const on = key.to.map((column, at) => `p.${name(column)} = c.${name(key.from[at])}`);
    return `pairs${at} AS ${how} (SELECT ${keyAs(parent, "p")}, ${keyAs(child, "c")}
      FROM main.${name(tables[parent])} p JOIN main.${name(key.table)} c ON ${on.join(" AND ")})`;
  });
  const isParent = slots.map((slot) => `p${slot} = +k${slot}`).join(" AND ");
  const cascades = edges.map(
    ({ parent, child }, at) => `SELECT ${labels(child)}, ${slots.map((slot) => `c${slot}`)}
      FROM hit CROSS JOIN pairs${at} WHERE step = ${parent} AND ${isParent}`,
  );
  const key = slots.map((slot) => `k${slot}`);
  return `WITH RECURSIVE ${pairs}, hit(step, t, effect, ${key}) AS (${[...starts, ...cascades].join(" UNION ")})
    SELECT t, e, count(*) FROM (SELECT t, min(effect) e FROM hit GROUP BY t, ${key}) GROUP BY t, e`;
}
