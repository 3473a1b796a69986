// Lines over time, drawn by uPlot, which a script of its own has loaded before.

import { html, useEffect, useRef, useState } from "./html.mjs";
import { clock, time } from "./text.mjs";

const HEIGHT = 270;
const STEPS = 5; // of the axis of values, at most
const HOUR = 3600;
const MONTH = 28 * 24 * HOUR;
const DARK = window.matchMedia("(prefers-color-scheme: dark)");

const colour = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();

/** Names a time on the axis. `step` is the distance of the marks in seconds. */
function mark(at, step) {
  const date = new Date(at * 1000);
  if (step >= MONTH) return date.toLocaleDateString("en", { year: "numeric", month: "short" });
  const isMidnight = step >= HOUR && date.getHours() === 0;
  return isMidnight ? date.toLocaleDateString("en", { month: "short", day: "numeric" }) : clock(at * 1000, { seconds: step < 60 });
}

/** Returns round marks from 0 to beyond the values. Their distance is at least 1, unless the values have `fractions`. */
export function valueMarks(low, high, fractions) {
  const [least, most] = [Math.min(low ?? 0, 0), Math.max(high ?? 0, 0)];
  const rough = Math.max((most - least || 1) / STEPS, fractions ? 0 : 1);
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = power * [1, 2, 5, 10].find((factor) => factor * power >= rough);
  const [first, last] = [Math.floor(least / step), Math.floor(most / step) + 1];
  return Array.from({ length: last - first + 1 }, (_, index) => Number(((first + index) * step).toPrecision(12)));
}

/** Returns the first index at which any list has a value, so that a chart starts where its data starts. */
export function firstMeasured(lists) {
  const starts = lists.map((values) => values.findIndex((value) => value !== null && value !== undefined));
  return starts.some((index) => index >= 0) ? Math.min(...starts.filter((index) => index >= 0)) : 0;
}

function options(width, series, format, last, fractions) {
  let marksOfValues = [];
  const range = (_, low, high) => {
    marksOfValues = valueMarks(low, high, fractions);
    return [marksOfValues[0], marksOfValues.at(-1)];
  };
  const widthOf = (_, labels) => 20 + 7 * Math.max(3, ...(labels ?? []).map((label) => label.length));
  const axis = { stroke: colour("--muted"), grid: { stroke: colour("--line"), width: 1 }, ticks: { show: false } };
  return {
    width,
    height: HEIGHT,
    padding: [null, 28, null, null],
    cursor: { y: false, points: { size: 7 } },
    legend: { live: true },
    scales: { y: { range } },
    bands: series.flatMap((each, index) =>
      each.above ? [{ series: [index + 1, series.findIndex((lower) => lower.label === each.above) + 1], fill: `${colour(each.colour)}33` }] : [],
    ),
    axes: [
      { ...axis, grid: { show: false }, size: 30, space: 70, values: (_, marks) => marks.map((at) => mark(at, marks[1] - marks[0])) },
      { ...axis, size: widthOf, splits: () => marksOfValues, values: (_, marks) => marks.map((value) => format(value)) },
    ],
    series: [
      { label: "Time", value: (_, at) => (at === null || at === undefined ? last : time(at * 1000)) },
      ...series.map((each) => ({
        label: each.label,
        stroke: colour(each.colour),
        fill: each.fill ? `${colour(each.colour)}22` : undefined,
        dash: each.dash,
        spanGaps: each.sparse,
        width: 2,
        points: { show: (chart, index) => chart.data[index].filter((each) => each !== null).length === 1 },
        value: (chart, value, index) => format(value ?? chart.data[index].findLast((known) => known !== null) ?? null),
      })),
    ],
  };
}

