// Draws charts of rows.

import { h, select, svg } from "./dom.js";
import { POINTS_MAX, isDrawn, kindOfColumn, omissionOf, pointsOf, stretchesOf } from "./points.js";
import { count, numberFormat } from "./values.js";

const BARS_MAX = 40;
const HEIGHT = 320;

export function isChartable(columns, rows) {
  return (
    rows.length > 0 &&
    columns.length > 1 &&
    columns.some((_, at) => kindOfColumn(rows, at) === "number")
  );
}

/** A chart with choices of what to draw. `cut` says what `rows` lacks. */
export function chartPanel(columns, rows, cut) {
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
    const how = { kind: kinds[across], isDots: form.value === "dots", notes: [cut] };
    container.replaceChildren(chart(rows, across, up, `${columns[up]} by ${columns[across]}`, how));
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
 * many points a line. `kind` is that of `x`. `total` counts the points if `rows` has only some, and
 * `end` says which.
 */
export function chart(rows, x, y, title, how) {
  const { kind, isDots, total = rows.length, end = "first" } = how;
  const isList = kind === "text" && !isDots;
  const points = pointsOf(rows.slice(0, isList ? BARS_MAX : POINTS_MAX), x, y, kind);
  const notes = [
    total > points.length && `The ${end} ${count(points.length)} of ${count(total)}.`,
    !isList && omissionOf(points, kind),
    ...how.notes,
  ];
  return h(
    "figure",
    { class: "chart" },
    isList
      ? horizontalBars(points, title)
      : points.some(isDrawn)
        ? plot(points, title, how)
        : h("p", {}, "There is nothing to draw."),
    notes.filter(Boolean).map((note) => h("p", { class: "note" }, note)),
  );
}

function horizontalBars(points, title) {
  const values = points.filter(isDrawn).map((point) => point.value);
  const [low, high] = [Math.min(0, ...values), Math.max(0, ...values)];
  const share = (length) => `${(100 * length) / (high - low || 1)}%`;
  // All bars start at zero, and the negative ones go to the left.
  const bar = (value) => {
    const made = h("div", { class: value < 0 ? "fill negative" : "fill" });
    made.style.inlineSize = share(Math.abs(value));
    made.style.marginInlineStart = share(Math.min(value, 0) - low);
    return made;
  };
  const lines = points.map((point) =>
    h(
      "tr",
      {},
      h("th", { scope: "row", title: point.label }, point.label),
      h("td", {}, isDrawn(point) && bar(point.value)),
      h("td", { class: "number" }, point.figure),
    ),
  );
  const caption = h("caption", { class: "hidden" }, title);
  return h("table", { class: "bars" }, caption, h("tbody", {}, lines));
}

/** A drawing with axes. It follows the width of the page. */
function plot(all, title, how) {
  const readout = h("figcaption", { "aria-live": "polite" }, title);
  const frame = h("div", { class: "plot" });
  const placed = all.filter((point) => !Number.isNaN(point.position));
  placed.sort((one, other) => one.position - other.position);
  const stretches = stretchesOf(placed, how.kind, how.isGrouped);
  const draw = () =>
    frame.clientWidth > 0 &&
    frame.replaceChildren(drawing(stretches, title, how, frame.clientWidth, readout));
  new ResizeObserver(draw).observe(frame);
  return [readout, frame];
}

function drawing(stretches, title, { kind, isDots }, width, readout) {
  const points = stretches.flat();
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
  const xOf = (point) =>
    isBars
      ? left + step * (points.indexOf(point) + 0.5)
      : left + (end > start ? (point.position - start) / (end - start) : 0.5) * (width - left - right);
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
  const bar = (point) =>
    svg("rect", {
      class: point.value < 0 ? "fill negative" : "fill",
      rx: 2,
      x: xOf(point) - step * 0.38,
      width: step * 0.76,
      y: Math.min(yOf(point.value), yOf(0)),
      height: Math.max(1, Math.abs(yOf(point.value) - yOf(0))),
    });
  const dot = (point) => svg("circle", { class: "fill", cx: xOf(point), cy: yOf(point.value), r: 3 });
  const corner = (point) => `${xOf(point).toFixed(1)} ${yOf(point.value).toFixed(1)}`;
  const line = (stretch) =>
    stretch[0].position === stretch.at(-1).position
      ? stretch.map(dot)
      : svg("path", { class: "line", d: `M${stretch.map(corner).join("L")}` });
  const drawn = isBars ? points.map(bar) : isDots ? points.map(dot) : stretches.flatMap(line);

  const marksBelow =
    kind === "number" && !isBars && end > start
      ? steps(start, end, Math.min(10, width / 70)).map((position) => ({ position, label: short(position) }))
      : points;
  const labels = [];
  let free = -Infinity;
  marksBelow.forEach((point) => {
    const text = kind === "date" ? dateLabel(point.label, end - start) : point.label;
    const half = text.length * 3.5 + 8;
    const middle = Math.max(left + half - 16, Math.min(width - half, xOf(point)));
    if (middle - half < free) return;
    free = middle + half + (isBars ? 0 : 20);
    labels.push(svg("text", { x: middle, y: HEIGHT - 6, "text-anchor": "middle" }, text));
  });

  const cursor = svg("line", { class: "cursor", y1: top, y2: HEIGHT - bottom, x1: -9, x2: -9 });
  const read = (event) => {
    const frame = event.currentTarget.getBoundingClientRect();
    const [x, y] = [event.clientX - frame.left, event.clientY - frame.top];
    // On a line, the height only decides between points of one position.
    const distance = (point) =>
      Math.hypot(xOf(point) - x, (yOf(point.value) - y) * (isDots ? 1 : 1e-6));
    const nearest = points.reduce((best, point) => (distance(point) < distance(best) ? point : best));
    cursor.setAttribute("x1", xOf(nearest));
    cursor.setAttribute("x2", xOf(nearest));
    readout.textContent = `${nearest.label}: ${nearest.figure}`;
  };
  return svg(
    "svg",
    {
      width,
      height: HEIGHT,
      viewBox: `0 0 ${width} ${HEIGHT}`,
      role: "img",
      "aria-label": title,
      onpointermove: read,
      onpointerdown: read,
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
  // Beyond 2^53, adding 1 changes nothing, so the steps are counted from zero.
  const found = Array.from({ length: wanted + 2 }, (_, at) => (Math.ceil(low / step) + at) * step)
    .filter((tick, at) => at === 0 || tick <= high + step * 0.01)
    .map((tick) => Number(tick.toPrecision(12)));
  return [...new Set(found)];
}

const compact = numberFormat({ notation: "compact", maximumSignificantDigits: 12 });
const short = (tick) => (Math.abs(tick) < 10000 ? String(tick) : compact(tick));

/** As much of a stored date as tells it from its neighbours on the axis. */
function dateLabel(text, span) {
  const days = span / 86400000;
  return text.slice(0, days > 800 ? 7 : days > 2 ? 10 : days > 0.01 ? 16 : 19).replace("T", " ");
}
