// The editor: runs SQL and shows every result as a table, a chart or a plan. The address of the
// page holds the text, so that it can be sent to others.

import { queryAddress } from "./address.js";
import { ApiError, query, request, split } from "./api.js";
import { chartPanel, isChartable } from "./chart.js";
import { failure, h, menu, say, select } from "./dom.js";
import { editor } from "./editor.js";
import { EXPORTS, saveAll, saveRows } from "./export.js";
import { grid } from "./grid.js";
import { remember, showHistory } from "./history.js";
import { planTree } from "./plan.js";
import { schemaChanged } from "./schema.js";
import { isOpenSelect, isRead, lifetimeNote, limited } from "./sql.js";
import { count, duration, rows as rowsText } from "./values.js";

/** A SELECT without LIMIT shows so many rows. All of them can be exported. */
const ROWS_MAX = 1000;
const DRAFT = "draft";
const LEVELS = [
  ["", "default"],
  ["linearizable", "linearizable"],
  ["strong", "strong"],
  ["none", "none (local)"],
];

export async function showQuery(container, _, parameters) {
  const results = h("div", { class: "results", "aria-live": "polite" });
  const level = select({ "aria-label": "Consistency level" }, LEVELS, "");
  const together = h("input", { type: "checkbox" });
  const text = editor(
    "SQL",
    parameters.get("sql") ?? localStorage.getItem(DRAFT) ?? "",
    () => run(),
    (sql) => {
      localStorage.setItem(DRAFT, sql);
    },
  );
  let running = null;

  async function run({ isPlan = false, isOnlyRead = false } = {}) {
    running?.abort();
    const sql = text.selected().trim() || text.text().trim();
    if (sql === "") return text.focus();
    running = new AbortController();
    const { signal } = running;
    button.textContent = "Stop";
    results.setAttribute("aria-busy", "true");
    try {
      const statements = await split(sql);
      const options = {
        signal,
        parameters: {
          // The default of an edge replica is not that of a member.
          ...(level.value ? { level: level.value } : {}),
          ...(together.checked ? { transaction: "" } : {}),
        },
      };
      const parts = isPlan
        ? await plans(statements, options)
        : await runAll(statements, options, isOnlyRead);
      results.replaceChildren(...parts);
      history.replaceState(null, "", queryAddress(text.text(), statements.every(isRead)));
      remember(text.text());
    } catch (error) {
      if (error.name !== "AbortError") results.replaceChildren(failure(error));
    }
    if (running.signal !== signal) return;
    running = null;
    button.textContent = "Run";
    results.removeAttribute("aria-busy");
  }

  const button = h(
    "button",
    { class: "main", title: "Ctrl+Enter", onclick: () => (running ? running.abort() : run()) },
    "Run",
  );
  const copyLink = async () => {
    history.replaceState(null, "", queryAddress(text.text(), true));
    await navigator.clipboard?.writeText(location.href);
    say("The link to this query is copied.");
  };
  container.replaceChildren(
    h("h1", { class: "hidden" }, "Query"),
    h(
      "div",
      { class: "workbench" },
      text.element,
      h(
        "div",
        { class: "bar" },
        button,
        h(
          "button",
          { title: "How SQLite will run it", onclick: () => run({ isPlan: true }) },
          "Plan",
        ),
        h(
          "button",
          { onclick: () => showHistory((sql) => (text.set(sql), text.focus())) },
          "History",
        ),
        h("button", { onclick: copyLink }, "Link"),
        h("span", { class: "space" }),
        h(
          "label",
          { class: "inline", title: "All statements succeed or none has an effect" },
          together,
          "all or nothing",
        ),
        h("label", { class: "inline" }, "Consistency level", level),
      ),
    ),
    results,
  );
  // A link may come from a stranger, so that only what reads runs by itself. The server makes sure
  // of it.
  return () => (parameters.has("run") ? run({ isOnlyRead: true }) : text.focus());
}

async function runAll(statements, options, isOnlyRead) {
  if (statements.length === 0) return [h("p", { class: "note" }, "There is no statement.")];
  const sent = statements.map((statement) =>
    isOpenSelect(statement) ? limited(statement, ROWS_MAX + 1) : statement,
  );
  const reads = isOnlyRead || statements.every(isRead);
  const answers = await (reads ? query : request)(sent, options);
  if (!reads) schemaChanged();
  return answers.map((answer, at) => result(statements[at], answer, sent[at] !== statements[at]));
}

/** One result with its heading. `isOpen` tells that the statement had no LIMIT of its own. */
function result(statement, answer, isOpen) {
  const heading = (note, ...actions) =>
    h(
      "header",
      {},
      h("code", { title: statement }, statement),
      h(
        "span",
        { class: "note" },
        [note, lifetimeNote(statement), answer.time === undefined ? "" : duration(answer.time)]
          .filter(Boolean)
          .join(" · "),
      ),
      actions,
    );
  if (answer.error)
    return h("section", { class: "result" }, heading(""), failure(new ApiError(answer.error)));
  if (!answer.columns) {
    const changed = answer.rows_affected ? `${rowsText(answer.rows_affected)} changed` : "Done";
    return h("section", { class: "result" }, heading(changed));
  }
  const rows = answer.values ?? [];
  const isCut = isOpen && rows.length > ROWS_MAX;
  if (isCut) rows.length = ROWS_MAX;
  const { columns, types } = answer;
  if (/^\s*explain\s+query\s+plan/i.test(statement))
    return h("section", { class: "result" }, heading(""), planTree(rows));
  const title = /\bfrom\s+["`[]?([\p{L}\p{N}_]+)/iu.exec(statement)?.[1] ?? "result";
  const save = (format) =>
    isCut ? saveAll(title, format, statement) : saveRows(title, format, columns, rows);
  const content = h("div");
  const views = {
    Table: () =>
      rows.length > 0
        ? grid({ label: "Result", heads: columns, types, rows })
        : h("p", { class: "note" }, "No rows."),
    Chart: () => chartPanel(columns, rows),
  };
  const tabs = Object.keys(views).map((view) =>
    h("button", { "aria-pressed": "false", onclick: () => show(view) }, view),
  );
  const show = (view) => {
    tabs.forEach((tab) => tab.setAttribute("aria-pressed", String(tab.textContent === view)));
    content.replaceChildren(views[view]());
  };
  show("Table");
  return h(
    "section",
    { class: "result" },
    heading(
      isCut ? `the first ${count(ROWS_MAX)} rows` : rowsText(rows.length),
      isChartable(columns, rows) ? h("span", { class: "joined" }, tabs) : null,
      rows.length > 0
        ? menu(
            "Export",
            EXPORTS.map((format) => [isCut ? `All rows as ${format}` : format, () => save(format)]),
          )
        : null,
    ),
    content,
  );
}

async function plans(statements, options) {
  const answers = await query(
    statements.map((statement) => `EXPLAIN QUERY PLAN ${statement}`),
    options,
  );
  return answers.map((answer, at) =>
    h(
      "section",
      { class: "result" },
      h("header", {}, h("code", { title: statements[at] }, statements[at])),
      answer.error
        ? failure(new ApiError(answer.error))
        : answer.values
          ? planTree(answer.values)
          : h("p", { class: "note" }, "SQLite has no plan for this statement."),
    ),
  );
}
