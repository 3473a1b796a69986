// A form for a JSON object: one input for each field. It knows the fields from a schema, or from the object itself.
// Works on JSON text, so that long numbers keep all digits.

import { useHold } from "./dialogs.mjs";
import { html, useState } from "./html.mjs";
import { parsed } from "./inputs.mjs";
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

/** Functions from the text of a field to its JSON; null removes the field. They throw an `Error` for invalid text. */
const ENCODERS = {
  text: (text, field) => (text === "" && field.optional ? noneOf(field) : JSON.stringify(text)),
  number(text, field) {
    const digits = text.trim();
    if (digits === "" && (field.optional || field.start === null)) return noneOf(field);
    if (field.start !== undefined && /^(NaN|-?Infinity)$/.test(digits)) return JSON.stringify(digits); // only by a schema
    if (!NUMBER.test(digits)) throw new Error("Enter a number, such as 12.50.");
    return digits.replace(/^(-?)0+(?=\d)/, "$1"); // JSON has no leading zeros
  },
  json(text, field) {
    if (text === "" && field.start === null) return null;
    if (parsed(text, JSON.parse).problem) throw new Error("Invalid JSON. Strings need quotes.");
    return text;
  },
};

/** An input that keeps what was typed. While that is invalid, the object is unchanged and the form cannot be sent. */
function TypedInput({ field, json, change }) {
  const [kind] = useState(field.kind === "text" && json?.[0] === '"' && JSON.parse(json).includes("\r") ? "json" : field.kind); // browsers drop carriage returns
  const [text, setText] = useState(() => {
    if (kind === "json") return json ?? "";
    return json === undefined || json === "null" ? "" : json[0] === '"' ? JSON.parse(json) : json;
  });
  const [problem, setProblem] = useState("");
  useHold(Boolean(problem));
  const typed = ({ target }) => {
    const result = parsed(target.value, (input) => ENCODERS[kind](input, field));
    setText(target.value);
    setProblem(result.problem);
    if (!result.problem) change(result.value);
  };
  const attributes = { "aria-label": field.name, "aria-invalid": Boolean(problem), placeholder: absentOf(field), value: text, onInput: typed };
  return html`${kind === "number"
      ? html`<input ...${attributes} inputmode="decimal" autocomplete="off" />`
      : html`<textarea ...${attributes} class=${kind} rows=${Math.min(text.split("\n").length, 6)} spellcheck=${false}></textarea>`}
    ${problem && html`<small class="error">${problem}</small>`}`;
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
  return html`<${TypedInput} field=${field} json=${json} change=${change} />`;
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
