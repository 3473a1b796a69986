// Shows incidents as cards: what happened, what it affects, since when, and the next step.

import { at as path } from "../api.mjs";
import { html } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Badge, Copy, Empty, Loaded, Panel, Sentence } from "../parts.mjs";
import { ago, time, visible } from "../text.mjs";
import { manualAt } from "./manual.mjs";

export const TONES = { critical: "bad", warning: "warn", unknown: "warn", advice: "quiet", ok: "good" };
export const LEVELS = Object.keys(TONES); // the worst first
const SLOW = ["damage", "disk"]; // checks that the quick ones leave out; they have the verdicts on groups
const URGENT = ["critical", "warning"];

const VIEWS = { brokers: "#/brokers", machines: "#/brokers", offline: "#/unhealthy", "under-replicated": "#/unhealthy" };

/** Returns the view where the subject can be seen or changed; null if there is none. */
function placeOf({ check, subjects = [] }) {
  const only = subjects.length === 1 ? subjects[0] : {};
  if (only.type === "topic" && check === "settings") return path`#/topics/${only.name}/settings`;
  return only.type === "group" ? path`#/groups/${only.name}` : (VIEWS[check] ?? null);
}

/** Returns the evidence as a sentence, as `Diagnosis.evidence` does. A leading name keeps its spelling. */
function evidenceOf(cause, subjects) {
  const [word] = cause.split(" ");
  const isName = !/^\p{L}+$/u.test(word) || subjects.some(({ name, part }) => word === name || word === part);
  return `${isName ? cause : cause[0].toUpperCase() + cause.slice(1)}${cause.endsWith(".") ? "" : "."}`;
}

const wordsOf = (text) => text.toLowerCase().match(/[\p{L}\p{N}]+/gu) ?? [];

/** Returns true if the evidence has no word that the headline lacks. */
const repeats = (cause, headline) => wordsOf(cause).every((word) => wordsOf(headline ?? "").includes(word));

/** Shows a headline, the evidence, and one action. `children` extend the evidence. */
export function Diagnosis({ headline, cause, subjects = [], step, command, href, children }) {
  const title = headline && (href ? html`<a href=${href}>${visible(headline)}</a>` : visible(headline));
  const fix = step && command ? `${step}: ` : (step ?? "");
  return html`${title && html`<strong class="told">${title}</strong>`}
    ${cause && !repeats(cause, headline) && html`<p><${Sentence} text=${evidenceOf(cause, subjects)} /></p>`}
    ${children}
    ${(step || command) &&
    html`<p><b>Fix:</b> <${Sentence} text=${fix} />${command && html`<code class="command">${visible(command)}</code><${Copy} text=${command} />`}</p>`}`;
}

function Incident({ incident, links }) {
  const [level, place, manual] = [incident.level, placeOf(incident), links && manualAt(incident.docs)];
  const step = "step" in incident ? incident.step : incident.remedy;
  return html`<li class="finding ${TONES[level]}">
    <${Badge} tone=${TONES[level]}>${level}<//>
    <div>
      <${Diagnosis} ...${incident} headline=${incident.headline || incident.title} cause=${incident.message} step=${step} href=${place}>
        ${incident.since && html`<p class="muted">Since ${time(incident.since)}, ${ago(incident.since)}</p>`}
        ${incident.effects.length > 0 && html`<ul class="effects">${incident.effects.map((effect) => html`<li><${Sentence} text=${effect} /></li>`)}</ul>`}
      <//>
      ${manual && html`<p><a href=${manual}>Explanation and steps</a></p>`}
    </div>
  </li>`;
}

/** Returns the incidents: those of the quick checks until all are done, which takes seconds on a large cluster. */
export function useIncidents() {
  const quick = useLive("/v1/incidents?checks=quick", 10);
  const all = useLive(quick.data || quick.error ? "/v1/incidents" : null, 120);
  return { ...quick, isOutdated: quick.isOutdated, data: all.data && quick.data ? joined(quick.data, all.data) : quick.data };
}

/** Adds the incidents of slow checks to the newer quick ones, and leaves out the quick ones that they explain. */
function joined(quick, all) {
  const keyOf = (finding) => `${finding.check} ${finding.kind} ${finding.subjects?.[0]?.name}`;
  const known = new Set(quick.map(keyOf));
  const slow = all.filter((incident) => SLOW.includes(incident.check) && !known.has(keyOf(incident)));
  const explained = new Set(slow.flatMap((incident) => incident.explained ?? []).map(keyOf));
  const incidents = [...quick.filter((incident) => !explained.has(keyOf(incident))), ...slow];
  return incidents.sort((one, other) => LEVELS.indexOf(one.level) - LEVELS.indexOf(other.level));
}

export const urgent = (incidents) => (incidents ?? []).filter((each) => URGENT.includes(each.level));

/** `quiet`: shows nothing while there is nothing to do. `links`: leads to the manual. */
export function Findings({ live, quiet = false, links = true }) {
  if (quiet && !live.data?.length) return null;
  return html`<${Panel} title="What to do" note="results of the doctor's checks">
    <${Loaded} live=${live} what="check results">
      ${(found) =>
        found.length
          ? html`<ul class="findings">${found.map((each) => html`<${Incident} incident=${each} links=${links} />`)}</ul>`
          : html`<${Empty} title="No other issues">The checks found nothing apart from any alerts above.<//>`}
    <//>
  <//>`;
}
