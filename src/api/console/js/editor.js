// A text field for SQL with colours and completion. A coloured copy of the text lies under a real
// text field whose own letters are transparent, so that selection, undo, screen readers and
// telephones work as everywhere.

import { h } from "./dom.js";
import { allColumns } from "./schema.js";
import { FUNCTIONS, KEYWORDS, tokens } from "./sql.js";

/** Longer texts stay without colours, so that typing is quick. */
const COLOURED_CHARS_MAX = 50000;
const SUGGESTIONS_MAX = 8;

/** Returns `{ element, text(), selected(), set(text), focus() }`. `run` gets each Ctrl-Enter. */
export function editor(label, first, run, changed) {
  const copy = h("pre", { "aria-hidden": "true" });
  const list = h("ul", {
    class: "suggestions",
    role: "listbox",
    id: "suggestions",
    "aria-label": "Suggestions",
    hidden: true,
  });
  const input = h("textarea", {
    "aria-label": label,
    "aria-autocomplete": "list",
    "aria-controls": "suggestions",
    spellcheck: "false",
    autocapitalize: "off",
    autocomplete: "off",
    placeholder: "SELECT …",
    value: first,
  });
  const element = h("div", { class: "editor" }, h("div", {}, copy, input), list);
  let suggestions = [];
  /** The suggestion to which the user has moved. Until then, Enter is a line break. */
  let chosen = -1;

  const colour = () => {
    const text = input.value;
    copy.replaceChildren(
      ...(text.length > COLOURED_CHARS_MAX
        ? [text]
        : [...tokens(text)].map(({ kind, text: part }) =>
            kind === "other" ? part : h("span", { class: kind }, part),
          )),
      "\n",
    );
  };

  const close = () => {
    suggestions = [];
    list.hidden = true;
    input.removeAttribute("aria-activedescendant");
  };

  const mark = (at) => {
    chosen = at;
    [...list.children].forEach((item, other) =>
      item.setAttribute("aria-selected", String(other === at)),
    );
    if (at >= 0) input.setAttribute("aria-activedescendant", `suggestion-${at}`);
    else input.removeAttribute("aria-activedescendant");
  };

  const accept = (at) => {
    const { text, start } = suggestions[at];
    input.setSelectionRange(start, input.selectionStart);
    // Only this command keeps the undo of the browser.
    if (!document.execCommand("insertText", false, text))
      input.setRangeText(text, start, input.selectionStart, "end");
    colour();
    close();
  };

  const suggest = async () => {
    const end = input.selectionStart;
    const found = await suggestionsFor(input.value, end).catch(() => []);
    if (end !== input.selectionStart || document.activeElement !== input) return;
    if (found.length === 0) return close();
    suggestions = found;
    list.replaceChildren(
      ...found.map(({ text, kind }, at) =>
        h(
          "li",
          {
            id: `suggestion-${at}`,
            role: "option",
            onpointerdown: (event) => (event.preventDefault(), accept(at)),
          },
          text,
          h("small", {}, kind),
        ),
      ),
    );
    mark(-1);
    list.hidden = false;
    const spot = caretBox(copy, found[0].start);
    const frame = element.getBoundingClientRect();
    list.style.left = `${Math.max(0, Math.min(spot.left - frame.left, frame.width - list.offsetWidth - 8))}px`;
    list.style.top = `${spot.bottom - frame.top + 4}px`;
  };

  input.addEventListener("input", (event) => {
    colour();
    mark(-1);
    changed(input.value);
    if (event.inputType === "insertText" || event.inputType === "deleteContentBackward") suggest();
    else close();
  });
  input.addEventListener("blur", close);
  input.addEventListener("click", close);
  input.addEventListener("keydown", (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) {
      event.preventDefault();
      close();
      return run(event);
    }
    if (event.key === " " && event.ctrlKey) {
      event.preventDefault();
      return suggest();
    }
    if (list.hidden || event.isComposing) return;
    if (event.shiftKey && event.key !== "Shift") return close();
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step) mark((Math.max(chosen + step, -1) + suggestions.length) % suggestions.length);
    else if (event.key === "Tab") accept(Math.max(chosen, 0));
    else if (event.key === "Enter" && chosen >= 0) accept(chosen);
    else if (event.key === "Escape") close();
    else if (["ArrowLeft", "ArrowRight", "Home", "End"].includes(event.key)) return close();
    else return;
    event.preventDefault();
  });

  colour();
  return {
    element,
    text: () => input.value,
    selected: () => input.value.slice(input.selectionStart, input.selectionEnd),
    set: (text) => {
      input.value = text;
      colour();
      changed(text);
    },
    focus: () => input.focus(),
  };
}

