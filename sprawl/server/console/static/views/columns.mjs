// Shows chosen fields of messages as columns. The choice is in the address, and the browser keeps it for each topic.

import { Dialog } from "../dialogs.mjs";
import { html, useEffect } from "../html.mjs";
import { below, pieces } from "../json.mjs";
import { visible } from "../text.mjs";

const COLUMNS = "sprawl-columns";
const MOST_COLUMNS = 8;
const MOST_OFFERED = 200;
const SAMPLE = 50; // messages whose fields are offered
const MOST_CHARACTERS = 200; // of a cell

const parsed = new WeakMap(); // by record

/** Returns the JSON texts of a record's fields, by their path as filters have it. A field in a list has several. */
export function valuesOf(record) {
  if (parsed.has(record)) return parsed.get(record);
  const values = new Map();
  const add = (path, json) => (values.get(path) ?? values.set(path, []).get(path)).push(json);
  for (const part of ["value", "key"]) {
    const text = record.decoded?.[part]?.json ?? record[part];
    if (typeof text !== "string") continue;
    for (const [, json, path] of pieces(text, part) ?? []) if (path) add(path, json);
  }
  for (const { name, value } of record.headers) add(below("headers", name), JSON.stringify(value?.base64 ?? value));
  parsed.set(record, values);
  return values;
}

/** Returns the paths in an address or in the storage; none for a text that is no list of them. */
export function columnsIn(text) {
  try {
    return [...new Set(JSON.parse(text).filter((path) => typeof path === "string"))].slice(0, MOST_COLUMNS);
  } catch {
    return [];
  }
}

function stored(topic) {
  try {
    return localStorage.getItem(COLUMNS + topic) ?? "";
  } catch {
    return ""; // a browser without storage
  }
}

/** Returns the chosen paths, and a function to choose others. `query` and `change` are those of `useQuery`. */
export function useColumns(topic, query, change) {
  const text = query.columns ?? stored(topic);
  useEffect(() => {
    if (text && !query.columns) change({ columns: text });
  }, [text, query.columns]);
  const choose = (paths) => {
    const columns = paths.length ? JSON.stringify(paths) : "";
    try {
      if (columns) localStorage.setItem(COLUMNS + topic, columns);
      else localStorage.removeItem(COLUMNS + topic);
    } catch {
      // The choice holds until the page is left.
    }
    change({ columns });
  };
  return [columnsIn(text), choose];
}

export const titleOf = (path) => visible(path.replace(/^value\./, ""));

/** Returns the text of a cell. Numbers keep their digits, because they are never parsed. */
export function cellText(values) {
  const texts = values.slice(0, MOST_CHARACTERS).map((json) => (json[0] === '"' ? JSON.parse(json) : json));
  const text = texts.join(", ");
  return visible(text.length > MOST_CHARACTERS ? `${text.slice(0, MOST_CHARACTERS)}…` : text);
}

export const Cells = ({ record, columns }) =>
  columns.map((path) => {
    const values = valuesOf(record).get(path);
    const text = values ? cellText(values) : "–";
    const isNone = !values || values.every((json) => json === "null");
    return html`<span class="cell ${isNone ? "none" : ""}" data-title=${titleOf(path)} title=${text}><bdi>${text}</bdi></span>`;
  });

export function ChooseColumns({ records, columns, choose, close }) {
  const examples = new Map();
  for (const record of records.slice(0, SAMPLE)) {
    for (const [path, values] of valuesOf(record)) if (!examples.has(path)) examples.set(path, values);
  }
  const offered = [...new Set([...[...examples.keys()].slice(0, MOST_OFFERED), ...columns])];
  const toggle = (path) => choose(columns.includes(path) ? columns.filter((other) => other !== path) : [...columns, path]);
  return html`<${Dialog} title="Columns" close=${close}>
    <p class="muted">
      ${offered.length
        ? `Choose up to ${MOST_COLUMNS} fields. These are from the first messages of the list.`
        : "These messages have no fields, because they are not JSON and have no schema."}
    </p>
    <div class="offered">
      ${offered.map((path) => html`<label>
        <input type="checkbox" checked=${columns.includes(path)} disabled=${columns.length >= MOST_COLUMNS && !columns.includes(path)} onInput=${() => toggle(path)} />
        <bdi class="code">${visible(path)}</bdi><bdi class="muted">${cellText(examples.get(path) ?? [])}</bdi>
      </label>`)}
    </div>
    ${examples.size > MOST_OFFERED && html`<p class="muted">Only the first ${MOST_OFFERED} fields are listed.</p>`}
    <footer>
      <button disabled=${!columns.length} onClick=${() => choose([])}>Show whole values</button>
      <button class="primary" onClick=${close}>Done</button>
    </footer>
  <//>`;
}
