// A row is the row that the user saw. A key alone does not say that: SQLite gives a rowid away
// again, and others change values. So each row is read with a stamp, which a write compares.

import { rowsOf } from "./api.js";
import { name, rows as rowsText } from "./values.js";
import { confirmLoss, sayWritten } from "./warning.js";
import { transaction } from "./write.js";

/**
 * @typedef {object} Table What `describe` gives.
 * @property {string} name
 * @property {string[]} key
 * @property {import("./field.js").Column[]} columns
 * @property {object[]} triggers
 * @property {boolean} [isReadOnly] The user may not write.
 * @property {{ id: number, table: string, from: string, to: string }[]} references
 *
 * @typedef {object} Row All of it is literals.
 * @property {string[]} key
 * @property {string} stamp
 * @property {(string | null)[]} values
 * @property {(string | null)[]} [sizes] The bytes of the values, if long ones are cut.
 *
 * @typedef {{ column: { name: string }, literal: () => string }} Edit
 */

/** Longer values are cut in the list, and read in full when the row is opened. */
export const VALUE_BYTES_MAX = 2000;
/** SQLite limits the arguments of a function. */
const ARGUMENTS_MAX = 100;
const TAKEN_OVER = "Written, but a trigger of the table has decided what is stored.";
const GONE = 'A second reading does not give this row again. Use "Edit as SQL" to see whole values.';

/** A write has changed nothing, because a row is no longer the one that was shown. */
export class Conflict extends Error {
  constructor(what = "this row") {
    super(`Someone else has changed ${what} meanwhile, or deleted it. Nothing was written.`);
  }
}

/** A view may differ at each reading, without any writer. @param {Table} table */
const lossOf = (table) => (table.key.length > 0 ? new Conflict() : new Error(GONE));

/** @type {(row: Row, at: number) => boolean} */
export const isCut = (row, at) => Number(row.sizes?.[at]) > VALUE_BYTES_MAX;

/**
 * SQL for a hash of the key and all values. Unlike `=`, it tells `a` from `A` under any collation
 * and `1` from `1.0`, and it needs no long value in the browser.
 * @param {Table} table
 */
export function stampOf(table) {
  const stored = table.columns.filter((column) => !column.isGenerated);
  const parts = [...table.key, ...stored.map((column) => name(column.name))].map(
    // `quote` ends a text at a NUL.
    (it) =>
      `iif(typeof(${it}) IN ('text', 'blob'), typeof(${it}) || hex(iif(octet_length(${it}) > 99, sha256(${it}), ${it})), quote(${it}))`,
  );
  const groups = [];
  while (parts.length > 0) groups.push(`concat_ws(',', ${parts.splice(0, ARGUMENTS_MAX)})`);
  return `sha256(concat_ws(',', ${groups}))`;
}

/** @type {(table: Table, row: Row) => string} */
const hasKey = (table, row) =>
  table.key.map((column, at) => `${column} IS ${row.key[at]}`).join(" AND ") || "1";

/** @type {(table: Table, rows: Row[]) => string} */
const whereSeen = (table, rows) =>
  `WHERE (${rows.map((row) => hasKey(table, row)).join(" OR ")})
  AND ${stampOf(table)} IN (${rows.map((row) => row.stamp)})`;

/** @type {(table: Table, row: Row, where: string) => Promise<Row | null>} */
async function read(table, { key }, where) {
  const columns = table.columns.map((column) => name(column.name));
  // A table may have as many columns as a result, so the stamp cannot simply be one more.
  const [[stamp] = []] = await rowsOf(
    `SELECT ${stampOf(table)} FROM ${name(table.name)} ${where} LIMIT 1`,
    {},
  );
  if (!stamp) return null;
  const seen = whereSeen(table, [{ key, stamp, values: [] }]);
  const [values] = await rowsOf(`SELECT ${columns} FROM ${name(table.name)} ${seen} LIMIT 1`, {});
  if (!values) throw lossOf(table);
  return { key, stamp, values };
}

/**
 * The row that has this key now, if there is one.
 * @type {(table: Table, row: Row) => Promise<Row | null>}
 */
export const present = (table, row) => read(table, row, `WHERE ${hasKey(table, row)}`);

/**
 * The same row with all that the list has left out.
 * @type {(table: Table, row: Row) => Promise<Row>}
 */
export async function whole(table, row) {
  if (table.columns.every((_, at) => at < row.values.length && !isCut(row, at))) return row;
  const found = await read(table, row, whereSeen(table, [row]));
  if (!found) throw lossOf(table);
  return found;
}

/** @type {(table: Table, rows: Row[]) => string} */
const countSeen = (table, rows) =>
  `SELECT count(*) FROM ${name(table.name)} ${whereSeen(table, rows)}`;

/** @type {(table: Table, rows: Row[], sql: string, done: string) => Promise<void>} */
async function change(table, rows, sql, done) {
  // Only the second count includes what triggers write.
  const results = await transaction([sql, "SELECT total_changes()"], "request");
  const [{ rows_affected: own = 0 }, { values }] = results;
  const isTakenOver = own < (rows.length || 1) && table.triggers.length > 0;
  if (own || Number(values)) return sayWritten(isTakenOver ? TAKEN_OVER : done, results);
  if (rows.length > 0 && Number(await rowsOf(countSeen(table, rows), {})) !== rows.length)
    throw new Conflict(rows.length > 1 ? "one of these rows" : undefined);
  throw new Error("No row was changed: a trigger or a constraint of the table ignores this write.");
}

/** @type {(table: Table, edits: Edit[]) => Promise<void>} */
export function insert(table, edits) {
  const columns = edits.map((edit) => name(edit.column.name)).join(", ");
  const values = edits.map((edit) => edit.literal()).join(", ");
  const what = edits.length > 0 ? `(${columns}) VALUES (${values})` : "DEFAULT VALUES";
  return change(table, [], `INSERT INTO ${name(table.name)} ${what}`, "Row added.");
}

/** @type {(table: Table, row: Row, edits: Edit[]) => Promise<void>} */
export function update(table, row, edits) {
  const set = edits.map((edit) => `${name(edit.column.name)} = ${edit.literal()}`).join(", ");
  const sql = `UPDATE ${name(table.name)} SET ${set} ${whereSeen(table, [row])}`;
  return change(table, [row], sql, "Row saved.");
}

/**
 * Asks, and deletes all of these rows or none. Returns whether the answer was yes.
 * @type {(table: Table, rows: Row[]) => Promise<boolean>}
 */
export async function deleteRows(table, rows) {
  const [where, many] = [whereSeen(table, rows), rowsText(rows.length)];
  const isOne = rows.length === 1;
  const question = isOne ? "Delete this row?" : `Delete these ${many}?`;
  if (!(await confirmLoss(question, "Delete", [{ table: table.name, verb: "DELETE", where }])))
    return false;
  const sql = `DELETE FROM ${name(table.name)} ${where} AND (${countSeen(table, rows)}) = ${rows.length}`;
  await change(table, rows, sql, isOne ? "Row deleted." : `${many} deleted.`);
  return true;
}
