// Shows all values of one row, and lets people change, add and delete rows.

import { tableAddress } from "./address.js";
import { ApiError, rowsOf } from "./api.js";
import { dialog, failure, h, select } from "./dom.js";
import { countExactly, referencesTo } from "./schema.js";
import { holdsNumbers, kindOf, name, quote, rows as rowsText, textOf } from "./values.js";
import { confirmLoss, sayWritten } from "./warning.js";
import { transaction } from "./write.js";

const KINDS = [
  ["text", "text"],
  ["number", "number"],
  ["blob", "BLOB"],
  ["null", "NULL"],
];

/**
 * A condition that is true for one row only. `key` are its literals, in the order of `table.key`.
 */
const isKey = (table, key) =>
  table.key.map((column, at) => `${column} IS ${key[at]}`).join(" AND ");
const whereKey = (table, key) => `WHERE ${isKey(table, key)}`;

export async function readRow(table, key) {
  const columns = table.columns.map((column) => name(column.name)).join(", ");
  const [values] = await rowsOf(
    `SELECT ${columns} FROM ${name(table.name)} ${whereKey(table, key)}`,
  );
  if (!values) throw new ApiError("This row no longer exists.");
  return values;
}

/** Opens a row with the cursor in a column. `changed` is called after a change. */
export async function openRow(table, key, changed, column = 0) {
  const box = edit(table, await readRow(table, key), key, changed);
  box.querySelectorAll("textarea")[column].focus();
}

/** Asks, and deletes the rows with these keys. Returns whether it did. */
export async function deleteRows(table, keys) {
  const where = `WHERE ${keys.map((key) => `(${isKey(table, key)})`).join(" OR ")}`;
  const question =
    keys.length === 1 ? "Delete this row?" : `Delete these ${rowsText(keys.length)}?`;
  const targets = [{ table: table.name, verb: "DELETE", where }];
  if (!(await confirmLoss(question, "Delete", targets))) return false;
  const results = await transaction([`DELETE FROM ${name(table.name)} ${where}`]);
  const deleted = results[0].rows_affected ?? 0;
  sayWritten(deleted === 1 ? "Row deleted." : `${rowsText(deleted)} deleted.`, results);
  return true;
}

/** Links to the rows of other tables that refer to this row. */
async function referringLinks(table, values, close) {
  const names = table.columns.map((column) => column.name.toLowerCase());
  const links = (await referencesTo(table.name)).map(async (key) => {
    const wanted = key.to.map((column) => values[names.indexOf(column.toLowerCase())] ?? null);
    if (wanted.includes(null)) return null;
    const filters = key.from.map((column, at) => [column, "is", wanted[at]]);
    const where = filters.map(([column, , value]) => `${name(column)} IS ${value}`).join(" AND ");
    const rows = await countExactly(key.table, `WHERE ${where}`);
    return h(
      "a",
      { class: "button", href: tableAddress(key.table, "", { filters }), onclick: close },
      `${rows === null ? "rows" : rowsText(rows)} in ${key.table} (${key.from.join(", ")})`,
    );
  });
  return (await Promise.all(links)).filter(Boolean);
}

/** Opens a form for a new row. */
export function newRow(table, changed) {
  edit(
    table,
    table.columns.map(() => null),
    null,
    changed,
  );
}

