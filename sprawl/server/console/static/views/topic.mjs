// Shows one topic: its messages, partitions and settings.

import { ask, at as path } from "../api.mjs";
import { DeleteDialog, FormDialog } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";
import { Input, useInput, wholeNumber } from "../inputs.mjs";
import { useLive, usePages } from "../live.mjs";
import { Badge, Empty, Heading, Loaded, Name, Panel, Tabs, Under } from "../parts.mjs";
import { Plan, PlanAt } from "../plan.mjs";
import { useRights } from "../rights.mjs";
import { Table } from "../table.mjs";
import { ago, bytes, count, duration, exactDuration, plural, time, visible } from "../text.mjs";
import { Messages } from "./messages.mjs";
import { TrafficChart } from "./overview.mjs";
import { Settings } from "./settings.mjs";
import { Sql } from "./sql.mjs";
import { TierBar } from "./storage.mjs";
import { Health, Marks } from "./topics.mjs";

const PAGE = 100;
const RANKS_SHOWN = 6;

const COLUMNS = [
  { title: "Partition", by: (row) => row.id, of: (row) => row.id },
  { title: "Leader", by: (row) => row.leader, of: (row) => (row.leader < 0 ? html`<${Badge} tone="bad">none<//>` : row.leader) },
  {
    title: "Replicas", by: (row) => row.replicas.length - row.in_sync.length,
    of: (row) =>
      row.replicas.map((id) =>
        row.in_sync.includes(id) ? html`<${Badge}>${id}<//>` : html`<${Badge} tone="warn">${id} out of sync<//>`,
      ),
  },
  { title: "First offset", by: (row) => row.oldest_offset, kind: "number wide", of: (row) => count(row.oldest_offset) },
  { title: "Next offset", by: (row) => row.next_offset, kind: "number wide", of: (row) => count(row.next_offset) },
  {
    title: "Records", by: (row) => row.next_offset - row.oldest_offset,
    kind: "number",
    of: (row) => (row.next_offset === undefined ? "–" : count(row.next_offset - row.oldest_offset)),
  },
];

const IN_JOURNAL = {
  title: "In the journal", by: (row) => row.next_offset - row.in_segments_to, kind: "number",
  of: (row) => (row.in_segments_to === undefined ? "–" : count(row.next_offset - row.in_segments_to)),
};

/** Says what this node has waiting for the object store, and what its requests come to. */
function StoreUse() {
  const use = useLive("/v1/node/store", 10).data;
  return use && html`<p class="muted">
    Records are in the object store only. On this broker, ${bytes(use.unstored_bytes)} are waiting for upload
    ${use.waiting_ms > 1000 && html`, for ${duration(use.waiting_ms / 1000)} now`}. At the current rate, it sends
    ${" "}${count(use.writes_per_month)} writes and ${count(use.reads_per_month)} reads a month.
  </p>`;
}

/** Loads partitions in pages, as they come into sight. */
function Partitions({ topic }) {
  const live = usePages((first) => `${path`/v1/topics/${topic.name}/partitions`}?first=${first}&limit=${PAGE}`, PAGE, 5);
  const isDiskless = live.data?.some((row) => row.in_segments_to !== undefined);
  const rankings = useLive(path`/v1/topics/${topic.name}/ranking`, 60).data;
  const ranking = { title: "DHT ranking", kind: "wide", of: (row) => rankings?.[row.id]?.brokers.slice(0, RANKS_SHOWN).join(" › ") ?? "–" };
  const columns = [...COLUMNS.slice(0, 3), ranking, ...COLUMNS.slice(3), ...(isDiskless ? [IN_JOURNAL] : [])];
  return html`<${TrafficChart} topic=${topic.name} />
    ${isDiskless && html`<${StoreUse} />`}
    <${Loaded} live=${live} what="partitions">
      ${(rows) => html`<${Panel}><${Table} columns=${columns} rows=${rows} total=${topic.partitions} label="Partitions" need=${live.need} /><//>`}
    <//>`;
}

