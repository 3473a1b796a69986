// Downloads all messages that a search finds, as JSON lines or as CSV for spreadsheets.

import { pause, RETRY_MS } from "../api.mjs";
import { Dialog, FormDialog } from "../dialogs.mjs";
import { csvLine, save, UTF8_MARK } from "../files.mjs";
import { html, useEffect, useRef, useState } from "../html.mjs";
import { fieldsOf } from "../json.mjs";
import { continued, search, searchesOf } from "../search.mjs";
import { count, plural, visible } from "../text.mjs";

const AT_ONCE = 500;
const COLUMNS = 100;
const TIME = "time (UTC)";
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

const asText = (json) => {
  const value = JSON.parse(json);
  return typeof value === "string" ? value : value === null ? "" : json;
};

/** Returns [title, text] for each field, with nested ones as `value.customer.name` unless names have dots themselves. */
function fieldCells(fields, prefix) {
  const isAmbiguous = fields.some(([name]) => name.includes("."));
  return fields.flatMap(([name, json]) => {
    const inner = !isAmbiguous && json[0] === "{" && fieldsOf(json);
    return inner?.length ? fieldCells(inner, `${prefix}${name}.`) : [[prefix + name, asText(json)]];
  });
}

/** Returns the cells by title: one for each field of the value, or one for a whole value that is no JSON object. */
function cellsOf(record) {
  const value = record.decoded?.value?.json ?? (typeof record.value === "string" ? record.value : null);
  const fields = value === null ? null : fieldsOf(value);
  const headers = record.headers.map((header, index, all) => {
    const before = all.slice(0, index).filter(({ name }) => name === header.name).length;
    return [`headers.${header.name}${before ? `[${before}]` : ""}`, asText(JSON.stringify(header.value))];
  });
  const moment = new Date(record.timestamp);
  const hasTime = record.timestamp >= 0 && !Number.isNaN(moment.getTime());
  return new Map([
    [TIME, hasTime ? moment.toISOString().replace("T", " ").replace("Z", "") : record.timestamp < 0 ? "" : String(record.timestamp)],
    ["partition", String(record.partition)],
    ["offset", String(record.offset)],
    ["key", asText(jsonOf(record, "key"))],
    ...(fields ? fieldCells(fields, "value.") : [["value", value ?? asText(jsonOf(record, "value"))]]),
    ...headers,
  ]);
}

/**
 * Collects a CSV file. Pages are kept as blobs, which the browser can move to disk, until all columns are known. The last
 * column has the exact message, because `15` may be a number or text: `sprawl-admin topic produce --format csv` uses it.
 */
export class CsvFile {
  extension = "csv";
  type = "text/csv";
  #titles = new Set([TIME, "partition", "offset", "key"]);
  #hasOthers = false;
  #pages = [];

