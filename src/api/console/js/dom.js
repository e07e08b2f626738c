// Builds the page. Texts become text nodes and never markup, so that no value from the database can
// run as code.

const SVG = "http://www.w3.org/2000/svg";

/**
 * Makes an element: `h("button", { class: "main", onclick: run }, "Run")`. Children are nodes or
 * texts; `null` and `false` are left out, and so are such attributes.
 */
export function h(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/** The same for drawings. */
export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS(SVG, tag), attributes, children);
}

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name === "value" || name === "checked" || name === "indeterminate")
      element[name] = value;
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(
    ...children.flat().filter((child) => child !== null && child !== undefined && child !== false),
  );
  return element;
}

/** A list of choices. `options` are texts or `[value, text]`. */
export function select(attributes, options, chosen) {
  const made = options.map((option) => {
    const [value, text] = Array.isArray(option) ? option : [option, option];
    return h("option", { value, selected: value === chosen }, text);
  });
  return h("select", attributes, made);
}

/** The content of a `dl` for pairs of label and value. */
export function definitions(pairs) {
  return pairs.flatMap(([label, value]) => [h("dt", {}, label), h("dd", {}, value)]);
}

/** A box that says what went wrong, for people and for screen readers. */
export function failure(error) {
  // The API keeps SQLite's own texts, which name no limit.
  const limits = /(string or blob too big|statement too long)$/.test(error.message)
    ? ". The fixed limits are 16 MiB for a row and 33 MiB for a statement."
    : "";
  return h("p", { class: "failure", role: "alert" }, error.message + limits);
}

/** What stands where something is still missing: a heading, a sentence, and what to do. */
export function empty(title, text, ...actions) {
  return h(
    "div",
    { class: "empty" },
    h("h2", {}, title),
    h("p", {}, text),
    h("div", { class: "actions" }, actions),
  );
}

/** Shows a short message for some seconds. Screen readers read it out. */
export function say(text, seconds = 5) {
  const container = document.getElementById("messages");
  container.replaceChildren(h("p", {}, text));
  clearTimeout(say.timer);
  say.timer = setTimeout(() => container.replaceChildren(), seconds * 1000);
}

/**
 * Opens a dialog and returns it. It is removed when it closes. `make` gets the function that closes
 * it and returns its content.
 */
export function dialog(label, make, className = "") {
  const box = h("dialog", { "aria-label": label, class: className, onclose: () => box.remove() });
  box.append(...[make(() => box.close())].flat());
  // A click beside it closes it, but never at the cost of what was typed or of work under way.
  let [isPressedBeside, hasInput] = [false, false];
  const isBeside = ({ target, clientX: x, clientY: y }) => {
    const { left, right, top, bottom } = box.getBoundingClientRect();
    return target === box && (x < left || x > right || y < top || y > bottom);
  };
  box.addEventListener("input", () => (hasInput = true));
  box.addEventListener("mousedown", (event) => (isPressedBeside = isBeside(event)));
  box.addEventListener("click", (event) => {
    const isInUse = hasInput || box.matches("[aria-busy], :has(progress)");
    if (!isPressedBeside || !isBeside(event) || event.detail > 1 || isInUse) return;
    if (box.dispatchEvent(new Event("cancel", { cancelable: true }))) box.close();
  });
  document.body.append(box);
  box.showModal();
  return box;
}

/**
 * Asks before something that cannot be undone. Calls `act` only after a yes.
 * @param {Node[]} details
 */
export function confirm(question, yes, act, details = []) {
  return dialog(
    question,
    (close) => [
      h("p", {}, question),
      ...details,
      h(
        "div",
        { class: "actions" },
        // The question may appear under the second half of a double click.
        h("button", { class: "danger", onclick: (e) => e.detail < 2 && (close(), act()) }, yes),
        h("button", { onclick: close, autofocus: true }, "Cancel"),
      ),
    ],
    "small",
  );
}

/** Lets the browser save a text or a list of texts as a file. */
export function save(name, parts, type) {
  const url = URL.createObjectURL(new Blob([parts].flat(), { type }));
  h("a", { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60000);
}

/** A button that opens a menu under it. `entries` are `[text, action]`. */
export function menu(text, entries, attributes = {}) {
  const close = () => details.removeAttribute("open");
  const buttons = entries.map(([label, act]) =>
    h("button", { onclick: () => (close(), act()) }, label),
  );
  const details = h(
    "details",
    { class: "menu", ...attributes },
    h("summary", {}, text),
    h("div", {}, buttons),
  );
  details.addEventListener("keydown", (event) => {
    if (event.key !== "Escape") return;
    close();
    details.firstChild.focus();
  });
  details.addEventListener("focusout", (event) => {
    if (event.relatedTarget && !details.contains(event.relatedTarget)) close();
  });
  return details;
}

document.addEventListener("click", (event) => {
  for (const open of document.querySelectorAll("details.menu[open]")) {
    if (!open.contains(event.target)) open.removeAttribute("open");
  }
});

/** For a module that is loaded on demand, and has not arrived. @returns {never} */
export function notLoaded() {
  throw new Error("The node does not answer, or has been upgraded. Reload the page.");
}
