// Shows present and expected loads, and the moves that the balancer plans; approves, reverts and pauses them.

import { ask, at as path } from "../api.mjs";
import { Bar, Chart } from "../chart.mjs";
import { FormDialog } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Badge, Empty, Fact, Facts, Heading, Loaded, Name, Panel } from "../parts.mjs";
import { PlanAt } from "../plan.mjs";
import { useRights } from "../rights.mjs";
import { Table } from "../table.mjs";
import { count, percent, plural, rate, time, visible } from "../text.mjs";

const MINUTE = 60_000;
const TOO_FULL = 0.85;

const MOVES = [
  {
    title: "Topic",
    kind: "lead",
    of: (row) => html`<a href=${path`#/topics/${row.topic}/partitions`}><${Name}>${row.topic}<//></a>`,
  },
  { title: "Partition", kind: "number", of: (row) => row.partition },
  { title: "Move", by: (row) => row.what, of: (row) => `${row.what} ${row.from} → ${row.to}` },
  {
    title: "Load of both",
    kind: "wide",
    of: (row) => (row.came ?? row.foreseen) && `${(row.came ?? row.foreseen).map(percent).join(" and ")}${row.came ? "" : " expected"}`,
  },
  { title: "Reason", kind: "long", of: (row) => visible(row.reason) },
];

function Nodes({ nodes }) {
  const load = (part, what, id) => html`<${Bar} part=${part} label=${`${what} of broker ${id}: ${percent(part)}`} /> ${percent(part)}`;
  const columns = [
    { title: "Broker", by: (row) => row.id, of: (row) => html`<a href=${`#/brokers/${row.id}`}>${row.id}</a>` },
    { title: "Network", by: (row) => row.network, of: (row) => load(row.network, "Network", row.id) },
    { title: "Load", by: (row) => row.cpu, of: (row) => load(row.cpu, "Load", row.id) },
  ];
  return html`<${Panel} title="Brokers" note="utilization at the last check"><${Table} columns=${columns} rows=${nodes} label="Loads" /><//>`;
}

function Size({ size, now }) {
  if (size.hours.length < 2) return null;
  const hours = [{ in: 0, nodes: size.advised }, ...size.hours];
  const series = [
    { label: "Brokers needed", colour: "--accent", values: hours.map((each) => each.nodes), fill: true },
    { label: "Brokers now", colour: "--second", values: hours.map(() => size.nodes), dash: [5, 5] },
  ];
  return html`<${Panel} title="Cluster size" note=${`recommended now: ${size.advised}; ${visible(size.reason)}`}>
    <${Chart} label="Brokers needed in the next hours" times=${hours.map((each) => now + each.in * 60 * MINUTE)} series=${series}
      format=${(value) => (value === null ? "–" : String(Math.round(value)))} last="at the end" />
  <//>`;
}

function Forecast() {
  const live = useLive("/v1/forecast?limit=12", 30);
  const [chosen, setChosen] = useState(null);
  return html`<${Loaded} live=${live} what="the forecast">
    ${(forecast) => {
      if (!forecast.partitions.length) {
        return html`<${Panel} title="Forecast"><${Empty} title="No forecast yet">${visible(forecast.why ?? "No partition has traffic.")}<//><//>`;
      }
      const rows = forecast.partitions.toSorted((one, other) => other.now - one.now);
      const row = rows.find((each) => each.topic === chosen?.topic && each.partition === chosen.partition) ?? rows[0];
      const most = Math.max(...rows.map((each) => Math.max(each.now, ...each.upper)), 1);
      const series = [
        { label: "Expected", colour: "--accent", values: [row.now, ...row.median], fill: true },
        { label: "Upper limit (90%)", colour: "--warn", values: [row.now, ...row.upper], dash: [6, 4] },
      ];
      const columns = [
        { title: "Topic", kind: "lead", of: (each) => html`<button class="small" aria-pressed=${each === row} onClick=${() => setChosen(each)}><${Name}>${each.topic}<//></button>` },
        { title: "Partition", kind: "number", of: (each) => each.partition },
        { title: "Now", by: (row) => row.now, kind: "number", of: (each) => rate(each.now) },
        { title: "In half an hour", kind: "wide", of: (each) => html`<${Bar} part=${each.median.at(-1) / most} expected=${each.upper.at(-1) / most} plain label=${`expected ${rate(each.median.at(-1))}, at most ${rate(each.upper.at(-1))}`} />` },
        { title: "Expected", by: (row) => row.median.at(-1), kind: "number wide", of: (each) => rate(each.median.at(-1)) },
      ];
      return html`<${Panel} title="Forecast" note=${`${row.topic}-${row.partition}, in and out`}>
          <${Chart} label=${`Expected load of ${row.topic}-${row.partition}`} times=${[forecast.at, ...forecast.minutes.map((each) => forecast.at + each * MINUTE)]} series=${series} format=${rate} last="in half an hour" />
        <//>
        <${Panel} title="Busiest partitions"><${Table} columns=${columns} rows=${rows} label="Busiest partitions" /><//>`;
    }}
  <//>`;
}

