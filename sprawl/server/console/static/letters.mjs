// Reads the headers of dead letters: records that a consumer could not process.

const FAMILIES = [
  { prefix: "__dlq.errors.", who: ["group"], why: ["message"] },
  { prefix: "__connect.errors.", who: ["connector.name"], why: ["exception.message", "exception.class.name", "stage"] },
  { prefix: "__streams.errors.", who: [], why: ["message", "exception"] },
  { prefix: "kafka_dlt-", origin: "original-", binary: true, who: ["original-consumer-group"], why: ["exception-message", "exception-fqcn"] },
];

/** Returns the digits of a big-endian number, which the API gives as text or in base64. */
function digitsOf(value) {
  const bytes = typeof value === "string" ? new TextEncoder().encode(value) : Array.from(atob(value.base64), (sign) => sign.charCodeAt(0));
  return String(Array.from(bytes).reduce((number, byte) => number * 256 + byte, 0));
}

/** Returns `topic`, `partition`, `offset`, `who`, `why` and `tries`; null for other records. */
export function letterOf(headers) {
  for (const { prefix, origin = "", binary, who, why } of FAMILIES) {
    const own = headers.filter((header) => header.name.startsWith(prefix) && header.value !== null);
    const values = new Map(own.map((header) => [header.name.slice(prefix.length), header.value]));
    const first = (...names) => names.map((name) => values.get(name)).find((value) => value && typeof value === "string") ?? "";
    const number = (name) => (binary && values.has(origin + name) ? digitsOf(values.get(origin + name)) : first(origin + name) || "?");
    const topic = first(`${origin}topic`);
    if (topic) {
      return { topic, partition: number("partition"), offset: number("offset"), who: first(...who), why: first(...why), tries: first("delivery.count") };
    }
  }
  return null;
}
