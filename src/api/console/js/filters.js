// Turns a filter into SQL. Its value is read by what the column holds, or refused.

import { rowsOf } from "./api.js";
import { REFERS, referringCondition } from "./links.js";
import { isDateType, NotUnderstood, natureOf, numberOf, understand } from "./typed.js";
import { isLiteral, name, quote, textOf } from "./values.js";

/** @typedef {import("./seen.js").Table} Table */

const SAMPLE_ROWS = 100;
/** @type {Record<string, string>} */
const OPERATORS = { "=": "=", "≠": "IS NOT", "<": "<", "≤": "<=", ">": ">", "≥": ">=", is: "IS" };
export const COMPARISONS = ["contains", ...Object.keys(OPERATORS), "is NULL", "is not NULL"];
/** What `contains` can find in such values. */
const FRAGMENTS = { number: /^-?\d*\.?\d*$/, date: /^[\d: TZ+-]*$/, time: /^[\d:]*$/ };

export const needsValue = (/** @type {string} */ comparison) => !comparison.endsWith("NULL");
const isOrder = (/** @type {string} */ comparison) => "<≤>≥".includes(comparison);

/**
 * The filter as a condition. Throws if it is not understood.
 * @param {Table} table
 * @param {string[]} filter
 * @returns {Promise<string>}
 */
export async function conditionOf(table, [label, comparison, value]) {
  const column = table.columns.find((known) => known.name.toLowerCase() === label.toLowerCase());
  if (!column) throw new Error(`${table.name} has no column ${label}.`);
  if (comparison === REFERS) return referringCondition(table, column.name, value);
  if (!COMPARISONS.includes(comparison)) throw new Error(`There is no comparison ${comparison}.`);
  const [it, from] = [name(column.name), `FROM ${name(table.name)}`];
  if (!needsValue(comparison)) return `${it} ${comparison.toUpperCase()}`;
  // A literal tells `5` from `'5'`.
  if (comparison === "is" && isLiteral(value)) return `${it} IS ${value}`;
  const start = `iif(octet_length(${it}) > 100, '…', ${it})`;
  const found = await rowsOf(`SELECT ${start} ${from} WHERE ${it} <> '' LIMIT ${SAMPLE_ROWS}`, {});
  try {
    return typedCondition(column, comparison, value, found.flat());
  } catch (error) {
    if (isOrder(comparison)) throw error;
    // A column of numbers may hold a text such as "n/a" as well.
    const same = textCondition(it, comparison === "≠" ? "=" : comparison, value);
    if ((await rowsOf(`SELECT 1 ${from} WHERE ${same} LIMIT 1`, {})).length === 0) throw error;
    return textCondition(it, comparison, value);
  }
}

/** @type {(it: string, comparison: string, text: string) => string} */
function textCondition(it, comparison, text) {
  if (comparison !== "contains") return `${it} ${OPERATORS[comparison]} ${quote(text)}`;
  return `${it} LIKE ${quote(`%${text.replace(/[\\%_]/g, "\\$&")}%`)} ESCAPE '\\'`;
}

/** @type {(column: Table["columns"][0], comparison: string, text: string, sample: string[]) => string} */
function typedCondition(column, comparison, text, sample) {
  const [it, operator] = [name(column.name), OPERATORS[comparison]];
  const nature = natureOf(column.type, sample);
  if (nature === "text") return looseCondition(column, comparison, text, sample);
  if (comparison === "contains") {
    if (!FRAGMENTS[nature].test(text.trim())) throw new NotUnderstood(column.name, text, nature);
    return textCondition(it, comparison, text.trim());
  }
  const isCounted = nature === "number" && isDateType(column.type) && Number(sample[0]) > 9999;
  if (isCounted && /^\s*\d{4}(\s*$|[-/])/.test(text))
    throw new Error(`${column.name} holds its dates as numbers. Write one like ${sample[0]}.`);
  const value = understand(column, nature, text);
  if (nature === "number") {
    // For SQLite, every text is greater than every number.
    const only = operator[0] === ">" ? ` AND typeof(${it}) IN ('integer', 'real')` : "";
    return `${it} ${operator} ${value}${only}`;
  }
  if (!value.includes(":")) return periodCondition(it, comparison, value);
  // A time without a zone means the time as it is shown.
  const hasOffset = (/** @type {string} */ moment) => /:.*[+-]\d\d:\d\d'?$/.test(moment);
  const isLocal = sample.some(hasOffset) && !hasOffset(value) && !value.endsWith("Z");
  const stored = isLocal ? `substr(${it}, 1, 19)` : it;
  return `julianday(${stored}) ${operator} julianday(${quote(value)})`;
}

/** For a column of texts. @type {typeof typedCondition} */
function looseCondition(column, comparison, text, sample) {
  const [it, operator] = [name(column.name), OPERATORS[comparison]];
  if (isOrder(comparison) && isDateType(column.type))
    throw new Error(`${column.name} has no order, because its dates are not like 2024-01-31.`);
  // As a text, 99 would be greater than 100.
  if (isOrder(comparison) && sample.length > 0 && sample.every((one) => numberOf(textOf(one))))
    return `CAST(${it} AS NUMERIC) ${operator} ${understand(column, "number", text)} AND ${it} GLOB '*[0-9]*'`;
  // A column without a type converts nothing, so it may hold both `5` and `'5'`.
  const number = /^$|^ANY$|BLOB/i.test(column.type) && comparison !== "contains" && numberOf(text);
  if (!number) return textCondition(it, comparison, text);
  if (isOrder(comparison)) return `${it} ${operator} ${number} AND ${it} < ''`;
  return `(${it} IN (${number}, ${quote(text)}))${comparison === "≠" ? " IS NOT 1" : ""}`;
}

/**
 * A year, a month or a day stands for all of its moments.
 * @type {(it: string, comparison: string, date: string) => string}
 */
function periodCondition(it, comparison, date) {
  // Without its dash, a column of the type DATE would take a year for a number.
  const prefix = date.length === 4 ? `${date}-` : date;
  // The tilde sorts behind all that can follow in a date.
  const [first, last] = [quote(prefix), quote(`${prefix}~`)];
  const within = `${it} BETWEEN ${first} AND ${last}`;
  if (!isOrder(comparison)) return comparison === "≠" ? `(${within}) IS NOT 1` : within;
  const bound = "<≥".includes(comparison) ? first : last;
  return `${it} ${OPERATORS[comparison]} ${bound} AND ${it} GLOB '????-??*'`;
}
