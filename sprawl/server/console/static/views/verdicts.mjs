// Shows the verdicts on a group, and offers their cures, each with its plan.

import { ask, at as path } from "../api.mjs";
import { Dialog, FormDialog } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Badge, Name, Panel, Sentence } from "../parts.mjs";
import { usePlan } from "../plan.mjs";
import { useRights } from "../rights.mjs";
import { Table } from "../table.mjs";
import { ago, count, plural, time, visible } from "../text.mjs";
import { Diagnosis, LEVELS, TONES } from "./findings.mjs";

const CURES = {
  keep: "Keep its unread records",
  resume: "Resume at the oldest record",
  rewind: "Read the skipped records",
  rejoin: "Make the member rejoin",
};
const TABLE_GROUP = "sprawl-table-"; // as in base/security/reserved_names.py
const LABELS = { well: "keeping up", unknown: "cause unknown", "commits-refused": "commits rejected" };
const DEPARTURES = { left: "closed cleanly", "timed-out": "stopped sending heartbeats", "stopped-polling": "stopped polling" };

export const rankOf = (verdict) => (verdict ? LEVELS.indexOf(verdict.level) : LEVELS.length);

/** Orders as `Verdict.gravity` does. A missing verdict comes last. */
export const byGravity = (one, other) => rankOf(one) - rankOf(other) || delayOf(other) - delayOf(one);
const delayOf = (verdict) => (verdict && !["well", "idle"].includes(verdict.kind) ? verdict.behind_seconds : 0);

export const Kind = ({ verdict, kind = verdict.kind }) =>
  html`<${Badge} tone=${kind !== "well" && verdict.level === "ok" ? "quiet" : TONES[verdict.level]}>${LABELS[kind] ?? kind.replaceAll("-", " ")}<//>`;

export const recordAt = (topic, partition, offset) => `${path`#/topics/${topic}`}?${new URLSearchParams({ partition, offset })}`;

const PLAN_COLUMNS = [
  { title: "Partition", of: (row) => row.partition },
  { title: "Offset now", kind: "number", of: (row) => count(row.committed) },
  { title: "Afterwards", kind: "number", of: (row) => count(row.target) },
];

/** Tells whether the group has passed the cure's offsets. A partition without unread records cannot show that. */
function Progress({ id, partitions }) {
  const lag = useLive(path`/v1/groups/${id}/lag`, 2);
  const standing = partitions.filter(({ topic, partition, target }) => {
    const row = lag.data?.find((each) => each.topic === topic && each.partition === partition);
    return !row || (row.lag !== 0 && (row.committed_offset ?? -1) <= (target ?? -1));
  });
  if (lag.error) return html`<p class="error">The group's progress is unknown: ${visible(lag.error.message)}</p>`;
  return html`<p role="status">
    ${standing.length ? `The group has made no progress yet in ${plural(standing.length, "partition")}. Start its consumers if they are stopped.` : "The group is making progress again."}
  </p>`;
}

function CureDialog({ id, cure, close }) {
  const target = path`/v1/groups/${id}/cures`;
  const { plan, error } = usePlan(target, { ...cure, plan: true });
  const [done, setDone] = useState(null);
  const effectsOf = ({ effects }) => html`<ul class="effects">${effects.map((effect) => html`<li><${Sentence} text=${effect} /></li>`)}</ul>`;
  if (done) {
    const watched = done.partitions.filter((row) => cure.kind !== "rejoin" || (row.topic === cure.topic && row.partition === cure.partition));
    return html`<${Dialog} title=${CURES[cure.kind]} close=${close}>
      <p><b>Done:</b> ${visible(done.action)}</p>
      ${effectsOf(done)}
      ${watched.length > 0 && html`<${Progress} id=${id} partitions=${watched} />`}
      <footer><button onClick=${close}>Close</button></footer>
    <//>`;
  }
  const act = async () => setDone(await ask("POST", target, cure));
  return html`<${FormDialog} title=${CURES[cure.kind]} verb="Apply the plan" act=${act} close=${close} ready=${Boolean(plan) && !plan.obstacle} stays>
    ${plan
      ? html`<p><b>Plan:</b> ${visible(plan.action)}</p>
          ${effectsOf(plan)}
          ${plan.partitions.some((row) => row.target !== row.committed) && html`<${Table} columns=${PLAN_COLUMNS} rows=${plan.partitions} label="Planned offsets" cards />`}
          ${plan.obstacle && html`<p class="error"><${Sentence} text=${plan.obstacle} /></p>`}`
      : html`<p role="status" class=${error ? "error" : ""}>${error ? visible(error.message) : "Computing the plan…"}</p>`}
  <//>`;
}

