// Reads JSON in parts, so that a text of any size needs little memory.

/**
 * Finds objects, or lists with `brackets` `[]`: one in each line, or all in one list. `push` takes
 * the next part of the text, and returns the texts of those that are complete. `rest` is what could
 * not be read.
 */
export function jsonReader([open, close] = "{}") {
  let [rest, at, depth, start, isText] = ["", 0, 0, 0, false];
  const push = (text) => {
    rest += text;
    const found = [];
    for (; at < rest.length; at += 1) {
      const character = rest[at];
      if (isText) {
        if (character === "\\") {
          if (at + 1 === rest.length) break;
          at += 1;
        } else if (character === '"') isText = false;
      } else if (character === '"') isText = true;
      else if (character === open) {
        if (depth === 0) start = at;
        depth += 1;
      } else if (character === close) {
        if (depth === 0) break;
        depth -= 1;
        if (depth === 0) found.push(rest.slice(start, at + 1));
      }
    }
    const keep = depth > 0 ? start : at;
    rest = rest.slice(keep);
    at -= keep;
    start = 0;
    return found;
  };
  return { push, rest: () => rest };
}
