// Lists topics page by page, and creates them.

import { ask, at, RETRY_MS, silentOf } from "../api.mjs";
import { Field, FormDialog } from "../dialogs.mjs";
import { html, useEffect, useRef, useState } from "../html.mjs";
import { Badge, Empty, Heading, Name, Panel, Problem, Search, Silent, Under } from "../parts.mjs";
import { Plan } from "../plan.mjs";
import { useRights } from "../rights.mjs";
import { Table, useOrder } from "../table.mjs";
import { ago, bytes, count, plural, rate, time } from "../text.mjs";

const PAGE = 200;
const FRESH_MS = 15_000;

export function Health({ topic }) {
  const { leaderless_partitions: leaderless, under_replicated_partitions: lacking } = topic;
  if (leaderless) return html`<${Badge} tone="bad">${count(leaderless)} offline<//>`;
  if (topic.records === null) return html`<${Badge} tone="warn">leader not responding<//>`;
  if (lacking) return html`<${Badge} tone="warn">${count(lacking)} under-replicated<//>`;
  return html`<${Badge} tone="good">healthy<//>`;
}

const MARKS = {
  internal: "The cluster keeps its own state here.",
  compacted: "Keeps only the newest record of each key.",
  protected: "Cannot be deleted while sprawl.delete.protection is set.",
  validated: "Rejects records whose schema is not registered under the topic's subject.",
  delayed: "Delivers its records to another topic when they are due.",
  diskless: "Its records are in the object store only.",
  tiered: "Old records are in the cloud tier.",
  table: "Also written as an Iceberg table.",
  mirror: "Mirrors a topic of another cluster.",
};

const marksOf = (topic) => [...(topic.internal ? ["internal"] : []), ...(topic.marks ?? [])];

export const Marks = ({ topic }) => marksOf(topic).map((mark) => html`<span class="badge mark" title=${MARKS[mark]}>${mark}</span>`);

