// Shows the rows of a query as a table or a chart, and saves them in files.

import { Bar, Chart } from "../chart.mjs";
import { csvLine, save, UTF8_MARK } from "../files.mjs";
import { html, useState } from "../html.mjs";
import { Empty, Panel } from "../parts.mjs";
import { isNumber, isTime } from "../sql_names.mjs";
import { Table } from "../table.mjs";
import { count, plural, visible } from "../text.mjs";

const BARS = 50;
const LINES = ["--accent", "--second", "--warn", "--bad", "--good", "--fifth", "--sixth", "--muted"];

const textOf = (value) => (value === null ? "" : typeof value === "string" ? value : JSON.stringify(value));

/** Removes the noise in which sums of floats end, as in 71188.6500000001. All other values keep their digits. */
function withoutNoise(value, type) {
  if (!/^(FLOAT|DOUBLE)$/.test(type) || typeof value !== "number" || Math.abs(value) >= 1e9) return value;
  const rounded = Number(value.toPrecision(11));
  return rounded === Number(value.toPrecision(13)) ? rounded : value;
}

export const shownText = (value, type) => textOf(withoutNoise(value, type));

function Cell({ value, type }) {
  if (value === null) return html`<span class="muted">NULL</span>`;
  return html`<span title=${visible(textOf(value))}>${visible(shownText(value, type))}</span>`;
}

/** Browsers read times only in the form of ISO 8601. */
const millis = (text) => Date.parse(String(text).replace(" ", "T").replace(/(T.*[+-]\d\d)$/, "$1:00").replace(/(T[\d:.]+)$/, "$1Z"));

