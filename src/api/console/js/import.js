// Takes a file that somebody drops on the page or chooses. What imports it is loaded only then.

import { currentAddress } from "./address.js";
import { h, notLoaded, say } from "./dom.js";

/** Lets people drop files anywhere on the page. */
export function prepareImport() {
  const hint = h("div", { class: "drop", hidden: true }, h("p", {}, "Drop the file to import it"));
  document.body.append(hint);
  const isFile = (event) => [...event.dataTransfer.types].includes("Files");
  addEventListener("dragover", (event) => {
    if (!isFile(event)) return;
    event.preventDefault();
    hint.hidden = false;
  });
  addEventListener("dragleave", (event) => event.relatedTarget === null && (hint.hidden = true));
  addEventListener("drop", (event) => {
    if (!isFile(event)) return;
    event.preventDefault();
    hint.hidden = true;
    const { files } = event.dataTransfer;
    if (files.length > 1)
      say(`The import takes one file at a time, and these are ${files.length}.`);
    else importFile(files[0]);
  });
}

/** A button that opens the browser's list of files. */
export function importButton(text, attributes = {}) {
  const input = h("input", {
    type: "file",
    hidden: true,
    accept: ".csv,.tsv,.txt,.json,.jsonl,.ndjson,.xlsx,.gz,.zip,.db,.sqlite,.sqlite3,.sql,.dump",
    onchange: () => {
      if (input.files[0]) importFile(input.files[0]);
      input.value = "";
    },
  });
  return h("span", {}, h("button", { ...attributes, onclick: () => input.click() }, text), input);
}

async function importFile(file) {
  const address = currentAddress();
  await import("./opening.js")
    .then(({ offerImport }) => offerImport(file, address), notLoaded)
    .catch((error) => say(error.message, 15));
}
