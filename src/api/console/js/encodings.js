// The question of a file's encoding. Each choice shows words of the file as it would read them.

import { h } from "./dom.js";
import { choice, question, sentence } from "./questions.js";
import { openFile } from "./unpack.js";

/** The likeliest come first. */
export const ENCODINGS = `UTF-8 windows-1252 windows-1250 windows-1251 windows-1253 windows-1254
  windows-1255 windows-1256 windows-1257 windows-874 ISO-8859-2 ISO-8859-15 KOI8-R macintosh
  Shift_JIS EUC-JP EUC-KR GBK Big5 UTF-16LE UTF-16BE`.split(/\s+/);
const SAMPLE_BYTES = 60;
const WORD_BYTES_MAX = 24;
const SPACE = 0x20;

/**
 * Words with bytes that are not ASCII. Each has one that those before it lack, because encodings
 * of related languages differ in few letters.
 * @param {AsyncIterable<Uint8Array>} parts
 */
async function foreignWords(parts) {
  /** @type {number[]} */
  const sample = [];
  const seen = new Set();
  /** @type {number[]} */
  let word = [];
  let isNew = false;
  for await (const part of parts) {
    for (const byte of part) {
      // No encoding has these as a part of a letter.
      if (byte >= 0x30 && byte !== 0x3b) {
        if (word.length >= WORD_BYTES_MAX && (isNew || byte < 0x80)) continue;
        word.push(byte);
        isNew ||= byte >= 0x80 && !seen.has(byte);
        if (byte >= 0x80) seen.add(byte);
      } else if (word.length > 0) {
        if (isNew) sample.push(...word, SPACE);
        [word, isNew] = [[], false];
      }
    }
    if (sample.length >= SAMPLE_BYTES) break;
  }
  return Uint8Array.from([...sample, ...(isNew ? word : [])]);
}

/**
 * `null` if the importer does not ask for the encoding, or if the browser finds no sample.
 * @param {File} file
 * @param {import("./upload.js").Report} report
 * @param {import("./questions.js").Choose} choose
 */
export async function encodingQuestion(file, { cause }, choose) {
  const hint = cause?.hints.find(({ option }) => option === "encoding");
  const opened = hint && (await openFile(file).catch(() => null));
  if (!cause || !opened) return null;
  const isWide = (/** @type {string} */ name) => /^utf-16/i.test(name);
  const sample = isWide(hint.value) ? opened.start : await foreignWords(opened.parts());
  const choices = ENCODINGS.filter((name) => isWide(name) === isWide(hint.value)).flatMap((name) => {
    const read = new TextDecoder(name).decode(sample.subarray(0, SAMPLE_BYTES), { stream: true });
    const text = read.replace(/\s+/g, " ").trim();
    if (text === "" || /[\p{Cc}\ufffd]/u.test(text)) return [];
    return [choice(() => choose("encoding", name), h("bdi", {}, text), " ", h("code", {}, name))];
  });
  if (choices.length === 0) return null;
  const text = "The encoding of this file is not known. Which of these texts has the right letters?";
  const asked = question(text, choices);
  asked.append(h("p", { class: "note" }, sentence({ ...cause, line: null })));
  return asked;
}
