// Lists the alerts that fire in the cluster, earlier ones, and what the doctor advises.

import { ask } from "../api.mjs";
import { Field, FormDialog } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Badge, Empty, Heading, Loaded, Name, Panel, Sentence } from "../parts.mjs";
import { Plan } from "../plan.mjs";
import { useRights } from "../rights.mjs";
import { Table } from "../table.mjs";
import { duration, time, visible } from "../text.mjs";
import { Diagnosis, Findings, useIncidents } from "./findings.mjs";
import { manualAt } from "./manual.mjs";

export const FIRING = "/v1/alerts?of=cluster";

const brokersOf = (alerts) => {
  const ids = [...new Set(alerts.map((alert) => alert.node))].sort((one, other) => one - other);
  return `${ids.length === 1 ? "broker" : "brokers"} ${ids.join(", ")}`;
};

/** Returns one diagnosis per name and subject, as `merge_identical` in base/contract/alerts.py does. */
export function merged(alerts) {
  return groupedBy(alerts, (alert) => `${alert.name} ${alert.subject}`).map((same) => {
    const alert = same.find((candidate) => candidate.headline) ?? same[0];
    const causes = groupedBy(same, (one) => one.cause || one.text).map((group) => [brokersOf(group), group[0].cause || group[0].text]);
    const cause = causes.length === 1 ? causes[0][1] : causes.map((pair) => pair.join(": ")).join("; ");
    const headline = alert.local_problem ? `${alert.local_problem} on ${brokersOf(same)}` : alert.headline;
    return { ...alert, cause, headline: headline || `${alert.name} on ${brokersOf(same)}` };
  });
}

/** Returns the alerts that are not silenced; undefined before the first answer. */
export const audible = (alerts) => alerts?.filter((each) => !each.silenced_until);

/** Joins alerts of one name, because one certificate may serve several listeners of all brokers. */
export const grouped = (alerts) => groupedBy(alerts ?? [], (alert) => `${alert.name} ${Boolean(alert.silenced_until)}`);

function groupedBy(alerts, keyOf) {
  const groups = new Map();
  for (const alert of alerts) groups.set(keyOf(alert), [...(groups.get(keyOf(alert)) ?? []), alert]);
  return [...groups.values()];
}

const LENGTHS = [[60, "1 hour"], [240, "4 hours"], [1440, "1 day"], [10080, "1 week"]];
const COLUMNS = [
  { title: "Time", by: (row) => Date.parse(row.time), down: true, of: (row) => time(Date.parse(row.time)) },
  { title: "State", by: (row) => row.state, of: (row) => html`<${Badge} tone=${row.state === "resolved" ? "good" : toneOf(row)}>${row.state}<//>` },
  { title: "Alert", by: (row) => row.name, kind: "lead", of: (row) => html`<${Name}>${row.name}<//>` },
  { title: "Subject", by: (row) => row.subject, of: (row) => html`<${Name}>${row.subject}<//>` },
  { title: "Text", by: (row) => row.text, kind: "long", of: (row) => html`<${Sentence} text=${row.text} />` },
];

const toneOf = (alert) => (alert.severity === "critical" ? "bad" : "warn");

function Silence({ alerts, close }) {
  const [alert] = alerts;
  const [minutes, setMinutes] = useState(LENGTHS[0][0]);
  const [subject, setSubject] = useState(alert.subject);
  const subjects = [...new Set(alerts.map((each) => each.subject))].filter(Boolean);
  const silence = () => ask("POST", "/v1/alerts/silence", { name: alert.name, subject, minutes: Number(minutes) });
  return html`<${FormDialog} title="Silence ${alert.name}?" verb="Silence it" act=${silence} close=${close}>
    <${Plan} action="silence-alert" name=${alert.name} minutes=${Number(minutes)} />
    <${Field} label="Subject">
      <select value=${subject} onInput=${(event) => setSubject(event.target.value)}>
        ${subjects.map((each) => html`<option value=${each}>${visible(each)}</option>`)}
        <option value="">All subjects, including new ones</option>
      </select>
    <//>
    <${Field} label="For">
      <select value=${minutes} onInput=${(event) => setMinutes(event.target.value)}>
        ${LENGTHS.map(([value, label]) => html`<option value=${value}>${label}</option>`)}
      </select>
    <//>
  <//>`;
}

