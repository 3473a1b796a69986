// Shows hotspots with their causes, and a heat map of the busiest partitions.

import { Chart, firstMeasured } from "../chart.mjs";
import { html, useState } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Badge, Loaded, Name, Panel, Sentence } from "../parts.mjs";
import { Table } from "../table.mjs";
import { clock, count, percent, rate, time, visible } from "../text.mjs";
import { Diagnosis, TONES } from "./findings.mjs";

const nameOf = (partition) => `${partition.topic}-${partition.partition}`;
const batches = (number) => (number === null ? "–" : `${count(Math.round(number))} batches/s`);
const formatOf = (course) => (course.measure === "bytes" ? rate : batches);
const minute = (ms) => clock(ms, { seconds: false });
const MAIN_HORIZONS = 3; // the last entries of a course's lists; `ahead` has all steps
const past = (values) => values.slice(0, -MAIN_HORIZONS);
const ENDINGS = { passed: "the predicted time has passed", withdrawn: "a newer forecast no longer predicts it" };

function Course({ partition }) {
  const { course } = partition;
  const whole = (values, field) => (course.ahead.length ? [...past(values), ...course.ahead.map((step) => step[field] ?? null)] : values);
  const series = [
    { label: "Actual", colour: "--accent", values: whole(course.actual), fill: true },
    { label: "Forecast 15 minutes before", colour: "--muted", values: whole(course.said), dash: [2, 3] },
    { label: "Predicted", colour: "--warn", values: whole(course.median, "median") },
    { label: "Upper bound (p90)", colour: "--warn", values: whole(course.upper, "upper"), dash: [6, 4], above: "Predicted" },
  ];
  return html`<${Chart} label=${`Traffic of ${nameOf(partition)}`} times=${whole(course.times, "at")} series=${series} format=${formatOf(course)} last="latest" />`;
}

function HeatMap({ heat, choose }) {
  const first = firstMeasured(heat.map(({ course }) => [...past(course.actual), ...course.ahead]));
  const stepsOf = ({ course }) => [
    ...past(course.actual).map((value, step) => ({ at: course.times[step], value, kind: "measured" })),
    ...course.ahead.map((step) => ({ at: step.at, value: step.median, kind: "expected" })),
  ].slice(first);
  const most = Math.max(1, ...heat.flatMap(stepsOf).map((step) => step.value ?? 0));
  const cell = ({ at, value, kind }) => html`<i class=${value === null ? "" : kind} style=${{ opacity: 0.08 + 0.92 * Math.sqrt(value / most) }}
    title=${`${minute(at)}: ${value === null ? "not measured" : `${rate(value)} ${kind}`}`} />`;
  return html`<div class="heat" role="group" aria-label="Heat map of partitions">
    ${heat.map((row) => html`<button class="small" onClick=${() => choose(nameOf(row))}>${visible(nameOf(row))}</button><div>${stepsOf(row).map(cell)}</div>`)}
    <span />
    <small><span>${minute(stepsOf(heat[0])[0].at)}</span><span>full color: ${rate(most)}</span><span>forecast from ${minute(heat[0].course.ahead[0].at)}</span></small>
  </div>`;
}

const withShare = (name, share) => html`<div>${name} ${percent(share)}</div>`;
const keyOf = ({ key, share }) => withShare(key === null ? "(hidden)" : html`<${Name}>${key || "(empty)"}<//>`, share);
const clientOf = (client) =>
  withShare(html`<span title=${visible(`${client.principal} at ${client.host}`)}><${Name}>${client.client_id}<//> ${client.writes ? "writes" : "reads"}</span>`, client.share);

function peakOf({ course, peak_at: at }) {
  const step = course.ahead.find((ahead) => ahead.at === at);
  return step ? `${formatOf(course)(step.median)} at ${minute(at)}` : "–";
}

const columnsOf = (choose) => [
  { title: "Partition", of: (row) => html`<button class="small" onClick=${() => choose(nameOf(row))}><${Name}>${nameOf(row)}<//></button>` },
  { title: "Hot", of: ({ rise, topic_share: share, fills_leader: fills, diagnosis }) => (rise.chance === null || share || fills ? html`<${Badge} tone=${TONES[diagnosis?.level ?? "warning"]}>now<//>` : `at ${minute(rise.at)} (${percent(rise.chance)})`) },
  { title: "Traffic", of: ({ traffic, course }) => formatOf(course)(traffic) },
  { title: "Peak", of: peakOf },
  { title: "Keys", of: ({ cause, no_cause: reason }) => (cause?.keys.length ? cause.keys.map(keyOf) : reason || "–") },
  { title: "Clients", of: ({ cause }) => (cause?.clients.length ? cause.clients.map(clientOf) : "–") },
  { title: "Impact", of: (row) => (row.fills_leader ? `${percent(row.load_share)} of broker ${row.leader}` : row.diagnosis?.level === "ok" ? "harmless" : "–") },
  { title: "Cause", of: ({ cause }) => cause?.made_by ?? "–" },
];

export function Hotspots() {
  const live = useLive("/v1/hotspots", 10);
  const [chosen, choose] = useState("");
  if (live.error?.status === 403) return null;
  const known = live.data ? [...live.data.hotspots, ...live.data.heat] : [];
  const shown = known.find((row) => nameOf(row) === chosen) ?? known[0] ?? live.data?.busiest;
  return html`<${Panel} title="Hotspots" note=${shown && `chart: ${visible(nameOf(shown))}, in and out`}>
    <${Loaded} live=${live} what="hotspots">
      ${({ summary, hotspots, heat, ended, unlisted, record, note, brokers = [], silent_brokers: silent = [] }) => html`
        ${brokers.map(({ diagnosis }) => html`<div class="inside"><${Diagnosis} ...${diagnosis} /></div>`)}
        ${hotspots.length > 0 && silent.length > 0 && html`<p class="stale">Hotspots may be missing: no response from broker ${silent.join(", ")}.</p>`}
        ${hotspots.length === 0 ? (brokers.length === 0 || silent.length > 0) && html`<p><${Sentence} text=${summary} /></p>` : html`<${Table} columns=${columnsOf(choose)} rows=${hotspots} label="Hotspots" cards />`}
        ${unlisted > 0 && html`<p>At least ${count(unlisted)} less severe hotspots are not listed.</p>`}
        ${heat.length > 0 && html`<${HeatMap} heat=${heat} choose=${choose} />`}
        ${shown?.text && html`<div class="inside"><${Diagnosis} ...${shown.diagnosis ?? { cause: shown.text, step: shown.cause?.advice }} /></div>`}
        ${shown?.course.times.length > 1 && html`<${Course} partition=${shown} />`}
        ${ended.map((row) => html`<p>The warning for <${Name}>${nameOf(row)}<//> at ${minute(row.due)} has ended: ${ENDINGS[row.why]}.</p>`)}
        ${record &&
        html`<p>Since ${time(record.since)}: ${count(record.foreseen)} predicted, ${count(record.missed)} missed, ${count(record.false)} false alarms, ${count(record.open)} open.</p>`}
        ${note && html`<p class="stale">${visible(note)}</p>`}`}
    <//>
  <//>`;
}
