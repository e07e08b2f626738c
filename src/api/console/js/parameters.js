// Input fields for the named parameters of a query, such as `:name`.

import { h } from "./dom.js";
import { tokens } from "./sql.js";
import { textOf } from "./values.js";

/** @param {string} sql */
function namesIn(sql) {
  if (!/[:@$]/.test(sql)) return [];
  const found = [...tokens(sql)].filter(({ kind }) => kind === "parameter");
  return [...new Set(found.map(({ text }) => text))];
}

/**
 * What was typed, as JSON. A number is copied, because JavaScript would round it.
 * @param {string} text
 */
function jsonOf(text) {
  if (/^null$/i.test(text)) return "null";
  if (/^-?(0|[1-9]\d*)\.\d+$/.test(text)) return text;
  if (/^(0|-?[1-9]\d*)$/.test(text) && BigInt.asIntN(64, BigInt(text)) === BigInt(text))
    return text;
  return JSON.stringify(/^'([^']|'')*'$/.test(text) ? textOf(text) : text);
}

export function parameterFields() {
  const element = h("div", { class: "bar parameters", hidden: true });
  const hint = h("small", { class: "note" }, "A number, NULL or a text. '5' is a text.");
  /** @type {Map<string, HTMLInputElement>} A value outlives the editing of its name. */
  const inputs = new Map();
  return {
    element,
    /** @param {string} sql */
    show(sql) {
      const labels = namesIn(sql).map((name) => {
        if (!inputs.has(name)) inputs.set(name, h("input", { size: 14, autocapitalize: "off" }));
        return h("label", { class: "inline" }, h("code", {}, name), inputs.get(name));
      });
      element.replaceChildren(...labels, hint);
      element.hidden = labels.length === 0;
    },
    /** Gives a function that adds the present values to a statement, for `api.js`. */
    binder() {
      const values = new Map([...inputs].map(([name, input]) => [name, jsonOf(input.value)]));
      return (/** @type {string} */ sql) => {
        const pairs = namesIn(sql).map(
          (name) => `${JSON.stringify(name.slice(1))}:${values.get(name)}`,
        );
        return pairs.length > 0 ? { json: `[${JSON.stringify(sql)},{${pairs}}]` } : sql;
      };
    },
  };
}
