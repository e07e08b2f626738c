// Reads SQL text well enough to colour it and to see what kind of statement it is.

const PATTERN = new RegExp(
  [
    /(?<comment>--[^\n]*|\/\*[^]*?(?:\*\/|$))/,
    /(?<text>[xX]?'(?:[^']|'')*(?:'|$))/,
    /(?<name>"(?:[^"]|"")*(?:"|$)|`[^`]*(?:`|$)|\[[^\]]*(?:\]|$))/,
    /(?<number>\b\d[\w.]*(?:(?<=[eE])[+-]\d+)?)/,
    /(?<word>[\p{L}_][\p{L}\p{N}_$]*)/,
    /(?<parameter>[:@$][\p{L}\p{N}_$]+)/,
    /(?<other>[^])/,
  ]
    .map((part) => part.source)
    .join("|"),
  "gu",
);

export const KEYWORDS = new Set(
  `ABORT ACTION ADD AFTER ALL ALTER ALWAYS ANALYZE AND AS ASC ATTACH AUTOINCREMENT BEFORE BEGIN
  BETWEEN BY CASCADE CASE CAST CHECK COLLATE COLUMN COMMIT CONFLICT CONSTRAINT CREATE CROSS
  CURRENT CURRENT_DATE CURRENT_TIME CURRENT_TIMESTAMP DATABASE DEFAULT DEFERRABLE DEFERRED DELETE
  DESC DETACH DISTINCT DO DROP EACH ELSE END ESCAPE EXCEPT EXCLUDE EXCLUSIVE EXISTS EXPLAIN FAIL
  FILTER FIRST FOLLOWING FOR FOREIGN FROM FULL GENERATED GLOB GROUP GROUPS HAVING IF IGNORE
  IMMEDIATE IN INDEX INDEXED INITIALLY INNER INSERT INSTEAD INTERSECT INTO IS ISNULL JOIN KEY LAST
  LEFT LIKE LIMIT MATCH MATERIALIZED NATURAL NO NOT NOTHING NOTNULL NULL NULLS OF OFFSET ON OR
  ORDER OTHERS OUTER OVER PARTITION PLAN PRAGMA PRECEDING PRIMARY QUERY RAISE RANGE RECURSIVE
  REFERENCES REGEXP REINDEX RELEASE RENAME REPLACE RESTRICT RETURNING RIGHT ROLLBACK ROW ROWS
  SAVEPOINT SELECT SET STRICT TABLE TEMP TEMPORARY THEN TIES TO TRANSACTION TRIGGER UNBOUNDED
  UNION UNIQUE UPDATE USING VACUUM VALUES VIEW VIRTUAL WHEN WHERE WINDOW WITH WITHIN WITHOUT`.split(
    /\s+/,
  ),
);

export const FUNCTIONS =
  `abs avg ceil coalesce concat concat_ws count date datetime exp floor format group_concat hex
  ifnull iif instr json json_array json_each json_extract json_group_array json_group_object
  json_object julianday lag lead length like ln log10 lower ltrim max min mod nullif pow printf
  quote random rank replace round row_number rtrim sign sqrt strftime substr sum time total trim
  typeof unixepoch upper`.split(/\s+/);

/**
 * The parts of a text as `{ kind, text, start }`. Kinds: comment, text, name, number, keyword,
 * word, parameter, other.
 */
export function* tokens(text) {
  for (const match of text.matchAll(PATTERN)) {
    let [kind] = Object.entries(match.groups).find(([, found]) => found !== undefined);
    if (kind === "word" && KEYWORDS.has(match[0].toUpperCase())) kind = "keyword";
    yield { kind, text: match[0], start: match.index };
  }
}

/** The keywords outside of all brackets, in upper case. */
function outerKeywords(statement) {
  const found = [];
  let depth = 0;
  for (const { kind, text } of tokens(statement)) {
    if (text === "(") depth += 1;
    else if (text === ")") depth -= 1;
    else if (kind === "keyword" && depth === 0) found.push(text.toUpperCase());
  }
  return found;
}

const VERBS = ["SELECT", "INSERT", "REPLACE", "UPDATE", "DELETE", "VALUES"];

/** SELECT, INSERT, CREATE and so on. A WITH is what follows its tables. */
export function verbOf(statement) {
  const found = outerKeywords(statement);
  return found[0] === "WITH"
    ? (found.find((word) => VERBS.includes(word)) ?? "WITH")
    : (found[0] ?? "");
}

/** Whether the statement only reads. If in doubt, it does not. */
export function isRead(statement) {
  return ["SELECT", "VALUES", "EXPLAIN", "PRAGMA"].includes(verbOf(statement));
}

const SETTINGS =
  `foreign_keys defer_foreign_keys recursive_triggers ignore_check_constraints legacy_alter_table
  reverse_unordered_selects automatic_index trusted_schema full_column_names short_column_names
  analysis_limit`.split(/\s+/);

/** A note if the statement sets or reads what SQLite would keep from one run to the next. */
export function lifetimeNote(statement) {
  const words = [...tokens(statement)]
    .filter(({ kind, text }) => kind !== "comment" && kind !== "text" && text.trim() !== "")
    .map(({ kind, text }) => (kind === "name" ? text.slice(1, -1) : text).toLowerCase())
    .join(" ");
  const pragma = /^pragma (?:\w+ \. )?(\w+) [=(]/.exec(words)?.[1];
  if (SETTINGS.includes(pragma)) return "holds only for the writes of this run";
  if (/^create (temp |temporary |[a-z ]+ temp \.)/.test(words)) return "ends with this run";
  const counter = /\b(last_insert_rowid|changes|total_changes) \( \)/.exec(words)?.[1];
  return counter ? `${counter}() sees only the writes of this run` : "";
}

/** A SELECT that can be continued with LIMIT, because it has none. */
export function isOpenSelect(statement) {
  return verbOf(statement) === "SELECT" && !outerKeywords(statement).includes("LIMIT");
}

/** The statement without its semicolon, with LIMIT. The line break ends a comment. */
export function limited(statement, rows) {
  return `${withoutEnd(statement)}\nLIMIT ${rows}`;
}

function withoutEnd(statement) {
  let end = statement.length;
  for (const { kind, text, start } of tokens(statement)) {
    if (text === ";") end = Math.min(end, start);
    else if (kind !== "comment" && text.trim() !== "") end = statement.length;
  }
  return statement.slice(0, end);
}
