// Shows how the node would read a file. Each decision can be changed, which asks the node again.

import { dialog, failure, h, select } from "./dom.js";
import { COLUMNS_MAX, grid } from "./grid.js";
import { changesFirst } from "./notes.js";
import { tables } from "./schema.js";
import { runImport, sentence, upload } from "./upload.js";
import { rows } from "./values.js";

/**
 * @typedef {import("./upload.js").Report} Report
 * @typedef {import("./upload.js").Message} Message
 * @typedef {(option: string, value: string | null) => void} Change
 */

const TYPES = ["INTEGER", "REAL", "TEXT", "skip"];
const ENCODINGS = `UTF-8 UTF-16LE UTF-16BE windows-1250 windows-1251 windows-1252 windows-1253
  windows-1254 windows-1255 windows-1256 windows-1257 windows-874 ISO-8859-2 ISO-8859-15 KOI8-R
  macintosh Shift_JIS EUC-JP EUC-KR GBK Big5`.split(/\s+/);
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

/** @param {File} file */
export async function previewImport(file) {
  /** @type {{ name: string, kind: string }[]} */
  const all = await tables();
  const taken = all.map((table) => table.name);
  const existing = all.filter((table) => table.kind === "table").map((table) => table.name);
  const options = new URLSearchParams();
  let asking = new AbortController();

  const targets = [["", "a new table"], ...existing];
  const into = select({ "aria-label": "Into", onchange: () => ask() }, targets, "");
  const title = h("input", { required: true, "aria-label": "Name of the new table" });
  title.defaultValue = freeName(file.name, taken);
  title.addEventListener("input", () => {
    const isTaken = taken.some((text) => text.toLowerCase() === title.value.toLowerCase());
    title.setCustomValidity(isTaken ? "A table with this name already exists." : "");
  });
  const total = h("span", { class: "note end", role: "status" });
  const bar = h("progress", { "aria-label": "Read" });
  const result = h("div", { class: "decisions" });
  // It outlives the previews, so that it stays open while somebody changes options.
  const folded = h("details", {});
  const start = h("button", { class: "main" }, "Import");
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
      const query = `dry_run&${queryFor(into.value || freeName(file.name, taken))}`;
      const report = await upload(file, query, signal, (progress) => {
        Object.assign(bar, { max: progress.total, value: progress.done });
      });
      // A name that somebody has typed, or is about to replace, stays.
      if (document.activeElement !== title)
        title.defaultValue = freeName(report.decisions?.member ?? file.name, taken);
      total.textContent = report.rows_in_file === undefined ? "" : rows(report.rows_in_file);
      const isFirst = !result.firstChild && document.activeElement === into;
      const focused = document.activeElement?.getAttribute("aria-label");
      result.replaceChildren(...decisions(report, options, change, folded));
      start.disabled = Boolean(report.cause);
      if (isFirst) start.focus();
      else if (focused) result.querySelector(`[aria-label="${CSS.escape(focused)}"]`)?.focus();
    } catch (error) {
      if (signal.aborted) return;
      result.prepend(failure(error));
    }
    bar.hidden = true;
  }

  /** @param {Event} event */
  const begin = (event) => {
    event.preventDefault();
    box.close();
    const table = into.value || title.value;
    runImport(file, table, queryFor(table));
  };
  const cancel = h("button", { type: "button", onclick: () => box.close() }, "Cancel");
  const form = h(
    "form",
    { onsubmit: begin },
    h("h2", {}, `Import ${file.name}`),
    h("div", { class: "bar" }, h("label", { class: "inline" }, "Into", into), title, total),
    result,
    bar,
    h("div", { class: "actions" }, start, cancel),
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
function decisions(report, options, change, folded) {
  const { cause, notes = [], questions = [], preview } = report;
  /** @param {boolean} isPart */
  const fields = (isPart) => {
    const wanted = CONTROLS.filter(([option]) => PARTS.includes(option) === isPart);
    const shown = controls(wanted, report, options, change).filter(Boolean);
    return shown.length > 0 ? [h("div", { class: "controls" }, shown)] : [];
  };
  folded.replaceChildren(h("summary", {}, "Options"), ...fields(false));
  if (cause || notes.length > 0) folded.open = true;
  /** @param {string} option */
  const isListed = (option) =>
    options.getAll(option).some((value) => LISTS.includes(option) || namesColumn(option, value));
  const resets = [...LISTS, ...BY_COLUMN].filter(isListed).map((option) => {
    const onclick = () => change(option, null);
    const reset = h("button", { type: "button", "aria-label": `Reset ${option}`, onclick }, "×");
    return h("span", { class: "chip" }, reset, `${option} ${options.getAll(option).join(", ")}`);
  });
  return [
    ...fields(true),
    folded,
    resets.length > 0 && h("div", { class: "bar" }, resets),
    cause && h("p", { class: "failure", role: "alert" }, withHints(cause, change)),
    ...[...questions, ...changesFirst(notes)].map((note) =>
      h("p", { class: "remark" }, withHints(note, change)),
    ),
    preview && firstRows(report, change),
  ].filter(Boolean);
}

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
 * A message, with a button for each option that it names.
 * @param {Message} message
 * @param {Change} change
 */
function withHints(message, change) {
  const hints = message.hints.flatMap(({ option, value, effect }) => {
    const onclick = () => change(option, value);
    return [" ", h("button", { type: "button", onclick }, `${option}=${value}`), ` ${effect}.`];
  });
  return [sentence(message), ...hints];
}

/**
 * @param {Report} report
 * @param {Change} change
 */
function firstRows({ columns = [], preview = [] }, change) {
  const heads = columns.slice(0, COLUMNS_MAX).map(({ name, type }) => {
    const types = select({ "aria-label": `Type of ${name}` }, [...new Set([...TYPES, type])], type);
    types.addEventListener("change", () => change("type", `${name}:${types.value}`));
    return h("span", {}, name, types);
  });
  const table = grid({ label: "The first rows", heads, rows: preview });
  table.classList.add("preview");
  return table;
}
