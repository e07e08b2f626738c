// Edits one value where it stands in the table.

import { failure, h, say } from "./dom.js";
import { field } from "./field.js";
import { isCut, update, whole } from "./seen.js";
import { once } from "./write.js";

/**
 * Enter saves, and Escape cancels.
 * @param {HTMLTableCellElement} cell
 * @param {import("./seen.js").Table} table
 * @param {import("./seen.js").Row} row
 * @param {() => void} changed
 */
export async function editCell(cell, table, row, changed) {
  const at = cell.cellIndex;
  const column = table.columns[at];
  if (column.isGenerated) throw new Error(`${column.name} is computed, and cannot be changed.`);
  const { values } = isCut(row, at) ? await whole(table, row) : row;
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
  const save = once(async () => {
    if (isBusy) return;
    if (!entry.isChanged()) return leave();
    isBusy = true;
    try {
      await update(table, row, [entry]);
      hasFailed = false;
      leave();
      changed();
    } catch (error) {
      if (form.isConnected) problem.replaceChildren(failure(error));
      else say(Object(error).message, 30);
      isBusy = false;
      hasFailed = true;
    }
  });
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
