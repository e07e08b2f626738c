// The alarms of this node: their number on every page, and their list on that of the cluster.

import { h } from "./dom.js";
import { lastAlarms, whenWatched } from "./watch.js";

/**
 * Calls `draw` only when the alarms change, so that their text can be selected and is read out once.
 * @param {HTMLElement} element
 * @param {(alarms: { name: string, detail: string }[]) => void} draw
 */
function whenChanged(element, draw) {
  let drawn = "";
  whenWatched((/** @type {unknown} */ _, /** @type {unknown} */ error) => {
    const alarms = error ? [] : lastAlarms();
    const text = JSON.stringify(alarms);
    element.hidden = alarms.length === 0;
    if (text !== drawn) draw(alarms);
    drawn = text;
    return element.isConnected;
  });
}

/** @param {HTMLElement} link */
export function countAlarms(link) {
  whenChanged(link, ({ length }) => {
    link.replaceChildren(`${length}`, h("span", {}, length === 1 ? " alarm" : " alarms"));
    link.setAttribute("aria-label", link.textContent);
  });
}

/** @param {HTMLElement} section */
export function listAlarms(section) {
  whenChanged(section, (alarms) =>
    section.replaceChildren(
      h("h2", {}, "Alarms of this node"),
      ...alarms.map(({ name, detail }) => h("p", {}, h("code", {}, name), " ", detail)),
    ),
  );
}