const WRITERS = [
  { title: "Client", kind: "lead", by: (row) => row.client_id, of: (row) => html`<${Name}>${row.client_id || "(no id)"}<//><${Under}>${visible(row.principal)}<//>` },
  { title: "User", kind: "wide", by: (row) => row.principal, of: (row) => html`<${Name}>${row.principal}<//>` },
  { title: "Host", by: (row) => row.host, of: (row) => html`<${Name}>${row.host}<//>` },
  { title: "Last seen", by: (row) => row.latest, down: true, of: (row) => ago(row.latest) },
];
const READERS = [
  { title: "Group", kind: "lead", by: (row) => row.id, of: (row) => html`<a href=${path`#/groups/${row.id}`}><${Name}>${row.id}<//></a>` },
  { title: "Group lag", kind: "number", by: (row) => row.records, of: (row) => count(row.records) },
  { title: "Delay", kind: "number", by: (row) => row.seconds, of: (row) => duration(row.seconds) },
];

const REFUSALS = [
  { title: "Client", kind: "lead", by: (row) => row.client_id, of: (row) => html`<${Name}>${row.client_id || "(no id)"}<//>` },
  { title: "User", kind: "wide", by: (row) => row.principal, of: (row) => visible(`${row.principal} at ${row.host}`) },
  { title: "Reason", kind: "long", by: (row) => row.reason, of: (row) => visible(`${row.subject}, ${row.reason}`) },
  { title: "Records", kind: "number", by: (row) => row.records, of: (row) => count(row.records) },
  { title: "Last", by: (row) => row.latest, down: true, of: (row) => ago(row.latest) },
];

/** Tells whose records broke the topic's schema rules. */
function Refusals({ topic }) {
  const live = useLive(path`/v1/topics/${topic.name}/refusals`, 10);
  return html`<${Loaded} live=${live} what="rejected records">
    ${({ validates, refusals }) =>
      (validates || refusals.length > 0) &&
      html`<${Panel} title="Rejected by schema validation" note="latest reasons since the brokers started">
        ${refusals.length
          ? html`<${Table} columns=${REFUSALS} rows=${refusals} label="Rejected records" />`
          : html`<${Empty} title="No records were rejected">Producers appear here with the reason.<//>`}
      <//>`}
  <//>`;
}

/** Tells who reads the topic, and who writes to it. */
function Clients({ topic }) {
  const live = useLive(path`/v1/topics/${topic.name}/clients`, 10);
  const lags = useLive("/v1/lags", 15).data ?? [];
  return html`<${Loaded} live=${live} what="clients">
    ${({ groups, writers }) => {
      const rows = groups.map((id) => ({ id, ...lags.find((each) => each.group === id) }));
      return html`<${Panel} title="Read by" note=${plural(groups.length, "group")}>
          ${rows.length
            ? html`<${Table} columns=${READERS} rows=${rows} label="Groups of the topic" />`
            : html`<${Empty} title="No group">Groups appear here once they have committed an offset.<//>`}
        <//>
        <${Panel} title="Written by" note="since the brokers started">
          ${writers.length
            ? html`<${Table} columns=${WRITERS} rows=${writers} label="Writers of the topic" />`
            : html`<${Empty} title="No producer">Producers appear here with their first record.<//>`}
        <//>`;
    }}
  <//>`;
}

const HOURS = [
  { title: "Hour", kind: "lead", by: (row) => row.from, of: (row) => time(row.from) },
  { title: "Records", kind: "number", by: (row) => row.records, of: (row) => count(row.records) },
];