/** Where a character of the text is on the screen. */
function caretBox(copy, offset) {
  const walker = document.createTreeWalker(copy, NodeFilter.SHOW_TEXT);
  for (let node = walker.nextNode(); node; node = walker.nextNode()) {
    if (offset < node.length) {
      const range = new Range();
      range.setStart(node, offset);
      range.setEnd(node, offset + 1);
      return range.getBoundingClientRect();
    }
    offset -= node.length;
  }
  return copy.getBoundingClientRect();
}

/** What may follow at a position of the text: `{ text, kind, start }`, the most likely first. */
async function suggestionsFor(text, end) {
  // These look back from the end. A search from the start would reread a long blob at each digit.
  const word = /$(?<=([\p{L}_][\p{L}\p{N}_$]*)?)/u.exec(text.slice(0, end))[1] ?? "";
  const start = end - word.length;
  const columns = await allColumns();
  const before = /$(?<=([\p{L}_][\p{L}\p{N}_$]*|"[^"]+")\.)/u
    .exec(text.slice(0, start))?.[1]
    .replaceAll('"', "");
  if (!before && word === "") return [];
  const used = tablesIn(text, columns);
  const entries = before
    ? (columns.get(used.get(before.toLowerCase())) ?? []).map((column) => [column, "column"])
    : [
        ...[...new Set(used.values())].flatMap((table) =>
          columns.get(table).map((column) => [column, table]),
        ),
        ...[...columns.keys()].map((table) => [table, "table"]),
        ...[...KEYWORDS].map((keyword) => [
          word === word.toLowerCase() && word !== "" ? keyword.toLowerCase() : keyword,
          "keyword",
        ]),
        ...FUNCTIONS.map((name) => [name, "function"]),
      ];
  const wanted = word.toLowerCase();
  const seen = new Set([wanted]);
  const found = entries.filter(([name]) => {
    const key = name.toLowerCase();
    return key.startsWith(wanted) && !seen.has(key) && seen.add(key);
  });
  const isComplete = entries.some(([name]) => name.toLowerCase() === wanted) && !before;
  return (isComplete && found.length > 3 ? [] : found)
    .slice(0, SUGGESTIONS_MAX)
    .map(([name, kind]) => ({
      text:
        kind === "keyword" || /^[\p{L}_][\p{L}\p{N}_]*$/u.test(name)
          ? name
          : `"${name.replaceAll('"', '""')}"`,
      kind,
      start,
    }));
}

/**
 * The tables that the text names, by their name and by their short name (`flights f`), in lower
 * case.
 */
function tablesIn(text, columns) {
  const names = new Map([...columns.keys()].map((table) => [table.toLowerCase(), table]));
  const found = new Map();
  let last = null;
  for (const { kind, text: part } of tokens(text)) {
    if (part.trim() === "" || part.toUpperCase() === "AS") continue;
    const name = part.replace(/^["`[]|["`\]]$/g, "").toLowerCase();
    if (last && kind === "word") found.set(name, last);
    last = names.get(name) ?? null;
    if (last) found.set(name, last);
  }
  return found;
}
