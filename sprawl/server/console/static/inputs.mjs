// Fields that keep what was typed, and the parsers that turn it into values. A parser throws an `Error` for invalid text.
//
// Numbers are typed into plain text fields, because a browser's own field for numbers turns `12,50` into 1250.

import { Field, useHold } from "./dialogs.mjs";
import { html, useState } from "./html.mjs";
import { count } from "./text.mjs";

/** Returns {value} or {problem}. */
export function parsed(text, parse) {
  try {
    return { value: parse(text) };
  } catch (error) {
    return { problem: error.message };
  }
}

/** Returns the state of an `Input`: its `text`, and either its `value` or its `problem`. */
export function useInput(initial, parse) {
  const [text, setText] = useState(String(initial));
  return { text, setText, ...parsed(text, parse) };
}

/** Keeps its dialog from being sent while the text is invalid. `explain(value)` replaces the note for a valid value. */
export function Input({ label, note, state, explain, ...attributes }) {
  const { text, setText, value, problem } = state;
  useHold(Boolean(problem));
  const explained = explain && text.trim() && !problem && explain(value);
  return html`<${Field} label=${label} note=${explained || note} problem=${text !== "" && problem}>
    <input value=${text} aria-invalid=${Boolean(problem) && text !== ""} onInput=${(event) => setText(event.target.value)}
      autocomplete="off" spellcheck=${false} ...${attributes} />
  <//>`;
}

/** An empty field has the value undefined. */
export const optional = (parse) => (text) => (text.trim() === "" ? undefined : parse(text));

/** A name without the spaces around it, which come from pasting. */
export function parseName(text) {
  if (!text.trim()) throw new Error("Enter a name.");
  return text.trim();
}

export const wholeNumber = (min = 0, max = Number.MAX_SAFE_INTEGER) => (text) => {
  const number = /^\s*\d+\s*$/.test(text) ? Number(text) : NaN;
  if (number >= min && number <= max) return number;
  const isBounded = max < 2 ** 31 - 1 || number > max;
  throw new Error(`Enter a whole number ${isBounded ? `from ${count(min)} to ${count(max)}` : `of at least ${count(min)}`}.`);
};

export function positiveNumber(text) {
  if (!/^\s*\d+(\.\d+)?\s*$/.test(text) || !Number(text)) throw new Error("Enter a positive number, such as 12.5.");
  return Number(text);
}

export const listOf = (parse) => (text) => text.split(",").map(parse);

/** Returns a parser for a number with one of these units. Its value is a whole number of the smallest unit. */
const withUnit = (units, examples) => (text) => {
  const [, digits, unit] = /^\s*(\d+(?:\.\d+)?)\s*([a-z]+)\s*$/i.exec(text) ?? [];
  const factor = units.find(([names]) => names.split(" ").includes(unit?.toLowerCase()))?.[1];
  if (!factor) throw new Error(`Enter a number with its unit, such as ${examples}.`);
  const value = Math.round(digits * factor);
  if (!Number.isSafeInteger(value)) throw new Error("This is too large.");
  if (Math.abs(value - digits * factor) > 0.01 && value < 1000) throw new Error("Use a smaller unit, or a whole number.");
  return value;
};

export const durationMs = withUnit(
  [["ms", 1], ["s sec second seconds", 1000], ["m min minute minutes", 60_000], ["h hour hours", 3_600_000], ["d day days", 86_400_000], ["w week weeks", 604_800_000]],
  "30 s, 10 min, 12 h or 3 d",
);

export const sizeBytes = withUnit(
  [["b byte bytes", 1], ["kb", 1e3], ["mb", 1e6], ["gb", 1e9], ["tb", 1e12], ["kib", 2 ** 10], ["mib", 2 ** 20], ["gib", 2 ** 30], ["tib", 2 ** 40]],
  "500 KB, 10 MiB or 2 GB",
);

/** Writes a size so that `sizeBytes` returns exactly this number. */
export function sizeText(number) {
  const units = [["TB", 1e12], ["TiB", 2 ** 40], ["GB", 1e9], ["GiB", 2 ** 30], ["MB", 1e6], ["MiB", 2 ** 20], ["KB", 1e3], ["KiB", 2 ** 10]];
  const [unit, factor] = units.find(([, size]) => number >= size && number % size === 0) ?? ["B", 1];
  return `${number / factor} ${unit}`;
}
