// Reads what somebody has typed as a number or a date. It is understood in one way, or refused.

import { kindOf, textOf } from "./values.js";

const NUMBER = /^([+-]?)(?=\.?\d)0*(\d*)(\.\d*)?(e[+-]?\d+)?$/i;
const DAY = /^(\d{4})(?:([-/])(\d\d?)(?:\2(\d\d?)(?:([ T])\s*(\d.*))?)?)?$/;
const CLOCK =
  /^([01]?\d|2[0-3])(:[0-5]\d(?::[0-5]\d(?:\.\d+)?)?) ?(Z|[+-](?:0\d|1[0-4]):[0-5]\d)?$/;
const STORED_DATE = /^\d{4}-(0\d|1[0-2])(-\d\d([ T]\d\d:\d\d.*)?)?$/;
const STORED_TIME = /^([01]\d|2[0-3]):[0-5]\d(:\d\d(\.\d+)?)?$/;

/** A date whose year does not come first. */
export const ODD_DATE = /^\d\d?([./-])\d\d?\1\d{4}\b|^\d\d?\/\d\d?\/\d\d$/;
/** A number with a currency or a comma. */
export const ODD_NUMBER = /^[-+]?(\p{Sc} ?-?\d[\d.,]*|\d[\d.,]* ?\p{Sc}|\d[\d.]*,[\d.,]*\d)$/u;

const EXAMPLES = {
  number: "Write it like 1234.5, without a unit or separators.",
  date: "Write it like 2024-01-31 or 2024-01-31 14:30.",
  time: "Write it like 14:30 or 14:30:15.",
};

/** @typedef {"number" | "date" | "time" | "text"} Nature What a column holds. */

/** A typed value is not what its column holds. */
export class NotUnderstood extends Error {
  /** @param {string} label @param {string} text @param {keyof typeof EXAMPLES} nature */
  constructor(label, text, nature) {
    super(`${label}: ${text.trim() || "nothing"} is not a ${nature}. ${EXAMPLES[nature]}`);
  }
}

/**
 * A number as it is written in both SQL and JSON, with all its digits, or `null`. A comma is
 * refused, because 1,000 is one in some countries and a thousand in others.
 * @param {string} text
 */
export function numberOf(text) {
  const found = NUMBER.exec(text.trim().replace("−", "-"));
  if (!found) return null;
  const [, sign, whole, fraction = "", exponent = ""] = found;
  return `${sign === "-" ? sign : ""}${whole || 0}${fraction === "." ? ".0" : fraction}${exponent}`;
}

/**
 * Whether SQLite would round this whole number, because it needs more than 64 bits.
 * @param {string} number
 */
export const isTooLong = (number) =>
  /^-?\d+$/.test(number) && BigInt.asIntN(64, BigInt(number)) !== BigInt(number);

/**
 * A time of day as SQLite reads it, or `null`.
 * @param {string} text
 */
export function timeOf(text) {
  const found = CLOCK.exec(text.trim());
  return found && `${found[1].padStart(2, "0")}${found[2]}${found[3] ?? ""}`;
}

/**
 * A year, month, day or moment in the form of ISO 8601, or `null`. The year must come first,
 * because 02/01/2024 is in January or February.
 * @param {string} text
 */
export function dateOf(text) {
  const found = DAY.exec(text.trim());
  if (!found) return null;
  const [, year, , month, day, gap, clock] = found;
  const parts = [year, month, day].filter(Boolean).map((part) => part.padStart(2, "0"));
  const date = parts.join("-");
  if (!new Date(date).toJSON()?.startsWith(date)) return null;
  if (!clock) return date;
  return timeOf(clock) && `${date}${gap}${timeOf(clock)}`;
}

/** @param {string} type */
export const isDateType = (type) => /DATE|TIME/i.test(type);

/** Such a column converts nothing, so it may hold both `5` and `'5'`. @param {string} type */
export const isUntyped = (type) => /^$|^ANY$|BLOB/i.test(type);

/**
 * SQLite has no type for dates and lets most columns hold anything, so the values have a say.
 * @param {string} type The declared one.
 * @param {(string | null)[]} sample Some values of the column, as literals.
 * @returns {Nature}
 */
export function natureOf(type, sample = []) {
  const values = sample.filter((value) => value !== null && value !== "''");
  const most = (/** @type {(value: string | null) => boolean} */ test) =>
    values.filter(test).length > values.length / 2;
  if (most((value) => STORED_DATE.test(textOf(value)))) return "date";
  if (most((value) => STORED_TIME.test(textOf(value)))) return "time";
  if (most((value) => ["integer", "real"].includes(kindOf(value)))) return "number";
  if (isDateType(type)) return values.length > 0 ? "text" : /^TIME$/i.test(type) ? "time" : "date";
  if (/BOOL/i.test(type) && values.length > 0) return "text";
  return /INT|REAL|FLOA|DOUB|NUM|DEC|BOOL|MONEY/i.test(type) ? "number" : "text";
}

/**
 * What was typed for a column, in the form in which it is stored. Throws `NotUnderstood`.
 * @param {{ name: string, type: string }} column
 * @param {Nature} nature
 * @param {string} text
 */
export function understand({ name, type }, nature, text) {
  if (nature === "text") return text;
  const truth = ["false", "true"].indexOf(text.trim().toLowerCase());
  if (nature === "number" && /BOOL/i.test(type) && truth >= 0) return String(truth);
  const value = { number: numberOf, date: dateOf, time: timeOf }[nature](text);
  if (value === null) throw new NotUnderstood(name, text, nature);
  return value;
}
