// The editor: runs SQL and shows every result as a table, a chart or a plan. The address of the
// page holds the text, so that it can be sent to others.

import { queryAddress } from "./address.js";
import { ApiError, query, split } from "./api.js";
import { chartPanel, isChartable } from "./chart.js";
import { dialog, failure, h, menu, say, select } from "./dom.js";
import { keyOf, openDraft } from "./draft.js";
import { editor } from "./editor.js";
import { EXPORTS, saveAll, saveRows } from "./export.js";
import { SKIPPED, STORED, isStored, runWrites, untilError } from "./fate.js";
import { grid } from "./grid.js";
import { remember, showHistory } from "./history.js";
import { parameterFields } from "./parameters.js";
import { planTree } from "./plan.js";
import { schemaChanged } from "./schema.js";
import { isOpenSelect, isRead, lifetimeNote, limited } from "./sql.js";
import { countsRows, targetsOf } from "./statements.js";
import { cancellable, isCancelled, outcomeOf } from "./stop.js";
import { count, duration, rows as rowsText } from "./values.js";
import { confirmLoss, sayWritten, undoHint } from "./warning.js";
import { lastEdge } from "./watch.js";
import { UnknownOutcome, once } from "./write.js";

/** A SELECT without LIMIT shows so many rows. All of them can be exported. */
const ROWS_MAX = 1000;
const CUT = `The query has more rows than these ${count(ROWS_MAX)}. Give it a LIMIT to draw more.`;
const NOTHING = "Nothing was stored.";
const PART = "The run has stopped at an error. What was stored before stays.";
const NO_READ = "attempt to change database via query operation";
const QUESTION = "Run this SQL? It makes these changes:";
const WHOLE = "An error rolls back the whole run. Without this, what came before it is stored.";
const LEVELS = [
  ["", "default"],
  ["linearizable", "linearizable"],
  ["strong", "strong"],
  ["none", "none (local)"],
];

/** So long a stopped read is looked for: it may not have arrived, or may have ended. */
const READ_CANCEL_MS = 2000;

/** The page of a write that is running. Who comes back to the editor finds its Stop button again. */
let writing = null;
addEventListener("beforeunload", (event) => writing && event.preventDefault());

