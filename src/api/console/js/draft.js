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

addEventListener("signout", () => {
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
  const isForeign = Boolean(history.state?.visit) && history.state.visit !== visit;
  if (history.state?.visit !== visit)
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
