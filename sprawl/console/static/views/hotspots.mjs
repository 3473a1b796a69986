// Shows the next hotspots with the course of their load, and what gossip has found.

import { silentOf } from "../api.mjs";
import { Chart } from "../chart.mjs";
import { html, useState } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Badge, Loaded, Name, Panel, Sentence, Silent } from "../parts.mjs";
import { Table } from "../table.mjs";
import { count, rate, time, visible } from "../text.mjs";

const nameOf = (partition) => `${partition.topic}-${partition.partition}`;
const batches = (number) => (number === null ? "–" : `${count(Math.round(number))} batches/s`);

function Course({ partition }) {
  const { course } = partition;
  const series = [
    { label: "Actual", colour: "--accent", values: course.actual, fill: true },
    { label: "Forecast 15 minutes before", colour: "--muted", values: course.said, dash: [2, 3] },
    { label: "Expected", colour: "--warn", values: course.median },
    { label: "At most (90%)", colour: "--warn", values: course.upper, dash: [6, 4], above: "Expected" },
  ];
  return html`<${Chart} label=${`Load of ${nameOf(partition)}`} times=${course.times} series=${series}
    format=${course.measure === "bytes" ? rate : batches} last="latest" />`;
}

export function Hotspots() {
  const live = useLive("/v1/hotspots", 10);
  const [chosen, setChosen] = useState("");
  if (live.error?.status === 403) return null;
  const shown = live.data && (live.data.hotspots.find((hotspot) => nameOf(hotspot) === chosen) ?? live.data.hotspots[0] ?? live.data.busiest);
  return html`<${Panel} title="Next hotspot" note=${shown && `${visible(nameOf(shown))}, in and out`}>
    <${Loaded} live=${live} what="hotspots">
      ${({ summary, hotspots, record, note }) => html`
        ${hotspots.length === 0 && html`<p><${Sentence} text=${summary} /></p>`}
        ${hotspots.map(
          (hotspot) => html`<p>
            <${Sentence} text=${hotspot.text} />${" "}
            ${hotspot !== shown && html`<button class="small" onClick=${() => setChosen(nameOf(hotspot))}>Chart of <${Name}>${nameOf(hotspot)}<//></button>`}
          </p>`,
        )}
        ${shown && html`<${Course} partition=${shown} />`}
        ${record &&
        html`<p>Since ${time(record.since)}: ${count(record.foreseen)} foreseen, ${count(record.missed)} missed, ${count(record.false)} false, ${count(record.open)} open.</p>`}
        ${note && html`<p class="stale">${visible(note)}</p>`}`}
    <//>
  <//>`;
}

const SHOWN_FINDINGS = 5;
const TONES = { joined: "good", cleared: "good", suspected: "warn", died: "bad", conflict: "bad" };
const FINDINGS = [
  { title: "Time", of: (row) => time(row.time) },
  { title: "Broker", of: (row) => row.node },
  { title: "Finding", of: (row) => html`<${Badge} tone=${TONES[row.finding]}>${row.finding}<//>` },
  { title: "Noticed by", of: (row) => row.seen_by.join(", ") },
];

export function Gossip() {
  const { data } = useLive("/v1/gossip", 10);
  if (!data?.length) return null;
  return html`<${Panel} title="Gossip" note="the latest findings">
    <${Table} columns=${FINDINGS} rows=${data.slice(-SHOWN_FINDINGS).reverse()} label="Findings of gossip" />
    <${Silent} brokers=${silentOf(data)} />
  <//>`;
}
