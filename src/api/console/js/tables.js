// The list of all tables and views at the side, and the first page.

import { may } from "./access.js";
import { queryAddress, tableAddress } from "./address.js";
import { empty, failure, h, say } from "./dom.js";
import { lastQueries } from "./history.js";
import { importButton } from "./import.js";
import { countRows, isRestricted, lastCount, schemaChanged, tables, watchSchema } from "./schema.js";
import { ago, count, counted, numberFormat } from "./values.js";
import { once, transaction } from "./write.js";

const EXAMPLE = [
  "CREATE TABLE planets (id INTEGER PRIMARY KEY, name TEXT NOT NULL, moons INTEGER, radius_km REAL)",
  `INSERT INTO planets (name, moons, radius_km) VALUES ('Mercury', 0, 2439.7), ('Venus', 0, 6051.8), ('Earth', 1, 6371.0),
    ('Mars', 2, 3389.5), ('Jupiter', 97, 69911.0), ('Saturn', 274, 58232.0), ('Uranus', 28, 25362.0), ('Neptune', 16, 24622.0)`,
];

const ITEMS_EACH = 100;

/** Fills the side. Rows are counted only for the tables that the reader sees. */
export function prepareSide(list, search) {
  const waiting = new Map();
  let [timer, drawn] = [null, null];
  const observer = new IntersectionObserver(
    (entries) => {
      for (const { isIntersecting, target } of entries) {
        if (!isIntersecting) continue;
        observer.unobserve(target);
        waiting.set(target.table, target);
      }
      clearTimeout(timer);
      timer = setTimeout(countWaiting, 50);
    },
    { root: list },
  );

  async function countWaiting() {
    const shown = [...waiting.entries()];
    waiting.clear();
    if (shown.length === 0) return;
    const counts = await countRows(shown.map(([table]) => table)).catch(() => new Map());
    for (const [table, item] of shown)
      item.querySelector("small").textContent = countText(counts.get(table.name));
  }

  const filter = () => {
    const wanted = search.value.toLowerCase();
    for (const item of list.children)
      item.hidden = !item.table?.name.toLowerCase().includes(wanted);
  };

  /** Draws what the reader sees first, and the rest when the browser has time. */
  function drawFrom(all, first) {
    const items = all.slice(first, first + ITEMS_EACH).map((table) => {
      const item = h(
        "li",
        {},
        h(
          "a",
          { href: tableAddress(table.name), class: table.kind },
          h("span", {}, table.name),
          h("small", {}, countText(lastCount(table))),
        ),
      );
      item.table = table;
      observer.observe(item);
      return item;
    });
    list.append(...items);
    filter();
    markCurrent(list);
    drawn = all;
    const next = first + ITEMS_EACH;
    if (next < all.length)
      (window.requestIdleCallback ?? setTimeout)(() => drawn === all && drawFrom(all, next));
  }

  async function draw() {
    try {
      const all = await tables();
      observer.disconnect();
      if (drawn?.length === all.length && drawn.every(({ name }, at) => name === all[at].name)) {
        // Only rows have changed. The list stays where the reader has moved it.
        for (const item of list.children) observer.observe(item);
        return;
      }
      list.replaceChildren();
      drawFrom(all, 0);
    } catch (error) {
      list.replaceChildren(h("li", {}, failure(error)));
    }
  }

  search.addEventListener("input", filter);
  search.addEventListener("keydown", (event) => {
    const first = [...list.children].find((item) => !item.hidden);
    if (event.key === "Enter" && first) location.hash = tableAddress(first.table.name);
    if (event.key === "ArrowDown") first?.firstChild.focus();
  });
  list.addEventListener("keydown", (event) => {
    const direction = { ArrowDown: "nextElementSibling", ArrowUp: "previousElementSibling" }[
      event.key
    ];
    if (!direction) return;
    event.preventDefault();
    let item = event.target.closest("li")[direction];
    while (item?.hidden) item = item[direction];
    (item?.firstChild ?? search).focus();
  });
  addEventListener("hashchange", () => markCurrent(list));
  watchSchema(draw);
  return draw();
}

function markCurrent(list) {
  const current = decodeURIComponent(location.hash.split("?")[0]);
  for (const item of list.children) {
    const isCurrent =
      item.table &&
      (current === `#/table/${item.table.name}` ||
        current.startsWith(`#/table/${item.table.name}/`));
    item.firstChild.toggleAttribute("aria-current", Boolean(isCurrent));
  }
}

function countText(found) {
  if (!found || Number.isNaN(found.rows)) return "";
  return found.isExact ? count(found.rows) : `~${short(found.rows)}`;
}
const short = numberFormat({ notation: "compact" });

/** The first page. An empty database says how to begin. */
export async function showStart(container) {
  const [all, hasOnlyGrants] = await Promise.all([tables(), isRestricted()]);
  const mayWrite = await may("execute");
  if (all.length === 0 && hasOnlyGrants) {
    container.replaceChildren(
      empty(
        "There is no table that you may read",
        "Your roles decide which tables you see here.",
        h("a", { class: "button", href: "#/query" }, "Write SQL"),
      ),
    );
    return;
  }
  if (all.length === 0 && !mayWrite) {
    container.replaceChildren(empty("This database is empty", "You may read it, but not write."));
    return;
  }
  if (all.length === 0) {
    container.replaceChildren(
      empty(
        "This database is empty",
        "Drop a CSV, JSON or xlsx file anywhere on this page, and it becomes a table.",
        importButton("Choose a file…", { class: "main" }),
        h(
          "a",
          {
            class: "button",
            href: queryAddress(
              "CREATE TABLE pets (\n  id INTEGER PRIMARY KEY,\n  name TEXT NOT NULL,\n  age INTEGER\n);",
            ),
          },
          "Write SQL",
        ),
        h("button", { onclick: once(makeExample) }, "Create an example"),
      ),
    );
    return;
  }
  const views = all.filter((table) => table.kind === "view").length;
  container.replaceChildren(
    h(
      "header",
      { class: "title" },
      h("h1", {}, "Tables"),
      h(
        "span",
        { class: "note" },
        counted(all.length - views, "table") + (views ? `, ${counted(views, "view")}` : ""),
      ),
    ),
    h(
      "div",
      { class: "content" },
      h(
        "p",
        {},
        hasOnlyGrants || !mayWrite
          ? "Choose a table from the list. It has those that you may read."
          : "Choose a table from the list. Or drop a CSV, JSON or xlsx file anywhere on this page, and it becomes a table.",
      ),
      h(
        "div",
        { class: "actions" },
        mayWrite && importButton("Import a file…", { class: "main" }),
        h("a", { class: "button", href: "#/query" }, "Write SQL"),
      ),
      await recent(),
    ),
  );
}

async function recent() {
  const queries = (await lastQueries()).slice(0, 8);
  if (queries.length === 0) return null;
  return h(
    "section",
    { class: "recent" },
    h("h2", {}, "Your last queries"),
    h(
      "ul",
      { class: "history" },
      queries.map(({ sql, at }) =>
        h(
          "li",
          {},
          h("a", { href: queryAddress(sql, true) }, h("code", {}, sql), h("small", {}, ago(at))),
        ),
      ),
    ),
  );
}

async function makeExample() {
  try {
    await transaction(EXAMPLE);
    schemaChanged();
    location.hash = tableAddress("planets");
  } catch (error) {
    say(error.message);
  }
}
