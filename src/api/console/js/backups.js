// Backups: the state of the automatic ones, and single ones by hand.

import { may, needs } from "./access.js";
import { call } from "./api.js";
import { failure, h, menu, say } from "./dom.js";
import { importButton } from "./import.js";
import { ago, bytes } from "./values.js";
import { PERIOD_MS, poll } from "./watch.js";

export async function showBackups(container) {
  const state = h("div", { class: "cards" });
  const [mayBackUp, mayRestore] = await Promise.all([may("backup"), may("load")]);
  const offer = h(
    "div",
    { class: "actions" },
    h("button", { class: "main", onclick: () => download("", "sqlite") }, "Download a backup"),
    menu("Other forms", [
      ["SQLite file, compressed", () => download("?compress", "sqlite.gz")],
      ["SQL text", () => download("?fmt=sql", "sql")],
    ]),
  );
  container.replaceChildren(
    h("header", { class: "title" }, h("h1", {}, "Backups")),
    h(
      "div",
      { class: "content" },
      state,
      h(
        "section",
        {},
        h("h2", {}, "By hand"),
        h(
          "p",
          {},
          "A backup is a SQLite file that every SQLite program opens. It is taken while the node is running.",
        ),
        mayBackUp ? offer : note(needs("backup")),
      ),
      h(
        "section",
        {},
        h("h2", {}, "Restore"),
        h("p", {}, "Choose a backup. It replaces everything in this database, on all nodes."),
        mayRestore ? importButton("Choose a file…") : note(needs("load")),
      ),
    ),
  );
  const draw = async () => {
    const found = await poll("status").then(cards, (error) => [
      error.status === 401 ? note(`Automatic backups are not shown. ${error.message}`) : failure(error),
    ]);
    // What has not changed stays, so that it can be selected and is read out once.
    if (found.map((card) => card.textContent).join("") !== state.textContent)
      state.replaceChildren(...found);
  };
  const watch = async () => {
    if (!state.isConnected) return;
    if (!document.hidden) await draw();
    setTimeout(watch, PERIOD_MS);
  };
  await draw();
  return () => setTimeout(watch, PERIOD_MS);
}

const note = (text) => h("p", { class: "note" }, text);

function cards(status) {
  const found = [];
  const { auto_backups: whole, continuous_backups: continuous } = status;
  // Only the leader knows the state of the backups.
  const leads = status.store?.raft?.state === "Leader";
  const leader = status.store?.leader?.node_id;
  const elsewhere = leader ? `see the leader, ${leader}` : "unknown without a leader";
  const age = (time, problem) =>
    time ? ago(time) : !leads ? elsewhere : problem ? "unknown" : "none yet";
  if (whole) {
    found.push(
      card("Automatic backups", whole.error, age(whole.newest_backup_time, whole.error), [
        ["To", whole.upload_destination],
        ["Looks every", whole.upload_interval],
        [
          "Tested",
          !whole.verified
            ? leads
              ? "no"
              : elsewhere
            : whole.verified.ok
              ? `restored and compared, ${ago(whole.verified.time)}`
              : whole.verified.error,
        ],
      ]),
    );
  }
  if (continuous) {
    found.push(
      card("Continuous backups", continuous.error, age(continuous.sent_time, continuous.error), [
        ["To", continuous.place],
        ["Sent by", continuous.active ? "this node" : "the leader"],
      ]),
    );
  }
  if (status.edge) {
    found.push(
      card("Automatic backups", null, "at the cluster", [["Source", status.edge.source]]),
    );
  }
  if (found.length === 0) {
    found.push(
      card("Automatic backups", "Automatic backups are not configured.", "off", [
        ["To begin", "start the nodes with -auto-backup FILE"],
      ]),
    );
  }
  if (status.last_backup_time)
    found.push(card("Last manual backup", null, ago(status.last_backup_time), []));
  return found;
}

function card(title, problem, value, facts) {
  return h(
    "section",
    { class: "card" },
    h("h2", {}, title),
    h("p", { class: "value" }, value),
    problem ? h("p", { class: "problem" }, problem) : null,
    h(
      "dl",
      { class: "facts" },
      facts.flatMap(([label, text]) => [h("dt", {}, label), h("dd", {}, text)]),
    ),
  );
}

/** Fetches the file with the user's password, so that a plain link would not do. */
async function download(parameters, ending) {
  say("Downloading the backup…");
  try {
    const content = await (await call(`db/backup${parameters}`)).blob();
    const url = URL.createObjectURL(content);
    h("a", {
      href: url,
      download: `backup-${new Date().toISOString().slice(0, 19).replaceAll(":", "")}.${ending}`,
    }).click();
    setTimeout(() => URL.revokeObjectURL(url), 60000);
    say(`Backup of ${bytes(content.size)} saved.`);
  } catch (error) {
    say(error.message);
  }
}
