// What each column of a table holds: types, NULLs, distinct values, range and distribution. Each
// value and each bar leads to its rows.

import { tableAddress } from "./address.js";
import { rowsOf } from "./api.js";
import { failure, h } from "./dom.js";
import { count, isInvalidText, kindOf, name, rows, textOf } from "./values.js";

/**
 * @typedef {{ name: string, type: string }} Column
 * @typedef {string | null} Literal
 * @typedef {(...filters: string[][]) => string} Link
 */

const KINDS = ["integer", "real", "text", "blob"];
const FREQUENT = 6;
const BINS = 16;
/** Values are cut to this length, and then make no filter. */
const CHARS_MAX = 200;

/**
 * @param {HTMLElement} container
 * @param {{ name: string, columns: Column[] }} about
 * @param {{ filters: string[][], conditions: string[], bar: HTMLElement }} filtering
 */
export function showProfile(container, about, { filters, conditions, bar }) {
  const from = `FROM ${name(about.name)} WHERE ${conditions.join(" AND ") || "1"}`;
  /** @type {Link} */
  const link = (...more) =>
    tableAddress(about.name, "", Object({ filters: [...filters, ...more] }));
  const cards = about.columns.map((column) => {
    const title = h("h2", {}, column.name, h("span", { class: "note" }, column.type));
    return h("section", { class: "card", "aria-label": column.name, "aria-busy": "true" }, title);
  });
  // Each column costs scans of the table: one at a time, and only those that somebody sees.
  let queue = Promise.resolve();
  const observer = new IntersectionObserver((entries) => {
    for (const { target } of entries.filter((entry) => entry.isIntersecting)) {
      observer.unobserve(target);
      queue = queue.then(async () => {
        if (!target.isConnected) return;
        const column = about.columns[cards.indexOf(target)];
        target.append(...(await profile(column, from, link).catch((error) => [failure(error)])));
        target.removeAttribute("aria-busy");
      });
    }
  });
  container.replaceChildren(h("div", { class: "bar" }, bar), h("div", { class: "profile" }, cards));
  for (const card of cards) observer.observe(card);
}

/** @param {string} sql */
const cut = (sql) => `iif(length(${sql}) > ${CHARS_MAX}, substr(${sql}, 1, ${CHARS_MAX}), ${sql})`;

/**
 * @param {Column} column
 * @param {string} from
 * @param {Link} link
 */
async function profile(column, from, link) {
  const it = name(column.name);
  const byKind = KINDS.map((kind) => `count(*) FILTER (WHERE typeof(${it}) = '${kind}')`);
  const sql = `SELECT ${cut(`min(${it})`)}, ${cut(`max(${it})`)}, count(*) - count(${it}),
    count(DISTINCT ${it}), ${byKind.join(", ")} ${from}`;
  const [[low, high, nulls, distinct, ...amounts]] = await rowsOf(sql, {});
  const kinds = KINDS.map((kind, at) => `${count(amounts[at])} ${kind}`);
  const toNulls = link([column.name, "is NULL", ""]);
  const facts = [
    ["Values", kinds.filter((_, at) => amounts[at] !== "0").join(", ") || "none"],
    ["NULL", nulls === "0" ? "0" : h("a", { href: toNulls }, count(nulls))],
    ["Distinct", count(distinct)],
  ];
  if (low !== null)
    facts.push(["Min", valueLink(column, low, link)], ["Max", valueLink(column, high, link)]);
  const items = facts.flatMap(([term, value]) => [h("dt", {}, term), h("dd", {}, value)]);
  const edges = Number(distinct) > FREQUENT ? edgesOf(low, high, amounts[1] === "0") : [];
  const picture = edges.length
    ? histogram(column, from, link, edges)
    : frequent(column, from, link);
  const isCut = edges.length === 0 && Number(distinct) > FREQUENT;
  const note = h("p", { class: "note" }, `The ${FREQUENT} most frequent of ${count(distinct)}.`);
  return [h("dl", {}, items), await picture, ...(isCut ? [note] : [])];
}

/**
 * @param {Column} column
 * @param {string} literal
 * @param {Link} link
 */
function valueLink(column, literal, link) {
  const text = textOf(literal);
  if (text.length >= CHARS_MAX) return `${text}…`;
  // Only a column with a type converts the text of a filter.
  const isBytes = kindOf(literal) === "blob" || isInvalidText(literal);
  const isPlain = !isBytes && !/^(|ANY|.*BLOB.*)$/i.test(column.type);
  const filter = isPlain ? [column.name, "=", text] : [column.name, "is", literal];
  return h("a", { href: link(filter), title: text }, text.trim() ? text : literal);
}

/**
 * Round bounds of bins. None for texts, and for numbers that a float cannot tell apart.
 * @param {Literal} low
 * @param {Literal} high
 * @param {boolean} isWhole
 */
function edgesOf(low, high, isWhole) {
  const [min, max] = [Number(low), Number(high)];
  const least = Math.max((max - min) / BINS, isWhole ? 1 : 0);
  const power = 10 ** Math.floor(Math.log10(least));
  const step = power * ([1, 2, 5].find((factor) => factor * power >= least) ?? 10);
  if (!(Number.isFinite(step) && step > Math.abs(max) * 1e-12)) return [];
  const all = Array.from({ length: BINS + 5 }, (_, at) =>
    Number(((Math.floor(min / step) - 1 + at) * step).toPrecision(15)),
  );
  return all.filter((_, at) => all[at + 1] > min && !(all[at - 1] > max));
}

/**
 * @param {Column} column
 * @param {string} from
 * @param {Link} link
 * @param {number[]} edges
 */
async function histogram(column, from, link, edges) {
  const sums = edges.map((edge) => `count(*) FILTER (WHERE ${name(column.name)} < ${edge})`);
  const [below] = await rowsOf(`SELECT ${sums.join(", ")} ${from}`, {});
  const amounts = edges.slice(1).map((_, at) => below[at + 1] - below[at]);
  const bars = amounts.map((amount, at) => {
    if (amount === 0) return h("span");
    const [start, end] = [String(edges[at]), String(edges[at + 1])];
    const title = `${start} to under ${end}: ${rows(amount)}`;
    const fill = h("span");
    fill.style.height = `${(100 * amount) / Math.max(...amounts)}%`;
    const href = link([column.name, "≥", start], [column.name, "<", end]);
    return h("a", { href, title, "aria-label": title }, fill);
  });
  const ends = [edges[0], edges[edges.length - 1]].map((edge) => h("small", {}, String(edge)));
  return h("div", { class: "histogram" }, h("div", {}, bars), ends);
}

/**
 * @param {Column} column
 * @param {string} from
 * @param {Link} link
 */
async function frequent(column, from, link) {
  const it = name(column.name);
  const sql = `SELECT ${cut(it)}, count(*) ${from} AND ${it} IS NOT NULL
    GROUP BY ${it} ORDER BY 2 DESC, 1 LIMIT ${FREQUENT}`;
  /** @type {string[][]} */
  const found = await rowsOf(sql, {});
  const items = found.map(([literal, amount]) => {
    const item = h("li", {}, h("span", {}, valueLink(column, literal, link)), count(amount));
    item.style.backgroundSize = `${(100 * Number(amount)) / Number(found[0][1])}% 100%`;
    return item;
  });
  return h("ol", { "aria-label": "The most frequent values" }, items);
}
