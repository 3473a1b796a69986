// Lists groups of all kinds, the worst first, and shows one: lag over time, members, rebalances, dead letters.

import { ask, at as path, silentOf } from "../api.mjs";
import { Chart } from "../chart.mjs";
import { DeleteDialog, Field, FormDialog } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";
import { durationMs, Input, listOf, optional, useInput, wholeNumber } from "../inputs.mjs";
import { useLive } from "../live.mjs";
import { Badge, Empty, Fact, Facts, Heading, Loaded, Name, NoMatch, Panel, Search, Silent, Tabs, Under } from "../parts.mjs";
import { Plan, PlanAt } from "../plan.mjs";
import { useRights } from "../rights.mjs";
import { Table } from "../table.mjs";
import { ago, count, duration, plural, time, visible, ZONE } from "../text.mjs";
import { lettersOf } from "./redrive.mjs";
import { Settings } from "./settings.mjs";
import { byGravity, Kind, rankOf, recordAt, Verdicts } from "./verdicts.mjs";

const LETTERS = "errors.deadletterqueue.topic.name";
const KINDS = ["classic", "consumer", "share", "streams"];

const State = ({ state }) => html`<${Badge} tone=${{ Stable: "good", Empty: "quiet", Dead: "bad" }[state] ?? "warn"}>${state}<//>`;

/** An unknown part is no 0: the sum of the others is marked. */
const GroupLag = ({ lag }) =>
  lag?.unknown_partitions
    ? html`<span title=${`${plural(lag.unknown_partitions, "partition")} did not respond`}>≥ ${count(lag.records)}</span>`
    : count(lag?.records);

const Topics = ({ names }) =>
  names.length ? html`<span title=${visible(names.join(", "))}><${Name}>${names[0]}<//>${names.length > 1 && ` +${names.length - 1}`}</span>` : "–";

/** Returns a share group's dead-letter topic, and its letters there that were not redriven. */
function useDeadLetters(id) {
  const configs = useLive(path`/v1/groups/${id}/configs`, 30);
  const topic = configs.data?.find((setting) => setting.name === LETTERS)?.value;
  const { pending, has_more } = useLive(topic && path`/v1/topics/${topic}/redrive?group=${id}`, 30).data ?? {};
  const href = topic ? `${path`#/topics/${topic}`}?${new URLSearchParams({ find: lettersOf(id) })}` : undefined;
  return { isLoaded: Boolean(configs.data), topic, pending, shown: `${has_more ? "≥ " : ""}${count(pending)}`, href };
}

function LetterCount({ id }) {
  const { topic, pending, shown, href } = useDeadLetters(id);
  return pending ? html`<a href=${href} title=${`Not redriven yet, in ${visible(topic)}`}><${Badge} tone="warn">${shown}<//></a>` : shown;
}

const LETTER_COLUMN = { title: "Dead letters", kind: "number", of: (row) => (row.type === "share" ? html`<${LetterCount} id=${row.id} />` : "") };

/** Returns a row of the list. The gravest of the group's `verdicts` comes first. */
function listed(group, lag, verdicts = []) {
  const members = group.state === "Empty" ? 0 : verdicts[0]?.members;
  return { ...group, lag, members, verdict: verdicts[0], topics: verdicts.map((verdict) => verdict.topic) };
}

const COLUMNS = [
  {
    title: "Group", by: (row) => row.id,
    kind: "lead",
    of: (row) => html`<a href=${path`#/groups/${row.id}`}><${Name}>${row.id}<//></a><${Under}>${row.type}, ${row.verdict?.kind.replaceAll("-", " ") ?? row.state.toLowerCase()}<//>`,
  },
  { title: "Diagnosis", by: (row) => rankOf(row.verdict), kind: "wide", of: (row) => (row.verdict ? html`<${Kind} verdict=${row.verdict} />` : "–") },
  { title: "Members", by: (row) => row.members, kind: "number wide", of: (row) => count(row.members) },
  { title: "Topics", by: (row) => row.topics[0] ?? "", kind: "wide", of: (row) => html`<${Topics} names=${row.topics} />` },
  { title: "State", by: (row) => row.state, kind: "wide", of: (row) => html`<${State} state=${row.state} />` },
  { title: "Kind", by: (row) => row.type, kind: "wide", of: (row) => row.type },
  { title: "Lag", by: (row) => row.lag?.records, kind: "number", of: (row) => html`<${GroupLag} lag=${row.lag} />` },
  { title: "Delay", by: (row) => row.lag?.seconds, kind: "number", of: (row) => duration(row.lag?.seconds) },
];

