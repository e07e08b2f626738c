// Shows rows as a table. Arrow keys move between rows, and Enter opens one.

import { dialog, h } from "./dom.js";
import { bytes, kindOf, textOf } from "./values.js";

/** So many rows are drawn at once; more follow when the reader gets there. */
const ROWS_EACH = 200;
const CHARS_MAX = 300;
/** A row with more columns is shown in full only when it is opened. */
export const COLUMNS_MAX = 200;

/**
 * `heads` are texts or elements, one for each column. `rows` are lists of SQL literals. If some of
 * them are cut, `sizes` has the bytes of all. `open` is called with the number of a row that the
 * reader chooses. `decorate` may add something to a cell: it gets the cell, the value and the
 * column.
 */
export function grid({
  label,
  heads,
  types = [],
  rows,
  sizes = null,
  open = null,
  decorate = null,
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
          decorate?.(made, value, column);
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

  body.addEventListener("click", (event) => {
    const [row, chosen] = [event.target.closest("tr"), event.target.closest("td")];
    if (!row || event.target.closest("a, button") || !getSelection().isCollapsed) return;
    if (open) open(row.sectionRowIndex);
    else if (chosen)
      showValue(rows[row.sectionRowIndex][chosen.cellIndex], heads[chosen.cellIndex]);
  });
  if (open) body.addEventListener("keydown", (event) => moveBetweenRows(event, body, open));
  return box;
}

function moveBetweenRows(event, body, open) {
  const row = event.target.closest("tr");
  if (event.target !== row) return;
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
    next.focus();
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
