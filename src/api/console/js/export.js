// Writes results as CSV or JSON, and lets the browser save them.

import { stream } from "./api.js";
import { dialog, h, save } from "./dom.js";
import { count, isInvalidText, kindOf, quote, textOf } from "./values.js";

/** An import takes this for a BLOB, unless it has quotes in CSV or an escape in JSON. */
const LIKE_BLOB = /^\s*x'[\da-f]*'\s*$/i;
/** A spreadsheet would compute this. Behind an apostrophe, it is a text. */
const FORMULA = /^([\t\r]|\s*[=+\-@])/;

const CSV = { ending: "csv", type: "text/csv", between: "", end: "" };
const FORMATS = {
  // Without the byte order mark, Excel does not read UTF-8.
  Spreadsheet: { ...CSV, first: (names) => `\ufeff${sheetLine(names.map(quote))}`, row: sheetLine },
  CSV: { ...CSV, first: (names) => csvLine(names.map(quote)), row: (values) => csvLine(values) },
  JSON: {
    ending: "json",
    type: "application/json",
    first: () => "[\n",
    row: jsonLine,
    between: ",\n",
    end: "\n]\n",
  },
};

/** The names of the formats. The first one is the default. */
export const EXPORTS = Object.keys(FORMATS);

/** One line of CSV in which no text is a formula, also where a semicolon separates. */
function sheetLine(values) {
  const isFormula = (literal) => kindOf(literal) === "text" && FORMULA.test(textOf(literal));
  const safe = values.map((value) => (isFormula(value) ? quote(`'${textOf(value)}`) : value));
  return csvLine(safe, /[",;\t\r\n]|^ /);
}

/** One line of CSV (RFC 4180). NULL is an empty field, and an empty text is `""`. */
function csvLine(values, special = /[",\r\n]|^ /) {
  const fields = values.map((literal) => {
    const text = textOf(literal);
    const isQuoted = literal === "''" || special.test(text) || LIKE_BLOB.test(text);
    return isQuoted ? `"${text.replaceAll('"', '""')}"` : text;
  });
  return `${fields.join(",")}\r\n`;
}

/** One row as a JSON object. Numbers keep all their digits, and BLOBs are hexadecimal texts. */
function jsonLine(values, columns) {
  const members = values.map((literal, at) => {
    const isNumber = ["integer", "real"].includes(kindOf(literal)) && !literal.includes("9e999");
    const value = literal === null ? "null" : isNumber ? literal : JSON.stringify(textOf(literal));
    const exact = LIKE_BLOB.test(textOf(literal)) ? value.replaceAll("'", "\\u0027") : value;
    return `${JSON.stringify(columns[at])}: ${exact}`;
  });
  return `  {${members.join(", ")}}`;
}

/** The rows in a format. It fails rather than write a text that differs from the stored one. */
function lines(format, columns, rows) {
  const { row, between } = FORMATS[format];
  const line = (values) => {
    const at = values.findIndex(isInvalidText);
    if (at < 0) return row(values, columns);
    throw new Error(
      `Nothing was saved: ${columns[at]} holds text that is not valid UTF-8. ` +
        "Select it with CAST(… AS BLOB), or download a backup, which is exact.",
    );
  };
  return rows.map(line).join(between);
}

/** Saves rows that are already here. */
export function saveRows(title, format, columns, rows) {
  const { ending, type, first, end } = FORMATS[format];
  try {
    save(`${fileName(title)}.${ending}`, [first(columns), lines(format, columns, rows), end], type);
  } catch (error) {
    dialog(
      "Export",
      (close) => [
        h("h2", {}, `Export as ${format}`),
        h("p", { class: "failure", role: "alert" }, error.message),
        h("div", { class: "actions" }, h("button", { onclick: close }, "Close")),
      ],
      "small",
    );
  }
}

/**
 * Saves all rows of a SELECT, and shows how far it is. `total` is the number of rows, if it is known.
 */
export function saveAll(title, format, statement, total = null) {
  const stop = new AbortController();
  const bar = h("progress", { max: total, "aria-label": "Rows saved" });
  const note = h("p", { role: "status" }, "Reading…");
  const box = dialog(
    "Export",
    () => [
      h("h2", {}, `Export as ${format}`),
      bar,
      note,
      h("div", { class: "actions" }, h("button", { onclick: () => box.close() }, "Cancel")),
    ],
    "small",
  );
  box.addEventListener("close", () => stop.abort());
  const show = (rows) => {
    if (total) bar.value = rows;
    note.textContent = `${count(rows)} rows`;
  };
  return collect(format, statement, stop.signal, show)
    .then((parts) => {
      const { ending, type } = FORMATS[format];
      save(`${fileName(title)}.${ending}`, parts, type);
      box.close();
    })
    .catch((error) => {
      if (error.name !== "AbortError")
        note.replaceWith(h("p", { class: "failure", role: "alert" }, error.message));
    });
}

async function collect(format, statement, signal, show) {
  const { first, between, end } = FORMATS[format];
  const parts = [];
  let done = 0;
  for await (const { columns, rows } of stream(statement, { signal })) {
    if (parts.length === 0) parts.push(first(columns));
    if (rows.length === 0) continue;
    if (done > 0) parts.push(between);
    // A Blob keeps large texts outside of the memory for scripts.
    parts.push(new Blob([lines(format, columns, rows)]));
    done += rows.length;
    show(done);
  }
  return [...parts, end];
}

function fileName(title) {
  return title.replace(/[^\p{L}\p{N}_.-]+/gu, "-").slice(0, 60) || "result";
}
