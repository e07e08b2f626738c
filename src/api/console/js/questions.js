// What the importer says about a file: its questions with their choices, the answers, and its notes.

import { h } from "./dom.js";

/**
 * @typedef {import("./upload.js").Report} Report
 * @typedef {import("./upload.js").Message} Message
 * @typedef {import("./upload.js").Hint} Hint
 * @typedef {(option: string, value: string) => void} Choose
 */

/** @param {Message} message */
export const sentence = ({ line, text }) => `${line === null ? "" : `Line ${line}: `}${text}.`;

/** @param {string} text */
const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/**
 * The next question moves under the pointer, and the rest of a double click must not answer it.
 * @param {() => void} act
 * @param {...(Node | string)} content
 */
export function choice(act, ...content) {
  const onclick = (/** @type {MouseEvent} */ event) => event.detail <= 1 && act();
  return h("button", { type: "button", onclick }, ...content);
}

/**
 * @param {string} text
 * @param {Node[]} choices
 */
export const question = (text, choices) =>
  h("fieldset", { class: "question", tabindex: -1 }, h("legend", {}, text), h("div", {}, choices));

/**
 * What stops the import, the open questions, and the notes.
 * @param {Report} report
 * @param {Choose} choose
 */
export function messages({ cause, needs_answers, questions = [], notes = [] }, choose) {
  /** @param {Message} message */
  const withHints = (message) => [
    sentence(message),
    ...message.hints.flatMap(({ option, value, effect }) => [
      " ",
      choice(() => choose(option, value), `${option}=${value}`),
      ` ${effect}.`,
    ]),
  ];
  /** @param {Hint} hint */
  const answer = ({ option, value, effect }) =>
    choice(() => choose(option, value), capital(effect), " ", h("code", {}, `${option}=${value}`));
  const alert = { class: "failure", role: "alert" };
  return [
    ...(cause && !needs_answers ? [h("p", alert, withHints(cause))] : []),
    ...questions.map((open) => question(capital(sentence(open)), open.hints.map(answer))),
    ...notes.map((note) => h("p", { class: "remark" }, withHints(note))),
  ];
}

/**
 * Says why Import waits.
 * @param {Report} report
 */
export function waiting({ questions: { length } = [] }) {
  if (length === 0) return "";
  return `Answer ${length === 1 ? "the question" : `the ${length} questions`} first.`;
}

/**
 * The answers so far, each with a button that takes it back.
 * @param {[string, string][]} given
 * @param {Choose} takeBack
 */
export function answers(given, takeBack) {
  const chips = given.map(([option, value]) => {
    const reset = choice(() => takeBack(option, value), "×");
    reset.setAttribute("aria-label", `Take back ${option} ${value}`);
    return h("span", { class: "chip" }, reset, `${option} ${value}`);
  });
  return chips.length > 0 ? [h("div", { class: "bar" }, chips)] : [];
}
