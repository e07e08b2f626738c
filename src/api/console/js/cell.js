// Edits one value where it stands in the table.

import { failure, h } from "./dom.js";
import { VALUE_BYTES_MAX } from "./pages.js";
import { field, readRow, update } from "./row.js";
import { sayWritten } from "./warning.js";

/**
 * Enter saves, and Escape cancels.
 * @param {HTMLTableCellElement} cell
 * @param {{ columns: { name: string, isGenerated: boolean }[] }} table
 * @param {{ key: string[], values: (string | null)[], sizes: (string | null)[] }} row
 * @param {() => void} changed
 */
export async function editCell(cell, table, row, changed) {
  const at = cell.cellIndex;
  const column = table.columns[at];
  if (column.isGenerated) throw new Error(`${column.name} is computed, and cannot be changed.`);
  const isCut = Number(row.sizes[at]) > VALUE_BYTES_MAX;
  const values = isCut ? await readRow(table, row.key) : row.values;
  const other = cell.closest("table")?.querySelector("textarea");
  if (other) return other.focus();
  const entry = field(column, values[at], false, false);
  const [, input, kind] = entry.element.children;
  input.removeAttribute("id");
  input.setAttribute("aria-label", column.name);
  const shown = [...cell.childNodes];
  const problem = h("div");
  let [isBusy, hasFailed] = [false, false];
  const close = () => {
    isBusy = true;
    cell.replaceChildren(...shown);
  };
  const leave = () => {
    cell.focus();
    close();
    // After a conflict, the table shows what the other writer has left.
    if (hasFailed) changed();
  };
  const save = async () => {
    if (isBusy) return;
    if (!entry.isChanged()) return leave();
    isBusy = true;
    try {
      sayWritten("Row saved.", await update(table, row.key, values, [entry]));
      hasFailed = false;
      leave();
      changed();
    } catch (error) {
      problem.replaceChildren(failure(error));
      isBusy = false;
      hasFailed = true;
    }
  };
  const onkeydown = (/** @type {KeyboardEvent} */ event) => {
    if (event.isComposing) return;
    if (event.key === "Escape") leave();
    else if (event.key === "Enter" && !event.shiftKey && event.target === input) save();
    else return;
    event.preventDefault();
  };
  // A click elsewhere neither writes nor discards what was typed.
  const onfocusout = (/** @type {FocusEvent} */ { relatedTarget: next }) => {
    if (!isBusy && next && next !== cell && !form.contains(next) && !entry.isChanged()) close();
  };
  const buttons = [
    h("button", { class: "main", onclick: save }, "Save"),
    h("button", { onclick: leave }, "Cancel"),
  ];
  const actions = h("div", { class: "actions" }, kind, buttons);
  const form = h("div", { class: "cell-editor", onkeydown, onfocusout }, input, actions, problem);
  cell.replaceChildren(form);
  input.focus();
  input.select();
}