const COLUMNS = [
  {
    title: "Topic",
    sort: "name",
    kind: "lead",
    of: (row) => html`<a href=${at`#/topics/${row.name}`} title=${row.name}><${Name}>${row.name}<//></a><span class="marks"><${Marks} topic=${row} /></span><${Under}>${marksOf(row).join(", ")}<//>`,
  },
  { title: "Health", sort: "health", down: true, of: (row) => html`<${Health} topic=${row} />` },
  { title: "Partitions", sort: "partitions", kind: "number wide", of: (row) => count(row.partitions) },
  { title: "Records", sort: "records", kind: "number", of: (row) => count(row.records) },
  { title: "Memory", sort: "memory_bytes", kind: "number wide", of: (row) => bytes(row.memory_bytes) },
  { title: "Disk", sort: "bytes", kind: "number wide", of: (row) => bytes(row.bytes) },
  { title: "Bucket", sort: "bucket_bytes", kind: "number wide", of: (row) => bytes(row.bucket_bytes) },
  { title: "Produced", sort: "bytes_in", kind: "number wide", of: (row) => rate(row.bytes_in) },
  { title: "Last record", sort: "newest", down: true, kind: "wide", of: (row) => html`<span title=${time(row.newest)}>${ago(row.newest)}</span>` },
  {
    title: "Groups",
    sort: "groups",
    kind: "number wide",
    of: (row) => (row.groups.length ? html`<a href=${at`#/topics/${row.name}/clients`} title=${row.groups.join(", ")}>${row.groups.length}</a>` : "–"),
  },
];

/** Loads the first page now and every few seconds, and the next one whenever the last row comes into sight. */
function usePages(search, only, order) {
  const [state, setState] = useState({ rows: undefined, ended: false, error: null, silent: [] });
  const loading = useRef(null);
  const timer = useRef(0);
  const stop = () => {
    clearTimeout(timer.current);
    loading.current?.abort();
  };
  const load = async (rows) => {
    stop();
    const control = new AbortController();
    loading.current = control;
    const sort = order ? { sort: order.by, order: order.down ? "down" : "up" } : {};
    const query = new URLSearchParams({ search, only, ...sort, first: rows.length, limit: PAGE });
    try {
      const page = await ask("GET", `/v1/topic-activity?${query}`, undefined, control.signal);
      if (control.signal.aborted) return;
      loading.current = null;
      setState({ rows: [...rows, ...page], ended: page.length < PAGE, error: null, silent: silentOf(page) });
      if (!rows.length) timer.current = setTimeout(load, FRESH_MS, []); // rates and times grow old
    } catch (error) {
      if (control.signal.aborted) return;
      if (error.status !== 403) timer.current = setTimeout(load, RETRY_MS, rows);
      setState((before) => ({ ...before, error }));
    }
  };
  useEffect(() => {
    load([]);
    return stop;
  }, [search, only, order?.by, order?.down]);
  const need = (_, last) => {
    if (state.rows && !state.ended && !loading.current && last >= state.rows.length) load(state.rows);
  };
  return { ...state, need, reload: () => load([]) };
}

const UNITS_MS = { minutes: 60_000, hours: 3_600_000, days: 86_400_000 };

/** Returns the settings for the choices of the form. Empty choices leave the cluster's defaults. */
export function cleanupSettings({ policy, age, unit, gigabytes }) {
  const settings = policy ? { "cleanup.policy": policy } : {};
  if (policy === "compact") return settings;
  if (unit === "forever") settings["retention.ms"] = "-1";
  else if (age) settings["retention.ms"] = String(Math.round(age * UNITS_MS[unit]));
  if (gigabytes) settings["retention.bytes"] = String(Math.round(gigabytes * 1e9));
  return settings;
}

function Cleanup({ cleanup, setCleanup }) {
  const set = (name) => (event) => setCleanup({ ...cleanup, [name]: event.target.value });
  const number = (name, disabled = false) =>
    html`<input type="number" name=${name} min="0.001" step="any" placeholder=${disabled ? "" : "default"} disabled=${disabled} value=${disabled ? "" : cleanup[name]} onInput=${set(name)} />`;
  return html`<${Field} label="Cleanup">
      <select name="policy" value=${cleanup.policy} onInput=${set("policy")}>
        <option value="">The cluster's default</option>
        <option value="delete">Delete old records</option>
        <option value="compact">Compact: keep the newest record of each key</option>
        <option value="compact,delete">Compact, and delete old records</option>
      </select>
    <//>
    ${cleanup.policy !== "compact" &&
    html`<div class="fields">
      <${Field} label="Keep records for">
        <div class="amount">
          ${number("age", cleanup.unit === "forever")}
          <select aria-label="Unit" value=${cleanup.unit} onInput=${set("unit")}>
            ${[...Object.keys(UNITS_MS), "forever"].map((unit) => html`<option value=${unit}>${unit}</option>`)}
          </select>
        </div>
      <//>
      <${Field} label="Size limit per partition (GB)">${number("gigabytes")}<//>
    </div>`}`;
}

function Create({ close }) {
  const [name, setName] = useState("");
  const [partitions, setPartitions] = useState("");
  const [replicas, setReplicas] = useState("");
  const [cleanup, setCleanup] = useState({ policy: "", age: "", unit: "days", gigabytes: "" });
  const create = async () => {
    const wanted = { name: name.trim(), configs: cleanupSettings(cleanup) };
    if (partitions) wanted.partitions = Number(partitions);
    if (replicas) wanted.replicas = Number(replicas);
    await ask("POST", "/v1/topics", wanted);
    location.hash = at`#/topics/${wanted.name}`;
  };
  return html`<${FormDialog} title="Create a topic" verb="Create" act=${create} close=${close} ready=${name.trim() !== ""}>
    <${Field} label="Name" note="Letters, digits, dots, underscores and hyphens">
      <input value=${name} onInput=${(event) => setName(event.target.value)} autocomplete="off" spellcheck="false" />
    <//>
    <div class="fields">
      <${Field} label="Partitions">
        <input type="number" min="1" placeholder="default" value=${partitions} onInput=${(event) => setPartitions(event.target.value)} />
      <//>
      <${Field} label="Replicas">
        <input type="number" min="1" placeholder="default" value=${replicas} onInput=${(event) => setReplicas(event.target.value)} />
      <//>
    </div>
    <${Cleanup} cleanup=${cleanup} setCleanup=${setCleanup} />
    ${name.trim() !== "" &&
    html`<${Plan} action="create-topic" name=${name.trim()} partitions=${Number(partitions || -1)} replicas=${Number(replicas || -1)} settings=${cleanupSettings(cleanup)} />`}
  <//>`;
}

export function Topics({ at: [kind] }) {
  const [search, setSearch] = useState("");
  const [only, setOnly] = useState(kind === "unhealthy" ? kind : "own");
  const [creating, setCreating] = useState(false);
  const may = useRights();
  const ordering = useOrder("Topics");
  const { rows, ended, error, need, reload, silent } = usePages(search.trim(), only, ordering[0]);
  return html`<${Heading} title="Topics">
      <a class="button" href="#/deleted-topics">Deleted topics</a>
      <button class="primary" ...${may.create} onClick=${() => setCreating(true)}>Create a topic</button>
    <//>
    <div class="bar-of-tools">
      <${Search} label="Search topics" value=${search} onInput=${setSearch} />
      <select aria-label="Topic type" value=${only} onInput=${(event) => setOnly(event.target.value)}>
        <option value="own">Without internal topics</option>
        <option value="all">All topics</option>
        <option value="unhealthy">Only unhealthy topics</option>
      </select>
      <span class="muted" role="status">${rows && `${plural(rows.length, "topic")}${ended ? "" : " and more"}`}</span>
    </div>
    ${error && html`<${Problem} error=${error} again=${reload} />`}
    <${Silent} brokers=${silent} />
    ${!rows && !error && html`<div class="state loading" role="status">Loading topics…</div>`}
    ${rows?.length > 0 &&
    html`<${Panel}>
      <${Table} columns=${COLUMNS} rows=${rows} total=${rows.length + (ended ? 0 : 1)} label="Topics" need=${need} ordering=${ordering} keyOf=${(row) => row.name} />
    <//>`}
    ${rows?.length === 0 &&
    (search || only === "unhealthy"
      ? html`<${Empty} title="No such topic">${only === "unhealthy" ? "All partitions have a leader, and all replicas are in sync." : "Search for another part of the name."}<//>`
      : may.seeAllTopics
        ? html`<${Empty} title="No topics yet">Create one here, or let a producer send to a new topic.<//>`
        : html`<${Empty} title="No visible topics">Requires the permission describe, read or write on a topic.<//>`)}
    ${creating && html`<${Create} close=${() => setCreating(false)} />`}`;
}
