// Remembers in this browser which texts were run, and shows them with a search.

import { dialog, h } from "./dom.js";
import { keyOf } from "./draft.js";
import { ago } from "./values.js";

const ENTRIES_MAX = 200;
const CHARS_MAX = 20000;

/** `{ sql, at }` of the last texts, the newest first. */
export async function lastQueries() {
  try {
    return JSON.parse(localStorage.getItem(await keyOf("history"))) ?? [];
  } catch {
    return [];
  }
}

export async function remember(sql) {
  if (sql.length > CHARS_MAX) return;
  const others = (await lastQueries()).filter((entry) => entry.sql !== sql);
  try {
    localStorage.setItem(
      await keyOf("history"),
      JSON.stringify([{ sql, at: Date.now() }, ...others].slice(0, ENTRIES_MAX)),
    );
  } catch {
    // The storage of the browser is full or switched off. Work goes on without a history.
  }
}

/** Opens the list. `choose` gets the text that the reader takes. */
export async function showHistory(choose) {
  const entries = await lastQueries();
  const key = await keyOf("history");
  const list = h("ul", { class: "history" });
  const search = h("input", {
    type: "search",
    placeholder: "Search",
    "aria-label": "Search the history",
    autofocus: true,
    oninput: () => draw(),
  });
  const box = dialog(
    "History",
    (close) => [
      h("h2", {}, "History"),
      entries.length > 0
        ? search
        : h("p", {}, "What you run appears here. It stays in this browser until you sign out."),
      list,
      h(
        "div",
        { class: "actions" },
        h("button", { onclick: close }, "Close"),
        entries.length > 0
          ? h(
              "button",
              { class: "end", onclick: () => (localStorage.removeItem(key), close()) },
              "Forget all",
            )
          : null,
      ),
    ],
    "wide",
  );
  const draw = () => {
    const wanted = search.value.toLowerCase();
    list.replaceChildren(
      ...entries
        .filter((entry) => entry.sql.toLowerCase().includes(wanted))
        .map((entry) =>
          h(
            "li",
            {},
            h(
              "button",
              { onclick: () => (box.close(), choose(entry.sql)) },
              h("code", {}, entry.sql),
              h("small", {}, ago(entry.at)),
            ),
          ),
        ),
    );
  };
  draw();
}
