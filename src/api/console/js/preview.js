// Shows how the node would read a file. Each decision can be changed, which asks the node again.

import { rowsOf } from "./api.js";
import { dialog, failure, h, select } from "./dom.js";
import { ENCODINGS, encodingQuestion } from "./encodings.js";
import { COLUMNS_MAX, grid } from "./grid.js";
import { answers, messages, waiting } from "./questions.js";
import { schemaChanged, tables } from "./schema.js";
import { runImport, upload } from "./upload.js";
import { name, rows, textOf } from "./values.js";
import { once } from "./write.js";

/**
 * @typedef {import("./upload.js").Report} Report
 * @typedef {(option: string, value: string | null) => void} Change
 */

const TYPES = ["INTEGER", "REAL", "TEXT", "skip"];
/** These options can be given more than once. */
const LISTS = ["type", "null"];
/** So can these, if they name a column. */
const BY_COLUMN = ["decimal", "dates"];

/**
 * Option, label, the formats that have it, and its values. Without values it is a number.
 * @type {[string, string, string, string[]?][]}
 */
const CONTROLS = [
  ["member", "File", ""],
  ["sheet", "Sheet", ""],
  ["key", "Key", ""],
  ["format", "Format", "csv json", ["csv", "json"]],
  ["encoding", "Encoding", "csv json", ENCODINGS],
  ["separator", "Separator", "csv", ["comma", "semicolon", "tab", "pipe", "space", ":", "none"]],
  ["quote", "Quotes", "csv", ["double", "single", "backslash", "none"]],
  ["escapes", "Backslash escapes", "csv", ["yes", "no"]],
  ["trim", "Trim spaces", "csv", ["yes", "no"]],
  ["skip", "Skipped lines", "csv xlsx"],
  ["header", "Header lines", "csv xlsx"],
  ["footer", "Footer rows", "csv xlsx"],
  ["decimal", "Decimal mark", "csv json xlsx", ["point", "comma"]],
  ["dates", "Dates", "csv json xlsx", ["dmy", "mdy", "ymd", "keep"]],
  ["empty_rows", "Keep empty rows", "csv xlsx", ["yes", "no"]],
  ["keep_going", "Skip bad rows", "csv json xlsx", ["yes", "no"]],
];
/** These choose a part of the file, and are never folded away. */
const PARTS = ["member", "sheet", "key"];
/** @type {Record<string, string>} */
const DEFAULTS = { empty_rows: "no", keep_going: "no" };

/**
 * @param {string} option
 * @param {string} value
 */
const namesColumn = (option, value) => BY_COLUMN.includes(option) && value.includes(":");

/**
 * A name for a new table.
 * @param {string} path
 * @param {string[]} taken
 */
