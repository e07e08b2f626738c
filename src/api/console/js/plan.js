// Draws how SQLite will run a statement, as a tree. Steps that read a whole table are marked.

import { h } from "./dom.js";
import { textOf } from "./values.js";

/** What the steps mean, for readers who do not know SQLite's words. */
const MEANINGS = [
  [/^SCAN .* USING (COVERING )?INDEX/, "reads a whole index", "slow"],
  [/^SCAN (CONSTANT ROW|\d+ CONSTANT ROW)/, "needs no table", "fast"],
  [/^SCAN/, "reads the whole table", "slow"],
  [/^SEARCH .* USING (INTEGER PRIMARY KEY|PRIMARY KEY)/, "goes straight to the rows", "fast"],
  [/^SEARCH .* USING AUTOMATIC/, "builds an index first, each time", "slow"],
  [/^SEARCH/, "finds the rows with an index", "fast"],
  [/^USE TEMP B-TREE/, "collects and sorts", "sorts"],
  [/^(CORRELATED )/, "runs for each row", "slow"],
];

/** `rows` is the answer to EXPLAIN QUERY PLAN: id, parent, unused, detail. */
export function planTree(rows) {
  const below = (parent) => rows.filter((row) => row[1] === parent);
  const branch = (parent) =>
    h(
      "ul",
      {},
      below(parent).map((row) => {
        const detail = textOf(row[3]);
        const [, meaning, kind] = MEANINGS.find(([pattern]) => pattern.test(detail)) ?? [];
        return h(
          "li",
          {},
          h(
            "div",
            { class: `step ${kind ?? ""}` },
            h("code", {}, detail),
            meaning ? h("small", {}, meaning) : null,
          ),
          below(row[0]).length > 0 ? branch(row[0]) : null,
        );
      }),
    );
  const tree = branch("0");
  tree.className = "plan";
  tree.setAttribute("aria-label", "Plan of the query");
  return tree;
}
