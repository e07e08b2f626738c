// The rows of a table, with sorting and filters. All of that is in the address of the page, so that
// a link shows the same rows.

import { may, user } from "./access.js";
import { queryAddress, tableAddress } from "./address.js";
import { editCell } from "./cell.js";
import { empty, failure, h, menu, say } from "./dom.js";
import { EXPORTS, saveAll } from "./export.js";
import { COLUMNS_MAX, grid } from "./grid.js";
import { parentLinks } from "./links.js";
import { orderBy, pager } from "./pages.js";
import { newRow, openRow } from "./row.js";
import { countExactly, schemaChanged } from "./schema.js";
import { Conflict } from "./seen.js";
import { rowSelection } from "./selection.js";
import { natureOf } from "./typed.js";
import { count, name, rows as rowsText } from "./values.js";
import { UnknownOutcome } from "./write.js";

/** `total` is the container for the number of rows. */
export async function showRows(container, about, parameters, { filters, conditions, bar }, total) {
  // Who has not signed in yet is asked for a password by the first write.
  about.isReadOnly = !(await may("execute")) && (await user()).name !== "";
  const isEditable = about.key.length > 0 && !about.isReadOnly;
  const state = { sort: parameters.get("sort"), isDown: parameters.has("down"), filters };
  const where = conditions.length > 0 ? `WHERE ${conditions.join(" AND ")}` : "";
  const go = (change) => (location.hash = tableAddress(about.name, "", { ...state, ...change }));
  const results = h("div", { class: "rows" });
  const pages = pager(about, state, where);
  let known = null;

  const position = h("span", { class: "note", role: "status" });
  const buttons = [
    ["first", "First page"],
    ["previous", "Previous page"],
    ["next", "Next page"],
    ["last", "Last page"],
  ].map(([to, label]) => [
    to,
    h("button", {
      class: `icon ${to}`,
      "aria-label": label,
      title: label,
      onclick: () => goTo(to),
    }),
  ]);

  async function goTo(to) {
    results.setAttribute("aria-busy", "true");
    try {
      const page = await pages(to, known);
      draw(page);
      for (const [button, element] of buttons) {
        element.disabled = ["first", "previous"].includes(button) ? page.isFirst : page.isLast;
      }
      const from = page.offset === null ? null : page.offset + 1;
      position.textContent =
        page.rows.length === 0
          ? ""
          : from === null
            ? rowsText(page.rows.length)
            : `${count(from)}–${count(from + page.rows.length - 1)}`;
    } catch (error) {
      results.replaceChildren(failure(error));
    }
    results.removeAttribute("aria-busy");
  }

  function draw(page) {
    selection.reset([]);
    if (page.rows.length === 0) {
      results.replaceChildren(
        state.filters.length > 0
          ? empty(
              "No such rows",
              "No row matches all filters.",
              h("a", { class: "button", href: tableAddress(about.name) }, "Remove the filters"),
            )
          : empty(
              "No rows yet",
              "Add one here, or drop a CSV, JSON or xlsx file to fill the table.",
              isEditable
                ? h("button", { class: "main", onclick: () => newRow(about, changed) }, "New row")
                : null,
            ),
      );
      return;
    }
    for (const [at, column] of about.columns.entries()) {
      const sample = page.rows.map((row) => row.values[at] ?? null);
      column.nature = natureOf(column.type, sample);
    }
    results.replaceChildren(
      grid({
        label: `Rows of ${about.name}`,
        heads: about.columns
          .slice(0, COLUMNS_MAX)
          .map((column) => sortHead(column.name, state, go)),
        types: about.columns.map((column) => column.type),
        rows: page.rows.map((row) => row.values),
        sizes: page.rows.map((row) => row.sizes),
        open: (at, column) => open(page.rows[at], column),
        edit: isEditable ? (cell) => edit(cell, page.rows[cell.parentNode.sectionRowIndex]) : null,
        decorate: (cell, at, column) => cell.append(...parentLinks(about, page.rows[at], column)),
      }),
    );
    if (isEditable) selection.reset(page.rows, results);
  }

  const showTotal = async () => {
    known = await countExactly(about.name, where).catch(() => null);
    total.textContent = known === null ? "many rows" : rowsText(known);
  };
  /** Reads the page again, and keeps the reader's place in it. */
  async function changed() {
    const { scrollTop = 0, scrollLeft = 0 } = results.querySelector(".grid") ?? {};
    const cell = results.querySelector("td:focus");
    const [row, column] = [cell?.parentNode.sectionRowIndex, cell?.cellIndex];
    schemaChanged();
    showTotal();
    await goTo("again");
    results.querySelector(".grid")?.scrollTo(scrollLeft, scrollTop);
    if (cell) results.querySelector("tbody")?.rows[row]?.cells[column].focus();
  }
  const report = (error) => {
    say(error.message, 30);
    if (error instanceof Conflict || error instanceof UnknownOutcome) changed();
  };
  const selection = rowSelection(about, changed, report);
  const open = (row, column) => openRow(about, row, changed, column).catch(report);
  const edit = (cell, row) => editCell(cell, about, row, changed).catch(report);
  const statement = [`SELECT * FROM ${name(about.name)}`, where, orderBy(about, state)]
    .filter(Boolean)
    .join(" ");
  container.replaceChildren(
    h(
      "div",
      { class: "bar" },
      bar,
      h("span", { class: "space" }),
      isEditable ? h("button", { onclick: () => newRow(about, changed) }, "New row") : null,
      menu(
        "Export",
        EXPORTS.map((format) => [format, () => saveAll(about.name, format, statement, known)]),
      ),
      h("a", { class: "button", href: queryAddress(`${statement};`, true) }, "Edit as SQL"),
    ),
    results,
    h(
      "footer",
      { class: "pager" },
      position,
      buttons.map(([, element]) => element),
      selection.button,
    ),
  );
  showTotal();
  await goTo("first");
}

function sortHead(column, state, go) {
  const isSorted = state.sort === column;
  const head = h(
    "button",
    { class: "sort", onclick: () => go({ sort: column, isDown: isSorted && !state.isDown }) },
    column,
  );
  if (isSorted) head.dataset.sort = state.isDown ? "descending" : "ascending";
  return head;
}