function NoPlan({ state }) {
  if (state.held) return html`<${Empty} title="No moves for now">${visible(state.held[0].toUpperCase() + state.held.slice(1))}.<//>`;
  if (state.worst === null) return html`<${Empty} title="Load is not measured yet">The controller needs a few minutes of measurements.<//>`;
  if (state.worst > TOO_FULL) return html`<${Empty} title="No move would help now">A broker is expected to be overloaded. Add brokers, or partitions to the busiest topics.<//>`;
  const outlook = state.foreseen_by === "now" ? ". There is no forecast yet." : ", and is predicted to stay so for 30 minutes.";
  return html`<${Empty} title="Nothing needs to move">Load was balanced at the last check${outlook}<//>`;
}

export function Balancer() {
  const live = useLive("/v1/balancer", 10);
  const history = useLive("/v1/balancer/history?limit=50", 30);
  const [dialog, setDialog] = useState("");
  const allowed = useRights()("cluster", "alter");
  const close = () => setDialog("");
  const [approved, setApproved] = useState(null); // the plan that the dialog was opened for
  const act = (what, body) => ask("POST", `/v1/balancer/${what}`, body);
  const state = live.data;
  const plan = state?.plan;
  return html`<${Heading} title="Balancer">
      ${state && html`<button ...${allowed} onClick=${() => setDialog("plan")}>Plan now</button>
        <button ...${allowed} onClick=${() => setDialog(state.paused ? "resume" : "pause")}>${state.paused ? "Resume" : "Pause"}</button>`}
    <//>
    <${Loaded} live=${live} what="the balancer">
      ${() => html`<${Facts}>
          <${Fact} label="Mode">${state.paused ? "paused" : state.mode}<//>
          <${Fact} label="Forecast peak load" tone=${state.worst > TOO_FULL ? "bad" : ""}>${percent(state.worst)}<//>
          <${Fact} label="Forecast source">${state.foreseen_by === "now" ? "current load" : (state.foreseen_by ?? "–")}<//>
          <${Fact} label="Last checked">${state.looked_at === null ? "–" : time(state.looked_at)}<//>
        <//>
        <${Panel} title="Plan" note=${plan ? plural(plan.moves.length, "move") : ""}>
          ${plan
            ? html`<${Table} columns=${MOVES} rows=${plan.moves} label="Planned moves" />
                <p class="below"><button class="primary" ...${allowed} onClick=${() => setApproved(plan.id)}>Apply the plan</button></p>`
            : html`<${NoPlan} state=${state} />`}
        <//>
        ${state.nodes.length > 0 && html`<${Nodes} nodes=${state.nodes} />`}
        ${state.size && html`<${Size} size=${state.size} now=${state.looked_at ?? Date.now()} />`}`}
    <//>
    <${Forecast} />
    ${history.data?.length > 0 &&
    html`<${Panel} title="Completed moves" note=${`${count(history.data.length)} latest`}>
      <${Table} columns=${[{ title: "Time", of: (row) => time(row.time) }, ...MOVES]} rows=${[...history.data].reverse()} label="Completed moves" />
      <p class="below"><button ...${allowed} onClick=${() => setDialog("undo")}>Revert the last plan</button></p>
    <//>`}
    ${approved && html`<${FormDialog} title="Apply the plan?" verb="Apply" act=${() => act("approve", { plan: approved })} close=${() => setApproved(null)}>
      <${PlanAt} path="/v1/balancer/order-plan?order=approve" />
    <//>`}
    ${dialog === "undo" && html`<${FormDialog} title="Revert the last plan?" verb="Revert" act=${() => act("undo")} close=${close}>
      <${PlanAt} path="/v1/balancer/order-plan?order=undo" />
    <//>`}
    ${dialog === "plan" && html`<${FormDialog} title="Plan moves now?" verb="Plan" act=${() => act("plan")} close=${close}>
      <p>The controller evaluates the load now. Planning moves nothing, but automatic balancing continues if it is enabled.</p>
    <//>`}
    ${["pause", "resume"].includes(dialog) && html`<${FormDialog} title=${dialog === "pause" ? "Pause the balancer?" : "Resume the balancer?"}
      verb=${dialog === "pause" ? "Pause" : "Resume"} act=${() => act(dialog)} close=${close}>
      <${PlanAt} path=${`/v1/balancer/order-plan?order=${dialog}`} />
    <//>`}`;
}
