// A chart of a whole table, which the server sums up first.

import { queryAddress } from "./address.js";
import { rowsOf } from "./api.js";
import { POINTS_MAX, chart, kindOfColumn } from "./chart.js";
import { empty, failure, h, select } from "./dom.js";
import { name } from "./values.js";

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
  const sample = await rowsOf(
    `SELECT ${about.columns.map((column) => name(column.name)).join(", ")} FROM ${name(about.name)} LIMIT 200`,
  );
  if (sample.length === 0)
    return container.replaceChildren(empty("Nothing to draw", "This table has no rows yet."));
  const kinds = new Map(about.columns.map((column, at) => [column.name, kindOfColumn(sample, at)]));
  const names = about.columns.map((column) => column.name);
  // A column with few different values is the best start. Numbers of rows and the like are not.
  const different = (at) => new Set(sample.map((row) => row[at])).size;
  const firstBy =
    names.find(
      (column, at) => kinds.get(column) === "text" && different(at) > 1 && different(at) <= 50,
    ) ?? names.at(-1);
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

  async function draw() {
    const kind = kinds.get(by.value);
    ofLabel.hidden = measure.value === "count";
    periodLabel.hidden = kind !== "date";
    const group =
      kind === "date" && period.value
        ? `substr(${name(by.value)}, 1, ${period.value})`
        : name(by.value);
    const value = measure.value === "count" ? "count(*)" : `${measure.value}(${name(of.value)})`;
    const order = kind === "text" ? "2 DESC" : "1";
    const sql = `SELECT ${group} AS ${name(by.value)}, ${value} AS ${name(measure.value === "count" ? "rows" : `${measure.value} of ${of.value}`)}
FROM ${name(about.name)}
WHERE ${[`${name(by.value)} IS NOT NULL`, ...conditions].join(" AND ")}
GROUP BY 1
ORDER BY ${order}
LIMIT ${POINTS_MAX}`;
    sqlLink.href = queryAddress(`${sql};`, true);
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
    try {
      const rows = await rowsOf(sql);
      result.replaceChildren(
        rows.length > 0
          ? chart(rows, 0, 1, title)
          : empty("Nothing to draw", "No row matches all filters."),
      );
    } catch (error) {
      result.replaceChildren(failure(error));
    }
    result.removeAttribute("aria-busy");
  }
  return draw;
}
