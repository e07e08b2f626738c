// A chart of a whole table, which the server sums up first.

import { queryAddress } from "./address.js";
import { ApiError, query, rowsOf } from "./api.js";
import { chart } from "./chart.js";
import { empty, failure, h, select } from "./dom.js";
import { POINTS_MAX, kindOfColumn } from "./points.js";
import { count, kindOf, name } from "./values.js";

const MEASURES = [
  ["count", "number of rows"],
  ["avg", "average"],
  ["sum", "sum"],
  ["max", "largest"],
  ["min", "smallest"],
];
const PERIODS = [
  ["10", "day"],
  ["7", "month"],
  ["4", "year"],
  ["", "moment"],
];

/** A chart of all rows that pass the filters: "average of delay by month". */
export async function showSummary(container, about, parameters, { filters, conditions, bar }) {
  const names = about.columns.map((column) => column.name);
  const samples = await samplesOf(about.name, names);
  if (samples.every((sample) => sample.length === 0))
    return container.replaceChildren(empty("Nothing to draw", "This table has no values yet."));
  const kinds = new Map(names.map((column, at) => [column, kindOfColumn(samples[at], 0)]));
  // A column with few different values is the best start. Numbers of rows and the like are not.
  const different = (at) => new Set(samples[at].flat()).size;
  const firstBy =
    names.find(
      (column, at) => kinds.get(column) === "text" && different(at) > 1 && different(at) <= 50,
    ) ?? names.findLast((column) => kinds.get(column) !== "none");
  const numbers = names.filter((column) => kinds.get(column) === "number");

  const result = h("div", { class: "result" });
  const measure = select(
    { "aria-label": "What to show", onchange: () => draw() },
    numbers.length > 0 ? MEASURES : MEASURES.slice(0, 1),
    parameters.get("show") ?? "count",
  );
  const of = select(
    { "aria-label": "Of which column", onchange: () => draw() },
    numbers,
    parameters.get("of"),
  );
  const by = select(
    { "aria-label": "By which column", onchange: () => draw() },
    names.filter((column) => kinds.get(column) !== "none"),
    parameters.get("by") ?? firstBy,
  );
  const period = select(
    { "aria-label": "Each", onchange: () => draw() },
    PERIODS,
    parameters.get("each") ?? "7",
  );
  const ofLabel = h("label", { class: "inline" }, "of", of);
  const periodLabel = h("label", { class: "inline" }, "each", period);
  const sqlLink = h("a", { class: "button" }, "Edit as SQL");
  container.replaceChildren(
    h("div", { class: "bar" }, bar),
    h(
      "div",
      { class: "bar" },
      h("label", { class: "inline" }, "Show", measure),
      ofLabel,
      h("label", { class: "inline" }, "by", by),
      periodLabel,
      h("span", { class: "space" }),
      sqlLink,
    ),
    result,
  );

  let latest = null;
  async function draw() {
    const kind = kinds.get(by.value);
    ofLabel.hidden = measure.value === "count";
    periodLabel.hidden = kind !== "date";
    const group =
      kind === "date" && period.value
        ? `substr(${name(by.value)}, 1, ${period.value})`
        : name(by.value);
    // SQLite would take a text for 0, or for the largest value.
    const it = name(of.value);
    const isNumber = `typeof(${it}) IN ('integer', 'real')`;
    const [value, others] = ofLabel.hidden
      ? ["count(*)", "0"]
      : [`${measure.value}(${it}) FILTER (WHERE ${isNumber})`, `count(${it}) - sum(${isNumber})`];
    const columns = `${group} AS ${name(by.value)}, ${value} AS ${name(ofLabel.hidden ? "rows" : `${measure.value} of ${of.value}`)}`;
    const where = conditions.length > 0 ? `\nWHERE ${conditions.join(" AND ")}` : "";
    const from = `FROM ${name(about.name)}${where}\nGROUP BY 1`;
    const order = kind === "text" ? "2 DESC" : "1";
    sqlLink.href = queryAddress(`SELECT ${columns}\n${from}\nORDER BY ${order};`, true);
    const [isComputed, column] = [["sum", "avg"].includes(measure.value), of.value];
    const size = isComputed ? `${measure.value}(abs(${it} + 0.0)) FILTER (WHERE ${isNumber})` : "0";
    const sql = `SELECT ${columns}, count(*) OVER (), sum(${others}) OVER (), ${size} ${from}
      ORDER BY ${kind === "date" ? "1 DESC" : order} LIMIT ${POINTS_MAX}`;
    const chosen = {
      show: measure.value,
      by: by.value,
      ...(ofLabel.hidden ? {} : { of: of.value }),
      ...(periodLabel.hidden ? {} : { each: period.value }),
    };
    const address = new URLSearchParams(chosen);
    for (const filter of filters) address.append("filter", JSON.stringify(filter));
    history.replaceState(null, "", `${location.hash.split("?")[0]}?${address}`);
    const shown = measure.selectedOptions[0].textContent;
    const title = `${shown}${ofLabel.hidden ? "" : ` of ${of.value}`} by ${by.value}`;
    result.setAttribute("aria-busy", "true");
    const drawn = (rows) => {
      if (rows.length === 0) return empty("Nothing to draw", "No row matches all filters.");
      const [, , total, texts] = rows[0].map(Number);
      const note = `Values of ${column} that are no numbers are left out: ${count(texts)}.`;
      const end = { date: "newest", text: "largest" }[kind];
      const how = { kind, total, end, isGrouped: true, notes: [texts > 0 && note] };
      return chart(isComputed ? rows.map(withoutNoise) : rows, 0, 1, title, how);
    };
    const own = rowsOf(sql).then(drawn).catch(failure);
    latest = own;
    const content = await own;
    if (latest !== own) return;
    result.replaceChildren(content);
    result.removeAttribute("aria-busy");
  }
  return draw;
}

/** Some values of each column. Its first rows may all be NULL. */
async function samplesOf(table, columns) {
  const results = await query(
    columns.map(name).map((it) => `SELECT ${it} FROM ${name(table)} WHERE ${it} <> '' LIMIT 200`),
  );
  const failed = results.find((result) => result.error);
  if (failed) throw new ApiError(failed.error);
  return results.map((result) => result.values ?? []);
}

/**
 * The shortest number within the error of binary fractions. That error grows with the `size` of
 * the terms, even if they cancel each other. It is never taken for as much as a cent.
 */
function withoutNoise([group, value, , , size]) {
  if (kindOf(value) !== "real" || !(Math.abs(value) < 1e13)) return [group, value];
  const error = Math.min(size * Number.EPSILON, 0.004);
  const rounded = Array.from({ length: 15 }, (_, at) => Number(Number(value).toPrecision(at + 1)));
  return [group, String([0, ...rounded].find((it) => Math.abs(it - value) <= error) ?? rounded[14])];
}
