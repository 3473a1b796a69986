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

const VIEWS = { brokers: "#/brokers", machines: "#/brokers", offline: "#/unhealthy", "under-replicated": "#/unhealthy" };

/** Returns the view where the subject can be seen or changed; null if there is none. */
function placeOf({ check, subject }) {
  const several = /^.+, | and \d+ more$/.test(subject);
  if (check === "settings" && !several) return path`#/topics/${subject}/settings`;
  return check === "lag" ? path`#/groups/${subject}` : (VIEWS[check] ?? null);
}

/** Shows a remedy, and its command with a button to copy it. A remedy that ends with the command shows it once. */
export function NextStep({ remedy, command }) {
  const advice = command && remedy.endsWith(command) ? remedy.slice(0, -command.length) : `${remedy} `;
  return html`<p><b>Next:</b> <${Sentence} text=${advice} />${command && html`<code class="command">${visible(command)}</code><${Copy} text=${command} />`}</p>`;
}

function Incident({ incident, links }) {
  const [level, place, manual] = [incident.level, placeOf(incident), links && manualAt(incident.docs)];
  const fault = /^does not answer/.test(incident.message) ? "does not answer" : "is down";
  const title = incident.check === "brokers" ? `Broker ${incident.subject} ${fault}` : visible(incident.title);
  return html`<li class="finding ${TONES[level]}">
    <${Badge} tone=${TONES[level]}>${level}<//>
    <div>
      <strong>${place ? html`<a href=${place}>${title}</a>` : title}</strong>
      ${incident.since && html` <span class="muted" title=${time(incident.since)}>since ${time(incident.since)}, ${ago(incident.since)}</span>`}
      <p><${Sentence} text=${incident.message} /></p>
      ${incident.effects.length > 0 && html`<ul class="effects">${incident.effects.map((each) => html`<li>${visible(each)}</li>`)}</ul>`}
      ${incident.remedy && html`<${NextStep} remedy=${incident.remedy} command=${incident.command} />`}
      ${manual && html`<p><a href=${manual}>Explanation and steps</a></p>`}
    </div>
  </li>`;
}

/** Returns the incidents: those of the quick checks until all are done, which takes seconds on a large cluster. */
export function useIncidents() {
  const quick = useLive("/v1/incidents?checks=quick", 10);
  const all = useLive(quick.data || quick.error ? "/v1/incidents" : null, 120);
  const isSlow = (each) => SLOW.includes(each.check);
  const both = all.data && quick.data ? [...quick.data.filter((each) => !isSlow(each)), ...all.data.filter(isSlow)] : quick.data;
  return { ...quick, data: both };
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
