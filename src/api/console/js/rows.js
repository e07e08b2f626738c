// The rows of a table, with sorting and filters. All of that is in the address of the page, so that
// a link shows the same rows.

import { currentAddress, queryAddress, tableAddress } from "./address.js";
import { editCell } from "./cell.js";
import { empty, failure, h, menu, say, select } from "./dom.js";
import { EXPORTS, saveAll } from "./export.js";
import { COLUMNS_MAX, grid } from "./grid.js";
import { orderBy, pager } from "./pages.js";
import { newRow, openRow } from "./row.js";
import { countExactly, schemaChanged } from "./schema.js";
import { rowSelection } from "./selection.js";
import { count, name, quote, rows as rowsText, textOf } from "./values.js";

/** What a filter can say, and the same in SQL. */
const COMPARISONS = {
  contains: "LIKE",
  "=": "=",
  "≠": "IS NOT",
  "<": "<",
  "≤": "<=",
  ">": ">",
  "≥": ">=",
  is: "IS",
  "is NULL": "IS NULL",
  "is not NULL": "IS NOT NULL",
};
/** With `is`, the value may be an SQL literal, which tells `5` from `'5'`. */
const LITERAL =
  /^(-?\d+(\.\d+)?(e[+-]?\d+)?|x'([\da-f]{2})*'|cast\(x'([\da-f]{2})*' as text\)|'([^']|'')*')$/i;
const needsValue = (comparison) => !comparison.endsWith("NULL");

function conditionOf(about, [column, comparison, value]) {
  const start = `${name(column)} ${COMPARISONS[comparison]}`;
  if (!needsValue(comparison)) return start;
  if (comparison === "is" && LITERAL.test(value)) return `${start} ${value}`;
  if (comparison === "contains") {
    return `${start} ${quote(`%${value.replace(/[\\%_]/g, "\\$&")}%`)} ESCAPE '\\'`;
  }
  // SQLite converts a text to the type of the column. Without a type, a number must look like one.
  const type = about.columns.find((known) => known.name === column)?.type ?? "";
  const isNumber = /^-?\d+(\.\d+)?(e[+-]\d+)?$/.test(value) && /^$|^ANY$|BLOB/i.test(type);
  return `${start} ${isNumber ? value : quote(value)}`;
}

function stateOf(parameters) {
  const filters = parameters.getAll("filter").flatMap((text) => {
    try {
      const [column, comparison, value = ""] = JSON.parse(text);
      return comparison in COMPARISONS ? [[String(column), comparison, String(value)]] : [];
    } catch {
      return [];
    }
  });
  return { sort: parameters.get("sort"), isDown: parameters.has("down"), filters };
}

/** The filters of the address for another part of a table: as lists, as SQL, and as a form. */
export function filteringOf(about, parameters) {
  const { filters } = stateOf(parameters);
  const go = (change) => {
    const now = currentAddress().parameters;
    now.delete("filter");
    for (const filter of change.filters) now.append("filter", JSON.stringify(filter));
    location.hash = `${location.hash.split("?")[0]}?${now}`;
  };
  const conditions = filters.map((filter) => conditionOf(about, filter));
  return { filters, conditions, bar: filterBar(about, { filters }, go) };
}

/** `total` is the container for the number of rows. */
export async function showRows(container, about, parameters, total) {
  const state = stateOf(parameters);
  const conditions = state.filters.map((filter) => conditionOf(about, filter));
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
              about.key.length > 0
                ? h("button", { class: "main", onclick: () => newRow(about, changed) }, "New row")
                : null,
            ),
      );
      return;
    }
    const links = new Map(about.references.map((reference) => [reference.from, reference]));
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
        edit: hasKey ? (cell) => edit(cell, page.rows[cell.parentNode.sectionRowIndex]) : null,
        decorate: (cell, value, at) => {
          const reference = links.get(about.columns[at].name);
          if (!reference || value === null) return;
          const filter = [reference.to || "rowid", "=", textOf(value)];
          const to = tableAddress(reference.table, "", { filters: [filter] });
          cell.append(
            h(
              "a",
              {
                class: "follow",
                href: to,
                "aria-label": `Open in ${reference.table}`,
                title: `Open in ${reference.table}`,
              },
              "→",
            ),
          );
        },
      }),
    );
    if (hasKey)
      selection.reset(
        page.rows.map((row) => row.key),
        results,
      );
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
  const hasKey = about.key.length > 0;
  const selection = rowSelection(about, changed);
  const report = (error) => say(error.message);
  const open = (row, column) => openRow(about, row.key, changed, column).catch(report);
  const edit = (cell, row) => editCell(cell, about, row, changed).catch(report);
  const statement = `SELECT * FROM ${name(about.name)} ${where} ${orderBy(about, state)}`;
  container.replaceChildren(
    h(
      "div",
      { class: "bar" },
      filterBar(about, state, go),
      h("span", { class: "space" }),
      about.key.length > 0
        ? h("button", { onclick: () => newRow(about, changed) }, "New row")
        : null,
      menu(
        "Export",
        EXPORTS.map((format) => [format, () => saveAll(about.name, format, statement, known)]),
      ),
      h(
        "a",
        { class: "button", href: queryAddress(`${statement.trim().replace(/ +/g, " ")};`, true) },
        "Edit as SQL",
      ),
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

function filterBar(about, state, go) {
  const chips = state.filters.map((filter, at) =>
    h(
      "span",
      { class: "chip" },
      `${filter[0]} ${filter[1]} ${needsValue(filter[1]) ? filter[2] : ""}`,
      h(
        "button",
        {
          type: "button",
          "aria-label": `Remove the filter ${filter.join(" ")}`,
          onclick: () => go({ filters: state.filters.filter((_, other) => other !== at) }),
        },
        "×",
      ),
    ),
  );
  const column = select(
    { "aria-label": "Column" },
    about.columns.map((entry) => entry.name),
  );
  const operator = select(
    { "aria-label": "Comparison", onchange: () => (value.hidden = !needsValue(operator.value)) },
    Object.keys(COMPARISONS),
  );
  const value = h("input", { "aria-label": "Value", placeholder: "value", size: 14 });
  const add = (event) => {
    event.preventDefault();
    if (value.value === "" && operator.value === "contains") return value.focus();
    go({ filters: [...state.filters, [column.value, operator.value, value.value]] });
  };
  return h(
    "form",
    { class: "filter", onsubmit: add, "aria-label": "Filters" },
    chips,
    h("span", { class: "joined" }, column, operator, value, h("button", {}, "Filter")),
  );
}
