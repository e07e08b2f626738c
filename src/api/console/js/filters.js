// Turns a filter into SQL. Its value is read by what the column holds, or refused.

import { rowsOf } from "./api.js";
import { REFERS, referringCondition } from "./links.js";
import {
  dateOf,
  isDateType,
  isUntyped,
  NotUnderstood,
  natureOf,
  numberOf,
  ODD_DATE,
  ODD_NUMBER,
  understand,
} from "./typed.js";
import { isLiteral, kindOf, name, quote, textOf } from "./values.js";

/** @typedef {import("./seen.js").Table} Table */

const SAMPLE_ROWS = 100;
/** @type {Record<string, string>} */
const OPERATORS = { "=": "=", "≠": "IS NOT", "<": "<", "≤": "<=", ">": ">", "≥": ">=", is: "IS" };
export const COMPARISONS = ["contains", ...Object.keys(OPERATORS), "is NULL", "is not NULL"];
/** What `contains` can find in such values. */
const FRAGMENTS = { number: /^-?\d*\.?\d*$/, date: /^[\d: TZ+-]*$/, time: /^[\d:]*$/ };
/** Further amounts and dates that do not sort as texts: `5%`, `2024-2-1`, `5 Jan 2024`, `Jan 5, 2024`. */
const UNSORTED =
  /^-?[\d.]+ ?%$|^\d{4}([-/.])(\d\1\d|\d\d\1\d\b)|^(\d\d?[ -]\p{L}{3,9}|\p{L}{3,9} \d\d?,)[ -]\d{4}\b/u;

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
  const start = `iif(octet_length(${it}) > 100, iif(typeof(${it}) = 'blob', X'', '…'), ${it})`;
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
  if (sample.some(isBlob)) {
    const found = blobCondition(column, comparison, text, sample);
    if (found) return found;
  }
  const dashed = sample.map((one) => one.replace(/^('\d{4})\/(\d\d)\/(?=\d\d)/, "$1-$2-"));
  const isSlashed = comparison !== "contains" && dashed.some((one, at) => one !== sample[at]);
  const nature = natureOf(column.type, isSlashed ? dashed : sample);
  const own = name(column.name);
  const it = isSlashed && nature === "date" ? `replace(${own}, '/', '-')` : own;
  const operator = OPERATORS[comparison];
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
  // A minute or a second stands for all of its moments, too.
  const seconds = value.includes(".") ? ":%f" : /^[^:]*:\d\d:/.test(value) ? ":%S" : "";
  const cut = (/** @type {string} */ moment) => `strftime('%F %R${seconds}', ${moment})`;
  return `${cut(stored)} ${operator} ${cut(quote(value))}`;
}

const isBlob = (/** @type {string} */ literal) => kindOf(literal) === "blob";

/** A BLOB is typed as it is shown. Empty if the text can only mean another value. @type {typeof typedCondition} */
function blobCondition(column, comparison, text, sample) {
  const [it, others] = [name(column.name), sample.filter((one) => !isBlob(one))];
  const hex = /^(?:x')?([\da-f]+)'?$/i.exec(text.trim())?.[1].toUpperCase();
  if (!hex || (hex.length % 2 && comparison !== "contains")) {
    if (others.length > 0) return "";
    throw new Error(`${column.name}: a BLOB is written as pairs of hexadecimal digits.`);
  }
  const own =
    comparison === "contains" ? `instr(hex(${it}), '${hex}')` : `${it} ${OPERATORS[comparison]} X'${hex}'`;
  if (others.length === 0) return own;
  return `iif(typeof(${it}) = 'blob', ${own}, ${looseCondition(column, comparison, text, others)})`;
}

/** For a column of texts. @type {typeof typedCondition} */
function looseCondition(column, comparison, text, sample) {
  const [it, operator] = [name(column.name), OPERATORS[comparison]];
  if (isOrder(comparison) && isDateType(column.type))
    throw new Error(`${column.name} has no order, because its dates are not like 2024-01-31.`);
  if (isOrder(comparison)) {
    const texts = sample.map((one) => textOf(one).trim());
    const isOdd = (/** @type {string} */ one) =>
      [ODD_DATE, ODD_NUMBER, UNSORTED].some((form) => form.test(one));
    const isFigure = numberOf(text) || dateOf(text) || isOdd(text.trim());
    // Who types a figure means the figures of the column, however few they are.
    const least = isFigure ? 0 : texts.length / 2;
    const odd = texts.filter(isOdd);
    if (odd.length > least)
      throw new Error(`${column.name} has no order, because ${odd[0]} is not like 1234.5 or 2024-01-31.`);
    // As a text, 99 would be greater than 100. Only a number is equal to its cast.
    const cast = `CAST(${it} AS NUMERIC)`;
    if (texts.filter(numberOf).length > least)
      return `${cast} ${operator} ${understand(column, "number", text)} AND ${cast} = ${it}`;
  }
  const number = isUntyped(column.type) && comparison !== "contains" && numberOf(text);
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
