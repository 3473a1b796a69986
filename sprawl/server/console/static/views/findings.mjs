// Shows incidents as cards: what happened, what it affects, since when, and the next step.

import { at as path } from "../api.mjs";
import { html } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Badge, Copy, Empty, Loaded, Panel, Sentence } from "../parts.mjs";
import { ago, time, visible } from "../text.mjs";
import { manualAt } from "./manual.mjs";

export const TONES = { critical: "bad", warning: "warn", unknown: "warn", advice: "quiet", ok: "good" };
const SLOW = ["damage", "disk"]; // checks that the quick ones leave out; they have the verdicts on groups
const URGENT = ["critical", "warning"];
const FAULTS = { "broker-down": "is down", "broker-silent": "does not answer" };

const VIEWS = { brokers: "#/brokers", machines: "#/brokers", offline: "#/unhealthy", "under-replicated": "#/unhealthy" };

/** Returns the view where the subject can be seen or changed; null if there is none. */
function placeOf({ check, subjects = [] }) {
  const only = subjects.length === 1 ? subjects[0] : {};
  if (only.type === "topic" && check === "settings") return path`#/topics/${only.name}/settings`;
  return only.type === "group" ? path`#/groups/${only.name}` : (VIEWS[check] ?? null);
}

/** Shows the next step, and its command with a button to copy it. */
export function NextStep({ step, command }) {
  const advice = step && command ? `${step}: ` : (step ?? "");
  return html`<p><b>Next:</b> <${Sentence} text=${advice} />${command && html`<code class="command">${visible(command)}</code><${Copy} text=${command} />`}</p>`;
}

function Incident({ incident, links }) {
  const [level, place, manual] = [incident.level, placeOf(incident), links && manualAt(incident.docs)];
  const title = incident.kind in FAULTS ? `Broker ${incident.subject} ${FAULTS[incident.kind]}` : visible(incident.title);
  return html`<li class="finding ${TONES[level]}">
    <${Badge} tone=${TONES[level]}>${level}<//>
    <div>
      <strong>${place ? html`<a href=${place}>${title}</a>` : title}</strong>
      ${incident.since && html` <span class="muted" title=${time(incident.since)}>since ${time(incident.since)}, ${ago(incident.since)}</span>`}
      <p><${Sentence} text=${incident.message} /></p>
      ${incident.effects.length > 0 && html`<ul class="effects">${incident.effects.map((each) => html`<li>${visible(each)}</li>`)}</ul>`}
      ${incident.remedy && html`<${NextStep} step=${"step" in incident ? incident.step : incident.remedy} command=${incident.command} />`}
      ${manual && html`<p><a href=${manual}>Explanation and steps</a></p>`}
    </div>
  </li>`;
}

/** Returns the incidents: those of the quick checks until all are done, which takes seconds on a large cluster. */
export function useIncidents() {
  const quick = useLive("/v1/incidents?checks=quick", 10);
  const all = useLive(quick.data || quick.error ? "/v1/incidents" : null, 120);
  return { ...quick, data: all.data && quick.data ? joined(quick.data, all.data) : quick.data };
}

/** Adds the incidents of slow checks to the newer quick ones, and leaves out the quick ones that they explain. */
function joined(quick, all) {
  const keyOf = (finding) => `${finding.check} ${finding.kind} ${finding.subjects?.[0]?.name}`; // older nodes have only the check
  const known = new Set(quick.map(keyOf));
  const slow = all.filter((incident) => SLOW.includes(incident.check) && !known.has(keyOf(incident)));
  const explained = new Set(slow.flatMap((incident) => incident.explained ?? []).map(keyOf));
  return [...quick.filter((incident) => !explained.has(keyOf(incident))), ...slow];
}

export const urgent = (incidents) => (incidents ?? []).filter((each) => URGENT.includes(each.level));

/** `quiet`: shows nothing while there is nothing to do. `links`: leads to the manual. */
export function Findings({ live, quiet = false, links = true }) {
  if (quiet && !live.data?.length) return null;
  return html`<${Panel} title="What to do" note="by the checks of the doctor">
    <${Loaded} live=${live} what="findings">
      ${(found) =>
        found.length
          ? html`<ul class="findings">${found.map((each) => html`<${Incident} incident=${each} links=${links} />`)}</ul>`
          : html`<${Empty} title="Nothing to do">All checks of the cluster passed.<//>`}
    <//>
  <//>`;
}