const FEW_UNMEASURED = 20; // new groups, and those without offsets, have no lag either

const Unmeasured = ({ groups }) =>
  groups > FEW_UNMEASURED &&
  html`<p class="stale" role="status">The lag of ${plural(groups, "empty group")} is not shown. Open a group to measure its lag.</p>`;

export function Groups() {
  const live = useLive("/v1/groups", 10);
  const lags = useLive("/v1/lags", 10);
  const verdicts = useLive("/v1/verdicts", 10);
  const judged = new Map((verdicts.data ?? []).map((verdict) => [verdict.group, []]));
  for (const verdict of (verdicts.data ?? []).toSorted(byGravity)) judged.get(verdict.group).push(verdict);
  const [search, setSearch] = useState("");
  const [kind, setKind] = useState("");
  const may = useRights();
  const byGroup = new Map((lags.data ?? []).map((each) => [each.group, each]));
  const wanted = search.trim().toLowerCase();
  return html`<${Heading} title="Groups" />
    <div class="bar-of-tools">
      <${Search} label="Search groups" value=${search} onInput=${setSearch} />
      <select aria-label="Group type" value=${kind} onInput=${(event) => setKind(event.target.value)}>
        <option value="">All types</option>
        ${KINDS.map((each) => html`<option value=${each}>${each}</option>`)}
      </select>
    </div>
    <${Silent} brokers=${silentOf(lags.data)} />
    <${Unmeasured} groups=${lags.data && live.data?.filter((group) => group.state === "Empty" && !byGroup.has(group.id)).length} />
    <${Loaded} live=${live} what="groups">
      ${(groups) => {
        const rows = groups
          .map((group) => listed(group, byGroup.get(group.id), judged.get(group.id)))
          .filter((row) => [row.id, ...row.topics].some((name) => name.toLowerCase().includes(wanted)) && (!kind || row.type === kind))
          .sort((one, other) => byGravity(one.verdict, other.verdict));
        const columns = groups.some((group) => group.type === "share") ? [...COLUMNS, LETTER_COLUMN] : COLUMNS;
        if (rows.length) return html`<${Panel}><${Table} columns=${columns} rows=${rows} label="Groups" keyOf=${(row) => row.id} /><//>`;
        if (!groups.length && !may.seeAllGroups) return html`<${Empty} title="No visible groups">Requires the permission describe or read on a group.<//>`;
        if (!groups.length) return html`<${Empty} title="No groups yet">A group appears once a consumer joins it.<//>`;
        return html`<${NoMatch} what=${kind ? `${kind} groups` : "groups"} search=${search} />`;
      }}
    <//>`;
}

const CHANGES = {
  joined: { label: "joined", sign: "▲", colour: "--good" },
  left: { label: "left", sign: "▼", colour: "--muted" },
  "timed-out": { label: "crashed or timed out", sign: "✕", colour: "--bad" },
  "stopped-polling": { label: "stopped polling", sign: "■", colour: "--warn" },
};

/** Returns a function that names the members that read a partition. */
function ownersIn(group) {
  const owners = new Map();
  for (const member of group.members) {
    const keys = member.assigned.flatMap(({ topic, partitions }) => partitions.map((partition) => `${topic}:${partition}`));
    for (const key of keys) owners.set(key, [...(owners.get(key) ?? []), `${member.client_id}@${member.host.replace(/^\//, "")}`]);
  }
  return (row) => {
    const names = owners.get(`${row.topic}:${row.partition}`) ?? ["–"];
    return names.length > 1 ? plural(names.length, "member") : names[0];
  };
}

