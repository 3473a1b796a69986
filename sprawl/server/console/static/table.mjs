// Tables that draw only the rows in sight, so that thousands of them cost as much as a few.

import { html, useEffect, useRef, useState } from "./html.mjs";

const ROW = 40; // pixels, as in app.css
const ALWAYS = 60; // tables with fewer rows are drawn whole
const AROUND = 12;
const MORE = 100; // rows that a table with sentences adds at a time

function inSight(body, total) {
  const top = body === null ? 0 : -body.getBoundingClientRect().top;
  const first = Math.max(0, Math.floor(top / ROW) - AROUND);
  const last = Math.min(total, Math.ceil((top + window.innerHeight) / ROW) + AROUND);
  return [Math.min(first, Math.max(total - 1, 0)), Math.max(last, 0)];
}

const ORDERS = "sprawl-orders";

function ordersKept() {
  try {
    return JSON.parse(localStorage.getItem(ORDERS)) ?? {};
  } catch {
    return {}; // no storage, or one that something else has written
  }
}

/**
 * Returns the order that a person has chosen, {by, down}, and a function to change it. The browser keeps it for the table
 * with this label, if there is one.
 */
export function useOrder(label) {
  const [order, setOrder] = useState(() => (label && ordersKept()[label]) ?? null);
  const choose = (by, down) => {
    const next = order?.by !== by ? { by, down } : order.down === down ? { by, down: !down } : null;
    setOrder(next);
    if (!label) return;
    try {
      localStorage.setItem(ORDERS, JSON.stringify({ ...ordersKept(), [label]: next ?? undefined }));
    } catch {
      // The order holds until the page is left.
    }
  };
  return [order, choose];
}

const DECIMAL = /^-?\d+(\.\d+)?$/;

const isMissing = (value) => value === null || value === undefined;

/** Compares numbers exactly, also those that are text because they have more digits than a float. */
export function compared(one, other) {
  if (isMissing(one) || isMissing(other)) return isMissing(other) - isMissing(one);
  if (typeof one === "number" && typeof other === "number") return Number(one > other) - Number(one < other);
  if (!DECIMAL.test(one) || !DECIMAL.test(other)) return String(one).localeCompare(String(other), "en", { numeric: true });
  const parts = [one, other].map((number) => String(number).split("."));
  const places = Math.max(...parts.map(([, fraction = ""]) => fraction.length));
  const [first, second] = parts.map(([whole, fraction = ""]) => BigInt(whole + fraction.padEnd(places, "0")));
  return Number(first > second) - Number(first < second);
}

function inOrder(rows, columns, order) {
  const by = columns.find((each) => each.title === order?.by)?.by;
  return by ? [...rows].sort((one, other) => (order.down ? -1 : 1) * compared(by(one), by(other))) : rows;
}

const isLong = (column) => column.kind === "long";

function Title({ column, order, choose }) {
  const id = column.sort ?? column.title;
  if (!id) return html`<td class=${column.kind}></td>`;
  if (!column.by && !column.sort) return html`<th class=${column.kind} scope="col">${column.title}</th>`;
  const now = order?.by === id ? (order.down ? "descending" : "ascending") : undefined;
  return html`<th class=${column.kind} scope="col" aria-sort=${now}>
    <button onClick=${() => choose(id, column.down ?? column.kind?.includes("number") ?? false)}>${column.title}<i aria-hidden="true">${now ? (order.down ? "▾" : "▴") : ""}</i></button>
  </th>`;
}

/**
 * `columns`: {title, of(row), kind, by(row)}, where `kind` is a class such as `number`, or `wide` for a column that small
 * screens lack. People can sort by columns with `by`, which returns what counts. Where the server sorts, columns have
 * `sort` instead, and `ordering` is a result of `useOrder`. The first click on a title shows the smallest value first,
 * but the largest one of numbers and of columns with `down`, such as times. `rows` may have holes up to `total`;
 * `need(first, last)` is told which rows are in sight. Without `keepsOrder`, the next table begins unsorted.
 *
 * A column of the kind `long` has sentences, which are never cut. Rows then differ in height, so the table grows by a
 * button instead, and phones show each row as a card. `cards` asks for the same without such a column.
 */
export function Table({ columns, rows: given, label, total = given.length, need, keyOf, ordering, keepsOrder = true, cards = columns.some(isLong) }) {
  const own = useOrder(keepsOrder ? label : null);
  const [order, choose] = ordering ?? own;
  const complete = given.length === total && !given.includes(undefined);
  const rows = complete && !ordering ? inOrder(given, columns, order) : given;
  const body = useRef(null);
  const whole = cards || total <= ALWAYS;
  const [shown, setShown] = useState(MORE);
  const [[first, last], setSight] = useState([0, ALWAYS]);
  useEffect(() => {
    if (whole) {
      need?.(0, total);
      return undefined;
    }
    let frame = 0;
    const look = () => {
      frame = 0;
      const sight = inSight(body.current, total);
      setSight((before) => (before[0] === sight[0] && before[1] === sight[1] ? before : sight));
      need?.(...sight);
    };
    const later = () => {
      frame ||= requestAnimationFrame(look);
    };
    look();
    window.addEventListener("scroll", later, { passive: true });
    window.addEventListener("resize", later);
    return () => {
      cancelAnimationFrame(frame);
      window.removeEventListener("scroll", later);
      window.removeEventListener("resize", later);
    };
  }, [total, whole, need]);
  const [begin, end] = whole ? [0, Math.min(total, shown)] : [Math.min(first, total), Math.min(last, total)];
  const drawn = [];
  for (let index = begin; index < end; index += 1) {
    const row = rows[index];
    drawn.push(
      html`<tr key=${row && keyOf ? keyOf(row) : index} aria-rowindex=${index + 2}>
        ${columns.map(
          (each) => html`<td class=${each.kind} data-title=${each.title}>${row === undefined ? html`<span class="hole"></span>` : each.of(row)}</td>`,
        )}
      </tr>`,
    );
  }
  const gap = (count, key) => count > 0 && html`<tr key=${key} class="gap" style=${{ height: `${count * ROW}px` }}></tr>`;
  return html`<div class="scroll ${cards ? "cards" : ""}">
    <table aria-label=${label} aria-rowcount=${total + 1}>
      <thead>
        <tr>
          ${columns.map((each) => html`<${Title} column=${complete || ordering ? each : { ...each, by: undefined }} order=${order} choose=${choose} />`)}
        </tr>
      </thead>
      <tbody ref=${body}>
        ${gap(begin, "before")}${drawn}${!cards && gap(total - end, "after")}
      </tbody>
    </table>
    ${cards && end < total && html`<button class="more" onClick=${() => setShown(shown + MORE)}>Show more</button>`}
  </div>`;
}