/** Tells when the records of a delay topic are due. */
function Due({ topic, may }) {
  const here = path`/v1/topics/${topic.name}/due`;
  const live = useLive(here, 5);
  const [asking, setAsking] = useState(false);
  const deliver = async () => {
    const { problems } = await ask("POST", here);
    if (problems.length) throw new Error(`Partition ${problems[0].partition} keeps its records: ${problems[0].problem}`);
  };
  return html`<${Loaded} live=${live} what="the waiting records">
    ${({ records, hours, later, late_seconds: late, problems }) => html`
      ${problems.slice(0, 3).map((each) => html`<p class="stale" role="status">Partition ${each.partition}: ${visible(each.problem)}</p>`)}
      ${problems.length > 3 && html`<p class="stale">${plural(problems.length - 3, "more partition has", "more partitions have")} problems.</p>`}
      ${records > 0 &&
      html`<p>
          ${plural(records, "record is waiting", "records are waiting")}${later > 0 && `, ${count(later)} of them beyond these hours`}.
          ${" "}${late >= 1 && html`<${Badge} tone="warn">${duration(late)} late<//>`}
          ${" "}<button ...${may("topic", "alter")} onClick=${() => setAsking(true)}>Deliver now</button>
        </p>
        <${Panel}><${Table} columns=${HOURS} rows=${hours} label="Records by hour" /><//>`}
      ${!records && !problems.length && html`<${Empty} title="No waiting records">Send records with the header deliverAt or deliverAfter.<//>`}
      ${asking &&
      html`<${FormDialog} title="Deliver all records now" verb="Deliver" act=${deliver} close=${() => setAsking(false)}>
        <${PlanAt} path=${path`/v1/topics/${topic.name}/delivery-plan`} />
      <//>`}`}
  <//>`;
}

function Grow({ topic, close }) {
  const wanted = useInput(topic.partitions + 1, wholeNumber(topic.partitions + 1, 2 ** 31 - 1));
  const grow = () => ask("POST", path`/v1/topics/${topic.name}/partitions`, { count: wanted.value });
  return html`<${FormDialog} title="Add partitions" verb="Add" act=${grow} close=${close}>
    <${Input} label="New number of partitions" inputmode="numeric" state=${wanted} />
    ${!wanted.problem && html`<${Plan} action="add-partitions" name=${topic.name} partitions=${wanted.value} />`}
  <//>`;
}

function Replicas({ topic, close }) {
  const wanted = useInput(topic.replicas, wholeNumber(1, 32767));
  const change = () => ask("POST", path`/v1/topics/${topic.name}/replicas`, { count: wanted.value });
  const ready = !wanted.problem && wanted.value !== topic.replicas;
  return html`<${FormDialog} title="Change the replication factor" verb="Change" act=${change} close=${close} ready=${ready}>
    <${Input} label="Replication factor" inputmode="numeric" state=${wanted} />
    ${ready && html`<${Plan} action="set-replicas" name=${topic.name} replicas=${wanted.value} />`}
  <//>`;
}

const FORMATS = { AVRO: "Avro", JSON: "JSON Schema", PROTOBUF: "Protobuf" };

export function retentionOf({ retention_ms: ms, retention_bytes: size, marks }) {
  const limits = [ms >= 0 && ms < 2 ** 63 && exactDuration(ms), size >= 0 && size < 2 ** 63 && `${bytes(size)} per partition`].filter(Boolean);
  return limits.join(" or ") || (marks.includes("compacted") ? "newest record of each key" : "forever");
}

/** Shows the kinds, the size, the retention and the schemas of a topic. */
function Summary({ topic }) {
  const activity = useLive(path`/v1/topic-activity?name=${topic.name}`, 5).data?.[0];
  const schemas = useLive(path`/v1/topics/${topic.name}/schemas`, 30).data ?? [];
  const item = (label, content) => html`<div><dt>${label}</dt><dd>${content}</dd></div>`;
  const link = (href, text) => html`<a href=${href}><${Name}>${text}<//></a>`;
  return html`<div class="summary">
    <p><${Health} topic=${{ ...activity, ...topic }} /><${Marks} topic=${topic} /></p>
    <dl>
      ${item("Partitions", count(topic.partitions))}${item("Replicas", count(topic.replicas))}
      ${item("Records", count(activity?.records))}${item("Disk, per replica", bytes(activity?.bytes))}
      ${item("Tiers", html`<${TierBar} topic=${activity} />`)}
      ${topic.marks && item("Retention", link(path`#/topics/${topic.name}/settings?search=retention`, retentionOf(topic)))}
      ${schemas.map(({ part, subject, format }) => item(part === "key" ? "Key schema" : "Schema", link(path`#/schemas/${subject}`, FORMATS[format])))}
      ${topic.delivers_to && item("Delivers to", link(path`#/topics/${topic.delivers_to}`, topic.delivers_to))}
    </dl>
  </div>`;
}

export function Topic({ at: [, name, tab = "messages"] }) {
  const live = useLive(path`/v1/topics/${name}`, 5);
  const [dialog, setDialog] = useState("");
  const may = useRights({ topic: name });
  const close = () => setDialog("");
  const here = path`#/topics/${name}`;
  const tabs = [
    ["messages", "Messages", here],
    ...(live.data?.delivers_to ? [["due", "Due", `${here}/due`]] : []),
    ["partitions", "Partitions", `${here}/partitions`],
    ["sql", "SQL", `${here}/sql`],
    ["clients", "Clients", `${here}/clients`],
    ["settings", "Settings", `${here}/settings`],
  ];
  const remove = async () => {
    await ask("DELETE", path`/v1/topics/${name}`);
    location.hash = "#/topics";
  };
  const topic = live.data;
  return html`<${Heading} title=${html`<${Name}>${name}<//>`} back=${["#/topics", "All topics"]}>
      ${topic &&
      html`<button ...${may("topic", "alter")} onClick=${() => setDialog("grow")}>Add partitions</button>
        <button ...${may("cluster", "alter")} onClick=${() => setDialog("replicas")}>Replicas</button>
        <button class="danger" ...${may("topic", "delete")} onClick=${() => setDialog("delete")}>Delete</button>`}
    <//>
    <${Loaded} live=${live} what="the topic">
      ${() => html`<${Summary} topic=${topic} />
        <${Tabs} tabs=${tabs} active=${tab} label="Parts of the topic" />
        ${tab === "messages" && html`<${Messages} topic=${topic} may=${may} />`}
        ${tab === "due" && html`<${Due} topic=${topic} may=${may} />`}
        ${tab === "partitions" && html`<${Partitions} topic=${topic} />`}
        ${tab === "sql" && html`<${Sql} topic=${topic} />`}
        ${tab === "clients" && html`<${Clients} topic=${topic} /><${Refusals} topic=${topic} />`}
        ${tab === "settings" && html`<${Settings} path=${path`/v1/topics/${name}/configs`} kind="topic" name=${name} may=${may("topic", "alter-configs")} />`}`}
    <//>
    ${topic && dialog === "grow" && html`<${Grow} topic=${topic} close=${close} />`}
    ${topic && dialog === "replicas" && html`<${Replicas} topic=${topic} close=${close} />`}
    ${dialog === "delete" &&
    html`<${DeleteDialog} what="topic" name=${name} act=${remove} close=${close}>
      <${Plan} action="delete-topic" name=${name} />
    <//>`}`;
}