/** Links to the next record. It comes after the committed offset if records are deleted, or markers follow. */
function NextRecord({ row, isShared }) {
  if (!row.lag || row.next_offset === null) return count(row.committed_offset);
  const offset = (isShared ? row.committed_offset : null) ?? row.next_offset - row.lag;
  return html`<a href=${recordAt(row.topic, row.partition, offset)} title=${`Committed offset: ${count(row.committed_offset)}`}>${count(offset)}</a>`;
}

function Lag({ group }) {
  const { id } = group;
  const isShared = group.type === "share";
  const ownerOf = ownersIn(group);
  const changes = useLive(path`/v1/groups/${id}/member-changes`, 10);
  const events = (changes.data ?? []).map((change) => ({ at: change.at, ...(CHANGES[change.kind] ?? CHANGES.left) }));
  const history = useLive(path`/v1/groups/${id}/lag/history`, 10);
  const lag = useLive(path`/v1/groups/${id}/lag`, 10);
  const columns = [
    { title: "Topic", by: (row) => row.topic, kind: "lead", of: (row) => html`<a href=${path`#/topics/${row.topic}`}><${Name}>${row.topic}<//></a>` },
    { title: "Partition", by: (row) => row.partition, kind: "number", of: (row) => row.partition },
    { title: "Owner", by: ownerOf, kind: "wide", of: (row) => html`<${Name}>${ownerOf(row)}<//>` },
    ...(isShared ? [] : [{ title: "Last commit", by: (row) => row.committed_at, kind: "number wide", of: (row) => ago(row.committed_at) }]),
    { title: "Next record", by: (row) => row.committed_offset, kind: "number", of: (row) => html`<${NextRecord} row=${row} isShared=${isShared} />` },
    { title: "Log end", by: (row) => row.next_offset, kind: "number wide", of: (row) => count(row.next_offset) },
    { title: "Lag", by: (row) => row.lag, kind: "number", of: (row) => count(row.lag) },
    { title: "Delay", by: (row) => row.lag_seconds, kind: "number wide", of: (row) => duration(row.lag_seconds) },
  ];
  const parts = [...(lag.data ?? [])];
  return html`<${Panel} title="Lag over time" note="unread records of all partitions">
      <${Loaded} live=${history} what="the lag">
        ${(points) => {
          if (points.length < 2) return html`<${Empty} title="Not enough measurements yet">The chart appears shortly after the group has committed offsets.<//>`;
          const series = [{ label: "Lag", colour: "--accent", values: points.map((each) => each.records), fill: true }];
          return html`<${Chart} label="Lag" times=${points.map((each) => each.time)} series=${series} events=${events} format=${(value) => count(value === null ? null : Math.round(value))} />`;
        }}
      <//>
    <//>
    <${Loaded} live=${lag} what="partitions">
      ${() =>
        parts.length > 0 &&
        html`<${Panel} title="By partition" note="where the group has committed nothing, its lag counts from the oldest record">
          <${Table} columns=${columns} rows=${parts.sort((one, other) => (other.lag ?? 0) - (one.lag ?? 0))} label="Lag by partition" />
        <//>`}
    <//>`;
}

const partitionsOf = (member) => member.assigned.map((each) => `${each.topic}: ${each.partitions.join(", ")}`).join("; ");

function Members({ group }) {
  const columns = [
    { title: "Client", by: (row) => row.client_id, kind: "lead", of: (row) => html`<${Name}>${row.client_id}<//>` },
    { title: "Host", by: (row) => row.host, of: (row) => html`<${Name}>${row.host}<//>` },
    { title: "Member", by: (row) => row.instance_id ?? row.id, kind: "wide", of: (row) => html`<${Name}>${row.instance_id ?? row.id}<//>` },
    { title: "Partitions", kind: "long", of: (row) => visible(partitionsOf(row)) || "–" },
  ];
  if (!group.members.length) return html`<${Empty} title="No members">The group has no active consumers.<//>`;
  return html`<${Panel}><${Table} columns=${columns} rows=${group.members} label="Members" keyOf=${(row) => row.id} /><//>`;
}

