// The input for one value of a row: a text, and what kind of value it is.

import { h, select } from "./dom.js";
import { isTooLong, isUntyped, NotUnderstood, natureOf, understand } from "./typed.js";
import { kindOf, quote, textOf } from "./values.js";

/**
 * @typedef {object} Column
 * @property {string} name
 * @property {string} type
 * @property {string | null} standard
 * @property {number} key
 * @property {boolean} isRequired
 * @property {boolean} isGenerated
 * @property {import("./typed.js").Nature} [nature] What the rows on the screen say that it holds.
 */

/**
 * @param {Column} column
 * @param {string | null} value
 * @param {boolean} isNew
 * @param {boolean} isFixed
 */
export function field(column, value, isNew, isFixed) {
  const usual = column.nature ?? natureOf(column.type);
  const kind = kindOf(value);
  const isMoment = usual === "date" || usual === "time";
  const isNumber = kind === "integer" || kind === "real";
  const first = isNumber ? "number" : isMoment && natureOf("", [value]) === usual ? usual : kind;
  const text = textOf(value);
  const isLocked = isFixed || column.isGenerated;
  const id = `field-${column.name}`;
  const input = h("textarea", {
    id,
    rows: Math.min(10, text.split("\n").length + Math.floor(text.length / 80)),
    value: text,
    readonly: isLocked,
    spellcheck: "false",
    placeholder: isNew ? (column.standard ?? (column.key ? "automatic" : "NULL")) : "NULL",
  });
  // A text field knows only one kind of line end.
  const shown = input.value;
  const entered = () =>
    text.includes("\r\n") ? input.value.replaceAll("\n", "\r\n") : input.value;
  const choice = select(
    { "aria-label": `Kind of ${column.name}`, disabled: isLocked },
    ["text", "number", ...(isMoment ? [usual] : []), ["blob", "BLOB"], ["null", "NULL"]],
    first,
  );
  // Who types means what the column holds, unless they have chosen another kind.
  // Where no type would convert it, a text such as 007 is a text on purpose.
  let isChosen = kind === "text" && usual === "number" && isUntyped(column.type);
  input.addEventListener("input", () => {
    if (choice.value === "null" || (choice.value === "text" && !isChosen)) choice.value = usual;
  });
  choice.addEventListener("change", () => {
    isChosen = true;
    if (choice.value === "null") input.value = "";
  });
  const note = [
    column.type,
    column.key ? "key" : "",
    column.isRequired ? "required" : "",
    column.isGenerated ? "computed" : "",
  ];
  return {
    column,
    isChanged: () => !isLocked && (choice.value !== first || input.value !== shown),
    literal: () => literalOf(column, choice.value, entered()),
    element: h(
      "div",
      { class: "field" },
      h("label", { for: id }, column.name, h("small", {}, note.filter(Boolean).join(", "))),
      input,
      choice,
    ),
  };
}

/** @type {(column: Column, kind: import("./typed.js").Nature | "blob" | "null", text: string) => string} */
function literalOf(column, kind, text) {
  if (kind === "null") return "NULL";
  if (kind === "blob") {
    if (/^([0-9a-f]{2})*$/i.test(text.trim())) return `X'${text.trim()}'`;
    throw new Error(`${column.name}: a BLOB is written as pairs of hexadecimal digits.`);
  }
  try {
    const value = understand(column, kind, text);
    // A column of the type DATE would store a year as a number.
    if (kind === "date" && value.length === 4) throw new NotUnderstood(column.name, text, kind);
    if (kind !== "number") return quote(value);
    if (!isTooLong(value)) return value;
  } catch (error) {
    throw new Error(`${Object(error).message} Or choose "text" to store it as it is.`);
  }
  throw new Error(
    `${column.name}: ${text.trim()} is too long for an integer, and would be rounded.`,
  );
}
