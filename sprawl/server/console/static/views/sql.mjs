// Asks topics with SQL. The address has the query, so that a link shows its result to others.

import { useQuery } from "../address.mjs";
import { ask } from "../api.mjs";
import { html, useContext, useEffect, useRef, useState } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Copy, Heading, Loaded } from "../parts.mjs";
import { Principal, useRights } from "../rights.mjs";
import { examplesOf, fieldsOf, topicName } from "../sql_names.mjs";
import { visible } from "../text.mjs";
import { Query as IcebergTable } from "./query.mjs";
import { Editor, insert } from "./sql_editor.mjs";
import { Result } from "./sql_result.mjs";

const SAMPLE = 500; // newest records that tell the columns of a topic
const KEPT = 30;
const HISTORY = "sprawl-queries:"; // and the principal, because a query may contain values that are masked for others
const TOPICS = 200; // in the list; its search finds the others
const USED_TOPICS = 4; // of a query, whose columns are offered
const ALL_ROWS = 100_000;
const COVERAGES = new Map([
  ["", { label: "Complete result", fields: {} }],
  ["sample", { label: "Sample: newest 100,000 records", fields: { records: 100_000, partial: true } }],
  ["partial", { label: "Accept a partial result", fields: { partial: true } }],
]);

const requestOf = (query, coverage) => ({ query, ...COVERAGES.get(coverage)?.fields });

function historyKept(principal) {
  try {
    return JSON.parse(localStorage.getItem(HISTORY + principal)) ?? [];
  } catch {
    return []; // no storage, or one that something else has written
  }
}

function keep(principal, query) {
  const next = [query, ...historyKept(principal).filter((each) => each !== query)].slice(0, KEPT);
  try {
    localStorage.setItem(HISTORY + principal, JSON.stringify(next));
  } catch {
    // The history holds until the page is left.
  }
  return next;
}

/** Returns {fields} or {error} for topics by name, as far as they are known. Asks for one topic at a time. */
function useFields(topics) {
  const [known, setKnown] = useState({});
  const next = topics.find((name) => !Object.hasOwn(known, name));
  const isAsking = useRef(false);
  useEffect(() => {
    if (next === undefined || isAsking.current) return;
    isAsking.current = true;
    ask("POST", "/v1/sql", { query: `FROM ${topicName(next)} LIMIT 0`, records: SAMPLE, partial: true })
      .then((answer) => ({ fields: fieldsOf(answer.columns) }), (error) => ({ error }))
      .then((result) => {
        isAsking.current = false;
        setKnown((before) => ({ ...before, [next]: result }));
      });
  }, [next, known]);
  return (name) => (Object.hasOwn(known, name) ? known[name] : undefined);
}

/** Runs one query at a time. The node ends a query as soon as its request is aborted. */
function useAnswer() {
  const [state, setState] = useState({});
  const running = useRef(null);
  useEffect(() => () => running.current?.abort(), []);
  const run = async (query, coverage) => {
    running.current?.abort();
    const control = new AbortController();
    running.current = control;
    setState({ query, busy: true });
    try {
      setState({ query, coverage, answer: await ask("POST", "/v1/sql", requestOf(query, coverage), control.signal) });
    } catch (error) {
      if (!control.signal.aborted) setState({ query, error });
    }
  };
  const stop = () => {
    running.current?.abort();
    setState({ query: state.query, stopped: true });
  };
  return { ...state, run, stop };
}

const shortType = (type) => type.replace(" WITH TIME ZONE", "TZ").replace(/^(STRUCT|MAP)\(.*\)/s, "$1").toLowerCase();

function Columns({ columns, put }) {
  if (!columns) return html`<p class="muted" role="status">Loading columns…</p>`;
  if (columns.error) return html`<p class="muted">${visible(columns.error.message)}</p>`;
  const isKafka = (field) => field.path.startsWith("kafka.");
  const fields = [...columns.fields.filter((field) => !isKafka(field)), ...columns.fields.filter(isKafka)];
  return html`<ul>
    ${fields.map(({ path, type }) => html`<li>
      <button class="code" title=${visible(`${path}: ${type}`)} onClick=${() => put(path)}><bdi>${visible(path)}</bdi><small>${shortType(type)}</small></button>
    </li>`)}
  </ul>`;
}

/** Lists the topics. An open one shows its columns, and a click puts a name into the query. */
function TopicList({ live, search, setSearch, open, toggle, columnsOf, put }) {
  const may = useRights();
  return html`<aside class="query-topics" aria-label="Topics and columns">
    <input type="search" aria-label="Find a topic" placeholder="Find a topic" maxlength="249" value=${search} onInput=${(event) => setSearch(event.target.value)} />
    <${Loaded} live=${live} what="topics">
      ${(topics) => {
        const names = new Set([...open.filter((name) => name.includes(search)), ...topics.map((topic) => topic.name)]);
        return html`${[...names].map((name) => html`<div key=${name}>
            <button class="topic" aria-expanded=${open.includes(name)} title=${visible(name)} onClick=${() => toggle(name)}><bdi>${visible(name)}</bdi></button>
            ${open.includes(name) && html`<${Columns} columns=${columnsOf(name)} put=${put} />`}
          </div>`)}
          ${names.size === 0 && html`<p class="muted">${search ? "No topic matches" : may.seeAllTopics ? "No topics" : "No visible topics. Requires the permission read on a topic."}</p>`}
          ${topics.length === TOPICS && html`<p class="muted">The first ${TOPICS} topics. Search for the others.</p>`}`;
      }}
    <//>
  </aside>`;
}