function edit(table, values, key, changed) {
  const isNew = key === null;
  const isFixed = table.key.length === 0;
  const fields = table.columns.map((column, at) => field(column, values[at], isNew, isFixed));
  const problem = h("div");
  const referring = h("p", { class: "bar", hidden: true }, "Referenced by");
  const attempt = async (act) => {
    try {
      if ((await act()) === false) return;
      box.close();
      changed();
    } catch (error) {
      problem.replaceChildren(failure(error));
    }
  };
  const submit = (event) => {
    event.preventDefault();
    const edited = fields.filter((entry) => entry.isChanged());
    if (edited.length === 0 && !isNew) return box.close();
    attempt(async () =>
      isNew
        ? sayWritten("Row added.", await insert(table, edited))
        : sayWritten("Row saved.", await update(table, key, values, edited)),
    );
  };
  const remove = () => attempt(() => deleteRows(table, [key]));
  const box = dialog(
    isNew ? "New row" : "Row",
    (close) =>
      h(
        "form",
        { onsubmit: submit },
        h("h2", {}, isNew ? `New row in ${table.name}` : table.name),
        isFixed
          ? h("p", { class: "note" }, "These rows have no key, so they cannot be changed here.")
          : null,
        h(
          "div",
          { class: "fields" },
          fields.map((entry) => entry.element),
        ),
        referring,
        problem,
        h(
          "div",
          { class: "actions" },
          isFixed ? null : h("button", { class: "main" }, isNew ? "Add row" : "Save"),
          h("button", { type: "button", onclick: close }, isFixed ? "Close" : "Cancel"),
          isNew || isFixed
            ? null
            : h("button", { type: "button", class: "danger end", onclick: remove }, "Delete row"),
        ),
      ),
    "wide",
  );
  box.addEventListener("keydown", (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) submit(event);
  });
  if (!isNew)
    referringLinks(table, values, () => box.close()).then(
      (links) => {
        referring.append(...links);
        referring.hidden = links.length === 0;
      },
      (error) => problem.replaceChildren(failure(error)),
    );
  return box;
}

/** A column with its value: a text, and what kind of value it is. */
export function field(column, value, isNew, isFixed) {
  const kind = kindOf(value);
  const first = { integer: "number", real: "number", null: "null" }[kind] ?? kind;
  const text = textOf(value);
  const isLocked = isFixed || column.isGenerated;
  const id = `field-${column.name}`;
  const input = h("textarea", {
    id,
    rows: Math.min(10, text.split("\n").length + Math.floor(text.length / 80)),
    value: text,
    readonly: isLocked,
    spellcheck: "false",
    placeholder:
      isNew && column.standard !== null
        ? column.standard
        : isNew && column.key
          ? "automatic"
          : "NULL",
  });
  // A text field knows only one kind of line end.
  const shown = input.value;
  const withLineEnds = (entered) =>
    text.includes("\r\n") ? entered.replaceAll("\n", "\r\n") : entered;
  const choice = select(
    { "aria-label": `Kind of ${column.name}`, disabled: isLocked },
    KINDS,
    first,
  );
  // Who types into an empty field means a value, and who chooses NULL means no text.
  input.addEventListener("input", () => {
    if (choice.value === "null") choice.value = holdsNumbers(column.type) ? "number" : "text";
  });
  choice.addEventListener("change", () => {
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
    literal: () => literalOf(column, choice.value, withLineEnds(input.value)),
    element: h(
      "div",
      { class: "field" },
      h("label", { for: id }, column.name, h("small", {}, note.filter(Boolean).join(", "))),
      input,
      choice,
    ),
  };
}

function literalOf(column, kind, text) {
  const trimmed = text.trim();
  if (kind === "null") return "NULL";
  if (kind === "number" && /^[+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d+)?$/i.test(trimmed)) return trimmed;
  if (kind === "number")
    throw new ApiError(
      `${column.name}: ${trimmed || "nothing"} is not a number. Choose "text" to store it.`,
    );
  if (kind === "blob" && /^([0-9a-f]{2})*$/i.test(trimmed)) return `X'${trimmed}'`;
  if (kind === "blob")
    throw new ApiError(`${column.name}: a BLOB is written as pairs of hexadecimal digits.`);
  return quote(text);
}

function insert(table, edited) {
  const columns = edited.map((entry) => name(entry.column.name)).join(", ");
  const values = edited.map((entry) => entry.literal()).join(", ");
  return transaction([
    `INSERT INTO ${name(table.name)} ${edited.length ? `(${columns}) VALUES (${values})` : "DEFAULT VALUES"}`,
  ]);
}

/** Changes only what the reader changed, and only if nobody else has changed it since. */
export async function update(table, key, values, edited) {
  const set = edited.map((entry) => `${name(entry.column.name)} = ${entry.literal()}`).join(", ");
  const old = edited
    .map((entry) => {
      const value = values[table.columns.indexOf(entry.column)];
      return ` AND ${name(entry.column.name)} IS ${value === null ? "NULL" : value}`;
    })
    .join("");
  const results = await transaction([
    `UPDATE ${name(table.name)} SET ${set} ${whereKey(table, key)}${old}`,
  ]);
  if (!results[0].rows_affected)
    throw new ApiError("Someone else has changed this row. Close it and open it again.");
  return results;
}