export async function showQuery(container, _, parameters) {
  if (writing && !parameters.has("sql")) return container.replaceChildren(...writing);
  const draft = await openDraft(parameters.get("sql"));
  // Does not wait for the run, whose button becomes Stop.
  const start = once(() => void run());
  const fields = parameterFields();
  const results = h("div", { class: "results", "aria-live": "polite" });
  const level = select({ "aria-label": "Consistency level" }, LEVELS, "");
  const whole = await lastingChoice();
  const text = editor("SQL", draft.text, start, (sql) => {
    draft.save(sql);
    fields.show(sql);
  });
  fields.show(text.text());
  fields.element.addEventListener("keydown", (event) => event.key === "Enter" && start(event));
  /** `{ abort, stopped, request, isWrite, isStopped }` */
  let running = null;

  async function run({ isPlan = false, isOnlyRead = false } = {}) {
    if (running?.isWrite) return say("A write is still running. Wait for it, or stop it.");
    stop();
    const sql = text.selected().trim() || text.text().trim();
    if (sql === "") return text.focus();
    fields.show(text.text());
    const question = !isPlan && fields.question(sql);
    if (question) {
      running = null;
      return end([remark(question)]);
    }
    const [abort, stopped] = [new AbortController(), new AbortController()];
    const own = { abort, stopped, request: cancellable() };
    running = own;
    button.textContent = "Stop";
    results.setAttribute("aria-busy", "true");
    const parts = await perform(own, sql, isPlan, isOnlyRead).catch((error) => {
      const isAborted = error.name === "AbortError";
      const isOpen = own.isWrite && (isAborted || error instanceof UnknownOutcome);
      const stated = own.isStopped && !own.isWrite ? "Cancelled. Nothing was changed." : "";
      const outcome = isOpen ? new UnknownOutcome().message : stated;
      const cause = !isAborted && !isOpen && failure(error);
      if (own.isWrite && !results.isConnected) say(`${cause ? error.message : ""} ${outcome}`, 30);
      return [outcome && remark(outcome), cause].filter(Boolean);
    });
    if (own.isWrite) {
      if (writing === page) writing = null;
      schemaChanged();
    }
    if (running !== own) return;
    running = null;
    end(parts);
  }

  function end(parts) {
    if (parts) results.replaceChildren(...parts);
    button.textContent = "Run";
    results.removeAttribute("aria-busy");
  }

  /** Returns what to show, or `null` if the reader has thought better of it. */
  async function perform(own, sql, isPlan, isOnlyRead) {
    const { signal } = own.abort;
    const [bind, isWhole] = [fields.binder(), whole.checked];
    const question = !isPlan && (await fields.questionOfYears(sql));
    if (question) return [remark(question)];
    const statements = await split(sql);
    if (statements.length === 0) return [h("p", { class: "note" }, "There is no statement.")];
    // The default of an edge replica is not that of a member.
    const options = { signal, parameters: level.value ? { level: level.value } : {} };
    const isWrite = !isPlan && !isOnlyRead && !statements.every(isRead);
    // An edge replica refuses every write.
    const targets = isWrite && !lastEdge() ? targetsOf(statements) : [];
    if (targets.length > 0 && !(await confirmLoss(QUESTION, "Run", targets, signal))) return null;
    signal.throwIfAborted();
    if (results.isConnected)
      history.replaceState(history.state, "", queryAddress(text.text(), statements.every(isRead)));
    remember(text.text());
    if (isPlan) return plans(statements, bind, options);
    const sent = statements.map((one) => (isOpenSelect(one) ? limited(one, ROWS_MAX + 1) : one));
    const show = (answer, at) => result(statements[at], answer, sent[at] !== statements[at], bind);
    const { key } = own.request;
    if (!isWrite) {
      const answers = await query(sent.map(bind), { ...options, headers: key });
      // The node knows which PRAGMAs write.
      if (isOnlyRead || !answers.some(({ error }) => error === NO_READ))
        return (isWhole ? answers : untilError(answers)).map(show);
    }

    [own.isWrite, writing] = [true, page];
    // The request stays open after Stop, because only its answer says what was committed.
    const how = { key, until: own.stopped.signal, parameters: options.parameters };
    const answer = runWrites(sent, bind, isWhole, how).finally(own.request.end);
    const given = new Promise((_, reject) =>
      signal.addEventListener("abort", () => reject(signal.reason)),
    );
    const answers = await Promise.race([answer, given]);
    const error = answers.error ?? answers.find((one) => one.error && !one.fate)?.error;
    const [hasStored, isStopped] = [answers.some(isStored), own.isStopped || isCancelled(error)];
    const afterError = hasStored ? !isWhole && PART : NOTHING;
    const outcome = isStopped ? outcomeOf(error, hasStored) : (error && afterError) || "";
    if (!results.isConnected) {
      const cause = isStopped ? "" : (error ?? "Your SQL has run.");
      sayWritten(`${cause} ${outcome}`.trim(), answers);
    }
    return [
      outcome && remark(outcome),
      answers.error && failure(new ApiError(answers.error)),
      ...answers.map(show),
      answers.index && h("p", { class: "note" }, undoHint(answers.index)),
    ].filter(Boolean);
  }

  function stop() {
    const own = running;
    if (!own || own.isStopped) return;
    own.isStopped = true;
    if (!own.isWrite) {
      // A closed connection does not always end a read.
      own.request.cancel(() => {});
      setTimeout(own.request.end, READ_CANCEL_MS);
      return own.abort.abort();
    }
    own.stopped.abort();
    const state = remark("Stopping…");
    const leave = h("button", { onclick: () => own.abort.abort() }, "Give up waiting");
    results.replaceChildren(state, h("div", { class: "actions" }, leave));
    own.request.cancel((obstacle) => {
      state.textContent = `Not stopped yet, and the outcome is unknown. Still trying. (${obstacle})`;
    });
  }

  const button = h(
    "button",
    { class: "main", title: "Ctrl+Enter", onclick: (event) => (running ? stop() : start(event)) },
    "Run",
  );
  const copyLink = () => {
    history.replaceState(history.state, "", queryAddress(text.text(), true));
    copy(location.href);
  };
  const page = [
    h("h1", { class: "hidden" }, "Query"),
    h(
      "div",
      { class: "workbench" },
      text.element,
      fields.element,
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
          { onclick: () => showHistory((sql) => (text.set(sql), fields.show(sql), text.focus())) },
          "History",
        ),
        h("button", { onclick: copyLink }, "Link"),
        h("span", { class: "space" }),
        h("label", { class: "inline", title: WHOLE }, whole, "All or nothing"),
        h("label", { class: "inline" }, "Consistency level", level),
      ),
    ),
    results,
  ];
  container.replaceChildren(...page);
  // A link may come from a stranger, so that only what reads runs by itself. The server makes sure
  // of it.
  const isRun = parameters.has("run") && draft.text === parameters.get("sql");
  return () => (isRun ? run({ isOnlyRead: true }) : text.focus());
}

