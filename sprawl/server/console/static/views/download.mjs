// Downloads all messages that a search finds, as JSON lines or as CSV for spreadsheets.

import { ask, at as path } from "../api.mjs";
import { FormDialog } from "../dialogs.mjs";
import { html, useEffect, useRef, useState } from "../html.mjs";
import { fieldsOf } from "../json.mjs";
import { count } from "../text.mjs";

const MOST = 200_000; // messages in one file, because the page holds them all
const AT_ONCE = 500;
const COLUMNS = 100;
const AGAIN_MS = 1000; // until a leader that does not answer is asked again
const OTHERS = "others"; // the column for what has no column of its own
const EXACT = "record";

/** Returns the part as JSON text, with all digits. */
const jsonOf = (record, part) => record.decoded?.[part]?.json ?? JSON.stringify(record[part]);

/** Returns all of a message as fields of a JSON object. */
function exactly(record) {
  const schemas = ["key", "value"].filter((part) => record.decoded?.[part]?.schema);
  const parts = [
    `"partition": ${record.partition}, "offset": ${record.offset}, "timestamp": ${record.timestamp}`,
    `"key": ${jsonOf(record, "key")}, "value": ${jsonOf(record, "value")}, "headers": ${JSON.stringify(record.headers)}`,
    ...schemas.map((part) => `"${part}_schema": ${JSON.stringify(record.decoded[part].schema)}`),
  ];
  return parts.join(", ");
}

/** Returns a line as `sprawl-admin topic consume --format json` prints it, so that `topic produce` takes it. */
export const lineOf = (topic, record) => `{"topic": ${JSON.stringify(topic)}, ${exactly(record)}}\n`;

/** Spreadsheets calculate formulas, and change text that looks like a number or a date. An apostrophe prevents it. */
export function cellOf(text) {
  const changes = /^\s*(=|[+@-].*[(|!])/s.test(text) || (/^[-+]?\d[\d\s.,:/eE+-]*$/.test(text) && String(Number(text)) !== text);
  return `"${(changes ? `'${text}` : text).replaceAll('"', '""')}"`;
}

const asText = (json) => {
  const value = JSON.parse(json);
  return typeof value === "string" ? value : value === null ? "" : json;
};

/**
 * Returns a table with a column for each field of the values, or one for whole values that are no JSON objects. The last
 * column has the exact message, because `15` may be a number or text: `sprawl-admin topic produce --format csv` uses it.
 */
export function tableOf(records) {
  const rows = records.map((record) => {
    const value = record.decoded?.value?.json ?? (typeof record.value === "string" ? record.value : null);
    const fields = value === null ? null : fieldsOf(value);
    const headers = record.headers.map(({ name, value }, index, all) => {
      const before = all.slice(0, index).filter((each) => each.name === name).length;
      return [`headers.${name}${before ? `[${before}]` : ""}`, asText(JSON.stringify(value))];
    });
    const parts = fields?.map(([name, json]) => [`value.${name}`, asText(json)]) ?? [["value", value ?? asText(jsonOf(record, "value"))]];
    return new Map([
      ["time", record.timestamp < 0 ? "" : new Date(record.timestamp).toISOString().replace("T", " ").replace("Z", "")],
      ["partition", String(record.partition)],
      ["offset", String(record.offset)],
      ["key", asText(jsonOf(record, "key"))],
      ...parts,
      ...headers,
    ]);
  });
  const names = new Set(["time", "partition", "offset", "key"]);
  for (const row of rows) {
    for (const name of row.keys()) if (names.size < COLUMNS) names.add(name);
    const others = [...row].filter(([name]) => !names.has(name));
    if (others.length) row.set(OTHERS, JSON.stringify(Object.fromEntries(others)));
  }
  if (rows.some((row) => row.has(OTHERS))) names.add(OTHERS);
  rows.forEach((row, index) => row.set(EXACT, `{${exactly(records[index])}}`));
  names.add(EXACT);
  const line = (cells) => `${cells.join(",")}\r\n`;
  const time = (row) => `"${row.get("time")}"`;
  return [
    "\ufeff", // tells Excel that the file is UTF-8
    line([...names].map(cellOf)),
    ...rows.map((row) => line([...names].map((name) => (name === "time" ? time(row) : cellOf(row.get(name) ?? ""))))),
  ];
}

export function save(parts, name, type) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob(parts, { type }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

/** Shows how far a search has come. */
export function Progress({ found, stop, verb = "Stop" }) {
  const part = found.scanned / Math.max(found.scanned + found.left, 1);
  return html`<p class="progress" role="status">
    <progress value=${part} aria-label="Part of the topic that is read"></progress>
    <span>${count(found.scanned)} messages read, ${count(found.rows.length)} found, ${count(found.left)} left</span>
    <button type="button" class="small" onClick=${stop}>${verb}</button>
  </p>`;
}

export function Download({ topic, wanted, close }) {
  const [format, setFormat] = useState("jsonl");
  const [found, setFound] = useState(null);
  const run = useRef({ control: new AbortController(), stopped: false });
  useEffect(() => () => run.current.control.abort(), []);
  const load = async () => {
    const records = [];
    let positions = wanted.positions;
    let scanned = 0;
    do {
      const body = { ...wanted, limit: AT_ONCE, ...(positions && { positions, partitions: undefined }) };
      const answer = await ask("POST", path`/v1/topics/${topic.name}/search`, body, run.current.control.signal);
      records.push(...answer.records);
      scanned += answer.scanned;
      positions = answer.positions;
      setFound({ rows: records, scanned, left: answer.left, unavailable: answer.unavailable });
      if (answer.finished || !positions.length) break;
      if (answer.unavailable.length && !answer.left) await new Promise((done) => setTimeout(done, AGAIN_MS));
    } while (!run.current.stopped && records.length < MOST);
    const name = topic.name.replace(/[^\w.-]/g, "_");
    if (format === "csv") save(tableOf(records), `${name}.csv`, "text/csv");
    else save(records.map((each) => lineOf(topic.name, each)), `${name}.jsonl`, "application/jsonl");
  };
  const choice = (id, title, note) => html`<label class="choice">
    <input type="radio" name="format" checked=${format === id} onInput=${() => setFormat(id)} />
    <span><b>${title}</b><small>${note}</small></span>
  </label>`;
  return html`<${FormDialog} title="Download messages" verb="Download" act=${load} close=${close}>
    <p>All messages that match the current search, in the same order, up to ${count(MOST)}.</p>
    ${choice("jsonl", "JSON lines", "Exact. `sprawl-admin topic produce --format json` takes them.")}
    ${choice("csv", "CSV", "For spreadsheets, with a column for each field. `sprawl-admin topic produce --format csv` takes it back.")}
    ${found !== null && html`<${Progress} found=${found} stop=${() => (run.current.stopped = true)} verb="Stop and save these" />`}
    ${found?.unavailable.length > 0 &&
    html`<p class="stale" role="status">Waiting for partition ${found.unavailable.slice(0, 10).join(", ")}, whose leader is not responding. If you stop now, the file lacks its messages.</p>`}
  <//>`;
}
