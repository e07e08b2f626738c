// Draws charts of rows.

import { h, select, svg } from "./dom.js";
import { count, kindOf, numberFormat, textOf } from "./values.js";

export const POINTS_MAX = 2000;
const BARS_MAX = 40;
const HEIGHT = 320;
const DATE = /^\d{4}-\d\d(-\d\d)?([T ][\d:.]+(Z|[+-]\d\d:?\d\d)?)?$/;

/** What a column holds: "number", "date", "text", or "none" if there is nothing to draw. */
export function kindOfColumn(rows, at) {
  const values = rows
    .slice(0, 200)
    .map((row) => row[at])
    .filter((value) => value !== null);
  if (values.length === 0) return "none";
  if (values.every((value) => ["integer", "real"].includes(kindOf(value)))) return "number";
  if (values.every((value) => kindOf(value) === "text" && DATE.test(textOf(value)))) return "date";
  return values.some((value) => kindOf(value) === "blob") ? "none" : "text";
}

export function isChartable(columns, rows) {
  return (
    rows.length > 1 &&
    columns.length > 1 &&
    columns.some((_, at) => kindOfColumn(rows, at) === "number")
  );
}

/** A chart with choices of what to draw. */
export function chartPanel(columns, rows) {
  const kinds = columns.map((_, at) => kindOfColumn(rows, at));
  const numbers = columns.map((_, at) => at).filter((at) => kinds[at] === "number");
  const firstX = Math.max(
    0,
    kinds.findIndex((kind) => kind === "date" || kind === "text"),
  );
  const names = columns.map((column, at) => [String(at), column]);
  const container = h("div");
  const draw = () => {
    const [across, up] = [Number(x.value), Number(y.value)];
    container.replaceChildren(
      chart(rows, across, up, `${columns[up]} by ${columns[across]}`, form.value === "dots"),
    );
  };
  const x = select({ onchange: draw }, names, String(firstX));
  const firstY = numbers.find((at) => at !== firstX) ?? numbers[0];
  const y = select(
    { onchange: draw },
    names.filter((_, at) => kinds[at] === "number"),
    String(firstY),
  );
  const form = select(
    { onchange: draw },
    [
      ["auto", "bars or line"],
      ["dots", "dots"],
    ],
    "auto",
  );
  draw();
  return h(
    "div",
    { class: "chart-panel" },
    h(
      "div",
      { class: "bar" },
      h("label", { class: "inline" }, "Show", y),
      h("label", { class: "inline" }, "by", x),
      h("label", { class: "inline" }, "as", form),
    ),
    container,
  );
}

/**
 * Draws column `y` against column `x`. Texts give horizontal bars, few numbers vertical ones, and
 * many points a line. Here the values may be rounded.
 */
export function chart(rows, x, y, title, isDots = false) {
  const kind = kindOfColumn(rows, x);
  const points = rows
    .filter((row) => row[x] !== null && row[y] !== null)
    .slice(0, POINTS_MAX)
    .map((row) => ({
      label: textOf(row[x]),
      position: kind === "date" ? Date.parse(textOf(row[x])) : Number(textOf(row[x])),
      value: Number(textOf(row[y])),
    }));
  if (points.length === 0)
    return h(
      "p",
      { class: "note" },
      "There is nothing to draw: these columns have no values in the same row.",
    );
  if (kind === "text" && !isDots) return horizontalBars(points, title);
  if (kind === "text") points.forEach((point, at) => (point.position = at));
  const notes =
    rows.length > POINTS_MAX
      ? [h("p", { class: "note" }, `The first ${count(POINTS_MAX)} points.`)]
      : [];
  return h("figure", { class: "chart" }, plot(points, title, kind, isDots), notes);
}

function horizontalBars(points, title) {
  const shown = points.slice(0, BARS_MAX);
  const largest = Math.max(...shown.map((point) => Math.abs(point.value))) || 1;
  return h(
    "figure",
    { class: "chart" },
    h(
      "table",
      { class: "bars" },
      h("caption", { class: "hidden" }, title),
      h(
        "tbody",
        {},
        shown.map((point) =>
          h(
            "tr",
            {},
            h("th", { scope: "row" }, point.label || "empty"),
            h("td", {}, bar(Math.abs(point.value) / largest)),
            h("td", { class: "number" }, exact(point.value)),
          ),
        ),
      ),
    ),
    points.length > BARS_MAX
      ? h("p", { class: "note" }, `The first ${BARS_MAX} of ${count(points.length)}.`)
      : null,
  );
}

/** `part` is from 0 to 1. */
function bar(part) {
  const made = h("div", { class: "fill" });
  made.style.inlineSize = `${part * 100}%`;
  return made;
}

