// Shows the messages of a topic: newest or oldest first, from a time or an offset, with a filter, live.

import { useQuery } from "../address.mjs";
import { ask, at as path } from "../api.mjs";
import { html, useEffect, useMemo, useRef, useState } from "../html.mjs";
import { below, coloured, fieldsOf, TextOrJson } from "../json.mjs";
import { letterOf } from "../letters.mjs";
import { useLive } from "../live.mjs";
import { Badge, Copy, Empty, Panel, Problem, Search } from "../parts.mjs";
import { count, plural, time, visible } from "../text.mjs";
import { Cells, ChooseColumns, titleOf, useColumns, valuesOf } from "./columns.mjs";
import { Download, Progress } from "./download.mjs";
import { Redrive, useOriginal } from "./redrive.mjs";
import { Send } from "./send.mjs";

const PAGE = 50;
const MOST = 1000; // records on the page
const PARTITIONS = 100; // that one search covers
const LIVE_MS = 1000;
const TYPING_MS = 250; // a search waits until the filter is typed

/** Tells a filter by fields from a text to find. */
const FILTER = /^[\s(!]*((not|NOT)[\s(]+)?(key|value|headers|partition|offset|timestamp)\s*(\.|\[|[=!<>]|contains\b)/;

/** Returns the key of a filter that names only a key; undefined for any other filter. */
function keyOf(filter = "") {
  const [, inQuotes, inApostrophes] = filter.match(/^\s*key\s*==?\s*(?:("(?:[^"\\]|\\.)+")|'([^'\\]+)')\s*$/) ?? [];
  try {
    return inQuotes ? JSON.parse(inQuotes) : inApostrophes;
  } catch {
    return undefined; // the search names the mistake
  }
}

/** Shows the first 3,000 bytes of base64 as hexadecimal numbers. */
const hex = (base64) =>
  Array.from(atob(base64.slice(0, 4000)), (each) => each.charCodeAt(0).toString(16).padStart(2, "0")).join(" ");

/** Shows the first bytes in lines of eight: as hexadecimal numbers, and as letters where they are ASCII. */
function dump(base64) {
  const numbers = hex(base64).split(" ");
  const letter = (each) => (/^([2-6]|7[0-9a-e])/.test(each) ? String.fromCharCode(parseInt(each, 16)) : "·");
  const lines = [];
  for (let at = 0; at < numbers.length; at += 8) {
    const line = numbers.slice(at, at + 8);
    lines.push(`${line.join(" ").padEnd(25)}${line.map(letter).join("")}`);
  }
  return `${lines.join("\n")}${base64.length > 4000 ? "\n…" : ""}`;
}

/** Begins shortly before the wanted text, and marks it. */
function around(text, wanted) {
  const at = wanted ? text.toLowerCase().indexOf(wanted.toLowerCase()) : -1;
  if (at < 0) return coloured(text.slice(0, 300));
  const [begin, end] = [at > 24 ? at - 12 : 0, at + wanted.length];
  return html`${begin > 0 && "…"}${visible(text.slice(begin, at))}<mark>${visible(text.slice(at, end))}</mark>${visible(text.slice(end, end + 300))}`;
}

/** `data`: a key, value or header as the API gives it: text, `{base64}` or null. `wanted`: the text of the filter. */
export function preview(data, wanted = "") {
  if (data === null) return html`<span class="none">null</span>`;
  if (typeof data === "object") return html`<span class="none">bytes ${hex(data.base64.slice(0, 64))}</span>`;
  return data === "" ? html`<span class="none">empty</span>` : around(data, wanted);
}

/** Shows Connect's payload, or JSON of a schema registry, in place of the bytes that it stands for. */
const previewOf = (record, part, wanted) => {
  const decoded = record.decoded?.[`${part}_payload`] ?? record.decoded?.[part]?.json;
  return preview(decoded === undefined ? record[part] : decoded, wanted);
};

const Whole = ({ data, root, pick }) =>
  data === null || data === ""
    ? html`<pre class="content">${preview(data)}</pre>`
    : html`<${TextOrJson} text=${typeof data === "object" ? dump(data.base64) : data} root=${root} pick=${pick} brief />`;

const linkTo = (topic, place) => `${path`#/topics/${topic.name}`}?partition=${place.partition}&offset=${place.offset}`;

function Details({ topic, record, again, sendBack, pick }) {
  const letter = letterOf(record.headers);
  const original = useOriginal(record, letter);
  const content = original.record ?? record;
  const link = linkTo(topic, record);
  const text = (data) => (data === null ? "" : typeof data === "object" ? data.base64 : data);
  const part = (title, name) => {
    const { json, schema, problem } = content.decoded?.[name] ?? {};
    const data = json ?? content[name];
    return html`<h2>
        ${title}${schema && html`<${Badge}>schema ${visible(schema)}<//>`}${data !== null && html`<${Copy} text=${text(data)} />`}
      </h2>
      ${problem && html`<p class="letter">Not decoded: ${visible(problem)}</p>`}
      <${Whole} data=${data} root=${name} pick=${pick} />`;
  };
  const payload = content.decoded?.value_payload;
  const headers = [...(original.record?.headers ?? []), ...record.headers];
  return html`<div class="detail">
    <p class="about">
      <span>${record.timestamp < 0 ? "No time" : new Date(record.timestamp).toISOString()}</span>
      <a href=${link}>Link to this message</a><${Copy} text=${new URL(link, location.href).href} />
      ${record.masked
        ? html`<span>Some fields are hidden from you.</span>`
        : html`<button class="small" onClick=${again}>Edit and send again</button>`}
    </p>
    ${letter &&
    html`<p class="letter">
      A dead letter: ${visible(letter.who) || "a consumer"} could not process
      ${" "}<a href=${`${path`#/topics/${letter.topic}`}?${new URLSearchParams({ partition: letter.partition, offset: letter.offset })}`}><bdi>${visible(letter.topic)}</bdi></a>, partition ${visible(letter.partition)}, offset
      ${" "}${visible(letter.offset)}${letter.tries && `, in ${plural(Number(letter.tries), "delivery", "deliveries")}`}. ${visible(letter.why)}
      ${" "}${original.note}${" "}<button class="small" onClick=${sendBack}>Redrive</button>
    </p>`}
    ${payload !== undefined && html`<h2>Payload<${Copy} text=${payload} /></h2><${Whole} data=${payload} />`}
    ${part("Key", "key")}${part("Value", "value")}
    ${headers.length > 0 &&
    html`<h2>Headers</h2>
      <div class="scroll">
        <table aria-label="Headers">
          <tbody>
            ${headers.map((each) => html`<tr>
              <td><bdi>${visible(each.name)}</bdi></td>
              <td class="code">
                ${typeof each.value === "string" && each.value
                  ? html`<button class="string" title="Find messages with this header" onClick=${() => pick(below("headers", each.name), JSON.stringify(each.value))}>${preview(each.value)}</button>`
                  : preview(each.value)}
              </td>
            </tr>`)}
          </tbody>
        </table>
      </div>`}
  </div>`;
}

function Row({ topic, record, text, columns, opened, again, sendBack, pick }) {
  const [open, setOpen] = useState(opened);
  const letter = letterOf(record.headers);
  const value = useMemo(() => previewOf(record, "value", text), [record, text]);
  const hasCells = columns.some((column) => valuesOf(record).has(column)); // other messages show their whole value
  return html`<li class=${opened && "chosen"}>
    <button class="record" aria-expanded=${open} onClick=${() => setOpen(!open)}>
      <span class="when">${time(record.timestamp, { exact: true })}</span>
      <span class="place">${record.partition} · ${count(record.offset)}</span>
      <span class="key code"><bdi>${previewOf(record, "key", text)}</bdi></span>
      ${hasCells
        ? html`<span class="cells"><${Cells} record=${record} columns=${columns} /></span>`
        : html`<span class="what code">
            ${letter && html`<${Badge} tone="warn">${visible(`${letter.topic}-${letter.partition}@${letter.offset}: ${letter.why.slice(0, 60)}`)}<//>`}
            ${!(letter && record.value === null) && html`<bdi>${value}</bdi>`}
          </span>`}
    </button>
    ${open && html`<${Details} topic=${topic} record=${record} again=${again} sendBack=${sendBack} pick=${pick} />`}
  </li>`;
}

/** Shows the newest message of a key at once, from the key's own partition. The search for older ones takes longer. */
function NewestOfKey({ topic, name, row }) {
  const [typed, setTyped] = useState(null);
  useEffect(() => {
    const timer = setTimeout(() => setTyped(name), TYPING_MS);
    return () => clearTimeout(timer);
  }, [name]);
  const { data } = useLive(typed === name && path`/v1/topics/${topic.name}/keys/${name}`, 0);
  const [record] = data?.records ?? [];
  const unsure = record && (data.schema_problem || [data.unavailable, data.unfinished, data.held_back, data.left_out].some((gaps) => gaps?.length));
  return record
    ? html`<${Panel} title="Newest message with this key" note=${unsure ? "Not all messages could be searched, so a newer one may exist." : record.value === null && "It is a tombstone, which deletes the key."}>
        <ul class="records" aria-label="Newest message">${row(record, true)}</ul>
      <//>`
    : null;
}

/** Returns filters that find the message, as examples with the names of the topic's own fields. */
function examplesOf(record) {
  if (!record) return [];
  const value = record.decoded?.value?.json ?? record.value;
  const outer = (typeof value === "string" && fieldsOf(value)) || [];
  const payload = record.decoded?.value_payload && outer.find(([name]) => name === "payload");
  const root = payload ? "value.payload" : "value";
  const fields = payload ? (fieldsOf(payload[1]) ?? []) : outer;
  const short = fields.filter(([, json]) => json.length < 30 && !/^[{[n]/.test(json));
  const [text, number] = [short.find(([, json]) => json[0] === '"'), short.find(([, json]) => /^\d/.test(json))];
  const header = record.headers.find((each) => typeof each.value === "string" && each.value.length < 30);
  return [
    text && `${below(root, text[0])} == ${text[1]}`,
    number && `${below(root, number[0])} >= ${number[1]}`,
    header && `${below("headers", header.name)} == ${JSON.stringify(header.value)}`,
    !text && !number && typeof record.key === "string" && record.key.length < 30 && `key == ${JSON.stringify(record.key)}`,
  ].filter(Boolean);
}

/** Returns the part of a search that the chosen partitions make: one of them, or up to a hundred. */
function partitionsOf(chosen, total) {
  if (chosen !== "") return [Number(chosen)];
  return Array.from({ length: Math.min(total, PARTITIONS) }, (_, index) => index);
}

/** Returns what all answers so far have left out. */
const withGaps = (before, answer) => ({
  unread: [...(before.unread ?? []), ...(answer.left_out ?? [])].slice(0, MOST),
  heldBack: answer.held_back,
});

/** Runs searches one after the other, until a page is full, nothing is left, or `stop` is called. */
function useMessages(topic, wanted) {
  const [state, setState] = useState({ rows: [], scanned: 0, left: 0, skipped: 0, busy: true, finished: false, error: null });
  const run = useRef({});
  const search = (body, control) => ask("POST", path`/v1/topics/${topic.name}/search`, body, control.signal);

  const more = async (here) => {
    const { control } = here;
    setState((before) => ({ ...before, busy: true, error: null }));
    let found = 0;
    try {
      while (!here.stopped) {
        const body = { ...wanted, limit: PAGE, ...(here.positions && { positions: here.positions, partitions: undefined }) };
        const answer = await search(body, control);
        if (control.signal.aborted) return;
        here.positions = answer.positions;
        here.ends ??= answer.ends;
        here.silent = answer.unavailable;
        found += answer.records.length;
        const ended = answer.finished || !answer.positions.length || (answer.unavailable.length > 0 && !answer.left);
        const full = found >= PAGE;
        setState((before) => ({
          ...before,
          rows: [...before.rows, ...answer.records].slice(-MOST),
          dropped: (before.dropped ?? 0) + Math.max(before.rows.length + answer.records.length - MOST, 0),
          scanned: before.scanned + answer.scanned,
          left: answer.left,
          busy: !ended && !full,
          finished: answer.finished,
          unavailable: answer.unavailable,
          ...withGaps(before, answer),
          error: null,
        }));
        if (ended || full) return;
      }
      setState((before) => ({ ...before, busy: false }));
    } catch (error) {
      if (!control.signal.aborted) setState((before) => ({ ...before, busy: false, error }));
    }
  };

  const [tries, setTries] = useState(0);
  const key = JSON.stringify(wanted);
  useEffect(() => {
    const here = { control: new AbortController(), stopped: false };
    run.current = here;
    setState({ rows: [], scanned: 0, left: 0, skipped: 0, busy: true, finished: false, error: null });
    const timer = setTimeout(() => more(here), wanted.contains || wanted.filter ? TYPING_MS : 0);
    return () => {
      clearTimeout(timer);
      here.control.abort();
    };
  }, [topic.name, topic.partitions, key, tries]);

  /** Takes records that have arrived since the search began. */
  const follow = async () => {
    const here = run.current;
    if (!here.ends?.length) return;
    if (here.silent?.length) {
      // Their ends are unknown until they answer again. The messages since then are new to this page.
      const returned = await search({ order: "newest", partitions: here.silent, limit: 500 }, here.control);
      if (returned.unavailable.length < here.silent.length) return setTries(tries + 1);
    }
    const { order, partitions, ...rest } = wanted;
    const answer = await search({ ...rest, order: "oldest", positions: here.ends, limit: 500 }, here.control);
    here.ends = answer.positions;
    if (answer.left_out?.length || answer.held_back?.length !== here.heldBack) {
      here.heldBack = answer.held_back?.length;
      setState((before) => ({ ...before, ...withGaps(before, answer) }));
    }
    if (wanted.filter || wanted.contains) setState((before) => ({ ...before, behind: answer.left }));
    let rows = answer.records.reverse();
    let skipped = 0;
    if (answer.left > 0 && !wanted.filter && !wanted.contains) {
      // Producers are faster than this page: continue with an equal sample of each partition's newest messages.
      const ends = new Map(answer.ends.map(({ partition, offset }) => [partition, offset]));
      const share = Math.ceil(Math.min(PAGE, rows.length || 1) / ends.size); // few large messages fill a response
      const positions = here.ends.map(({ partition, offset }) => {
        const start = Math.max(offset, (ends.get(partition) ?? 0) - share);
        skipped += start - offset;
        return { partition, offset: start };
      });
      const sample = await search({ order: "oldest", positions, limit: share * ends.size }, here.control);
      here.ends = sample.positions;
      rows = [...sample.records.reverse(), ...rows];
    }
    if (rows.length) {
      setState((before) => ({ ...before, rows: [...rows, ...before.rows].slice(0, MOST), skipped: before.skipped + skipped,
        isCut: before.isCut || rows.length + before.rows.length > MOST })); // the next page would not follow the last row
    }
  };
  return {
    ...state,
    again: () => setTries(tries + 1),
    more: () => more(Object.assign(run.current, { stopped: false })),
    stop: () => Object.assign(run.current, { stopped: true }),
    follow,
  };
}

function useFollowing(live, follow) {
  const latest = useRef(follow);
  latest.current = follow;
  const [failed, setFailed] = useState(null);
  useEffect(() => {
    if (!live) return undefined;
    let timer = 0;
    let over = false;
    const turn = async () => {
      try {
        if (!document.hidden) await latest.current();
        if (!over) setFailed(null);
      } catch (error) {
        if (!over) setFailed(error);
      }
      if (!over) timer = setTimeout(turn, LIVE_MS);
    };
    turn();
    return () => {
      over = true;
      clearTimeout(timer);
    };
  }, [live]);
  return failed;
}

/** Returns the search that an address asks for. */
function searchOf(topic, { order = "newest", partition = "", offset = "", time: since = "", find = "" }) {
  const partitions = partitionsOf(partition, topic.partitions);
  const wanted = { order: order === "newest" && !offset && !since ? "newest" : "oldest", partitions };
  if (offset) {
    delete wanted.partitions;
    wanted.positions = partitions.map((each) => ({ partition: each, offset: Number(offset) }));
  }
  if (since && !Number.isNaN(Date.parse(since))) wanted.since = Date.parse(since);
  if (find) wanted[FILTER.test(find) ? "filter" : "contains"] = find;
  return wanted;
}

/** Returns a time as the field for local times wants it. */
function localTime(text) {
  const date = new Date(text);
  if (Number.isNaN(date.getTime())) return "";
  return new Date(date.getTime() - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
}

/** Chooses where the list begins. `begin` is newest, oldest, time or offset. */
function Begin({ query, change, total, begin, setBegin }) {
  const choose = (event) => {
    const to = event.target.value;
    setBegin(to);
    change({ order: to === "oldest" ? to : "", time: "", offset: "" });
  };
  const atTime = (event) => change({ time: event.target.value ? new Date(event.target.value).toISOString() : "" });
  const number = (name, label, most) => html`<input type="number" class="partition" aria-label=${label} placeholder=${label} min="0" max=${most}
    value=${query[name] ?? ""} onInput=${(event) => event.target.validity.valid && change({ [name]: event.target.value })} />`;
  return html`<select aria-label="Order" value=${begin} onInput=${choose}>
      <option value="newest">Newest first</option>
      <option value="oldest">Oldest first</option>
      <option value="time">From a time</option>
      <option value="offset">From an offset</option>
    </select>
    ${begin === "time" && html`<input type="datetime-local" aria-label="Time" step="1" value=${localTime(query.time)} onInput=${atTime} />`}
    ${total > 1 && number("partition", total > PARTITIONS ? `Partitions 0–${PARTITIONS - 1}` : "All partitions", total - 1)}
    ${begin === "offset" && number("offset", "Offset")}`;
}

export function Messages({ topic, may }) {
  const [query, change] = useQuery();
  const [chosenBegin, setBegin] = useState(query.order ?? "newest");
  const begin = query.offset ? "offset" : query.time ? "time" : chosenBegin; // links change the address alone
  const [columns, chooseColumns] = useColumns(topic.name, query, change);
  const [choosing, setChoosing] = useState(false);
  const [live, setLive] = useState(false);
  const [dialog, setDialog] = useState(null);
  const [placed, setPlaced] = useState(null); // of the message that was sent last
  const wanted = searchOf(topic, query);
  const { find = "", offset } = query;
  const searching = Boolean(wanted.contains || wanted.filter);
  const found = useMessages(topic, wanted);
  const newest = wanted.order === "newest";
  const begins = Boolean(wanted.since || wanted.positions);
  const failed = useFollowing(live && newest, found.follow);
  const wrong = wanted.filter && found.error?.status === 400 ? found.error.message.replace(/^filter: /, "") : "";
  const problem = wrong ? null : (found.error ?? failed);
  const [example, setExample] = useState(null); // stays while a filter finds nothing
  if (found.rows.length && example !== found.rows[0] && !find) setExample(found.rows[0]);
  const pick = (field, json) => {
    const before = find.includes("||") ? `(${find})` : find;
    change({ find: `${wanted.filter ? `${before} && ` : ""}${field} == ${json}`, ...(offset && { offset: "", partition: "" }) });
    if (offset) setBegin("newest");
    window.scrollTo(0, 0);
  };
  const chosen = (record) => offset !== undefined && query.partition === String(record.partition) && offset === String(record.offset);
  const gone = offset && query.partition && !found.busy && found.rows.length > 0 && !find && !chosen(found.rows[0]);
  const letters = found.rows.filter((record) => letterOf(record.headers));
  const sent = (place) => {
    setPlaced(place);
    if (!live && newest) found.follow();
  };
  const key = newest && !live && !query.partition ? keyOf(wanted.filter) : undefined;
  const row = (record, opened) => html`<${Row} key=${`${record.partition}-${record.offset}`} topic=${topic} record=${record}
    text=${wanted.contains ?? ""} columns=${columns} opened=${opened} again=${() => setDialog({ from: record })}
    sendBack=${() => setDialog({ letters: [record] })} pick=${pick} />`;
  return html`<div class="bar-of-tools">
      <${Search} label="Find text, or filter" value=${find} onInput=${(text) => change({ find: text })} />
      <${Begin} query=${query} change=${change} total=${topic.partitions} begin=${begin} setBegin=${setBegin} />
      <button aria-pressed=${live && newest} disabled=${!newest} onClick=${() => setLive(!live)}>
        ${live && newest ? "Live: on" : "Live: off"}
      </button>
      <div class="actions">
        ${letters.length > 0 && html`<button onClick=${() => setDialog({ letters })}>Redrive ${plural(letters.length, "dead letter")}</button>`}
        <button aria-pressed=${columns.length > 0} onClick=${() => setChoosing(true)}>Columns</button>
        <button onClick=${() => setDialog({ download: true })}>Download</button>
        <button class="primary" ...${may("topic", "write")} onClick=${() => setDialog({})}>Send a message</button>
      </div>
    </div>
    ${placed &&
    html`<p class="hint" role="status">Sent: <a href=${linkTo(topic, placed)}>partition ${placed.partition}, offset ${count(placed.offset)}</a></p>`}
    ${wrong
      ? html`<p class="hint" role="status">${visible(wrong)}</p>`
      : !find && example && html`<p class="hint">For example
          ${examplesOf(example).map((each) => html` <button class="code" onClick=${() => change({ find: each })}>${visible(each)}</button>`)}
        </p>`}
    ${wanted.contains &&
    html`<p class="hint"><button class="code" onClick=${() => change({ find: `key == ${JSON.stringify(find)}` })}>Only the key ${visible(find)}</button></p>`}
    ${key !== undefined && html`<${NewestOfKey} topic=${topic} name=${key} row=${row} />`}
    ${topic.partitions > PARTITIONS && !query.partition &&
    html`<p class="muted">Messages of the first ${PARTITIONS} partitions. Enter a partition to see another one.</p>`}
    ${found.unavailable?.length > 0 &&
    html`<p class="stale" role="status">
      Incomplete: without the messages of ${found.unavailable.length === 1 ? "partition" : "partitions"}${" "}
      ${found.unavailable.slice(0, 10).join(", ")}${found.unavailable.length > 10 && "…"}, whose leader is not responding. The${" "}
      <a href="#/">overview</a> says what to do. <button class="small" onClick=${found.again}>Search again</button>
    </p>`}
    ${found.unread?.length > 0 &&
    html`<p class="stale" role="status">
      Incomplete: ${plural(found.unread.length, "message")} could not be read. Partition ${found.unread[0].partition}, offset${" "}
      ${count(found.unread[0].offset)}: ${visible(found.unread[0].problem)}.
    </p>`}
    ${found.heldBack?.length > 0 &&
    html`<p class="muted" role="status">Messages after an open transaction appear once it ends.</p>`}
    ${found.skipped > 0 &&
    html`<p class="muted" role="status">Messages arrive faster than this page reads them. ${plural(found.skipped, "message")} left out.</p>`}
    ${found.dropped > 0 &&
    html`<p class="muted" role="status">The first ${plural(found.dropped, "message")} made room for later pages. <button class="small" onClick=${found.again}>Start again</button></p>`}
    ${live && found.behind > 0 &&
    html`<p class="stale" role="status">The live search is ${plural(found.behind, "message")} behind.</p>`}
    ${gone && html`<p class="stale">Offset ${count(Number(offset))} of partition ${query.partition} has no message any more. The next ones are shown.</p>`}
    ${problem && html`<${Problem} error=${problem} again=${found.more} />`}
    ${searching && found.busy && html`<${Progress} found=${found} stop=${found.stop} />`}
    ${found.rows.length > 0 &&
    html`<${Panel}>
      <div class="titles" aria-hidden="true">
        <span>Time</span><span>Partition · offset</span><span class="key">Key</span>
        <span class="cells">${columns.length ? columns.map((column) => html`<span title=${visible(column)}><bdi>${titleOf(column)}</bdi></span>`) : "Value"}</span>
      </div>
      <ul class="records" aria-label="Messages">
        ${found.rows.map((record) => row(record, chosen(record)))}
      </ul>
      ${!found.finished && !found.busy && !found.isCut && html`<button class="more" onClick=${found.more}>Show more</button>`}
    <//>`}
    ${!searching && found.busy && html`<p class="state loading" role="status">Loading messages…</p>`}
    ${!found.busy && !problem && !wrong && found.rows.length === 0 && !found.unavailable?.length &&
    html`<${Empty} title=${!searching ? (begins ? "No messages from this position" : "No messages") : wanted.filter ? "No message matches this filter" : "No message contains this text"}>
      ${searching
        ? html`${plural(found.scanned, "message")} searched.${!found.finished && html` <button class="small" onClick=${found.more}>Continue</button>`}`
        : begins
          ? "Choose “Newest first” to see older ones."
          : "Send one here, or start a producer. New messages appear at once while “Live” is on."}
    <//>`}
    ${choosing && html`<${ChooseColumns} records=${found.rows} columns=${columns} choose=${chooseColumns} close=${() => setChoosing(false)} />`}
    ${dialog?.download && html`<${Download} topic=${topic} wanted=${wanted} close=${() => setDialog(null)} />`}
    ${dialog?.letters && html`<${Redrive} topic=${topic} records=${dialog.letters} close=${() => setDialog(null)} />`}
    ${dialog && !dialog.download && !dialog.letters &&
    html`<${Send} topic=${topic} from=${dialog.from} close=${() => setDialog(null)} sent=${sent} />`}`;
}