  add(records) {
    const rows = records.map((record) => {
      const cells = cellsOf(record);
      for (const title of cells.keys()) if (this.#titles.size < COLUMNS) this.#titles.add(title);
      const others = [...cells].filter(([title]) => !this.#titles.has(title));
      this.#hasOthers ||= others.length > 0;
      const own = [...this.#titles].map((title) => cells.get(title) ?? "");
      return [own, others.length ? JSON.stringify(Object.fromEntries(others)) : "", `{${exactly(record)}}`];
    });
    this.#pages.push(new Blob([JSON.stringify(rows)]));
  }

  async parts() {
    const line = (own, others, exact) => csvLine([...own, ...Array(this.#titles.size - own.length).fill(""), ...(this.#hasOthers ? [others] : []), exact]);
    const parts = [UTF8_MARK, line([...this.#titles], OTHERS, EXACT)];
    for (const page of this.#pages) parts.push(new Blob(JSON.parse(await page.text()).map((row) => line(...row))));
    return parts;
  }
}

class JsonLinesFile {
  extension = "jsonl";
  type = "application/jsonl";
  #pages = [];

  constructor(topic) {
    this.topic = topic;
  }

  add(records) {
    this.#pages.push(new Blob(records.map((record) => lineOf(this.topic, record))));
  }

  parts() {
    return this.#pages;
  }
}

/** Adds all matches to the file, until `control.isStopped`. Reports each step, and returns the last report. */
async function collect(topic, wanted, file, control, report) {
  const state = { found: 0, scanned: 0, left: 0, unread: 0, heldBack: new Set(), unavailable: [], error: null, isComplete: false };
  for (let body of searchesOf(wanted, topic.partitions)) {
    for (let isFinished = false; !isFinished; ) {
      if (control.isStopped) return state;
      try {
        const answer = await search(topic.name, { ...body, limit: AT_ONCE }, control.signal);
        file.add(answer.records);
        body = continued(body, answer.positions);
        isFinished = answer.finished;
        answer.held_back.forEach((partition) => state.heldBack.add(partition));
        state.found += answer.records.length;
        state.scanned += answer.scanned;
        state.unread += answer.left_out.length;
        Object.assign(state, { left: answer.left, unavailable: answer.unavailable, error: null });
      } catch (error) {
        if (!error.isTransient) throw error;
        state.error = error;
      }
      report({ ...state });
      if (state.error || (state.unavailable.length && !state.left)) await pause(RETRY_MS);
    }
  }
  return { ...state, isComplete: true };
}

/** Returns a sentence for each part that the file lacks. */
const gapsOf = ({ isComplete, left, unavailable, unread, heldBack }) =>
  [
    !isComplete && `You stopped the download${left ? `, with at least ${plural(left, "message")} left to read` : ""}.`,
    unavailable.length > 0 && `The leaders of ${plural(unavailable.length, "partition")} did not respond: ${unavailable.slice(0, 10).join(", ")}.`,
    unread > 0 && `${plural(unread, "message")} could not be read.`,
    heldBack.size > 0 && `Messages after an open transaction are left out in ${plural(heldBack.size, "partition")}.`,
  ].filter(Boolean);

/** Shows how far a search has come. */
export function Progress({ scanned, found, left, stop, verb = "Stop" }) {
  const part = scanned / Math.max(scanned + left, 1);
  return html`<p class="progress" role="status">
    <progress value=${part} aria-label="Part of the topic that is read"></progress>
    <span>${count(scanned)} messages read, ${count(found)} found, ${count(left)} left</span>
    <button type="button" class="small" onClick=${stop}>${verb}</button>
  </p>`;
}

export function Download({ topic, wanted, close }) {
  const [format, setFormat] = useState("jsonl");
  const [progress, setProgress] = useState(null);
  const [result, setResult] = useState(null);
  const control = useRef(new AbortController()).current;
  useEffect(() => () => control.abort(), []);
  const load = async () => {
    const file = format === "csv" ? new CsvFile() : new JsonLinesFile(topic.name);
    const state = await collect(topic, wanted, file, control, setProgress);
    const gaps = gapsOf(state);
    const name = `${topic.name.replace(/[^\w.-]/g, "_")}${gaps.length ? ".incomplete" : ""}.${file.extension}`;
    save(await file.parts(), name, file.type);
    setResult({ name, gaps, found: state.found });
  };
  if (result) {
    return html`<${Dialog} title=${`Saved ${plural(result.found, "message")}`} close=${close}>
      <p>${result.name} ${result.gaps.length ? "is incomplete." : "has all messages that match."}</p>
      ${result.gaps.map((gap) => html`<p class="stale">${gap}</p>`)}
      <footer><button class="primary" onClick=${close}>Close</button></footer>
    <//>`;
  }
  const choice = (id, title, note) => html`<label class="choice">
    <input type="radio" name="format" checked=${format === id} onInput=${() => setFormat(id)} />
    <span><b>${title}</b><small>${note}</small></span>
  </label>`;
  return html`<${FormDialog} title="Download messages" verb="Download" act=${load} close=${close} stays>
    <p>All messages that match the current search, ${wanted.order} first${searchesOf(wanted, topic.partitions).length > 1 && " within each 100 partitions"}.</p>
    ${choice("jsonl", "JSON lines", "The exact records, for programs.")}
    ${choice("csv", "CSV", "For spreadsheets, with a column for each field.")}
    ${progress && html`<${Progress} ...${progress} stop=${() => (control.isStopped = true)} verb="Stop and save these" />`}
    ${progress?.error && html`<p class="stale" role="status">${visible(progress.error.message)} Retrying.</p>`}
    ${progress?.unavailable.length > 0 &&
    html`<p class="stale" role="status">Waiting for partition ${progress.unavailable.slice(0, 10).join(", ")}, whose leader is not responding. If you stop now, the file lacks its messages.</p>`}
  <//>`;
}