/** Returns the indexes of the columns that a chart shows; null if there is no chart. `time` is -1 for bars. */
export function chartOf({ columns, rows }) {
  const indexes = (test) => columns.flatMap(({ type }, at) => (test(type) ? [at] : []));
  const numbers = indexes(isNumber);
  const time = columns.findIndex(({ type }) => isTime(type) && !type.endsWith("]"));
  const labels = indexes((type) => !isNumber(type) && !/[([]/.test(type.replace(/^ENUM.*\)$/s, ""))).filter((at) => at !== time);
  const repeats = (parts) => new Set(rows.map((row) => JSON.stringify(parts.map((at) => row[at])))).size < rows.length;
  if (!numbers.length || rows.length < 2) return null;
  if (time < 0 && !labels.length && numbers.length > 1) labels.push(numbers.shift()); // such as an ID or a status
  if (time < 0) return labels.length ? { time, labels, numbers } : null;
  if (!repeats([time])) return { time, labels: [], numbers };
  if (numbers.length > 1 && repeats([time, ...labels])) labels.push(numbers.shift()); // such as a partition or a status
  return repeats([time, ...labels]) ? null : { time, labels, numbers };
}

const labelOf = (row, chart) => chart.labels.map((at) => (row[at] === null ? "NULL" : textOf(row[at]))).join(", ");

/** Returns the times, and a line for each number and category, the largest category first. */
export function linesOverTime({ columns, rows }, chart) {
  const timed = rows.filter((row) => Number.isFinite(millis(row[chart.time])));
  const times = [...new Set(timed.map((row) => millis(row[chart.time])))].sort((one, other) => one - other);
  const lines = new Map();
  for (const row of timed) {
    for (const at of chart.numbers) {
      const name = (chart.numbers.length > 1 || !chart.labels.length) && columns[at].name;
      const label = [chart.labels.length > 0 && labelOf(row, chart), name].filter((part) => part !== false).join(": ");
      if (!lines.has(label)) lines.set(label, new Map());
      if (row[at] !== null) lines.get(label).set(millis(row[chart.time]), Number(withoutNoise(row[at], columns[at].type)));
    }
  }
  const size = ([, points]) => (chart.labels.length ? [...points.values()].reduce((sum, value) => sum + Math.abs(value), 0) : 0);
  const shown = [...lines].sort((one, other) => size(other) - size(one)).slice(0, LINES.length);
  const series = shown.map(([label, points], at) => ({
    label: visible(label),
    colour: LINES[at],
    sparse: true,
    values: times.map((time) => points.get(time) ?? null),
  }));
  return { times, series, total: lines.size };
}

function Lines({ answer, chart }) {
  const { times, series, total } = linesOverTime(answer, chart);
  const fractions = series.some((line) => line.values.some((value) => value % 1));
  const format = (value) => value?.toLocaleString("en", { maximumSignificantDigits: 15 }) ?? "–";
  return html`${total > series.length && html`<p class="muted">${series.length} of ${count(total)} lines</p>`}
    <${Chart} label="Result" times=${times} series=${series} format=${format} fractions=${fractions} last="last" />`;
}

function Bars({ answer, chart, at }) {
  const { name, type } = answer.columns[at];
  const title = visible(`${name} by ${chart.labels.map((label) => answer.columns[label].name).join(", ")}`);
  const rows = answer.rows.slice(0, BARS);
  const most = Math.max(...rows.map((row) => Math.abs(Number(row[at]))), Number.MIN_VALUE);
  const number = (value) => (value === null ? "NULL" : shownText(value, type));
  return html`<h3>${title}</h3><ul class="bars" aria-label=${title}>
    ${rows.map((row) => html`<li>
      <span title=${visible(labelOf(row, chart))}>${visible(labelOf(row, chart))}</span>
      <${Bar} plain part=${Math.abs(Number(row[at])) / most} label=${number(row[at])} />
      <b>${number(row[at])}</b>
    </li>`)}
    ${answer.rows.length > BARS && html`<li class="muted">The first ${BARS} of ${count(answer.rows.length)} rows</li>`}
  </ul>`;
}

/** Draws the numeric columns that the user has chosen, at first all of them. */
function Charts({ answer, chart }) {
  const [hidden, setHidden] = useState([]);
  const numbers = chart.numbers.filter((at) => !hidden.includes(at));
  const toggle = (at) => setHidden(hidden.includes(at) ? hidden.filter((other) => other !== at) : [...hidden, at]);
  return html`<div class="inside">
    <p class="series">
      ${chart.numbers.map((at) => html`<label>
        <input type="checkbox" checked=${numbers.includes(at)} disabled=${numbers.length === 1 && numbers[0] === at} onInput=${() => toggle(at)} /> ${visible(answer.columns[at].name)}
      </label>`)}
    </p>
    ${chart.time >= 0
      ? html`<${Lines} answer=${answer} chart=${{ ...chart, numbers }} />`
      : numbers.map((at) => html`<${Bars} key=${at} answer=${answer} chart=${chart} at=${at} />`)}
  </div>`;
}

export const csvOf = ({ columns, rows }) => [
  UTF8_MARK,
  csvLine(columns.map((column) => column.name)),
  ...rows.map((row) => csvLine(row.map((value, at) => shownText(value, columns[at].type)))),
];

/** Adds the column `_coverage` to a sample or a partial result, so that a file keeps the label. */
export function labeled(answer) {
  const isPartial = answer.more_rows || answer.topics.some((topic) => topic.partial);
  if (!isPartial && !answer.topics.some((topic) => topic.sample)) return answer;
  const rows = answer.rows.map((row) => [...row, isPartial ? "partial" : "sample"]);
  return { ...answer, columns: [...answer.columns, { name: "_coverage", type: "VARCHAR" }], rows };
}

const hasWarnings = (topic) => topic.warnings.length > 0;

/** Says which records the answer has. Everything that it lacks stands out. */
const Notes = ({ answer }) =>
  answer.topics.map((topic, at) =>
    hasWarnings(topic)
      ? html`<p class="stale" role="status">${visible(answer.notes[at])}</p>`
      : html`<p class="muted note">${visible(answer.notes[at])}</p>`,
  );

/** Returns a JSON object for each row. */
export const linesOf = ({ columns, rows }) =>
  rows.map((row) => `{${columns.map((each, at) => `${JSON.stringify(each.name)}: ${JSON.stringify(withoutNoise(row[at], each.type))}`).join(", ")}}\n`);

/** `all()` returns the answer with all rows. */
export function Result({ answer, asChart, setChart, all }) {
  const [failure, setFailure] = useState("");
  const chart = chartOf(answer);
  const columns = answer.columns.map(({ name, type }, at) => ({
    title: answer.columns.findIndex((each) => each.name === name) === at ? name : `${name} (${at + 1})`,
    kind: isNumber(type) ? "number" : undefined,
    by: (row) => (typeof row[at] === "number" || row[at] === null ? row[at] : textOf(row[at])),
    of: (row) => html`<${Cell} value=${row[at]} type=${type} />`,
  }));
  const download = async (linesFor, name, type) => {
    try {
      const whole = await all();
      save(linesFor(labeled(whole)), name, type);
      const notes = whole === answer ? [] : whole.notes.filter((_, at) => hasWarnings(whole.topics[at]));
      setFailure([...(whole.more_rows ? [`The file has only the first ${count(whole.rows.length)} rows.`] : []), ...notes].join(" "));
    } catch (problem) {
      setFailure(problem.message);
    }
  };
  return html`<${Notes} answer=${answer} />
    <div class="bar-of-tools">
      <span role="status">${answer.more_rows && "The first "}${plural(answer.rows.length, "row")} in ${count(answer.milliseconds)} ms</span>
      <div class="actions">
        ${chart && html`<button aria-pressed=${asChart} onClick=${() => setChart(!asChart)}>Chart</button>`}
        <button onClick=${() => download(csvOf, "query.csv", "text/csv")}>CSV</button>
        <button onClick=${() => download(linesOf, "query.jsonl", "application/jsonl")}>JSON lines</button>
      </div>
    </div>
    ${failure && html`<p class="error" role="alert">${visible(failure)}</p>`}
    ${answer.rows.length === 0
      ? html`<${Empty} title="No rows">The query returned no rows.<//>`
      : html`<${Panel}>
          ${chart && asChart
            ? html`<${Charts} answer=${answer} chart=${chart} />`
            : html`<${Table} columns=${columns} rows=${answer.rows} label="Rows of the query" keepsOrder=${false} />`}
        <//>`}`;
}
