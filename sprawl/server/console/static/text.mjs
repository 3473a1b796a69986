// Shows numbers, times and foreign text to people.

const NUMBER = new Intl.NumberFormat("en");
const UNITS = ["B", "KB", "MB", "GB", "TB", "PB"];

export const count = (number) => (number === null || number === undefined ? "–" : NUMBER.format(number));

export const plural = (number, one, many = `${one}s`) => `${count(number)} ${number === 1 ? one : many}`;

export function bytes(number) {
  if (number === null || number === undefined) return "–";
  let unit = 0;
  while (number >= 1000 && unit < UNITS.length - 1) {
    number /= 1000;
    unit += 1;
  }
  return `${number >= 100 || unit === 0 ? Math.round(number) : Number(number.toPrecision(2))} ${UNITS[unit]}`;
}

export const rate = (number) => (number === null || number === undefined ? "–" : `${bytes(number)}/s`);

export const percent = (part) => (part === null || part === undefined ? "–" : `${Math.round(part * 100)}%`);

/** Has the steps and words of `duration_text` in base/runtime/durations.py. */
export function duration(seconds) {
  if (seconds === null || seconds === undefined) return "–";
  if (seconds < 1) return seconds === 0 ? "0 s" : `${Math.round(seconds * 1000)} ms`;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} minutes`;
  if (seconds < 172800) return `${Math.round(seconds / 3600)} hours`;
  return `${count(Math.round(seconds / 86400))} days`;
}

/** Shows a configured duration without rounding, as `exact_duration_text` in base/runtime/durations.py does. */
export function exactDuration(ms) {
  const units = [[86_400_000, "day"], [3_600_000, "hour"], [60_000, "minute"], [1000, "second"]];
  const [size, name] = units.find(([unit]) => ms >= unit && (ms * 10) % unit === 0) ?? [];
  return name ? plural(ms / size, name) : `${count(ms)} ms`;
}

/** Shows a latency, with a decimal below 10 ms. */
export function milliseconds(ms) {
  if (ms === null || ms === undefined) return "–";
  return ms >= 10_000 ? duration(ms / 1000) : `${count(ms < 10 ? Number(ms.toFixed(1)) : Math.round(ms))} ms`;
}

export const ago = (ms) => (ms === null || ms === undefined ? "–" : `${duration(Math.max((Date.now() - ms) / 1000, 0))} ago`);

/** The browser's time zone, in which all times are shown and entered. */
export const ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;

const two = (number) => String(number).padStart(2, "0");

export function clock(ms, { seconds = true } = {}) {
  const date = new Date(ms);
  return `${two(date.getHours())}:${two(date.getMinutes())}${seconds ? `:${two(date.getSeconds())}` : ""}`;
}

/** Shows a time of today without its date. `exact`: with milliseconds. */
export function time(ms, { exact = false } = {}) {
  if (ms === null || ms === undefined || ms < 0 || ms > 8.64e15) return "–";
  const date = new Date(ms);
  const day = `${date.getFullYear()}-${two(date.getMonth() + 1)}-${two(date.getDate())}`;
  const shown = exact ? `${clock(ms)}.${String(date.getMilliseconds()).padStart(3, "0")}` : clock(ms);
  return date.toDateString() === new Date().toDateString() ? shown : `${day} ${shown}`;
}

/** Control characters and marks that change the direction of text. Joiners and the tags of flags stay, because emoji need them. */
const UNSEEN = /\u{1F3F4}[\u{E0061}-\u{E007A}]{5}\u{E007F}|[\p{Cc}\p{Cf}\p{Cs}\u2028\u2029]/gu;

/** Replaces characters that cannot be seen, or that would reorder text, by their code points. */
export function visible(text) {
  return text.replace(UNSEEN, (each) =>
    "\n\t\u200c\u200d".includes(each) || each.startsWith("\u{1F3F4}") ? each : `‹U+${each.codePointAt(0).toString(16).toUpperCase().padStart(4, "0")}›`,
  );
}
