// Lists topics page by page, and creates them.

import { ask, at } from "../api.mjs";
import { Field, FormDialog } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";
import { durationMs, Input, optional, parseName, sizeBytes, useInput, wholeNumber } from "../inputs.mjs";
import { usePages } from "../live.mjs";
import { Badge, Empty, Heading, Loaded, Name, NoMatch, NoVisibleTopics, Panel, Search, Under } from "../parts.mjs";
import { Plan } from "../plan.mjs";
import { useRights } from "../rights.mjs";
import { Table, useOrder } from "../table.mjs";
import { ago, bytes, count, plural, rate, time } from "../text.mjs";

const PAGE = 200;

export function Health({ topic }) {
  const { leaderless_partitions: leaderless, under_replicated_partitions: lacking } = topic;
  if (leaderless) return html`<${Badge} tone="bad">${count(leaderless)} offline<//>`;
  if (topic.records === null) return html`<${Badge} tone="warn">leader not responding<//>`;
  if (lacking) return html`<${Badge} tone="warn">${count(lacking)} under-replicated<//>`;
  return html`<${Badge} tone="good">in sync<//>`;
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
    of: (row) => html`<div class="marked"><a href=${at`#/topics/${row.name}`} title=${row.name}><${Name}>${row.name}<//></a><span class="marks"><${Marks} topic=${row} /></span></div><${Under}>${marksOf(row).join(", ")}<//>`,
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

const retentionMs = (text) => (text.trim() === "forever" ? -1 : durationMs(text));

function Create({ close }) {
  const name = useInput("", parseName);
  const partitions = useInput("", optional(wholeNumber(1, 2 ** 31 - 1)));
  const replicas = useInput("", optional(wholeNumber(1, 32767)));
  const [policy, setPolicy] = useState("");
  const age = useInput("", optional(retentionMs));
  const size = useInput("", optional(sizeBytes));
  const deletes = policy !== "compact";
  const given = { "cleanup.policy": policy || undefined, ...(deletes && { "retention.ms": age.value, "retention.bytes": size.value }) };
  const configs = Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined).map(([key, value]) => [key, String(value)]));
  const wanted = { name: name.value, partitions: partitions.value, replicas: replicas.value };
  const isValid = ![name, partitions, replicas, ...(deletes ? [age, size] : [])].some((input) => input.problem);
  const create = async () => {
    await ask("POST", "/v1/topics", { ...wanted, configs });
    location.hash = at`#/topics/${wanted.name}`;
  };
  return html`<${FormDialog} title="Create a topic" verb="Create" act=${create} close=${close}>
    <${Input} label="Name" note="Letters, digits, dots, underscores and hyphens" state=${name} />
    <div class="fields">
      <${Input} label="Partitions" placeholder="default" inputmode="numeric" state=${partitions} />
      <${Input} label="Replicas" placeholder="default" inputmode="numeric" state=${replicas} />
    </div>
    <${Field} label="Cleanup">
      <select name="policy" value=${policy} onInput=${(event) => setPolicy(event.target.value)}>
        <option value="">The cluster's default</option>
        <option value="delete">Delete old records</option>
        <option value="compact">Compact: keep the newest record of each key</option>
        <option value="compact,delete">Compact, and delete old records</option>
      </select>
    <//>
    ${deletes &&
    html`<div class="fields">
      <${Input} label="Keep records for" name="age" note="Such as 12 h, 7 d, or forever" placeholder="default" state=${age} />
      <${Input} label="Size limit per partition" note="Such as 10 GB" placeholder="default" state=${size} />
    </div>`}
    ${isValid && html`<${Plan} action="create-topic" ...${wanted} settings=${configs} />`}
  <//>`;
}

function NoTopics({ search, only, may }) {
  if (search.trim()) return html`<${NoMatch} what="topics" search=${search} />`;
  if (only === "unhealthy") {
    const scope = may.seeAllTopics ? "" : " that you are permitted to see";
    return html`<${Empty} title="No unhealthy topics">All partitions${scope} have a leader, and their replicas are in sync.<//>`;
  }
  if (!may.seeAllTopics) return html`<${NoVisibleTopics} />`;
  return html`<${Empty} title="No topics yet">Create one here, or let a producer send to a new topic.<//>`;
}

export function Topics({ at: [kind] }) {
  const [search, setSearch] = useState("");
  const [only, setOnly] = useState(kind === "unhealthy" ? kind : "own");
  const [creating, setCreating] = useState(false);
  const may = useRights();
  const ordering = useOrder("Topics");
  const [order] = ordering;
  const query = { search: search.trim(), only, ...(order && { sort: order.by, order: order.down ? "down" : "up" }), limit: PAGE };
  const live = usePages((first) => `/v1/topic-activity?${new URLSearchParams({ ...query, first })}`, PAGE, 15);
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
      <span class="muted" role="status">${live.data && `${plural(live.data.length, "topic")}${live.isComplete ? "" : " and more"}. Sizes count one replica.`}</span>
    </div>
    <${Loaded} live=${live} what="topics">
      ${(rows) =>
        rows.length
          ? html`<${Panel}>
              <${Table} columns=${COLUMNS} rows=${rows} total=${rows.length + (live.isComplete ? 0 : 1)} label="Topics" need=${live.need} ordering=${ordering} />
            <//>`
          : html`<${NoTopics} search=${search} only=${only} may=${may} />`}
    <//>
    ${creating && html`<${Create} close=${() => setCreating(false)} />`}`;
}