function Rebalances({ id }) {
  const live = useLive(path`/v1/groups/${id}/rebalances`, 10);
  const names = (members) => members.map((each) => each.client_id).join(", ");
  const columns = [
    { title: "Time", by: (row) => row.began, down: true, kind: "lead", of: (row) => time(row.began) },
    { title: "Took", by: (row) => row.took_ms, kind: "number", of: (row) => duration(row.took_ms === null ? null : row.took_ms / 1000) },
    { title: "Outcome", by: (row) => row.outcome, of: (row) => html`<${Badge} tone=${row.outcome === "interrupted" ? "warn" : "quiet"}>${row.outcome}<//>` },
    { title: "Joined", by: (row) => row.joined, kind: "wide", of: (row) => html`<span title=${names(row.who_joined)}>${row.joined}</span>` },
    { title: "Left", by: (row) => row.left, kind: "wide", of: (row) => html`<span title=${names(row.who_left)}>${row.left}</span>` },
    { title: "Reason", by: (row) => row.reason, kind: "long", of: (row) => visible(row.reason) || "–" },
  ];
  return html`<${Loaded} live=${live} what="rebalances">
    ${(rows) =>
      rows.length
        ? html`<${Panel}><${Table} columns=${columns} rows=${[...rows].reverse()} label="Rebalances" /><//>`
        : html`<${Empty} title="No rebalances">The history starts when the current coordinator took over.<//>`}
  <//>`;
}

/** Leads to the records that a share group has given up. */
function DeadLetters({ id }) {
  const { isLoaded, topic, pending, shown, href } = useDeadLetters(id);
  const deliveries = useLive(path`/v1/groups/${id}/deliveries`, 10);
  const locked = deliveries.data?.reduce((sum, each) => sum + each.locked, 0);
  return html`<${Facts}>
    <${Fact} label="Acquired">${count(locked)}<small> records</small><//>
    <${Fact} label="Dead letters" href=${href} tone=${pending ? "warn" : ""}>
      ${topic ? html`${shown}<small> to redrive in <${Name}>${topic}<//></small>` : isLoaded ? html`<small>No topic is set: ${LETTERS}</small>` : "–"}
    <//>
  <//>`;
}

/** Says why a record of a share group waits. `members` are those of the group. */
function whyWaiting(row, members) {
  if (row.behind === null) return `pauses for ${duration(row.pause_seconds)} after ${plural(row.deliveries, "delivery", "deliveries")}`;
  const holder = row.member
    ? `with ${visible(members.find((each) => each.id === row.member)?.client_id ?? row.member)} for ${duration(row.held_seconds)}`
    : row.pause_seconds === null
      ? "not acquired by any consumer"
      : `pauses for ${duration(row.pause_seconds)}`;
  return `waits for offset ${row.behind}: ${holder}`;
}

const keyOf = (row) => (row.key === null ? "–" : row.key === "" ? html`<small>empty key</small>` : html`<${Name}>${row.key}<//>`);

/** Lists the records that wait for their key, or pause. */
function Waiting({ id, members }) {
  const live = useLive(path`/v1/groups/${id}/waiting`, 5);
  const why = (row) => whyWaiting(row, members);
  const columns = [
    { title: "Key", by: (row) => row.key, kind: "lead", of: keyOf },
    { title: "Partition", by: (row) => `${row.topic}-${row.partition}`, of: (row) => html`<${Name}>${`${row.topic}-${row.partition}`}<//>` },
    { title: "Offset", by: (row) => row.offset, kind: "number", of: (row) => row.offset },
    { title: "Reason", by: (row) => row.reason, kind: "long", of: why },
  ];
  return html`<${Loaded} live=${live} what="the waiting records">
    ${(rows) =>
      rows.length
        ? html`<${Panel}><${Table} columns=${columns} rows=${rows} label="Waiting records" /><//>
            <p class="muted">At most the 100 oldest records of each partition.</p>`
        : html`<${Empty} title="No waiting records">Records appear here while an earlier record with their key blocks them, or while they back off after a failed delivery.<//>`}
  <//>`;
}