/** Draws each event as a dashed line with its sign. Each kind has its own height, because a join often follows a crash. */
function drawEvents(chart, events) {
  const { ctx: canvas, bbox: area } = chart;
  const scale = window.devicePixelRatio;
  const labels = [...new Set(events.map((event) => event.label))].sort();
  canvas.save();
  Object.assign(canvas, { font: `${12 * scale}px sans-serif`, textAlign: "center", textBaseline: "bottom", lineWidth: scale });
  canvas.setLineDash([3 * scale, 3 * scale]);
  for (const event of events) {
    const x = Math.min(chart.valToPos(event.at / 1000, "x", true), area.left + area.width);
    const top = area.top + 13 * scale * labels.indexOf(event.label);
    if (x < area.left) continue;
    Object.assign(canvas, { strokeStyle: colour(event.colour), fillStyle: colour(event.colour) });
    canvas.stroke(new Path2D(`M${x} ${top}V${area.top + area.height}`));
    canvas.fillText(event.sign, x, top);
  }
  canvas.restore();
}

function EventLegend({ events }) {
  const kinds = new Map(events.map((event) => [event.label, event]));
  const countOf = (label) => events.filter((event) => event.label === label).length;
  return html`<p class="chart-events">
    ${[...kinds].map(([label, event]) => html`<span><b style=${{ color: `var(${event.colour})` }}>${event.sign}</b> ${countOf(label)} ${label}</span>`)}
  </p>`;
}

/**
 * `times` in milliseconds; `series`: {label, colour (a CSS variable), values, fill, dash, sparse, above}. A sparse line
 * goes on across missing values. A band fills the space down to the line whose label is `above`.
 * `last` names the time of the last values, which are shown unless the pointer is at others.
 * `fractions`: `format` shows parts of 1. `events`: {at, label, sign, colour}, which are marked at their times.
 */
export function Chart({ label, times, series, format, last = "now", fractions = false, events = [] }) {
  const marked = useRef(null);
  const first = firstMeasured(series.map((line) => line.values));
  marked.current = events.filter((event) => event.at >= times[first]);
  const box = useRef(null);
  const chart = useRef(null);
  const [dark, setDark] = useState(DARK.matches);
  useEffect(() => {
    const changed = () => setDark(DARK.matches);
    DARK.addEventListener("change", changed);
    return () => DARK.removeEventListener("change", changed);
  }, []);
  const shape = series.map((each) => each.label).join();
  const data = [times.map((at) => at / 1000), ...series.map((line) => line.values)].map((values) => values.slice(first));
  useEffect(() => {
    const element = box.current;
    const hooks = { draw: [(drawn) => drawEvents(drawn, marked.current)] };
    const made = new window.uPlot({ ...options(element.clientWidth, series, format, last, fractions), hooks }, data, element);
    chart.current = made;
    const observer = new ResizeObserver(() => made.setSize({ width: element.clientWidth, height: HEIGHT }));
    observer.observe(element);
    return () => {
      observer.disconnect();
      made.destroy();
    };
  }, [dark, shape, fractions]);
  useEffect(() => {
    chart.current.setData(data);
  }, [times, events.length, ...series.map((each) => each.values)]);
  const now = series.map((each) => `${each.label} ${format(each.values.findLast((value) => value !== null) ?? null)}`);
  return html`<div class="chart" role="img" aria-label=${`${label}: ${now.join(", ")}`} ref=${box}></div>
    ${marked.current.length > 0 && html`<${EventLegend} events=${marked.current} />`}`;
}

/** A part of a whole as a bar, with a mark for its expected limit. `plain`: a full bar is nothing bad. */
export function Bar({ part, label, expected, plain = false }) {
  const width = (value) => `${Math.min(Math.max(value, 0), 1) * 100}%`;
  const tone = part === null || plain ? "" : part > 0.85 ? "bad" : part > 0.7 ? "warn" : "";
  return html`<span class="bar ${tone}" role="img" aria-label=${label} title=${label}>
    ${part !== null && html`<i style=${{ width: width(part) }}></i>`}
    ${expected !== undefined && expected !== null && html`<b style=${{ left: width(expected) }}></b>`}
  </span>`;
}
