// Keeps in this browser what a user has typed, until that user signs out.

import { user } from "./access.js";
import { say } from "./dom.js";

/** Names the time from one sign-out to the next, in this tab. */
const VISIT = "draft visit";
const random = () => crypto.getRandomValues(new Uint32Array(2)).join("-");

/**
 * The key in `localStorage` under which this user has a draft, a history or a choice.
 * @param {"draft" | "history" | "stepwise"} what
 */
export async function keyOf(what) {
  const { name } = await user().catch(() => ({ name: "?" }));
  return name ? `${what} of ${name}` : what;
}

/**
 * Firefox may lose the state of an earlier entry at a reload, so the tab also keeps checksums of
 * the addresses that it has left: in this visit, and in those that have ended.
 */
const [LEFT, ENDED] = ["draft addresses", "ended addresses"];
const listOf = (/** @type {string} */ key) => sessionStorage.getItem(key) ?? "";
const markOf = (/** @type {string} */ address) =>
  `(${[...address].reduce((sum, it) => (Math.imul(sum, 31) + it.charCodeAt(0)) | 0, 0)})`;

addEventListener("hashchange", ({ oldURL }) => {
  if (oldURL.includes("sql=")) keep(sessionStorage, LEFT, listOf(LEFT) + markOf(oldURL));
});

/** Whether an earlier visit has left this address. Each time counts once. @param {string} address */
function takeEnded(address) {
  const [ended, mark] = [listOf(ENDED), markOf(address)];
  if (ended.includes(mark)) keep(sessionStorage, ENDED, ended.replace(mark, ""));
  return ended.includes(mark);
}

// A link of the page does not lead back.
addEventListener("click", ({ target }) => {
  const link = target instanceof Element && target.closest("a");
  if (link) while (takeEnded(link.href));
});

addEventListener("signout", () => {
  keep(sessionStorage, ENDED, listOf(ENDED) + listOf(LEFT));
  for (const storage of [localStorage, sessionStorage])
    for (const key of Object.keys(storage))
      if (/^(draft|history)\b/.test(key)) storage.removeItem(key);
});

/**
 * @param {Storage} storage
 * @param {string} key
 * @param {string} text
 */
function keep(storage, key, text) {
  try {
    storage.setItem(key, text);
  } catch {
    storage.removeItem(key);
    say("The browser has no room for this text, so a reload will lose it.");
  }
}

/**
 * The text with which the editor opens, and a function that keeps its changes. Each entry of the
 * browser's history has its own text. A new one starts with that of its link, or the last one typed,
 * in this tab if there is one.
 * @param {string | null} linked
 */
export async function openDraft(linked) {
  const visit = sessionStorage.getItem(VISIT) ?? random();
  keep(sessionStorage, VISIT, visit);
  // The address of an earlier visit may hold the SQL of a user who has signed out.
  const known = history.state?.visit;
  const isForeign = known !== visit && (takeEnded(location.href) || Boolean(known));
  if (known !== visit)
    history.replaceState({ visit, entry: `draft ${random()}` }, "", isForeign ? "#/query" : null);
  const { entry } = history.state;
  const key = await keyOf("draft");
  const last = sessionStorage.getItem(key) ?? localStorage.getItem(key);
  if (last) keep(sessionStorage, key, last);
  return {
    text: sessionStorage.getItem(entry) ?? (isForeign ? null : linked) ?? last ?? "",
    save: async (/** @type {string} */ text) => {
      keep(sessionStorage, entry, text);
      const own = await keyOf("draft");
      for (const storage of [sessionStorage, localStorage]) keep(storage, own, text);
    },
  };
}