/** A drawing with axes. It follows the width of the page. */
function plot(points, title, kind, isDots) {
  const readout = h("figcaption", { "aria-live": "polite" }, title);
  const frame = h("div", { class: "plot" });
  const isOrdered = points.every((point, at) => at === 0 || point.position >= points[at - 1].position);
  if (!isOrdered && !isDots) points.sort((a, b) => a.position - b.position);
  const draw = () =>
    frame.clientWidth > 0 &&
    frame.replaceChildren(drawing(points, title, kind, isDots, frame.clientWidth, readout));
  new ResizeObserver(draw).observe(frame);
  return [readout, frame];
}

function drawing(points, title, kind, isDots, width, readout) {
  const all = points.map((point) => point.value);
  const isBars = !isDots && kind === "number" && points.length <= BARS_MAX;
  const low = Math.min(...all, isDots ? Infinity : 0);
  const high = Math.max(...all, isDots ? -Infinity : 0);
  const ticks = steps(low, high, 5);
  const left = 12 + 7 * Math.max(...ticks.map((tick) => short(tick).length));
  const [top, right, bottom] = [10, 16, 26];
  const positions = points.map((point) => point.position);
  const [start, end] = [Math.min(...positions), Math.max(...positions)];
  const step = isBars ? (width - left - right) / points.length : 0;
  const xOf = (point, at) =>
    isBars
      ? left + step * (at + 0.5)
      : left + ((point.position - start) / (end - start || 1)) * (width - left - right);
  const [first, last] = [Math.min(low, ticks[0]), Math.max(high, ticks.at(-1))];
  const yOf = (value) =>
    top + (1 - (value - first) / (last - first || 1)) * (HEIGHT - top - bottom);

  const lines = ticks.map((tick) =>
    svg(
      "g",
      {},
      svg("line", {
        class: tick === 0 ? "axis" : "rule",
        x1: left,
        x2: width - right,
        y1: yOf(tick),
        y2: yOf(tick),
      }),
      svg("text", { x: left - 8, y: yOf(tick) + 4, "text-anchor": "end" }, short(tick)),
    ),
  );
  const marks = points
    .map((point, at) => [xOf(point, at), yOf(point.value)])
    .map(([x, y]) =>
      isBars
        ? svg("rect", {
            class: "fill",
            rx: 2,
            x: x - step * 0.38,
            width: step * 0.76,
            y: Math.min(y, yOf(0)),
            height: Math.max(1, Math.abs(y - yOf(0))),
          })
        : isDots
          ? svg("circle", { class: "fill", cx: x, cy: y, r: 3 })
          : `${x.toFixed(1)} ${y.toFixed(1)}`,
    );
  const drawn = isBars || isDots ? marks : svg("path", { class: "line", d: `M${marks.join("L")}` });

  const marksBelow =
    kind === "number" && !isBars
      ? steps(start, end, Math.min(10, width / 70)).map((position) => ({ position, label: short(position) }))
      : points;
  const labels = [];
  let free = -Infinity;
  marksBelow.forEach((point, at) => {
    const text = kind === "date" ? dateLabel(point.position, end - start) : point.label;
    const half = text.length * 3.5 + 8;
    const middle = Math.max(left + half - 16, Math.min(width - half, xOf(point, at)));
    if (middle - half < free) return;
    free = middle + half + (isBars ? 0 : 20);
    labels.push(svg("text", { x: middle, y: HEIGHT - 6, "text-anchor": "middle" }, text));
  });

  const cursor = svg("line", { class: "cursor", y1: top, y2: HEIGHT - bottom, x1: -9, x2: -9 });
  return svg(
    "svg",
    {
      width,
      height: HEIGHT,
      viewBox: `0 0 ${width} ${HEIGHT}`,
      role: "img",
      "aria-label": title,
      onpointermove: (event) => {
        const distance = (at) => Math.abs(xOf(points[at], at) - event.offsetX);
        const nearest = points.reduce(
          (best, _, at) => (distance(at) < distance(best) ? at : best),
          0,
        );
        const position = xOf(points[nearest], nearest);
        cursor.setAttribute("x1", position);
        cursor.setAttribute("x2", position);
        readout.textContent = `${points[nearest].label}: ${exact(points[nearest].value)}`;
      },
    },
    lines,
    drawn,
    labels,
    cursor,
  );
}

/** About `wanted` round numbers between two values. */
function steps(low, high, wanted) {
  const rough = (high - low || 1) / wanted;
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = [1, 2, 5, 10].find((factor) => factor * power >= rough) * power;
  const found = [];
  for (let at = Math.ceil(low / step); at * step <= high + step * 0.01; at += 1)
    found.push(Number((at * step).toPrecision(12)));
  return found;
}

const short = numberFormat({ notation: "compact", maximumFractionDigits: 2 });
const exact = numberFormat({ maximumSignificantDigits: 6 });

function dateLabel(moment, span) {
  const text = new Date(moment).toISOString();
  return span > 86400000 * 800
    ? text.slice(0, 7)
    : span > 86400000 * 2
      ? text.slice(0, 10)
      : text.slice(5, 16).replace("T", " ");
}
