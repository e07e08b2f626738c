// Shows rows as a table. Arrow keys move between rows, and Enter opens one. If cells can be edited,
// they also move between those.

import { dialog, h } from "./dom.js";
import { bytes, kindOf, textOf } from "./values.js";

/** So many rows are drawn at once; more follow when the reader gets there. */
const ROWS_EACH = 200;
const CHARS_MAX = 300;
/** A click opens its row only if no second one follows within this time. */
const DOUBLE_CLICK_MS = 300;
/** A row with more columns is shown in full only when it is opened. */
export const COLUMNS_MAX = 200;

/**
 * `heads` are texts or elements, one for each column. `rows` are lists of SQL literals. If some of
 * them are cut, `sizes` has the bytes of all. `open` is called with the number of a row that the
 * reader chooses. `decorate` may add something to a cell: it gets the cell, its row and its
 * column. `edit` is called with a cell that the reader wants to change.
 */
export function grid({
  label,
  heads,
  types = [],
  rows,
  sizes = null,
  open = null,
  decorate = null,
  edit = null,
}) {
  const body = h("tbody");
  const isNumber = heads.map((_, at) => isNumeric(rows, at));
  const head = heads.slice(0, COLUMNS_MAX).map((text, at) =>
    h(
      "th",
      {
        scope: "col",
        class: isNumber[at] ? "number" : null,
        title: types[at] || null,
        "aria-sort": text.dataset?.sort,
      },
      text,
    ),
  );
  const end = h("div", { class: "grid-end" });
  const box = h(
    "div",
    { class: "grid", role: "region", "aria-label": label, tabindex: open ? null : 0 },
    h("table", {}, h("thead", {}, h("tr", {}, head)), body),
    end,
  );

  let drawn = 0;
  const draw = () => {
    const part = rows.slice(drawn, drawn + ROWS_EACH);
    body.append(
      ...part.map((values, at) => {
        const cells = values.slice(0, COLUMNS_MAX).map((value, column) => {
          const made = cell(value, sizes?.[drawn + at][column]);
          if (isNumber[column]) made.classList.add("number");
          if (edit) made.tabIndex = -1;
          decorate?.(made, drawn + at, column);
          return made;
        });
        return h("tr", { tabindex: open ? (drawn + at === 0 ? 0 : -1) : null }, cells);
      }),
    );
    drawn += part.length;
    if (drawn >= rows.length) observer.disconnect();
  };
  const observer = new IntersectionObserver(
    (entries) => entries.some((entry) => entry.isIntersecting) && draw(),
    {
      rootMargin: "800px",
    },
  );
  draw();
  if (drawn < rows.length) observer.observe(end);

  let opening = null;
  const cellOf = ({ target }) =>
    target.closest("a, button, input, .cell-editor") ? null : target.closest("td");
  body.addEventListener("click", (event) => {
    clearTimeout(opening);
    const chosen = cellOf(event);
    if (!chosen || !getSelection().isCollapsed) return;
    const [row, column] = [chosen.parentNode.sectionRowIndex, chosen.cellIndex];
    if (!open) showValue(rows[row][column], heads[column]);
    else if (!edit || event.pointerType === "touch") open(row, column);
    else if (event.detail < 2)
      opening = setTimeout(() => box.isConnected && open(row, column), DOUBLE_CLICK_MS);
  });
  if (edit) body.addEventListener("dblclick", (event) => cellOf(event) && edit(cellOf(event)));
  if (edit) body.addEventListener("keydown", (event) => moveBetweenCells(event, edit));
  if (open) body.addEventListener("keydown", (event) => moveBetweenRows(event, body, open));
  return box;
}

function moveBetweenCells(event, edit) {
  const { target, key } = event;
  if (!target.matches("tr, td") || event.altKey) return;
  const [row, at] = [target.closest("tr"), target.cellIndex ?? -1];
  if (key === "ArrowRight") row.cells[at + 1]?.focus();
  else if (key === "ArrowLeft") (row.cells[at - 1] ?? row).focus();
  else if (key === " ") row.querySelector(".select")?.click();
  else if (key === "F2" || (key === "Enter" && at >= 0)) edit(row.cells[Math.max(at, 0)]);
  else return;
  event.preventDefault();
}

function moveBetweenRows(event, body, open) {
  const row = event.target.closest("tr");
  if (!event.target.matches("tr, td") || event.defaultPrevented) return;
  const at = row.sectionRowIndex;
  const last = body.rows.length - 1;
  const to = {
    ArrowDown: at + 1,
    ArrowUp: at - 1,
    Home: 0,
    End: last,
    PageDown: at + 20,
    PageUp: at - 20,
  }[event.key];
  if (event.key === "Enter") open(at);
  else if (to === undefined) return;
  else {
    const next = body.rows[Math.max(0, Math.min(last, to))];
    row.tabIndex = -1;
    next.tabIndex = 0;
    (next.cells[event.target.cellIndex] ?? next).focus();
  }
  event.preventDefault();
}

function isNumeric(rows, column) {
  const first = rows
    .slice(0, 20)
    .map((row) => row[column])
    .filter((value) => value !== null);
  return first.length > 0 && first.every((value) => ["integer", "real"].includes(kindOf(value)));
}

/** A table cell with a value. Long texts are cut. `size` is that of the whole value. */
function cell(literal, size) {
  const kind = kindOf(literal);
  if (kind === "null") return h("td", { class: "null" }, "NULL");
  const text = textOf(literal);
  if (kind === "blob") {
    return h(
      "td",
      { class: "blob" },
      `${text.slice(0, 32)}${text.length > 32 ? "…" : ""} `,
      h("small", {}, bytes(Number(size ?? text.length / 2))),
    );
  }
  if (text === "") return h("td", { class: "null" }, "empty");
  return h("td", {}, text.length > CHARS_MAX ? `${text.slice(0, CHARS_MAX)}…` : text);
}

/** Shows one whole value. */
function showValue(literal, column) {
  const text = textOf(literal);
  if (text.length < 30 && !text.includes("\n")) return;
  dialog(`Value of ${column}`, (close) => [
    h("h2", {}, column),
    h("pre", { tabindex: 0 }, pretty(text)),
    h(
      "div",
      { class: "actions" },
      h("button", { onclick: () => navigator.clipboard?.writeText(text) }, "Copy"),
      h("button", { onclick: close, autofocus: true }, "Close"),
    ),
  ]);
}

/**
 * Indents a text that is JSON. Numbers in it would lose digits, so that only texts without long
 * numbers are touched.
 */
function pretty(text) {
  if (!/^\s*[[{]/.test(text) || /\d{16}/.test(text)) return text;
  try {
    return JSON.stringify(JSON.parse(text), null, 2);
  } catch {
    return text;
  }
}
