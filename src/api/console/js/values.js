// Values of the database. The server sends them as SQL literals (`exact` in the query string):
// `1`, `1.0`, `'it''s'`, `X'00FF'`, and null. So nothing is rounded or guessed, and a value can be
// put into a statement by `sqlOf`. Text that is not UTF-8 is `CAST(X'E9' AS TEXT)`, and is shown so.

import { KEYWORDS } from "./sql.js";

/** "null", "text", "blob", "integer" or "real". */
export function kindOf(literal) {
  if (literal === null) return "null";
  if (literal[0] === "'" || isInvalidText(literal)) return "text";
  if (literal[0] === "X") return "blob";
  return /^-?\d+$/.test(literal) ? "integer" : "real";
}

/** Whether the value is a text that is not UTF-8. */
export function isInvalidText(literal) {
  return literal?.[0] === "C";
}

/** The value without quotes. A BLOB is in hexadecimal digits, and NULL is the empty text. */
export function textOf(literal) {
  if (literal === null) return "";
  if (literal[0] === "'") return literal.slice(1, -1).replaceAll("''", "'");
  if (literal[0] === "X") return literal.slice(2, -1);
  return literal;
}

/** A text as an SQL literal. */
export function quote(text) {
  if (!text.includes("\0")) return `'${text.replaceAll("'", "''")}'`;
  // A NUL would end the statement.
  const hex = Array.from(new TextEncoder().encode(text), (it) => it.toString(16).padStart(2, "0"));
  return `CAST(X'${hex.join("")}' AS TEXT)`;
}

/** A value of the server as a part of a statement. */
export const sqlOf = (literal) => (literal?.includes("\0") ? quote(textOf(literal)) : literal);

/** The name of a table or column as SQL, in quotation marks if it needs them. */
export function name(text) {
  if (/^[a-z_][a-z0-9_]*$/i.test(text) && !KEYWORDS.has(text.toUpperCase())) return text;
  return `"${text.replaceAll('"', '""')}"`;
}

/** Whether a text is a literal of these kinds, and nothing more. */
export function isLiteral(text) {
  return /^(-?\d+(\.\d+)?(e[+-]?\d+)?|x'([\da-f]{2})*'|cast\(x'([\da-f]{2})*' as text\)|'([^']|'')*')$/i.test(
    text,
  );
}

/**
 * Writes numbers as `Intl.NumberFormat` does. The first one of a page costs tens of milliseconds,
 * so it is made when it is needed.
 */
export function numberFormat(options) {
  let format = null;
  return (value) => (format ??= new Intl.NumberFormat("en", options)).format(value);
}

/** 1234567 as `1,234,567`. */
export function count(value) {
  return String(value).replace(/\B(?=(\d{3})+$)/g, ",");
}

/** `1 table` or `5 tables`. */
export function counted(value, one, many = `${one}s`) {
  return `${count(value)} ${value === 1 ? one : many}`;
}

/** `1 row` or `5 rows`. */
export function rows(value) {
  return counted(value, "row");
}

/** Bytes as `1.2 MB`. */
export function bytes(value) {
  const units = ["B", "kB", "MB", "GB", "TB"];
  let at = 0;
  while (value >= 1000 && at < units.length - 1) {
    value /= 1000;
    at += 1;
  }
  return `${at === 0 || value >= 100 ? Math.round(value) : value.toFixed(1)} ${units[at]}`;
}

/** Seconds as `12 ms` or `3.4 s`. */
export function duration(seconds) {
  if (seconds < 0.001) return `${(seconds * 1e6).toFixed(0)} µs`;
  if (seconds < 1) return `${(seconds * 1000).toFixed(seconds < 0.01 ? 1 : 0)} ms`;
  return `${seconds.toFixed(1)} s`;
}

/** A moment as `5 minutes ago`. */
export function ago(moment) {
  return secondsAgo((Date.now() - new Date(moment).getTime()) / 1000);
}

/** The same for the seconds since that moment. */
export function secondsAgo(seconds) {
  if (seconds < 60) return "just now";
  const [size, unit] =
    seconds < 3600 ? [60, "minute"] : seconds < 86400 ? [3600, "hour"] : [86400, "day"];
  const many = Math.floor(seconds / size);
  return `${many} ${unit}${many === 1 ? "" : "s"} ago`;
}
