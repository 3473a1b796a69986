// Names in queries: the fields of topics, as DuckDB tells their types, and what fits the word that somebody types.

const PLAIN = /^[a-z_][a-z0-9_]*$/i;
const DOTTED = /^[a-z_][a-z0-9_]*(\.[a-z_][a-z0-9_]*){0,2}$/i;
/** As of `duckdb_keywords()`, those that cannot name a column. */
export const RESERVED = new Set(
  ("all analyse analyze and anti any array as asc asof asymmetric at authorization binary both by case cast check " +
    "collate collation column concurrently constraint create cross default deferrable desc describe distinct do else " +
    "end except false fetch for foreign freeze from full glob group having ilike in initially inner intersect into is " +
    "isnull join lambda lateral leading left like limit natural not notnull null offset on only or order outer " +
    "overlaps pivot pivot_longer pivot_wider placing positional primary qualify references returning right select " +
    "semi show similar some summarize symmetric table tablesample then to trailing true union unique unpack unpivot " +
    "using variadic verbose when where window with").split(" "),
);
const WORDS = ["SELECT", "FROM", "WHERE", "GROUP BY", "ORDER BY", "LIMIT", "JOIN", "latest(", "count(*)", "sum(", "avg(", "min(", "max(", "now() - INTERVAL 1 HOUR"];
const OFFERED = 8;

const quoted = (name) => `"${name.replaceAll('"', '""')}"`;

/** Returns the name of a field as a query has it. */
export const fieldName = (name) => (PLAIN.test(name) && !RESERVED.has(name.toLowerCase()) ? name : quoted(name));

/** Behind a dot, reserved words need no quotes: `kafka.offset`. */
const innerName = (name) => (PLAIN.test(name) ? name : quoted(name));

/** Returns the name of a topic as a query has it: `orders.v1` needs no quotes. */
export const topicName = (name) =>
  DOTTED.test(name) && !name.split(".").some((each) => RESERVED.has(each.toLowerCase())) ? name : quoted(name);

/** Splits `a INTEGER, "b, c" STRUCT(d INTEGER)` at the commas that are outside of quotes and parentheses. */
function parts(text) {
  const found = [""];
  let depth = 0;
  let inQuotes = false;
  for (const each of text) {
    if (each === '"') inQuotes = !inQuotes;
    else if (!inQuotes) depth += each === "(" ? 1 : each === ")" ? -1 : 0;
    if (each === "," && depth === 0 && !inQuotes) found.push("");
    else found[found.length - 1] += each;
  }
  return found.map((each) => each.trim());
}

/** Returns {path, type} for columns and the fields in them: `customer.name`. */
export function fieldsOf(columns, nameOf = fieldName) {
  return columns.flatMap(({ name, type }) => {
    const path = nameOf(name);
    const inside = type.match(/^STRUCT\((.*)\)$/s);
    if (!inside) return [{ path, type }];
    const fields = parts(inside[1]).map((each) => {
      const [, inQuotes, plain, kind] = each.match(/^(?:"((?:[^"]|"")*)"|(\S+))\s+(.*)$/s);
      return { name: plain ?? inQuotes.replaceAll('""', '"'), type: kind };
    });
    return fieldsOf(fields, innerName).map((each) => ({ path: `${path}.${each.path}`, type: each.type }));
  });
}

export const isNumber = (type) => /^(U?(TINY|SMALL|BIG|HUGE)?INT(EGER)?|FLOAT|DOUBLE|DECIMAL\(.*\))$/.test(type);
export const isTime = (type) => /^(TIMESTAMP|DATE)/.test(type);

/** Returns queries about a topic, with its own fields. */
export function examplesOf(topic, fields) {
  const from = `FROM ${topicName(topic)}`;
  const own = fields.filter((each) => !/^(kafka\.|rest$)/.test(each.path));
  const text = own.find((each) => each.type === "VARCHAR" && !/(^|[._])(id|uuid)"?$/i.test(each.path)) ?? own.find((each) => each.type === "VARCHAR");
  const number = own.find((each) => isNumber(each.type) && !/(^|[._a-z])id"?$/i.test(each.path));
  const sum = number ? `, sum(${number.path})` : "";
  const newest = own.length ? "kafka.timestamp, * EXCLUDE (kafka)" : "kafka.timestamp, decode(kafka.key) AS key, decode(kafka.value) AS value";
  return [
    ["Newest", `SELECT ${newest}\n${from}\nORDER BY kafka.timestamp DESC\nLIMIT 20`],
    ["By minute", `SELECT date_trunc('minute', kafka.timestamp) AS minute, count(*) AS records${sum}\n${from}\nGROUP BY 1\nORDER BY 1`],
    text && [`By ${text.path}`, `SELECT ${text.path}, count(*) AS records${sum}\n${from}\nWHERE kafka.timestamp > now() - INTERVAL 1 HOUR\nGROUP BY 1\nORDER BY 2 DESC\nLIMIT 20`],
  ].filter(Boolean);
}

/** Returns the word before the cursor, and names that begin so, or have a part that does. */
export function completions(text, cursor, names) {
  const [word] = text.slice(0, cursor).match(/[\w.$"-]*$/);
  const wanted = word.toLowerCase();
  if (!wanted || /^[\d.]+$/.test(wanted)) return { word, found: [] };
  const known = [...new Set([...names, ...WORDS])].filter((each) => each.toLowerCase() !== wanted);
  const begins = known.filter((each) => each.toLowerCase().replace(/^"/, "").startsWith(wanted.replace(/^"/, "")));
  const inside = known.filter((each) => !begins.includes(each) && each.toLowerCase().split(/[."]/).some((part) => part.startsWith(wanted)));
  return { word, found: [...begins, ...inside].slice(0, OFFERED) };
}