function freeName(path, taken) {
  const stem = path.replace(/^.*\//, "").replace(/\.[a-z0-9]+(\.gz)?$/i, "");
  const base = stem.replace(/[^\p{L}\p{N}_]+/gu, "_") || "imported";
  const lower = taken.map((text) => text.toLowerCase());
  let free = base;
  for (let number = 2; lower.includes(free.toLowerCase()); number += 1) free = `${base}_${number}`;
  return free;
}

/** As they are now, and also those that the user may not read. @returns {Promise<string[]>} */
const takenNames = async () =>
  (await rowsOf("SELECT name FROM pragma_table_list", {})).flat().map(textOf);

/** @param {string} table */
const isEmpty = (table) =>
  rowsOf(`SELECT 1 FROM ${name(table)} LIMIT 1`).then(
    (found) => found.length === 0,
    () => false,
  );

/**
 * @param {File} file
 * @param {string} [shown] The table on the screen. If it is empty, the file is for it.
 */
export async function previewImport(file, shown = "") {
  // Another client may have made a table.
  schemaChanged();
  /** @type {{ name: string, kind: string }[]} */
  const all = await tables();
  let taken = await takenNames();
  const existing = all.filter((table) => table.kind === "table").map((table) => table.name);
  const options = new URLSearchParams();
  let asking = new AbortController();

  const targets = [["", "a new table"], ...existing];
  const target = existing.includes(shown) && (await isEmpty(shown)) ? shown : "";
  // What was chosen for the columns of one table does not answer the questions about another.
  const onchange = () => change("type", null);
  const into = select({ "aria-label": "Into", onchange }, targets, target);
  const title = h("input", { required: true, "aria-label": "Name of the new table" });
  title.defaultValue = freeName(file.name, taken);
  const checkTitle = () => {
    const isTaken = taken.some((text) => text.toLowerCase() === title.value.toLowerCase());
    title.setCustomValidity(isTaken ? "A table with this name already exists." : "");
  };
  title.addEventListener("input", checkTitle);
  const total = h("span", { class: "note end", role: "status" });
  const bar = h("progress", { "aria-label": "Read" });
  const result = h("div", { class: "decisions" });
  // It outlives the previews, so that it stays open while somebody changes options.
  const folded = h("details", {});
  const start = h("button", { class: "main" }, "Import");
  const open = h("span", { class: "note", role: "status" });
  /** @param {string} table */
  const queryFor = (table) => `table=${encodeURIComponent(table)}&${options}`;

  /** @type {Change} */
  const change = (option, value) => {
    // With these, the file has other columns.
    if (["member", "sheet", "key", "format", "separator", "skip", "header"].includes(option))
      options.delete("type");
    if (value === null) options.delete(option);
    else if (LISTS.includes(option) || namesColumn(option, value)) options.append(option, value);
    else {
      const kept = options.getAll(option).filter((other) => namesColumn(option, other));
      options.set(option, value);
      for (const other of kept) options.append(option, other);
    }
    ask();
  };

  /** @type {import("./questions.js").Choose} */
  const takeBack = (option, value) => {
    options.delete(option, value);
    ask();
  };

  async function ask() {
    asking.abort();
    asking = new AbortController();
    const { signal } = asking;
    title.hidden = into.value !== "";
    title.disabled = title.hidden;
    start.disabled = true;
    bar.hidden = false;
    bar.removeAttribute("value");
    try {
      taken = await takenNames();
      const query = `dry_run&${queryFor(into.value || freeName(file.name, taken))}`;
      const report = await upload(file, query, signal, (progress) => {
        Object.assign(bar, { max: progress.total, value: progress.done });
      });
      const encoding = await encodingQuestion(file, report, change);
      signal.throwIfAborted();
      // A name that somebody has typed, or is about to replace, stays.
      if (document.activeElement !== title)
        title.defaultValue = freeName(report.decisions?.member ?? file.name, taken);
      checkTitle();
      total.textContent = report.rows_in_file === undefined ? "" : rows(report.rows_in_file);
      const isFirst = !result.firstChild && document.activeElement === into;
      const focused = document.activeElement?.getAttribute("aria-label");
      const wasInside = result.contains(document.activeElement);
      result.replaceChildren(
        ...settings(report, options, change, folded),
        ...answers([...options].filter(hasNoControl), takeBack),
        ...(encoding ? [encoding] : messages(report, change)),
        ...firstRows(report, into.value === "", change),
      );
      open.textContent = encoding ? "Choose the encoding first." : waiting(report);
      start.disabled = Boolean(report.cause);
      const same = focused && result.querySelector(`[aria-label="${CSS.escape(focused)}"]`);
      if (same) same.focus();
      else if (isFirst || wasInside) (result.querySelector(".question") ?? start).focus();
    } catch (error) {
      if (signal.aborted) return;
      result.prepend(failure(error));
    }
    bar.hidden = true;
  }

  const begin = once(async () => {
    if (into.value === "") {
      try {
        taken = await takenNames();
      } catch (error) {
        return result.prepend(failure(error));
      }
      checkTitle();
      if (!box.open || !title.reportValidity()) return;
    }
    box.close();
    const table = into.value || title.value;
    return runImport(file, table, queryFor(table));
  });
  const cancel = h("button", { type: "button", onclick: () => box.close() }, "Cancel");
  const form = h(
    "form",
    { onsubmit: begin },
    h("h2", {}, `Import ${file.name}`),
    h("div", { class: "bar" }, h("label", { class: "inline" }, "Into", into), title, total),
    result,
    bar,
    h("div", { class: "actions" }, start, cancel, open),
  );
  const box = dialog("Import", () => form, "wide");
  box.addEventListener("close", () => asking.abort());
  await ask();
}

/**
 * @param {Report} report
 * @param {URLSearchParams} options
 * @param {Change} change
 * @param {HTMLDetailsElement} folded
 */
function settings(report, options, change, folded) {
  const { cause, needs_answers, notes = [] } = report;
  /** @param {boolean} isPart */
  const fields = (isPart) => {
    const wanted = CONTROLS.filter(([option]) => PARTS.includes(option) === isPart);
    const shown = controls(wanted, report, options, change).filter(Boolean);
    return shown.length > 0 ? [h("div", { class: "controls" }, shown)] : [];
  };
  folded.replaceChildren(h("summary", {}, "Options"), ...fields(false));
  const isAsked = needs_answers || cause?.hints.some(({ option }) => option === "encoding");
  if (!isAsked && (cause || notes.length > 0)) folded.open = true;
  return [...fields(true), folded];
}

/** @param {[string, string]} given */
const hasNoControl = ([option, value]) =>
  namesColumn(option, value) || !CONTROLS.some(([known]) => known === option);

/**
 * @param {typeof CONTROLS} wanted
 * @param {Report} report
 * @param {URLSearchParams} options
 * @param {Change} change
 */
function controls(wanted, { decisions: decided = {}, choices = {} }, options, change) {
  const format = decided.format ?? (choices.sheet ? "xlsx" : "csv");
  return wanted.map(([option, label, formats, fixed]) => {
    const found = decided[option] ?? DEFAULTS[option];
    const chosen = options.getAll(option).find((value) => !namesColumn(option, value)) ?? "";
    if (!(formats.includes(format) || decided[option] || choices[option] || chosen)) return null;
    const values = choices[option] ?? fixed;
    const auto = found && !chosen ? `${found} (auto)` : "auto";
    const field = values
      ? select({}, [["", auto], ...values], chosen)
      : h("input", { type: formats ? "number" : "text", min: 0, placeholder: auto, value: chosen });
    field.setAttribute("aria-label", label);
    field.addEventListener("change", () => change(option, field.value || null));
    return h("label", {}, label, field);
  });
}

/**
 * @param {Report} report
 * @param {boolean} isNew An existing table keeps the types of its columns.
 * @param {Change} change
 */
function firstRows({ columns = [], preview, cause }, isNew, change) {
  if (!preview) return [];
  const heads = columns.slice(0, COLUMNS_MAX).map(({ name, type }) => {
    const offered = isNew ? [...new Set([...TYPES, type])] : [type, "skip"];
    const types = select({ "aria-label": `Type of ${name}` }, offered, type);
    types.addEventListener("change", () => change("type", `${name}:${types.value}`));
    return h("span", {}, name, types);
  });
  const table = grid({ label: "The first rows", heads, rows: preview });
  table.classList.add("preview");
  const text = cause ? "The first rows. Your choices may change them." : "The first rows, as they will be stored:";
  return [h("p", { class: "note" }, text), table];
}