/** Parses the value of a field for local times. */
function localMs(text) {
  const ms = new Date(text).getTime();
  if (!(ms >= 0)) throw new Error("Enter a date and a time.");
  return ms;
}

/** Moves a group to other offsets. Shows what that means before anything changes. */
function Seek({ group, close }) {
  const [to, setTo] = useState("earliest");
  const [topic, setTopic] = useState("");
  const [openedAt] = useState(Date.now); // so that the plan and the reset mean the same time
  const targets = { ago: useInput("10 min", durationMs), time: useInput("", localMs), offset: useInput("", wholeNumber()) };
  const partitions = useInput("", optional(listOf(wholeNumber())));
  const lag = useLive(path`/v1/groups/${group.id}/lag`, 10);
  const topics = [...new Set((lag.data ?? []).map((row) => row.topic))];

  const target = targets[to]?.value;
  const wanted = {
    ...(to === "ago" ? { to: "time", time: Math.max(openedAt - target, 0) } : { to, ...(to in targets && { [to]: target }) }),
    ...(group.members.length > 0 && { live: true }),
    ...(topic && { topic, partitions: partitions.value }),
  };
  const isValid = !targets[to]?.problem && !(topic && partitions.problem);
  const act = () => ask("POST", path`/v1/groups/${group.id}/seek`, wanted);
  return html`<${FormDialog} title="Reset offsets" verb="Reset" act=${act} close=${close}>
    <div class="fields">
      <${Field} label="Reset to">
        <select value=${to} onInput=${(event) => setTo(event.target.value)}>
          <option value="earliest">the oldest record</option>
          <option value="latest">the end: only new records</option>
          <option value="ago">some time ago</option>
          <option value="time">the first record since a time</option>
          <option value="offset">an offset</option>
        </select>
      <//>
      ${to === "ago" && html`<${Input} label="How long ago" state=${targets.ago} explain=${(ms) => `Since ${time(openedAt - ms)}`} />`}
      ${to === "time" && html`<${Input} label="Time in ${ZONE}" type="datetime-local" step="1" state=${targets.time} />`}
      ${to === "offset" && html`<${Input} label="Offset" inputmode="numeric" state=${targets.offset} />`}
    </div>
    <div class="fields">
      <${Field} label="Topic">
        <select value=${topic} onInput=${(event) => setTopic(event.target.value)}>
          <option value="">all topics of the group</option>
          ${topics.map((name) => html`<option value=${name}>${visible(name)}</option>`)}
        </select>
      <//>
      ${topic && html`<${Input} label="Partitions" note="Comma-separated numbers. Empty: all" state=${partitions} />`}
    </div>
    ${isValid && html`<${PlanAt} path=${path`/v1/groups/${group.id}/seek-plan`} body=${wanted} />`}
  <//>`;
}

const MAX_PAUSE_MS = 365 * 86_400_000;

function pauseSeconds(text) {
  const ms = durationMs(text);
  if (ms < 1000 || ms > MAX_PAUSE_MS) throw new Error("Enter a time from 1 s to 365 days.");
  return Math.round(ms / 1000);
}

function Pause({ group, close }) {
  const seconds = useInput("30 min", optional(pauseSeconds));
  const reason = useInput("", String);
  const act = () => ask("POST", path`/v1/groups/${group.id}/pause`, { seconds: seconds.value ?? null, reason: reason.value });
  return html`<${FormDialog} title="Pause the group" verb="Pause" act=${act} close=${close}>
    <div class="fields">
      <${Input} label="For" note="Empty: until resumed" state=${seconds} />
      <${Input} label="Reason" maxlength="500" state=${reason} />
    </div>
    <${Plan} action="pause-group" name=${group.id} />
  <//>`;
}

