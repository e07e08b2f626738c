// Turns rows into the points of a chart, and says what it has to leave out.

import { count, kindOf, textOf } from "./values.js";

/**
 * @typedef {string | null} Literal
 * @typedef {object} Point
 * @property {string} label As it is stored.
 * @property {string} figure The value with all its digits.
 * @property {number} position NaN if the label is no date or number.
 * @property {number} value NaN if there is none.
 */

export const POINTS_MAX = 10000;
const DAY = 86400000;
const NAMED_MAX = 3;
const DATE = /^(\d{4})(?:-(\d\d)(?:-(\d\d)(?:[T ](\d\d:\d\d[\d:.]*) ?(Z|[+-]\d\d(?::?\d\d)?)?)?)?)?$/;

/** @param {Literal} literal */
export const isNumber = (literal) => ["integer", "real"].includes(kindOf(literal));

/**
 * What most values of a column are: "number", "date", "text", or "none" if there is nothing to draw.
 * @param {Literal[][]} rows
 * @param {number} at
 */
export function kindOfColumn(rows, at) {
  const values = rows.map((row) => row[at]).filter((value) => value !== null);
  if (values.every((value) => kindOf(value) === "blob")) return "none";
  const filled = values.filter((value) => value !== "''");
  const mostly = (/** @type {(value: string) => boolean} */ is) =>
    filled.length > 0 && filled.filter(is).length * 2 >= filled.length;
  if (mostly(isNumber)) return "number";
  // Four digits alone may be any code.
  return mostly((value) => Boolean(DATE.exec(textOf(value))?.[2])) ? "date" : "text";
}

/**
 * The moment of a date, whatever the browser's time zone. NaN for a day that does not exist.
 * @param {string} text
 */
function momentOf(text) {
  const [, year, month = "01", day = "01", time = "00:00", zone = "Z"] = DATE.exec(text) ?? [];
  const date = `${year}-${month}-${day}`;
  if (!(Number(year) > 0 && new Date(date).getUTCDate() === Number(day))) return NaN;
  const offset = zone.replace(/^(.\d\d):?(\d\d)?$/, (_, hours, rest = "00") => `${hours}:${rest}`);
  return Date.parse(`${date}T${time}${offset}`);
}

/**
 * A number with all its digits, and commas between the thousands.
 * @param {string} literal
 */
export const figureOf = (literal) =>
  literal.replace(/\.0$/, "").replace(/\d+/, (digits) => count(digits));

/** @param {Literal} literal */
const labelOf = (literal) => (literal === null ? "NULL" : textOf(literal) || "empty");

/**
 * @param {Literal[][]} rows
 * @param {number} x
 * @param {number} y
 * @param {string} kind Of the column `x`.
 * @returns {Point[]}
 */
export function pointsOf(rows, x, y, kind) {
  const finite = (/** @type {Literal} */ literal) =>
    isNumber(literal) && Number.isFinite(Number(literal)) ? Number(literal) : NaN;
  return rows.map((row, at) => ({
    label: labelOf(row[x]),
    figure: isNumber(row[y]) ? figureOf(String(row[y])) : labelOf(row[y]),
    position: kind === "date" ? momentOf(textOf(row[x])) : kind === "text" ? at : finite(row[x]),
    value: finite(row[y]),
  }));
}

/** @param {Point} point */
export const isDrawn = ({ position, value }) => !Number.isNaN(position + value);

/**
 * A sentence about the points that have no place in a drawing. It is empty if there are none.
 * @param {Point[]} points
 * @param {string} kind
 */
export function omissionOf(points, kind) {
  const lost = points.filter((point) => !isDrawn(point));
  if (lost.length === 0) return "";
  const named = lost.slice(0, NAMED_MAX).map(({ label, figure }) => `${label} (${figure})`);
  const more = lost.length > NAMED_MAX ? ` and ${count(lost.length - NAMED_MAX)} more` : "";
  const lack = kind === "date" ? "a valid date or a number" : "a number";
  return `Not drawn, for lack of ${lack}: ${named.join(", ")}${more}.`;
}

/**
 * The longest step between dates that skips none.
 * @param {Point[]} points In order.
 * @param {boolean} isGrouped Whether each day, month or year with rows has its point.
 */
function reachOf(points, isGrouped) {
  const steps = points
    .slice(1)
    .map((point, at) => point.position - points[at].position)
    .filter((step) => step > 0)
    .sort((one, other) => one - other);
  const length = points.reduce((longest, { label }) => Math.max(longest, label.length), 0);
  // Moments come at any pace, so only an unusual pause is a gap.
  if (length > 10) return 10 * steps[(steps.length - 1) >> 1];
  if (length < 10) return (length === 4 ? 366 : 31) * DAY;
  // A query may name each week or month by a day.
  return isGrouped || steps.length < 3 ? DAY : 1.5 * steps[0];
}

/**
 * The stretches of a line. It ends where a value is missing, or a date.
 * @param {Point[]} points In order, each with a position.
 * @param {string} kind
 * @param {boolean} isGrouped
 */
export function stretchesOf(points, kind, isGrouped) {
  const reach = kind === "date" ? reachOf(points, isGrouped) : Infinity;
  /** @type {Point[][]} */
  const stretches = [];
  for (const [at, point] of points.entries()) {
    if (!isDrawn(point)) continue;
    const before = points[at - 1];
    if (!before || !isDrawn(before) || point.position - before.position > reach) stretches.push([]);
    stretches[stretches.length - 1].push(point);
  }
  return stretches;
}
