// Selects rows of a table with check boxes, and deletes them.

import { h } from "./dom.js";
import { deleteRows } from "./seen.js";
import { rows as rowsText } from "./values.js";
import { once } from "./write.js";

/** @typedef {import("./seen.js").Row} Row */

/**
 * @param {import("./seen.js").Table} table
 * @param {() => void} changed
 * @param {(error: Error) => void} report
 */
export function rowSelection(table, changed, report) {
  /** @type {{ box: HTMLInputElement, row: Row }[]} */
  let rows = [];
  let last = 0;
  const chosen = () => rows.filter(({ box }) => box.checked).map(({ row }) => row);
  const remove = once(() =>
    deleteRows(table, chosen())
      .then((isDone) => isDone && changed())
      .catch(report),
  );
  const button = h("button", { class: "danger", hidden: true, onclick: remove });
  const all = h("input", {
    type: "checkbox",
    class: "select",
    "aria-label": "Select all rows of this page",
  });
  const show = () => {
    const many = chosen().length;
    Object.assign(button, { hidden: many === 0, textContent: `Delete ${rowsText(many)}` });
    Object.assign(all, { checked: many > 0, indeterminate: many > 0 && many < rows.length });
  };
  /** @type {(from: number, to: number, isOn: boolean) => void} */
  const set = (from, to, isOn) => {
    for (const { box } of rows.slice(Math.min(from, to), Math.max(from, to) + 1))
      box.checked = isOn;
    show();
  };
  all.addEventListener("click", () => set(0, rows.length, chosen().length < rows.length));
  return {
    button,
    /**
     * Puts new boxes into the first column of a grid.
     * @param {Row[]} shown
     * @param {HTMLElement} [grid]
     */
    reset(shown, grid) {
      const cells = grid?.querySelectorAll("td:first-child") ?? [];
      rows = shown.map((row, at) => {
        const onclick = (/** @type {MouseEvent} */ event) => {
          set(event.shiftKey ? last : at, at, box.checked);
          last = at;
        };
        const label = `Select row ${at + 1}`;
        const box = h("input", {
          type: "checkbox",
          class: "select",
          tabindex: -1,
          "aria-label": label,
          onclick,
        });
        cells[at].prepend(box);
        return { box, row };
      });
      grid?.querySelector("th")?.prepend(all);
      last = 0;
      show();
    },
  };
}
