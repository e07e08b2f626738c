// Starts the console: shows the page of the current address, and handles what belongs to all pages.

import { currentAddress } from "./address.js";
import { countAlarms } from "./alarms.js";
import { showBackups } from "./backups.js";
import { showCluster } from "./cluster.js";
import { dialog, failure, h } from "./dom.js";
import { prepareImport } from "./import.js";
import { showQuery } from "./query.js";
import { prepareSignIn } from "./signin.js";
import { showTable } from "./table.js";
import { prepareSide, showStart } from "./tables.js";
import { lastEdge, watchNode, whenWatched } from "./watch.js";

/** Each fills the container that it gets, and may return a function for when the reader sees it. */
const PAGES = {
  "": showStart,
  table: showTable,
  query: showQuery,
  cluster: showCluster,
  backups: showBackups,
};
const KEYS = [
  ["/", "find a table"],
  ["Alt 1 … 4", "data, query, cluster, backups"],
  ["Ctrl Enter", "run the query, save a row"],
  ["Ctrl Space", "complete the word"],
  ["↑ ↓ Enter", "choose and open a row"],
  ["← → Enter", "choose and edit a cell"],
  ["Space", "select a row"],
  ["Esc", "close"],
  ["?", "this list"],
];

const byId = (id) => document.getElementById(id);
const main = byId("main");

async function showPage() {
  const { page, names, parameters } = currentAddress();
  const part = page === "table" ? "" : page;
  for (const link of byId("pages").children) {
    link.toggleAttribute("aria-current", link.hash === `#/${part}`);
  }
  document.body.dataset.page = page;
  document.title = `${names[0] ?? (page || "Tables")} – Ferrolite`;
  main.setAttribute("aria-busy", "true");
  // The old page stays until the new one is complete. A page that is still loading must not draw
  // over a later one.
  const container = h("div", { class: "page" });
  showPage.current = container;
  let begin = null;
  try {
    begin = await (PAGES[page] ?? showStart)(container, names, parameters);
  } catch (error) {
    container.replaceChildren(failure(error));
  }
  if (showPage.current !== container) return;
  const focused = main.contains(document.activeElement) ? document.activeElement : null;
  main.replaceChildren(container);
  main.removeAttribute("aria-busy");
  // Who sorts or filters with the keyboard stays where he was.
  if (focused)
    [...main.querySelectorAll(focused.tagName)]
      .find((other) => other.textContent === focused.textContent)
      ?.focus();
  begin?.();
}

function showState(store, error) {
  const state = byId("state");
  const hasLeader = Boolean(store?.leader?.node_id);
  const edge = lastEdge();
  const isWell = edge ? edge.state === "following" : hasLeader;
  state.className = error ? "down" : isWell ? "up" : "wait";
  // Without the permission, there is nothing to say.
  state.hidden = error?.status === 401;
  const role = edge ? "edge replica" : hasLeader ? store.raft.state.toLowerCase() : "no leader";
  state.textContent = error ? "no answer" : [store.node_id, role].filter(Boolean).join(" · ");
}

/** Light, dark, or what the system says. */
function prepareTheme(button) {
  const themes = ["system", "light", "dark"];
  const set = (theme) => {
    document.documentElement.dataset.theme = theme;
    button.title = `Colours: ${theme}`;
    button.setAttribute("aria-label", button.title);
    localStorage.setItem("theme", theme);
  };
  set(localStorage.getItem("theme") ?? "system");
  button.addEventListener("click", () =>
    set(themes[(themes.indexOf(document.documentElement.dataset.theme) + 1) % themes.length]),
  );
}

function showKeys() {
  dialog(
    "Keys",
    (close) => [
      h("h2", {}, "Keys"),
      h(
        "dl",
        { class: "facts" },
        KEYS.flatMap(([key, meaning]) => [h("dt", {}, h("kbd", {}, key)), h("dd", {}, meaning)]),
      ),
      h("div", { class: "actions" }, h("button", { onclick: close, autofocus: true }, "Close")),
    ],
    "small",
  );
}

addEventListener("keydown", (event) => {
  const isTyping = event.target.closest("input, textarea, select, dialog");
  const page = event.altKey && byId("pages").children[Number(event.key) - 1];
  if (page) page.click();
  else if (isTyping || event.ctrlKey || event.metaKey) return;
  else if (event.key === "/") byId("search").focus();
  else if (event.key === "?") showKeys();
  else return;
  event.preventDefault();
});

async function start() {
  await Promise.all([prepareSide(byId("tables"), byId("search")), showPage()]);
  performance.mark("ready");
  watchNode();
}

// First, so that the node answers while the rest is prepared.
start();
prepareTheme(byId("theme"));
prepareSignIn(byId("user"), byId("signout"), byId("signin"));
prepareImport();
byId("keys").addEventListener("click", showKeys);
addEventListener("hashchange", showPage);
// The editor would lose its results.
for (const type of ["signin", "written"])
  addEventListener(type, () => currentAddress().page !== "query" && showPage());
whenWatched(showState);
countAlarms(byId("alarms"));