function Paused({ status: { pause, holders } }) {
  const clients = holders.map((member) => `${member.client_id}@${member.host.replace(/^\//, "")}`).join(", ");
  return html`<p role="status">
    <${Badge} tone="warn">paused<//> by ${visible(pause.user)} until ${pause.until ? time(pause.until) : "a resume"}${pause.reason && ` (${visible(pause.reason)})`}.${" "}
    ${holders.length ? `Members that still have partitions: ${visible(clients)}.` : "No member has partitions."}
  </p>`;
}

export function Group({ at: [, id, tab = "lag"] }) {
  const live = useLive(path`/v1/groups/${id}`, 10);
  const [deleting, setDeleting] = useState(false);
  const [seeking, setSeeking] = useState(false);
  const [pausing, setPausing] = useState(null); // the open dialog: "pause" or "resume"
  const status = useLive(path`/v1/groups/${id}/pause`, 3);
  const isPaused = Boolean(status.data?.pause);
  const may = useRights({ group: id });
  const here = path`#/groups/${id}`;
  const tabs = [
    ["lag", "Lag", here],
    ["members", "Members", `${here}/members`],
    ["rebalances", "Rebalances", `${here}/rebalances`],
    ...(live.data?.type === "share" ? [["waiting", "Waiting records", `${here}/waiting`]] : []),
    ["settings", "Settings", `${here}/settings`],
  ];
  const resume = () => ask("DELETE", path`/v1/groups/${id}/pause`);
  const remove = async () => {
    await ask("DELETE", path`/v1/groups/${id}`);
    location.hash = "#/groups";
  };
  return html`<${Heading} title=${html`<${Name}>${id}<//>`} back=${["#/groups", "All groups"]}>
      ${live.data &&
      html`<button ...${may("group", "alter-configs")} onClick=${() => setPausing(isPaused ? "resume" : "pause")}>${isPaused ? "Resume" : "Pause"}</button>
        <button ...${may("group", "read")} onClick=${() => setSeeking(true)}>Reset offsets</button>
        <button class="danger" ...${may("group", "delete")} onClick=${() => setDeleting(true)}>Delete</button>`}
    <//>
    <${Loaded} live=${live} what="the group">
      ${(group) => html`<p class="muted">
          <${State} state=${group.state} /> ${group.type} group, ${plural(group.members.length, "member")}${group.assignor && `, assigned by ${visible(group.assignor)}`}
        </p>
        ${isPaused && html`<${Paused} status=${status.data} />`}
        <${Verdicts} id=${id} />
        ${group.type === "share" && html`<${DeadLetters} id=${id} />`}
        <${Tabs} tabs=${tabs} active=${tab} label="Parts of the group" />
        ${tab === "lag" && html`<${Lag} group=${group} />`}
        ${tab === "members" && html`<${Members} group=${group} />`}
        ${tab === "rebalances" && html`<${Rebalances} id=${id} />`}
        ${tab === "waiting" && html`<${Waiting} id=${id} members=${group.members} />`}
        ${tab === "settings" && html`<${Settings} path=${path`/v1/groups/${id}/configs`} kind="group" name=${id} may=${may("group", "alter-configs")} />`}`}
    <//>
    ${seeking && live.data && html`<${Seek} group=${live.data} close=${() => setSeeking(false)} />`}
    ${pausing === "pause" && live.data && html`<${Pause} group=${live.data} close=${() => setPausing(null)} />`}
    ${pausing === "resume" &&
    html`<${FormDialog} title="Resume the group" verb="Resume" act=${resume} close=${() => setPausing(null)}>
      <${Plan} action="resume-group" name=${id} />
    <//>`}
    ${deleting &&
    html`<${DeleteDialog} what="group" name=${id} act=${remove} close=${() => setDeleting(false)}>
      <${Plan} action="delete-group" name=${id} />
    <//>`}`;
}
