// Input fields for the named parameters of a query, such as `:name`.

import { query } from "./api.js";
import { h } from "./dom.js";
import { tables } from "./schema.js";
import { tokens } from "./sql.js";
import { dateOf, isTooLong, natureOf, numberOf, ODD_DATE, ODD_NUMBER } from "./typed.js";
import { name as nameOf, quote, textOf } from "./values.js";

/** @param {string} sql */
function namesIn(sql) {
  if (!/[:@$]/.test(sql)) return [];
  const found = [...tokens(sql)].filter(({ kind }) => kind === "parameter");
  return [...new Set(found.map(({ text }) => text))];
}

/**
 * Whether a parameter stands in a comparison with dates.
 * @param {string} sql
 * @param {string} parameter
 */
async function meetsDates(sql, parameter) {
  const words = [...tokens(sql)]
    .filter(({ kind, text }) => kind !== "comment" && text.trim() !== "")
    .map(({ kind, text }) =>
      text === parameter ? "?" : kind === "name" ? text.slice(1, -1) : kind === "text" ? "''" : text,
    )
    .map((word) => word.toLowerCase().replaceAll(" ", "\0"));
  const comparisons =
    /(\bdate(?:time)? \([^()]*\)|\S+) (?:[<>=!] )*(?:[<>=]|(?:not )?between(?: \S+ and)?) \?|\? (?:[<>=!] )+(?:\S+ \. )?(\S+)/g;
  const columns = [...words.join(" ").matchAll(comparisons)].map((found) => found[1] ?? found[2]);
  if (columns.some((column) => column.includes(" "))) return true;
  /** @type {{ name: string }[]} */
  const all = await tables();
  const samples = all
    .filter(({ name }) => words.includes(name.toLowerCase().replaceAll(" ", "\0")))
    .flatMap(({ name }) =>
      columns.map((it) => `SELECT t.${nameOf(it.replaceAll("\0", " "))} FROM ${nameOf(name)} t LIMIT 100`),
    );
  /** @type {{ values?: string[][] }[]} */
  const results = samples.length > 0 ? await query(samples, {}) : [];
  return results.some(({ values = [] }) => natureOf("", values.flat()) === "date");
}

/**
 * What a typed value means, and that as JSON. A number is copied, because JavaScript would round it.
 * Without `json`, the value is refused, and `meaning` says what to type.
 * @param {string} typed
 * @returns {{ meaning: string, json?: string }}
 */
function readingOf(typed) {
  const text = typed.trim();
  const asText = (/** @type {string} */ it) => ({ meaning: "a text", json: JSON.stringify(it) });
  const refusal = (/** @type {string} */ advice) => ({
    meaning: `${advice}, or ${quote(typed)} for the text.`,
  });
  if (text === "") return { meaning: "Write one, or NULL, or '' for an empty text." };
  if (/^null$/i.test(text)) return { meaning: "NULL", json: "null" };
  if (/^'([^']|'')*'$/.test(text)) return asText(textOf(text));
  if (/^(true|false)$/i.test(text)) return refusal("Write 1 or 0");
  if (/^x'([\da-f]{2})*'$/i.test(text)) {
    const bytes = text.slice(2).match(/\w\w/g) ?? [];
    return { meaning: "a BLOB", json: `[${bytes.map((byte) => Number.parseInt(byte, 16))}]` };
  }
  if (ODD_DATE.test(text)) return refusal("Write a date as 2024-01-31");
  if (ODD_NUMBER.test(text)) return refusal("Write a number as 1234.5");
  const date = /^(19|20)\d\d[-/]/.test(text) && dateOf(text);
  if (date) {
    // Only the spelling of its zone may differ.
    const isUsual = date === text.replace(/ (?=[Z+-])/, "");
    return isUsual ? asText(text) : refusal(`Write a date as ${date}`);
  }
  // A leading zero marks a code, such as 007, and a plus a telephone number.
  const number = /^[-+]?0\d|^\+\d{6,}$/.test(text) ? null : numberOf(text);
  if (!number) return asText(typed);
  if (isTooLong(number)) return asText(text);
  if (!Number.isFinite(Number(number))) return refusal("Write a smaller number");
  return { meaning: "a number", json: number };
}

/** An input, and beside it how its value is read. */
function field() {
  const note = h("small", { class: "note" });
  const oninput = () => {
    const { meaning, json } = readingOf(input.value);
    note.textContent = json ? meaning : "";
  };
  const input = h("input", { size: 14, autocapitalize: "off", oninput });
  return { input, note };
}

export function parameterFields() {
  const element = h("div", { class: "bar parameters", hidden: true });
  const hint = h("small", { class: "note" }, "Quotes make a text: '5'");
  /** @type {Map<string, ReturnType<typeof field>>} A value outlives the editing of its name. */
  const fields = new Map();
  const fieldOf = (/** @type {string} */ name) => {
    const found = fields.get(name) ?? field();
    fields.set(name, found);
    return found;
  };
  return {
    element,
    /** @param {string} sql */
    show(sql) {
      const parts = namesIn(sql).flatMap((name) => {
        const { input, note } = fieldOf(name);
        return [h("label", { class: "inline" }, h("code", {}, name), input), note];
      });
      element.replaceChildren(...parts, h("span", { class: "space" }), hint);
      element.hidden = parts.length === 0;
    },
    /**
     * Goes to the first value that is missing or not understood, and says what to type there.
     * @param {string} sql
     */
    question(sql) {
      for (const name of namesIn(sql)) {
        const { input } = fieldOf(name);
        const { meaning, json } = readingOf(input.value);
        if (json) continue;
        input.focus();
        return `${name} needs a value. ${meaning}`;
      }
      return "";
    },
    /**
     * The same for a year among dates. For SQLite, a number is less than every date.
     * @param {string} sql
     */
    async questionOfYears(sql) {
      for (const name of namesIn(sql)) {
        const { input } = fieldOf(name);
        const year = input.value.trim();
        if (!/^(19|20)\d\d$/.test(year) || !(await meetsDates(sql, name))) continue;
        input.focus();
        return `${name} is compared with dates. Write a whole one, such as ${year}-01-01.`;
      }
      return "";
    },
    /** Gives a function that adds the present values to a statement. A plan needs no values. */
    binder() {
      const values = new Map([...fields].map(([name, { input }]) => [name, input.value]));
      return (/** @type {string} */ sql) => {
        const pairs = namesIn(sql).map((name) => {
          const { json = "null" } = readingOf(values.get(name) ?? "");
          return `${JSON.stringify(name.slice(1))}:${json}`;
        });
        return pairs.length > 0 ? { json: `[${JSON.stringify(sql)},{${pairs}}]` } : sql;
      };
    },
  };
}
