// Sends a message, or one that exists again. Parts that nobody has changed are sent byte by byte as they were.

import { ask, at as path } from "../api.mjs";
import { Field, FormDialog } from "../dialogs.mjs";
import { emptyObject, FieldsForm } from "../fields.mjs";
import { html, useState } from "../html.mjs";
import { Input, optional, parsed, useInput, wholeNumber } from "../inputs.mjs";
import { fieldsOf, indented } from "../json.mjs";
import { useLive } from "../live.mjs";
import { usePlan } from "../plan.mjs";
import { visible } from "../text.mjs";

const FORMATS = { text: "Text or JSON", schema: "By a schema", bytes: "Bytes, as base64", none: "None" };

/** Returns what a person can edit: {format, text, schema}. */
function editable(record, part) {
  const [data, decoded] = [record?.[part], record?.decoded?.[part]];
  if (decoded?.json !== undefined) return { format: "schema", text: indented(decoded.json), schema: decoded.schema };
  if (data === null || data === undefined) return { format: record ? "none" : "text", text: "", schema: "" };
  return typeof data === "object" ? { format: "bytes", text: data.base64, schema: "" } : { format: "text", text: data, schema: "" };
}

/** Returns the part as the API takes it. */
function given({ format, text, schema }) {
  if (format === "none") return null;
  if (format === "bytes") return { base64: text.replace(/\s/g, "") };
  return format === "schema" ? { schema, text } : text;
}

/** Returns the header as a line. Signs stand for what a line cannot show. */
function lineOf({ name, value }) {
  if (typeof value === "string") return `${name}: ${visible(value).replaceAll("\n", "‹U+000A›")}`;
  return `${name}: ${value === null ? "‹null›" : `‹base64 ${value.base64}›`}`;
}

function valueOf(text) {
  if (text === "‹null›") return null;
  const [, base64] = /^‹base64 ([\w+/=]*)›$/.exec(text) ?? [];
  return base64 === undefined ? text.replace(/‹U\+([0-9A-F]{4,5})›/g, (_, code) => String.fromCodePoint(parseInt(code, 16))) : { base64 };
}

const linesOf = (headers) => headers.map(lineOf).join("\n");

/** Reads `name: value` lines. Those of `before` stand for just these headers. */
function headersOf(text, before) {
  const same = new Map(before.map((each) => [lineOf(each), each]));
  return text.split("\n").filter((line) => line.trim()).map((line) => {
    const colon = line.indexOf(":");
    if (colon < 1) throw new Error(`A header is "name: value", but this line has no name: ${line}`);
    return same.get(line) ?? { name: line.slice(0, colon).trim(), value: valueOf(line.slice(colon + 1).trim()) };
  });
}

/** Returns the record to send. */
function recordOf({ key, value, headers }, from) {
  const same = (part, now) => from && JSON.stringify(now) === JSON.stringify(editable(from, part));
  const record = {
    key: same("key", key) ? from.key : given(key),
    value: same("value", value) ? from.value : given(value),
    headers: headersOf(headers, from?.headers ?? []),
  };
  if (!from && record.key === "") record.key = null;
  return record;
}

/** Returns a new part with the fields that it must have. */
const startOf = ({ schema, format, fields }) => ({
  format: "schema",
  schema,
  text: fields.length || format === "PROTOBUF" ? emptyObject(fields) : "",
});

/** Chooses one of the messages of a Protobuf schema. */
function MessageType({ known, part, name, change }) {
  const choose = (event) => {
    const next = known.messages.find((each) => each.name === event.target.value);
    const started = known.messages.some((each) => part.text === emptyObject(each.fields)); // nothing is filled in yet
    change({ ...part, schema: `${known.schema}#${next.name}`, text: started ? emptyObject(next.fields) : part.text });
  };
  return html`<select aria-label="Message type" value=${name || known.messages[0].name} onInput=${choose}>
    ${known.messages.map((each) => html`<option value=${each.name}>${visible(each.name)}</option>`)}
  </select>`;
}