/** `first` is the topic whose tab this is; undefined on the page of its own. */
function Queries({ first }) {
  const [address, change] = useQuery();
  const [text, setText] = useState(address.query ?? "");
  const principal = useContext(Principal);
  const [history, setHistory] = useState(() => historyKept(principal));
  const [search, setSearch] = useState("");
  const [toggled, setToggled] = useState(new Map(first ? [[first, true]] : [])); // topics that were opened or closed
  const field = useRef(null);
  const result = useAnswer();
  const live = useLive(`/v1/topics?${new URLSearchParams({ limit: TOPICS, only: "own", search })}`, 30);
  const topics = (live.data ?? []).map((topic) => topic.name);
  const words = new Set(text.match(/[\w.-]+/g));
  const used = topics.filter((name) => words.has(name)).slice(0, USED_TOPICS);
  const open = [...new Set([...toggled.keys(), ...used])].filter((name) => toggled.get(name) ?? true);
  const columnsOf = useFields([...open, ...used]);
  const fieldsIn = (name) => columnsOf(name)?.fields ?? [];
  const example = first ?? open.at(-1) ?? topics.find((name) => !name.startsWith("_"));
  const names = [...[...open, ...used].flatMap(fieldsIn).map(({ path }) => path), ...topics.map(topicName)];

  const run = (query, coverage = address.coverage ?? "") => {
    if (!query.trim()) return;
    setText(query);
    change({ query, coverage, ...(query !== address.query && { chart: "" }) });
    setHistory(keep(principal, query));
    result.run(query, coverage);
  };
  useEffect(() => {
    if (address.query && address.query !== result.query) run(address.query); // a link, also one that is pasted later
  }, [address.query]);
  const all = () => (result.answer.more_rows ? ask("POST", "/v1/sql", { ...requestOf(result.query, result.coverage), rows: ALL_ROWS }) : result.answer);
  const wrongLine = text === result.query ? Number(result.error?.message.match(/^LINE (\d+):/m)?.[1]) : undefined;

  return html`<div class="queries">
    <div>
      ${example !== undefined &&
      html`<p class="hint">For example${!first && html`, in <bdi>${visible(example)}</bdi>:`}
        ${examplesOf(example, fieldsIn(example)).map(([title, query]) => html` <button class="code" onClick=${() => run(query)}>${visible(title)}</button>`)}
      </p>`}
      <${Editor} field=${field} text=${text} setText=${setText} names=${names} run=${() => run(text)} wrongLine=${wrongLine} />
      <div class="bar-of-tools">
        <button class="primary" disabled=${!text.trim()} title="Ctrl+Enter" onClick=${() => run(text)}>Run</button>
        <button disabled=${!result.busy} onClick=${result.stop}>Stop</button>
        <select aria-label="Coverage" value=${address.coverage ?? ""} onInput=${({ target }) => (text.trim() ? run(text, target.value) : change({ coverage: target.value }))}>
          ${[...COVERAGES].map(([value, { label }]) => html`<option value=${value}>${label}</option>`)}
        </select>
        ${history.length > 0 &&
        html`<select class="earlier" aria-label="Earlier queries" value="" onInput=${(event) => run(event.target.value)}>
          <option value="" disabled>Earlier queries</option>
          ${history.map((query) => html`<option value=${query}>${visible(query.replace(/\s+/g, " ").slice(0, 120))}</option>`)}
        </select>`}
        ${address.query && html`<${Copy} text=${location.href} label="Copy link" />`}
      </div>
      ${result.busy && html`<p class="state loading" role="status">Running the query…</p>`}
      ${result.stopped && html`<p class="state" role="status">The query was stopped.</p>`}
      ${result.error && html`<pre class="error" role="alert">${visible(result.error.message)}</pre>`}
      ${result.answer &&
      html`<${Result} answer=${result.answer} asChart=${address.chart === "1"} setChart=${(on) => change({ chart: on ? "1" : "" })} all=${all} />`}
    </div>
    <${TopicList} live=${live} search=${search} setSearch=${setSearch} open=${open} columnsOf=${columnsOf}
      toggle=${(name) => setToggled(new Map([...toggled, [name, !open.includes(name)]]))} put=${(name) => insert(field.current, name)} />
  </div>`;
}

export const SqlPage = () => html`<${Heading} title="SQL" /><${Queries} />`;

/** The tab of a topic. */
export function Sql({ topic }) {
  const [others, setOthers] = useState(false);
  return html`<${Queries} first=${topic.name} />
    <details class="others" onToggle=${(event) => setOthers(event.target.open)}>
      <summary>For Spark, Trino and other programs</summary>
      ${others && html`<${IcebergTable} topic=${topic} />`}
    </details>`;
}
