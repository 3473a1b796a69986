// Shows the messages of a topic: newest or oldest first, from a time or an offset, with a filter, live.

import { useQuery } from "../address.mjs";
import { at as path } from "../api.mjs";
import { html, useEffect, useMemo, useReducer, useState } from "../html.mjs";
import { optional, parsed, wholeNumber } from "../inputs.mjs";
import { below, coloured, fieldsOf, TextOrJson } from "../json.mjs";
import { letterOf } from "../letters.mjs";
import { useLive } from "../live.mjs";
import { Badge, Copy, Empty, Panel, Problem, Search } from "../parts.mjs";
import { MAX_PARTITIONS, MessageList, searchesOf } from "../search.mjs";
import { count, plural, time, visible, ZONE } from "../text.mjs";
import { Cells, ChooseColumns, titleOf, useColumns, valuesOf } from "./columns.mjs";
import { Download, Progress } from "./download.mjs";
import { Redrive, useOriginal } from "./redrive.mjs";
import { Send } from "./send.mjs";

const LIVE_MS = 1000;
const CATCH_UP_MS = 100;
const TYPING_MS = 250; // a search waits until the filter is typed

/** Tells a filter by fields from a text to find. */
const FILTER = /^[\s(!]*((not|NOT)[\s(]+)?(key|value|headers|partition|offset|timestamp)\s*(\.|\[|[=!<>]|contains\b)/;

/** Matches a comparison whose field lacks `value.`, such as `total > 100`. */
const COMPARISON = /^\s*[\p{L}_][\p{L}\p{N}_.]*\s*(==|!=|[<>]=?)\s*\S/u;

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
                  ? html`<button class="string" title="Find messages with this header" onClick=${() => pick(below("headers", each.name), JSON.stringify(each.value))}>${visible(each.value)}</button>`
                  : each.value?.base64 ? html`<span class="none">bytes ${hex(each.value.base64)}</span>` : preview(each.value)}
              </td>
              <td class="number">${each.value && html`<${Copy} text=${text(each.value)} />`}</td>
            </tr>`)}
          </tbody>
        </table>
      </div>`}
  </div>`;
}

function Row({ topic, record, text, columns, isChosen, isRedriven, opened, toggled, again, sendBack, pick }) {
  const [open, setOpen] = useState(opened);
  const toggle = () => {
    setOpen(!open);
    toggled(!open);
  };
  const letter = letterOf(record.headers);
  const value = useMemo(() => previewOf(record, "value", text), [record, text]);
  const hasCells = columns.some((column) => valuesOf(record).has(column)); // other messages show their whole value
  return html`<li class=${isChosen && "chosen"}>
    <button class="record" aria-expanded=${open} onClick=${toggle}>
      <span class="when">${time(record.timestamp, { exact: true })}</span>
      <span class="place">${record.partition} · ${count(record.offset)}</span>
      <span class="key code"><bdi>${previewOf(record, "key", text)}</bdi></span>
      ${hasCells
        ? html`<span class="cells"><${Cells} record=${record} columns=${columns} /></span>`
        : html`<span class="what code">
            ${letter && isRedriven && html`<${Badge}>redriven<//>`}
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

/** Returns the `MessageList` for the first request of a search, and a function that begins again. */
function useMessages(topic, first) {
  const [, redraw] = useReducer((number) => number + 1, 0);
  const [tries, again] = useReducer((number) => number + 1, 0);
  const list = useMemo(() => new MessageList(topic.name, first, redraw), [topic.name, JSON.stringify(first), tries]);
  useEffect(() => {
    const timer = setTimeout(list.more, first.contains || first.filter ? TYPING_MS : 0);
    return () => {
      clearTimeout(timer);
      list.close();
    };
  }, [list]);
  return [list, again];
}

function useFollowing(list, isLive) {
  useEffect(() => {
    if (!isLive) return undefined;
    let isOver = false;
    let timer = 0;
    const turn = async () => {
      if (!document.hidden) await list.follow();
      if (!isOver) timer = setTimeout(turn, list.behind && !list.liveError ? CATCH_UP_MS : LIVE_MS);
    };
    turn();
    return () => {
      isOver = true;
      clearTimeout(timer);
    };
  }, [list, isLive]);
}

/** Returns what an address asks for, and the `problem` of its partition or offset. */
function wantedOf(topic, { order = "newest", partition = "", offset = "", time: since = "", find = "" }) {
  const place = { partition: parsed(partition, optional(wholeNumber(0, topic.partitions - 1))), offset: parsed(offset, optional(wholeNumber())) };
  const [name, invalid] = Object.entries(place).find(([, input]) => input.problem) ?? [];
  const wanted = { order: order === "newest" && !offset && !since ? "newest" : "oldest", partition: place.partition.value, offset: place.offset.value };
  if (since && !Number.isNaN(Date.parse(since))) wanted.since = Math.max(Date.parse(since), 0);
  if (find) wanted[FILTER.test(find) ? "filter" : "contains"] = find;
  return { wanted, problem: invalid && `This topic has no such ${name}. ${invalid.problem}` };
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
  const number = (name, label) => html`<input class="partition" inputmode="numeric" aria-label=${label} placeholder=${label}
    value=${query[name] ?? ""} onInput=${(event) => change({ [name]: event.target.value })} />`;
  return html`<select aria-label="Order" value=${begin} onInput=${choose}>
      <option value="newest">Newest first</option>
      <option value="oldest">Oldest first</option>
      <option value="time">From a time</option>
      <option value="offset">From an offset</option>
    </select>
    ${begin === "time" && html`<label><input type="datetime-local" aria-label="Time" step="1" value=${localTime(query.time)} onInput=${atTime} /> ${ZONE}</label>`}
    ${(total > 1 || query.partition) && number("partition", total > MAX_PARTITIONS ? `Partitions 0–${MAX_PARTITIONS - 1}` : "All partitions")}
    ${begin === "offset" && number("offset", "Offset")}`;
}

/** Says what the list lacks. */
function Gaps({ list, again, isLive }) {
  const { unavailable, unread, heldBack, dropped, behind, hasJumped, liveError } = list;
  return html`${unavailable.length > 0 &&
    html`<p class="stale" role="status">
      Incomplete: without the messages of ${unavailable.length === 1 ? "partition" : "partitions"}${" "}
      ${unavailable.slice(0, 10).join(", ")}${unavailable.length > 10 && "…"}, whose leader is not responding. The${" "}
      <a href="#/">overview</a> says what to do. <button class="small" onClick=${again}>Search again</button>
    </p>`}
    ${unread.length > 0 &&
    html`<p class="stale" role="status">
      Incomplete: ${plural(unread.length, "message")} could not be read. Partition ${unread[0].partition}, offset${" "}
      ${count(unread[0].offset)}: ${visible(unread[0].problem)}.
    </p>`}
    ${heldBack.length > 0 && html`<p class="muted" role="status">Messages after an open transaction appear once it ends.</p>`}
    ${hasJumped && html`<p class="muted" role="status">Too many messages arrived at once, so the list began again at the newest. “Show more” loads the older ones.</p>`}
    ${dropped > 0 &&
    html`<p class="muted" role="status">The first ${plural(dropped, "message")} made room for later pages. <button class="small" onClick=${again}>Start again</button></p>`}
    ${isLive && behind > 0 && html`<p class="stale" role="status">The live search is ${plural(behind, "message")} behind.</p>`}
    ${isLive && liveError && html`<${Problem} error=${liveError} />`}`;
}

/** Offers filters for what was typed, or examples while nothing is. */
function Hints({ wanted, example, find }) {
  const offer = (filter, title = filter) => html` <button class="code" onClick=${() => find(filter)}>${visible(title)}</button>`;
  const text = wanted.contains;
  const examples = wanted.filter ? [] : examplesOf(example);
  if (!text) return examples.length > 0 && html`<p class="hint">For example${examples.map((filter) => offer(filter))}</p>`;
  if (COMPARISON.test(text)) return html`<p class="hint">This is searched as text. To compare a field, use${offer(`value.${text.trim()}`)}</p>`;
  return html`<p class="hint">${offer(`key == ${JSON.stringify(text)}`, `Only the key ${text}`)}</p>`;
}

function NoMessages({ list, wanted }) {
  if (wanted.filter || wanted.contains) {
    return html`<${Empty} title=${wanted.filter ? "No message matches this filter" : "No message contains this text"}>
      ${plural(list.scanned, "message")} searched.${!list.isFinished && html` <button class="small" onClick=${list.more}>Continue</button>`}
    <//>`;
  }
  if (wanted.since !== undefined || wanted.offset !== undefined) return html`<${Empty} title="No messages from this position">Choose “Newest first” to see older ones.<//>`;
  return html`<${Empty} title="No messages">Send one here, or start a producer. New messages appear at once while “Live” is on.<//>`;
}

const idOf = (record) => `${record.partition}-${record.offset}`;

export function Messages({ topic, may }) {
  const [query, change] = useQuery();
  const [chosenBegin, setBegin] = useState(query.order ?? "newest");
  const begin = query.offset ? "offset" : query.time ? "time" : chosenBegin; // links change the address alone
  const [columns, chooseColumns] = useColumns(topic.name, query, change);
  const [wantsLive, setLive] = useState(false);
  const [dialog, setDialog] = useState({});
  const [placed, setPlaced] = useState(null); // of the message that was sent last
  const { wanted, problem } = wantedOf(topic, query);
  const { find = "", offset } = query;
  const [list, again] = useMessages(topic, searchesOf(wanted, topic.partitions)[0]);
  const isSearch = Boolean(wanted.contains || wanted.filter);
  const isNewest = wanted.order === "newest";
  const isLive = wantsLive && isNewest;
  useFollowing(list, isLive);
  const [example, setExample] = useState(null); // stays while a filter finds nothing
  if (list.rows.length && example !== list.rows[0] && !find) setExample(list.rows[0]);

  const letters = list.rows.filter((record) => letterOf(record.headers));
  const redriven = useLive(letters.length > 0 && path`/v1/topics/${topic.name}/redrive`, 30).data?.redriven ?? [];
  const isRedriven = ({ partition, offset }) => redriven.some((range) => range.partition === partition && range.start <= offset && offset < range.end);

  const close = () => setDialog({});
  const pick = (field, json) => {
    const before = find.includes("||") ? `(${find})` : find;
    change({ find: `${wanted.filter ? `${before} && ` : ""}${field} == ${json}`, open: "", ...(offset && { offset: "", partition: "" }) });
    if (offset) setBegin("newest");
    window.scrollTo(0, 0);
  };
  const sent = (place) => {
    setPlaced(place);
    if (isNewest) list.follow();
  };
  const showMore = () => {
    setLive(false); // new messages would push the older ones out again
    list.more();
  };
  const isLinked = (record) => wanted.partition === record.partition && wanted.offset === record.offset;
  const row = (record, isChosen) => html`<${Row} key=${idOf(record)} topic=${topic} record=${record} text=${wanted.contains ?? ""} columns=${columns}
    isChosen=${isChosen} isRedriven=${isRedriven(record)} opened=${isChosen || query.open === idOf(record)} toggled=${(isOpen) => change({ open: isOpen ? idOf(record) : "" })}
    again=${() => setDialog({ send: true, from: record })} sendBack=${() => setDialog({ letters: [record], isOne: true })} pick=${pick} />`;

  const tools = html`<div class="bar-of-tools">
    <${Search} label="Find text, or filter" value=${find} onInput=${(text) => change({ find: text, open: "" })} />
    <${Begin} query=${query} change=${change} total=${topic.partitions} begin=${begin} setBegin=${setBegin} />
    <button aria-pressed=${isLive} disabled=${!isNewest} onClick=${() => setLive(!wantsLive)}>${isLive ? "Live: on" : "Live: off"}</button>
    <div class="actions">
      ${letters.length > 0 && html`<button onClick=${() => setDialog({ letters })}>Redrive dead letters</button>`}
      <button aria-pressed=${columns.length > 0} onClick=${() => setDialog({ columns: true })}>Columns</button>
      <button disabled=${Boolean(problem)} onClick=${() => setDialog({ download: true })}>Download</button>
      <button class="primary" ...${may("topic", "write")} onClick=${() => setDialog({ send: true })}>Send a message</button>
    </div>
  </div>`;
  const mistake = problem || (wanted.filter && list.error?.status === 400 && list.error.message.replace(/^filter: /, ""));
  const key = isNewest && !isLive && !query.partition ? keyOf(wanted.filter) : undefined;
  const isGone = offset && query.partition && !list.isBusy && list.rows.length > 0 && !list.dropped && !find && !isLinked(list.rows[0]);
  const [, openPartition, openOffset] = (!list.isBusy && !list.rows.some((record) => idOf(record) === query.open) && /^(\d+)-(\d+)$/.exec(query.open)) || [];
  const results = html`<${Hints} wanted=${wanted} example=${example} find=${(filter) => change({ find: filter })} />
    ${key !== undefined && html`<${NewestOfKey} topic=${topic} name=${key} row=${row} />`}
    ${openOffset && html`<p class="hint"><a href=${linkTo(topic, { partition: openPartition, offset: openOffset })}>Go to the opened message</a>, which is not in this list.</p>`}
    ${topic.partitions > MAX_PARTITIONS && !query.partition &&
    html`<p class="stale">Only the first ${MAX_PARTITIONS} of ${count(topic.partitions)} partitions are listed and searched. Enter a partition to see another one. A download covers all.</p>`}
    <${Gaps} list=${list} again=${again} isLive=${isLive} />
    ${isGone && html`<p class="stale">Offset ${count(wanted.offset)} of partition ${wanted.partition} has no message any more. The next ones are shown.</p>`}
    ${list.error && html`<${Problem} error=${list.error} again=${again} />`}
    ${isSearch && list.isBusy && html`<${Progress} scanned=${list.scanned} found=${list.rows.length} left=${list.left} stop=${list.stop} />`}
    ${list.rows.length > 0 &&
    html`<${Panel}>
      <div class="titles" aria-hidden="true">
        <span title=${ZONE}>Time (${ZONE})</span><span>Partition · offset</span><span class="key">Key</span>
        <span class="cells">${columns.length ? columns.map((column) => html`<span title=${visible(column)}><bdi>${titleOf(column)}</bdi></span>`) : "Value"}</span>
      </div>
      <ul class="records" aria-label="Messages">${list.rows.map((record) => row(record, isLinked(record)))}</ul>
      ${!list.isFinished && !list.isBusy && html`<button class="more" onClick=${showMore}>Show more</button>`}
    <//>`}
    ${!isSearch && list.isBusy && !list.error && html`<p class="state loading" role="status">Loading messages…</p>`}
    ${!list.isBusy && !list.error && !list.rows.length && !list.unavailable.length && html`<${NoMessages} list=${list} wanted=${wanted} />`}`;

  return html`${tools}
    ${placed && html`<p class="hint" role="status">Sent: <a href=${linkTo(topic, placed)}>partition ${placed.partition}, offset ${count(placed.offset)}</a></p>`}
    ${mistake ? html`<p class="hint" role="status">${visible(mistake)}</p>` : results}
    ${dialog.columns && html`<${ChooseColumns} records=${list.rows} columns=${columns} choose=${chooseColumns} close=${close} />`}
    ${dialog.download && html`<${Download} topic=${topic} wanted=${wanted} close=${close} />`}
    ${dialog.letters && html`<${Redrive} topic=${topic} records=${dialog.letters} search=${query.find} isOne=${dialog.isOne} close=${close} />`}
    ${dialog.send && html`<${Send} topic=${topic} from=${dialog.from} close=${close} sent=${sent} />`}`;
}