/** The box "All or nothing". It is ticked until this user unticks it. */
async function lastingChoice() {
  const key = await keyOf("stepwise");
  const box = h("input", { type: "checkbox" });
  box.checked = localStorage.getItem(key) === null;
  box.addEventListener("change", () =>
    box.checked ? localStorage.removeItem(key) : localStorage.setItem(key, ""),
  );
  return box;
}

/** Browsers give a page their clipboard only on HTTPS and localhost, and may refuse even there. */
async function copy(link) {
  try {
    await navigator.clipboard.writeText(link);
    say("The link to this query is copied.");
  } catch {
    const field = h("input", { readonly: true, value: link });
    dialog("Link", (close) => [
      h("label", {}, "The browser does not let this page copy the link. Copy it from here:", field),
      h("div", { class: "actions" }, h("button", { onclick: close }, "Close")),
    ]);
    field.select();
  }
}

const remark = (text) => h("p", { class: "remark" }, text);

/** One result with its heading. `isOpen` tells that the statement had no LIMIT of its own. */
function result(statement, answer, isOpen, bind) {
  const isRun = answer.fate !== SKIPPED;
  const heading = (note, ...actions) =>
    h(
      "header",
      {},
      h("code", { title: statement }, statement),
      h(
        "span",
        { class: "note" },
        [note, answer.fate, isRun && lifetimeNote(statement), answer.time && duration(answer.time)]
          .filter(Boolean)
          .join(" · "),
      ),
      actions,
    );
  if (answer.error) {
    // A write may be stored although its rows cannot be shown.
    const note = answer.fate ? "" : "failed";
    return h("section", { class: "result" }, heading(note), failure(new ApiError(answer.error)));
  }
  if (!answer.columns) {
    const isCounted = answer.fate === STORED && answer.rows_affected && countsRows(statement);
    const changed = isCounted ? `${rowsText(answer.rows_affected)} changed` : "";
    return h("section", { class: "result" }, heading(answer.fate ? changed : "Done"));
  }
  const rows = answer.values ?? [];
  const isCut = isOpen && rows.length > ROWS_MAX;
  if (isCut) rows.length = ROWS_MAX;
  const { columns, types } = answer;
  if (/^\s*explain\s+query\s+plan/i.test(statement))
    return h("section", { class: "result" }, heading(""), planTree(rows));
  const title = /\bfrom\s+["`[]?([\p{L}\p{N}_]+)/iu.exec(statement)?.[1] ?? "result";
  const save = (format) =>
    isCut ? saveAll(title, format, bind(statement)) : saveRows(title, format, columns, rows);
  const content = h("div");
  const views = {
    Table: () =>
      rows.length > 0
        ? grid({ label: "Result", heads: columns, types, rows })
        : h("p", { class: "note" }, "No rows."),
    Chart: () => chartPanel(columns, rows, isCut && CUT),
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

async function plans(statements, bind, options) {
  const answers = await query(
    statements.map((statement) => bind(`EXPLAIN QUERY PLAN ${statement}`)),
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
