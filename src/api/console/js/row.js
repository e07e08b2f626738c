// The form of a row: it shows all values, and lets people change, add and delete rows.

import { needs } from "./access.js";
import { dialog, failure, h, say } from "./dom.js";
import { field } from "./field.js";
import { childLinks } from "./links.js";
import { Conflict, deleteRows, insert, present, update, whole } from "./seen.js";
import { once, UnknownOutcome } from "./write.js";

/** Opens a row with the cursor in a column. `changed` is called when the table may have changed. */
export async function openRow(table, row, changed, column = 0) {
  const box = edit(table, await whole(table, row), changed);
  box.querySelectorAll("textarea")[column].focus();
}

/** Opens a form for a new row. */
export const newRow = (table, changed) => edit(table, null, changed);

/** `kept` has the fields that an earlier form hands over. */
function edit(table, row, changed, kept = []) {
  const isNew = row === null;
  const isFixed = table.key.length === 0 || table.isReadOnly;
  const obstacle = table.isReadOnly
    ? `You cannot change this row. ${needs("execute")}`
    : "These rows have no key, so they cannot be changed here.";
  const fields = table.columns.map(
    (column, at) => kept[at] ?? field(column, isNew ? null : row.values[at], isNew, isFixed),
  );
  const problem = h("div");
  const referring = h("p", { class: "bar", hidden: true }, "Referenced by");
  const report = (error) =>
    box.open ? problem.replaceChildren(failure(error)) : say(error.message, 30);
  // What was typed stays, unless it would hide the other writer's value.
  const renew = async () => {
    const now = await present(table, row);
    if (!now) throw new Error("This row no longer exists.");
    const keep = (entry, at) => (now.values[at] === row.values[at] ? entry : null);
    box.close();
    edit(table, now, changed, fields.map(keep));
  };
  const attempt = once(async (_, act) => {
    problem.replaceChildren();
    box.setAttribute("aria-busy", "true");
    try {
      if ((await act()) === false) return;
      box.close();
      changed();
    } catch (error) {
      report(error);
      if (error instanceof Conflict) {
        const onclick = once(() => renew().catch(report));
        problem.append(h("button", { type: "button", onclick }, "Show the row as it is now"));
      }
      if (error instanceof Conflict || error instanceof UnknownOutcome) changed();
    } finally {
      box.removeAttribute("aria-busy");
    }
  });
  const submit = (event) =>
    attempt(event, () => {
      const edited = fields.filter((entry) => entry.isChanged());
      if (isNew) return insert(table, edited);
      return edited.length > 0 ? update(table, row, edited) : null;
    });
  const remove = (event) => attempt(event, () => deleteRows(table, [row]));
  const box = dialog(
    isNew ? "New row" : "Row",
    (close) =>
      h(
        "form",
        { onsubmit: submit },
        h("h2", {}, isNew ? `New row in ${table.name}` : table.name),
        isFixed ? h("p", { class: "note" }, obstacle) : null,
        h(
          "div",
          { class: "fields" },
          fields.map((entry) => entry.element),
        ),
        referring,
        problem,
        h(
          "div",
          { class: "actions" },
          isFixed ? null : h("button", { class: "main" }, isNew ? "Add row" : "Save"),
          h("button", { type: "button", onclick: close }, isFixed ? "Close" : "Cancel"),
          isNew || isFixed
            ? null
            : h("button", { type: "button", class: "danger end", onclick: remove }, "Delete row"),
        ),
      ),
    "wide",
  );
  box.addEventListener("keydown", (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) submit(event);
  });
  if (!isNew)
    childLinks(table, row, () => box.close()).then(
      (links) => {
        referring.append(...links);
        referring.hidden = links.length === 0;
      },
      (error) => problem.replaceChildren(failure(error)),
    );
  return box;
}