function Firing({ alerts, silence, may }) {
  const [alert] = alerts;
  const manual = manualAt(alert.docs);
  return html`<li class="finding">
    <${Badge} tone=${alert.silenced_until ? "" : toneOf(alert)}>${alert.severity}<//>
    <div>
      ${merged(alerts).map((diagnosis) => html`<${Diagnosis} ...${diagnosis} />`)}
      <p class="muted">
        ${alert.name} on ${brokersOf(alerts)}, for ${duration(Math.max(...alerts.map((each) => each.for_seconds)))}
        ${alert.silenced_until ? `, silenced until ${time(alert.silenced_until)}` : ""}
        ${" "}<button class="small" ...${may} onClick=${silence}>Silence</button>
      </p>
      ${manual && html`<p><a href=${manual}>Explanation and steps</a></p>`}
    </div>
  </li>`;
}

/** Lists all silences, because a silence outlasts its alert. */
function Silences({ may }) {
  const live = useLive("/v1/alerts/silences", 15);
  const [ending, setEnding] = useState(null);
  const end = () => ask("POST", "/v1/alerts/silence", { name: ending.name, subject: ending.subject, minutes: 0 });
  const columns = [
    { title: "Alert", kind: "lead", by: (row) => row.name, of: (row) => html`<${Name}>${row.name}<//>` },
    { title: "Subject", by: (row) => row.subject, of: (row) => (row.subject ? html`<${Name}>${row.subject}<//>` : "all") },
    { title: "Until", by: (row) => row.silenced_until, of: (row) => time(row.silenced_until) },
    { title: "", kind: "number", of: (row) => html`<button class="small" ...${may} onClick=${() => setEnding(row)}>End the silence</button>` },
  ];
  return html`${(live.data?.length > 0 || live.error) &&
    html`<${Panel} title="Silences">
      <${Loaded} live=${live} what="silences">${(rows) => html`<${Table} cards columns=${columns} rows=${rows} label="Silences" />`}<//>
    <//>`}
    ${ending &&
    html`<${FormDialog} title="End the silence of ${ending.name}?" verb="End it" act=${end} close=${() => setEnding(null)}>
      <${Plan} action="silence-alert" name=${ending.name} minutes=${0} />
    <//>`}`;
}

function History() {
  const live = useLive("/v1/alerts/history", 15);
  return html`<${Panel} title="History" note="the latest 100 changes">
    <${Loaded} live=${live} what="earlier alerts">
      ${(changes) =>
        changes.length
          ? html`<${Table} columns=${COLUMNS} rows=${changes.toReversed()} label="Earlier alerts" />`
          : html`<${Empty} title="No earlier alerts">Alerts appear here when they fire and resolve.<//>`}
    <//>
  <//>`;
}

export function Alerts() {
  const live = useLive(FIRING, 15);
  const incidents = useIncidents();
  const [chosen, setChosen] = useState(null);
  const may = useRights();
  return html`<${Heading} title="Alerts" />
    <${Panel} title="Firing now" note="on all brokers">
      <${Loaded} live=${live} what="alerts">
        ${(alerts) =>
          alerts.length
            ? html`<ul class="findings">
                ${grouped(alerts).map((each) => html`<${Firing} alerts=${each} silence=${() => setChosen(each)} may=${may("cluster", "alter-configs")} />`)}
              </ul>`
            : html`<${Empty} title="No alerts">Conditions are checked every ten seconds. Most must hold for a minute or more.<//>`}
      <//>
    <//>
    <${Findings} live=${{ ...incidents, data: incidents.data?.filter((each) => each.check !== "alerts") }} />
    <${Silences} may=${may("cluster", "alter-configs")} />
    <${History} />
    ${chosen && html`<${Silence} alerts=${chosen} close=${() => setChosen(null)} />`}`;
}
