// A form for a JSON object: one input for each field. It knows the fields from a schema, or from the object itself.
// Works on JSON text, so that long numbers keep all digits.

import { html, useState } from "./html.mjs";
import { fieldsOf, indented } from "./json.mjs";
import { visible } from "./text.mjs";

const NUMBER = /^-?\d+(\.\d+)?([eE][+-]?\d+)?$/;

const kindOf = (json) =>
  json[0] === '"' ? "text" : json === "true" || json === "false" ? "boolean" : NUMBER.test(json) ? "number" : "json";

/** Returns an object with a value for each field of a schema that must have one. */
export function emptyObject(fields) {
  const parts = fields.filter((each) => each.start !== null).map((each) => `${JSON.stringify(each.name)}:${each.start}`);
  return indented(`{${parts.join(",")}}`);
}

/** Returns the JSON of an optional field without a value; null if the field is missing then. */
const noneOf = (field) => (field.start === null ? null : "null");

/** Names what a field without a value has. */
const absentOf = (field) => (field.optional ? "none" : field.start === null ? "default" : "");

const isJson = (text) => {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
};

/** An input for JSON. What is no JSON yet stays in the input, and changes nothing. */
function JsonInput({ field, json, change }) {
  const [draft, setDraft] = useState(json ?? "");
  const wrong = !isJson(draft) && !(draft === "" && field.start === null);
  const typed = (event) => {
    const text = event.target.value;
    setDraft(text);
    if (isJson(text)) change(text);
    else if (text === "" && field.start === null) change(null);
  };
  return html`<textarea class="short" rows="1" aria-label=${field.name} value=${draft} onInput=${typed} spellcheck="false"
      placeholder=${absentOf(field)} aria-invalid=${wrong}></textarea>
    ${wrong && html`<small class="error">Invalid JSON. Strings need quotes.</small>`}`;
}

/** A form for another record. One that may be missing begins without it. */
function Inner({ field, json, change }) {
  const missing = json === undefined || json === "null";
  const mayMiss = field.optional || field.start === null;
  return html`${!missing && html`<${FieldsForm} text=${json} known=${field.fields} change=${change} />`}
    ${(missing || mayMiss) &&
    html`<button type="button" class="small" onClick=${() => change(missing ? emptyObject(field.fields) : noneOf(field))}>
      ${missing ? "Add" : "Remove"} ${visible(field.name)}
    </button>`}`;
}

function Input({ field, json, change }) {
  if (field.fields?.length) return html`<${Inner} field=${field} json=${json} change=${change} />`;
  const typed = (event) => change(event.target.value || noneOf(field));
  const missing = json === undefined || json === "null";
  const choices = field.kind === "boolean" ? ["true", "false"] : field.choices?.map((each) => JSON.stringify(each));
  if (field.kind === "boolean" || field.kind === "choice") {
    return html`<select aria-label=${field.name} value=${missing ? "" : json} onInput=${typed}>
      ${(field.optional || missing) && html`<option value="">${absentOf(field) || "none"}</option>`}
      ${choices.map((each) => html`<option value=${each}>${visible(each.replace(/^"|"$/g, ""))}</option>`)}
    </select>`;
  }
  if (field.kind === "json") return html`<${JsonInput} field=${field} json=${json} change=${change} />`;
  const value = missing ? "" : json[0] === '"' ? JSON.parse(json) : json;
  const given = (event) => {
    const text = event.target.value;
    if (text === "" && field.optional) change(noneOf(field));
    else change(field.kind === "number" && NUMBER.test(text) ? text : JSON.stringify(text));
  };
  return html`<input aria-label=${field.name} inputmode=${field.kind === "number" ? "decimal" : undefined} value=${value}
    placeholder=${absentOf(field)} onInput=${given} autocomplete="off" spellcheck="false" />`;
}

/** `known`: fields of a schema as the API lists them; none for plain JSON. */
export function FieldsForm({ text, known, change }) {
  const now = new Map(fieldsOf(text));
  const names = new Set(known.map((each) => each.name));
  const others = [...now].filter(([name]) => !names.has(name)).map(([name, json]) => ({ name, kind: kindOf(json) }));
  const [first] = useState(() => new Map(others.map((each) => [each.name, each]))); // a field keeps its kind while it is edited
  const set = (name) => (json) => {
    const next = new Map(now).set(name, json);
    if (json === null) next.delete(name);
    const object = `{${[...next].map(([each, value]) => `${JSON.stringify(each)}:${value}`).join(",")}}`;
    change(text.includes("\n") ? indented(object) : object);
  };
  return html`<div class="form-fields">
    ${[...known, ...others.map((each) => first.get(each.name) ?? each)].map(
      (field) => html`<${field.fields?.length ? "div" : "label"} key=${field.name} title=${field.note}>
        <span>${visible(field.name)}</span>
        <div><${Input} field=${field} json=${now.get(field.name)} change=${set(field.name)} />${field.note && html`<small>${visible(field.note)}</small>`}</div>
      <//>`,
    )}
  </div>`;
}
