// Orders the notes of an import, so that those about changed data are not lost among the others.

/** The report has no field for this, so its wording decides: first losses, then conversions. */
const RANKS = [
  /\bloses?\b|be rounded|are damaged|cut off|left out: the (values|table)|(?<!^)left out(?!:| of)|too many fields|but found|exceeds/,
  /means no value|is read as (the number|-?\d)|is stored as (?!it is|text)|gets an empty|gets its|get (their default|other ids)|are removed|as escapes|end with NULL/,
];

/**
 * @template {{ text: string }} Note
 * @param {Note[]} notes
 */
export function changesFirst(notes) {
  const rank = (/** @type {Note} */ { text }) => {
    const wording = text.replace(/"(\\.|[^"\\])*"/g, '""');
    const found = RANKS.findIndex((pattern) => pattern.test(wording));
    return found < 0 ? RANKS.length : found;
  };
  return notes.toSorted((one, other) => rank(one) - rank(other));
}
