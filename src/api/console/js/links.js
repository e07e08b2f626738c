// Follows foreign keys in both directions. As in SQLite, the parent's column decides what is equal.

import { tableAddress } from "./address.js";
import { h } from "./dom.js";
import { countExactly, describe, referencesTo } from "./schema.js";
import { isCut } from "./seen.js";
import { isLiteral, name, rows as rowsText, sqlOf } from "./values.js";

/** @typedef {import("./seen.js").Table} Table @typedef {import("./seen.js").Row} Row */

/** The comparison of a filter whose value is `parent.column = literal`. */
export const REFERS = "refers to";

/** @type {(table: Table, column: string) => number} */
const placeOf = (table, column) =>
  table.columns.findIndex((known) => known.name.toLowerCase() === column.toLowerCase());

/**
 * An arrow for each foreign key of which a column is a part.
 * @param {Table} table
 * @param {Row} row
 * @param {number} at
 */
export function parentLinks(table, row, at) {
  const own = table.references.filter(({ from }) => placeOf(table, from) === at);
  return own.flatMap(({ id, table: parent }) => {
    const filters = table.references
      .filter((part) => part.id === id)
      .map(({ from, to }) => {
        const place = placeOf(table, from);
        return [to, "is", isCut(row, place) ? null : sqlOf(row.values[place])];
      });
    if (filters.some(([to, , value]) => !to || !value)) return [];
    const [href, title] = [tableAddress(parent, "", Object({ filters })), `Open in ${parent}`];
    return h("a", { class: "follow", href, "aria-label": title, title }, "→");
  });
}

/**
 * The condition of a filter with `REFERS`.
 * @param {Table} table
 * @param {string} column
 * @param {string} value
 */
export function referringCondition(table, column, value) {
  for (const { table: parent, from, to } of table.references) {
    const start = `${parent}.${to} = `;
    const literal = value.slice(start.length);
    const isNamed = value.slice(0, start.length).toLowerCase() === start.toLowerCase();
    if (from !== column || !isNamed || !isLiteral(literal)) continue;
    if (table.key.length === 0) return `${name(column)} IS ${literal}`;
    const wanted = `SELECT ${name(to)} AS value FROM ${name(parent)} WHERE ${name(to)} IS ${literal} LIMIT 1`;
    const keys = table.key.map((key) => `c.${key}`).join(", ");
    return `(${table.key.join(", ")}) IN (SELECT ${keys} FROM (${wanted}) p JOIN ${name(table.name)} c ON p.value = c.${name(column)})`;
  }
  throw new Error(`${column} has no foreign key to ${value}.`);
}

/**
 * Links to the rows that refer to a row, which has all its values.
 * @param {Table} table
 * @param {Row} row
 * @param {() => void} onclick
 */
export async function childLinks(table, row, onclick) {
  /** @type {import("./impact.js").Key[]} */
  const keys = await referencesTo(table.name);
  const links = keys.map(async (key) => {
    const wanted = key.to.map((column) => sqlOf(row.values[placeOf(table, column)]));
    if (wanted.some((value) => !value)) return null;
    const values = key.to.map((to, at) => `${table.name}.${to} = ${wanted[at]}`);
    const filters = key.from.map((column, at) => [column, REFERS, values[at]]);
    const child = await describe(key.table);
    const conditions = key.from.map((column, at) => referringCondition(child, column, values[at]));
    const rows = await countExactly(key.table, `WHERE ${conditions.join(" AND ")}`);
    return h(
      "a",
      { class: "button", href: tableAddress(key.table, "", Object({ filters })), onclick },
      `${rows === null ? "rows" : rowsText(rows)} in ${key.table} (${key.from.join(", ")})`,
    );
  });
  return (await Promise.all(links)).filter(Boolean);
}
