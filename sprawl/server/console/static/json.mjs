// Shows JSON with indentation, colours and folds. Works on the text itself, so that long numbers keep all digits.

import { html, useMemo, useState } from "./html.mjs";
import { count, visible } from "./text.mjs";

const TOKEN = /"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s{}[\],:"]+/g;
const MOST = 100_000; // characters that are coloured; longer texts are shown as they are

const NAME = /^[\p{L}_][\p{L}\p{N}_$-]*$/u;

/** Returns the path of a field as filters have it. */
export const below = (path, name) => (NAME.test(name) ? `${path}.${name}` : `${path}[${JSON.stringify(name)}]`);

function tokensOf(text) {
  if (text.length > MOST || !/^\s*[{[]/.test(text)) return null;
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  return text.match(TOKEN);
}

/** Returns [name, JSON text] for each field; null if the text is no JSON object. */
export function fieldsOf(text) {
  const tokens = tokensOf(text);
  if (tokens?.[0] !== "{") return null;
  const found = [];
  let depth = 0;
  tokens.slice(1, -1).forEach((token, index) => {
    if ("}]".includes(token)) depth -= 1;
    if (depth === 0 && tokens[index + 2] === ":") found.push([JSON.parse(token), ""]);
    else if (depth > 0 || !":,".includes(token)) found.at(-1)[1] += token;
    if ("{[".includes(token)) depth += 1;
  });
  return found;
}

/**
 * Returns [kind, text, path] for each piece of indented JSON; null if the text is no JSON object or list. Values have
 * the path of their field below `root`.
 */
export function pieces(text, root = "value") {
  const tokens = tokensOf(text);
  if (tokens === null) return null;
  const found = [];
  const paths = [root]; // of the objects and lists around the token
  let field = root;
  const line = () => found.push(["", `\n${"  ".repeat(paths.length - 1)}`]);
  tokens.forEach((token, index) => {
    const next = tokens[index + 1];
    if (token === "{" || token === "[") {
      found.push(["", token]);
      paths.push(field);
      if (next !== "}" && next !== "]") line();
    } else if (token === "}" || token === "]") {
      paths.pop();
      const before = tokens[index - 1];
      if (before !== "{" && before !== "[") line();
      found.push(["", token]);
    } else if (token === ",") {
      found.push(["", ","]);
      field = paths.at(-1);
      line();
    } else if (token === ":") {
      found.push(["", ": "]);
    } else if (next === ":") {
      found.push(["key", token]);
      field = below(paths.at(-1), JSON.parse(token));
    } else {
      found.push([token[0] === '"' ? "string" : "literal", token, field]);
    }
  });
  return found;
}

/** Returns JSON with indentation; any other text as it is. */
export const indented = (text) => pieces(text)?.map(([, piece]) => piece).join("") ?? text;

const LONG = 40; // lines of a text whose long parts begin folded
const LONG_PART = 15;

/** Returns {end, size, lines, isLong} for the objects and lists that are not empty, by the index of their first piece. */
export function foldsOf(all) {
  const folds = new Map();
  const open = [];
  let line = 0;
  all.forEach(([kind, piece], index) => {
    if (kind) return;
    if (piece[0] === "\n") line += 1;
    else if (piece === "{" || piece === "[") open.push({ index, line, size: 1 });
    else if (piece === ",") open.at(-1).size += 1;
    else if (piece === "}" || piece === "]") {
      const start = open.pop();
      if (line > start.line) folds.set(start.index, { end: index, size: start.size, lines: line - start.line });
    }
  });
  for (const [index, fold] of folds) fold.isLong = index > 0 && line > LONG && fold.lines > LONG_PART;
  return folds;
}

/** `pick(path, json)` is called for a value that somebody clicks. `brief`: long parts of a long text begin folded. */
export function TextOrJson({ text, root, pick, brief = false }) {
  const all = useMemo(() => pieces(text, root), [text, root]);
  const folds = useMemo(() => foldsOf(all ?? []), [all]);
  const [choices, setChoices] = useState({ text, folded: {} });
  if (all === null) return html`<pre class="content" tabindex="0">${visible(text)}</pre>`;
  const folded = choices.text === text ? choices.folded : {};
  const shownOf = ([kind, piece, path]) => {
    if (!kind) return piece;
    if (!pick || !path || piece.length > 200) return html`<span class=${kind}>${visible(piece)}</span>`;
    return html`<button class=${kind} title="Find messages with this value" onClick=${() => pick(path, piece)}>${visible(piece)}</button>`;
  };
  const shown = [];
  for (let index = 0; index < all.length; index += 1) {
    const [start, fold] = [index, folds.get(index)];
    if (!fold) {
      shown.push(shownOf(all[index]));
      continue;
    }
    const isFolded = folded[start] ?? (brief && fold.isLong);
    const toggle = () => setChoices({ text, folded: { ...folded, [start]: !isFolded } });
    const bracket = all[start][1];
    const size = `${count(fold.size)} ${bracket === "[" ? "item" : "field"}${fold.size === 1 ? "" : "s"}`;
    shown.push(html`<button key=${start} class="fold" aria-expanded=${!isFolded} title=${isFolded ? "Unfold" : "Fold"} onClick=${toggle}>${bracket}${isFolded && html`<i> ${size} </i>`}</button>`);
    if (isFolded) index = fold.end - 1;
  }
  return html`<pre class="content" tabindex="0">${shown}</pre>`;
}

/** Colours the names and texts in the beginning of a JSON text, which stays on one line. */
export function coloured(text) {
  if (!/^\s*[{[]/.test(text)) return visible(text);
  const parts = text.split(/("(?:[^"\\]|\\.)*"?)/);
  return parts.map((part, index) =>
    index % 2 ? html`<span class=${/^\s*:/.test(parts[index + 1]) ? "name-of-field" : "string"}>${visible(part)}</span>` : visible(part),
  );
}
