// The structure of a table: columns, indexes, relations and definition.

import { tableAddress } from "./address.js";
import { h, say } from "./dom.js";
import { referencesTo, schemaChanged } from "./schema.js";
import { name } from "./values.js";
import { confirmLoss, sayWritten } from "./warning.js";
import { once, transaction } from "./write.js";

export async function showStructure(container, about) {
  const yes = (is, text) => (is ? text : "");
  const list = (label, heads, rows) =>
    h(
      "section",
      {},
      h("h2", {}, label),
      h(
        "div",
        { class: "grid", role: "region", "aria-label": label, tabindex: 0 },
        h(
          "table",
          {},
          h(
            "thead",
            {},
            h(
              "tr",
              {},
              heads.map((head) => h("th", { scope: "col" }, head)),
            ),
          ),
          h(
            "tbody",
            {},
            rows.map((row) =>
              h(
                "tr",
                {},
                row.map((value) => h("td", {}, value)),
              ),
            ),
          ),
        ),
      ),
    );
  const link = (table) => h("a", { href: tableAddress(table, "structure") }, table);
  const referring = await referencesTo(about.name);
  const relations = [
    ...about.references.map((one) => [
      one.from,
      "refers to",
      h("span", {}, link(one.table), ` (${one.to || "key"})`),
      one.onDelete === "NO ACTION" ? "" : `on delete ${one.onDelete.toLowerCase()}`,
    ]),
    ...referring.map((one) => [
      one.to.join(", ") || "key",
      "is referred to by",
      h("span", {}, link(one.table), ` (${one.from.join(", ")})`),
      "",
    ]),
  ];
  const drop = once(async () => {
    const kind = about.kind === "view" ? "view" : "table";
    const targets = [{ table: about.name, verb: "DROP", kind, isEmptied: true }];
    if (!(await confirmLoss(`Delete ${about.name} and everything in it?`, "Delete", targets)))
      return;
    // Only a DELETE runs the actions of foreign keys. It must not fire the table's own triggers.
    const emptying = [
      ...about.triggers.map((trigger) => `DROP TRIGGER ${name(trigger.name)}`),
      `DELETE FROM ${name(about.name)}`,
    ];
    try {
      const results = await transaction([
        ...(referring.length > 0 ? emptying : []),
        `DROP ${kind.toUpperCase()} ${name(about.name)}`,
      ]);
      schemaChanged();
      location.hash = "#/";
      sayWritten(`${about.name} deleted.`, results);
    } catch (error) {
      say(error.message, 30);
    }
  });
  container.replaceChildren(
    h(
      "div",
      { class: "structure" },
      list(
        "Columns",
        ["Name", "Type", "Key", "Required", "Default"],
        about.columns.map((column) => [
          column.name,
          column.type,
          yes(column.key, column.key > 1 ? `key ${column.key}` : "key"),
          yes(column.isRequired, "required"),
          column.isGenerated ? "computed" : (column.standard ?? ""),
        ]),
      ),
      about.indexes.length > 0
        ? list(
            "Indexes",
            ["Name", "Columns", ""],
            about.indexes.map((index) => [
              index.isOwn ? index.name : "automatic",
              index.columns,
              [yes(index.isUnique, "unique"), yes(index.isPartial, "partial")]
                .filter(Boolean)
                .join(", "),
            ]),
          )
        : null,
      relations.length > 0 ? list("Relations", ["Column", "", "Table", ""], relations) : null,
      h(
        "section",
        {},
        h("h2", {}, "Definition"),
        h(
          "pre",
          { tabindex: 0 },
          [
            about.sql,
            ...about.indexes.map((index) => index.sql),
            ...about.triggers.map((trigger) => trigger.sql),
          ]
            .filter(Boolean)
            .map((sql) => `${sql};`)
            .join("\n\n"),
        ),
      ),
      h(
        "div",
        { class: "actions" },
        h(
          "button",
          { class: "danger", onclick: drop },
          `Delete this ${about.kind === "view" ? "view" : "table"}`,
        ),
      ),
    ),
  );
}