/** `known`: the newest schema of this part; undefined if there is none. */
function Part({ title, part, change, known, rows, autofocus, note }) {
  const [wanted, setWanted] = useState(() => Boolean(fieldsOf(part.text))); // typing JSON does not open the form
  const set = (name) => (event) => change({ ...part, [name]: event.target.value });
  const setText = (text) => change({ ...part, text });
  const name = title.toLowerCase();
  const [id, message = ""] = part.schema.split("#");
  const isKnown = part.format === "schema" && known?.schema === id;
  const fields = (isKnown && (message ? known.messages.find((each) => each.name === message) : known)?.fields) || [];
  const isObject = ["text", "schema"].includes(part.format) && Boolean(fieldsOf(part.text)?.concat(fields).length);
  const form = isObject && wanted;
  const isBroken = part.format === "text" && /^\s*[{[]/.test(part.text) && Boolean(parsed(part.text, JSON.parse).problem);
  return html`<fieldset class="part">
    <legend>${title}</legend>
    <select aria-label=${`Format of the ${name}`} value=${part.format} onInput=${set("format")}>
      ${Object.entries(FORMATS).map(([id, text]) => html`<option value=${id}>${text}</option>`)}
    </select>
    ${part.format === "schema" &&
    html`<input class="schema" aria-label=${`Schema of the ${name}`} placeholder="ID or subject" value=${part.schema} onInput=${set("schema")} required spellcheck=${false} />`}
    ${isObject && html`<button type="button" class="small" onClick=${() => setWanted(!wanted)}>${form ? "Edit as JSON" : "Edit fields"}</button>`}
    ${isKnown && known.messages.length > 1 && html`<${MessageType} known=${known} part=${part} name=${message} change=${change} />`}
    ${form
      ? html`<${FieldsForm} key=${part.schema} text=${part.text} known=${fields} change=${setText} />`
      : part.format !== "none" &&
        html`<textarea aria-label=${title} rows=${rows} value=${part.text} onInput=${set("text")} spellcheck=${false} autofocus=${autofocus}></textarea>`}
    ${isBroken && html`<small class="error">This is not valid JSON, and would be sent as text.</small>`}
    ${note && html`<small>${note}</small>`}
  </fieldset>`;
}

export function Send({ topic, from, close, sent }) {
  const [changed, setChanged] = useState({});
  const change = (name) => (value) => setChanged((before) => ({ ...before, [name]: value }));
  const live = useLive(path`/v1/topics/${topic.name}/schemas`, 0);
  const schemas = live.data ?? [];
  const partition = useInput("", optional(wholeNumber(0, topic.partitions - 1)));
  const known = (part) => schemas.find((each) => each.part === part);
  const start = (part) => (from || !known(part) ? editable(from, part) : startOf(known(part)));
  const state = { key: start("key"), value: start("value"), headers: linesOf(from?.headers ?? []), ...changed };
  const target = path`/v1/topics/${topic.name}/records`;
  const { value: record, problem } = parsed(state, (parts) => ({ ...recordOf(parts, from), partition: partition.value }));
  const { error } = usePlan(record && target, { records: [record], validate_only: true });
  const isLoaded = Boolean(live.data || live.error);
  const ready = isLoaded && !problem && (!error || error.isTransient);
  const send = async () => {
    const placed = await ask("POST", target, { records: [record] });
    sent(placed?.[0]);
  };
  const none = state.value.format === "none" ? "A tombstone deletes the key from a compacted topic." : "";
  return html`<${FormDialog} title=${from ? "Send a message again" : "Send a message"} verb="Send" act=${send} close=${close} ready=${ready}>
    <${Part} key=${`key ${schemas.length}`} title="Key" part=${state.key} change=${change("key")} known=${known("key")} rows="1" note=${from ? "" : "Empty: no key"} />
    <${Part} key=${`value ${schemas.length}`} title="Value" part=${state.value} change=${change("value")} known=${known("value")} rows="9" autofocus note=${none} />
    <div class="fields">
      <${Field} label="Headers" note="One per line, as name: value">
        <textarea class="short" rows="2" value=${state.headers} onInput=${(event) => change("headers")(event.target.value)} spellcheck=${false}></textarea>
      <//>
      <${Input} label="Partition" note="Default: chosen by the key" inputmode="numeric" state=${partition} />
    </div>
    ${(problem || error) && html`<p class="error" role="status">${visible(problem ?? error.message)}</p>`}
  <//>`;
}