function Cures({ verdict, choose }) {
  const may = useRights({ group: verdict.group, topic: verdict.topic });
  const rightFor = (cure) => (cure.kind === "keep" ? may("topic", "alter-configs") : may("group", "read"));
  return html`<div class="actions">
    ${verdict.cures.filter((cure) => cure.kind in CURES).map((cure) => html`<button ...${rightFor(cure)} onClick=${() => choose(verdict.members ? { ...cure, live: true } : cure)}>${CURES[cure.kind]}…</button>`)}
  </div>`;
}

const Departure = ({ change }) => html`<p class="muted">
  The last member${change.client && `, ${visible(change.client)} on ${visible(change.host)},`}
  ${` ${DEPARTURES[change.kind] ?? "disappeared"} at ${time(change.at)}, ${ago(change.at)}.`}
</p>`;

function Verdict({ verdict, choose }) {
  const causes = verdict.causes;
  const kinds = new Set([verdict.kind, ...causes.map((cause) => cause.kind)]);
  const hasButton = verdict.kind === "paused-by-operator" || (verdict.cures?.[0]?.kind in CURES && verdict.command?.startsWith("sprawl-admin group cure "));
  return html`<li class="finding verdict ${TONES[verdict.level]}">
    <header>
      <strong><${Name}>${verdict.topic}<//></strong>
      ${[...kinds].map((kind) => html`<${Kind} verdict=${verdict} kind=${kind} />`)}
    </header>
    <${Diagnosis} ...${verdict} cause=${verdict.message} step=${verdict.remedy} command=${hasButton ? null : verdict.command}>
      ${verdict.last_departure && html`<${Departure} change=${verdict.last_departure} />`}
    <//>
    ${verdict.cures?.length > 0 && html`<${Cures} verdict=${verdict} choose=${choose} />`}
  </li>`;
}

function WhyNoVerdict({ id }) {
  const may = useRights({ group: id });
  if (!id.startsWith(TABLE_GROUP)) {
    return `No diagnosis yet: the coordinator has not seen the group read a topic${may.seeAllTopics ? "" : " that you are permitted to see"}.`;
  }
  const topic = id.slice(TABLE_GROUP.length);
  return html`This group writes the table of <a href=${path`#/topics/${topic}`}><${Name}>${topic}<//></a>. Tables have their own alerts instead of a lag diagnosis.`;
}

/** Shows the verdict on each topic of a group, the gravest first. */
export function Verdicts({ id }) {
  const live = useLive(path`/v1/verdicts?group=${id}`, 10);
  const [cure, setCure] = useState(null);
  if (!live.data && !live.error) return null;
  return html`${live.data?.length
      ? html`<${Panel} title="Diagnosis">
          <ul class="findings">${live.data.toSorted(byGravity).map((verdict) => html`<${Verdict} key=${verdict.topic} verdict=${verdict} choose=${setCure} />`)}</ul>
          <p class="below"><a href="#/help/diagnoses">About lag diagnoses</a></p>
        <//>`
      : html`<p class="muted">${live.error ? `No diagnosis: ${visible(live.error.message)}` : html`<${WhyNoVerdict} id=${id} />`}</p>`}
    ${cure && html`<${CureDialog} id=${id} cure=${cure} close=${() => setCure(null)} />`}`;
}
