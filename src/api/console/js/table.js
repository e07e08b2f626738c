// One table: its rows, its structure, a profile and a chart of it.

import { tableAddress } from "./address.js";
import { failure, h, notLoaded } from "./dom.js";
import { filteringOf } from "./filterbar.js";
import { showRows } from "./rows.js";
import { describe } from "./schema.js";

/** Shows a table. `part` is empty for its rows, or `structure`, `profile` or `chart`. */
export async function showTable(container, [table, part = ""], parameters) {
  const about = await describe(table);
  const filtering = await filteringOf(about, parameters);
  const address = (to) => tableAddress(table, to, { filters: filtering.filters });
  const tab = (to, text) =>
    h("a", { href: address(to), "aria-current": part === to ? "page" : null }, text);
  const total = h("span", { class: "note", role: "status" });
  const content = h("div", { class: "content" });
  container.replaceChildren(
    h(
      "header",
      { class: "title" },
      h("h1", {}, table),
      total,
      h(
        "nav",
        { class: "tabs", "aria-label": "Parts of the table" },
        tab("", "Rows"),
        tab("structure", "Structure"),
        tab("profile", "Profile"),
        tab("chart", "Chart"),
      ),
    ),
    content,
  );
  if (part === "structure")
    return (await import("./structure.js").catch(notLoaded)).showStructure(content, about);
  if (filtering.refusal)
    return content.append(h("div", { class: "bar" }, filtering.bar), failure(filtering.refusal));
  if (part === "profile")
    return (await import("./profile.js").catch(notLoaded)).showProfile(content, about, filtering);
  if (part === "chart") {
    const { showSummary } = await import("./summary.js").catch(notLoaded);
    return showSummary(content, about, parameters, filtering);
  }
  return showRows(content, about, parameters, filtering, total);
}
