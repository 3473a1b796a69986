// Splits a query into the parts that the editor colours. The node has the real parser.

import { RESERVED } from "./sql_names.mjs";

const KEYWORDS = new Set([...RESERVED, ..."between exclude explain filter interval over partition replace values".split(" ")]);
const PARTS = /(?<comment>--.*|\/\*[^]*?(?:\*\/|$))|(?<string>'(?:[^']|'')*'?)|"(?:[^"]|"")*"?|(?<number>\d[\d_]*(?:\.\d+)?)|(?<word>[\p{L}_][\p{L}\d_]*)|[^]/gu;

/** Returns [kind, text] for each part. The kind is comment, string, number, keyword, call, or empty. */
export function tokensOf(query) {
  const tokens = [];
  for (const match of query.matchAll(PARTS)) {
    let kind = Object.keys(match.groups).find((name) => match.groups[name] !== undefined) ?? "";
    if (kind === "word") {
      const isKeyword = KEYWORDS.has(match[0].toLowerCase()) && query[match.index - 1] !== ".";
      kind = isKeyword ? "keyword" : query[match.index + match[0].length] === "(" ? "call" : "";
    }
    if (tokens.at(-1)?.[0] === kind) tokens.at(-1)[1] += match[0];
    else tokens.push([kind, match[0]]);
  }
  return tokens;
}
