// The filters of a table. They are in the address of the page, so that a link shows the same rows.

import { currentAddress } from "./address.js";
import { failure, h, select } from "./dom.js";
import { COMPARISONS, conditionOf, needsValue } from "./filters.js";

/**
 * The filters as lists, as SQL, and as a form. If one is not understood, `refusal` says why.
 * @param {import("./seen.js").Table} table
 * @param {URLSearchParams} parameters
 */
export async function filteringOf(table, parameters) {
  const filters = parameters.getAll("filter").map((text) => {
    try {
      const [column, comparison, value = ""] = JSON.parse(text);
      return [column, comparison, value].map(String);
    } catch {
      throw new Error(`The address has a damaged filter: ${text}`);
    }
  });
  const bar = filterBar(table, filters);
  try {
    const conditions = await Promise.all(filters.map((filter) => conditionOf(table, filter)));
    return { filters, conditions, bar };
  } catch (refusal) {
    return { filters, refusal, bar };
  }
}

/** @param {string[][]} filters */
function go(filters) {
  const now = currentAddress().parameters;
  now.delete("filter");
  for (const filter of filters) now.append("filter", JSON.stringify(filter));
  location.hash = `${location.hash.split("?")[0]}?${now}`;
}

/**
 * @param {import("./seen.js").Table} table
 * @param {string[][]} filters
 */
function filterBar(table, filters) {
  const chips = filters.map((filter, at) =>
    h(
      "span",
      { class: "chip" },
      `${filter[0]} ${filter[1]} ${needsValue(filter[1]) ? filter[2] : ""}`,
      h(
        "button",
        {
          type: "button",
          "aria-label": `Remove the filter ${filter.join(" ")}`,
          onclick: () => go(filters.filter((_, other) => other !== at)),
        },
        "×",
      ),
    ),
  );
  const column = select(
    { "aria-label": "Column" },
    table.columns.map((entry) => entry.name),
  );
  const operator = select(
    { "aria-label": "Comparison", onchange: () => (value.hidden = !needsValue(operator.value)) },
    COMPARISONS,
  );
  const value = h("input", { "aria-label": "Value", placeholder: "value", size: 14 });
  const add = async (/** @type {Event} */ event) => {
    event.preventDefault();
    form.querySelector(".failure")?.remove();
    if (value.value === "" && operator.value === "contains") return value.focus();
    const filter = [column.value, operator.value, value.value];
    try {
      await conditionOf(table, filter);
      if (form.isConnected) go([...filters, filter]);
    } catch (error) {
      form.querySelector(".failure")?.remove();
      form.append(failure(error));
    }
  };
  const form = h(
    "form",
    { class: "filter", onsubmit: add, "aria-label": "Filters" },
    chips,
    h("span", { class: "joined" }, column, operator, value, h("button", {}, "Filter")),
  );
  return form;
}
