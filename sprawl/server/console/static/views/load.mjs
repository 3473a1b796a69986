// Shows the load of each broker, and the producers that cost most.

import { html } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Badge, Empty, Loaded, Name, Panel, Under } from "../parts.mjs";
import { Table } from "../table.mjs";
import { bytes, count, milliseconds, percent, rate, visible } from "../text.mjs";

const NEARLY_FULL = 0.85;

const isOverloaded = (load) => load.full >= 1;

const whole = (number) => count(number === null ? null : Math.round(number));
const nameOf = (client) => (client.client_id === null ? "(all other clients)" : client.client_id || "(no client ID)");
const brokerLink = (row) => html`<a href=${`#/brokers/${row.node}`}>${row.node}</a>`;

function Full({ load }) {
  if (load.full === null) {
    const reason = load.unknown ?? "has just started";
    return html`<span title=${reason}><${Badge} tone="warn">unknown<//></span>`;
  }
  const tone = isOverloaded(load) ? "bad" : load.full >= NEARLY_FULL ? "warn" : "good";
  const highest = load.highest_records_per_second === null ? "" : `: about ${count(load.highest_records_per_second)} records/s`;
  const title = `Traffic as a share of what the broker can serve within ${milliseconds(load.within_ms)}${highest}`;
  return html`<span title=${title}><${Badge} tone=${tone}>${percent(load.full)}<//></span>`;
}

function NotCompiled({ nodes }) {
  if (!nodes.length) return null;
  const subject = nodes.length === 1 ? `Broker ${nodes[0]} is` : `Brokers ${nodes.join(", ")} are`;
  return html`<p class="below muted">${subject} not compiled, so each batch takes more CPU time. Install Sprawl where a C compiler is present.</p>`;
}

const figure = (title, name, format, kind = "number") => ({ title, kind, by: (row) => row[name], of: (row) => format(row[name]) });

/** An overloaded broker reads requests late, and cannot see that wait. Its latencies are only a lower bound. */
const latency = (title, name, kind = "number") => ({
  ...figure(title, name, milliseconds, kind),
  of: (row) => `${isOverloaded(row) && row[name] !== null ? "≥ " : ""}${milliseconds(row[name])}`,
});

const NODES = [
  { title: "Broker", by: (row) => row.node, of: brokerLink },
  { title: "Load", by: (row) => row.full, of: (row) => html`<${Full} load=${row} />` },
  figure("Busy", "busy", percent, "number wide"),
  figure("Batches/s", "batches_per_second", whole),
  figure("Produced", "bytes_per_second", rate, "number wide"),
  figure("Wait", "wait_ms", milliseconds, "number wide"),
  figure("Paced", "paced_producers", whole, "number wide"),
  latency("Produce p50", "produce_p50_ms", "number wide"),
  latency("Produce p99", "produce_p99_ms"),
  latency("Commit p99", "commit_p99_ms", "number wide"),
];

const CLIENTS = [
  { title: "Client", kind: "lead", by: nameOf, of: (row) => html`<${Name}>${nameOf(row)}<//><${Under}>broker ${row.node}<//>` },
  { title: "User", kind: "wide", by: (row) => row.principal, of: (row) => html`<${Name}>${row.principal}<//>` },
  { title: "Address", kind: "wide", by: (row) => row.host, of: (row) => html`<${Name}>${row.host}<//>` },
  { title: "Broker", kind: "wide", by: (row) => row.node, of: brokerLink },
  figure("Cost", "cost", percent, "number wide"),
  figure("Batches/s", "batches_per_second", whole),
  figure("Batch size", "batch_bytes", bytes),
  figure("Records/batch", "batch_records", count, "number wide"),
];

/** Returns the clients of all brokers. The first ones take the largest part of a broker's time. */
const costliest = (loads) =>
  loads
    .flatMap((load) => load.clients.map((client) => ({ ...client, node: load.node, time: client.cost * (load.busy ?? 0) })))
    .sort((first, second) => second.time - first.time);

/** `broker`: shows only this one. `clients`: also lists the costliest producers. */
export function Load({ broker, clients = false }) {
  const live = useLive("/v1/load");
  const loads = (live.data ?? []).filter((load) => broker === undefined || load.node === broker);
  const producers = costliest(loads);
  return html`<${Panel} title="Load" note="last 10 seconds; latencies start when the broker has read a request">
      <${Loaded} live=${live} what="the load">
        ${() => html`<${Table} columns=${NODES} rows=${loads} label="Load" keyOf=${(row) => row.node} />
          ${loads.filter(isOverloaded).map((load) => html`<p class="below">
            Broker ${load.node} is overloaded${load.attribution?.limit === "disk" ? " by a saturated disk" : ""}. Clients see higher latencies than these, because requests queue before the broker reads them.
          </p>`)}
          ${loads.filter((load) => load.oldest_request?.seconds >= 1).map(({ node, oldest_request: request }) => html`<p class="below">
            <${Badge} tone="warn">waiting ${whole(request.seconds)} s<//> The oldest ${request.api} request on broker ${node}, from <${Name}>${request.client_id || request.host}<//>, has no response yet. Cause: ${request.waits_for.replace("-", " ")}.
          </p>`)}
          ${loads.filter((load) => load.unknown).map((load) => html`<p class="below muted">Broker ${load.node} ${visible(load.unknown)}.</p>`)}
          <${NotCompiled} nodes=${loads.filter((load) => load.compiled === false).map((load) => load.node)} />`}
      <//>
    <//>
    ${clients &&
    loads.some((load) => !load.unknown) &&
    html`<${Panel} title="Most expensive producers" note="small batches cost the most; raise linger.ms to enlarge them">
      ${producers.length
        ? html`<${Table} columns=${CLIENTS} rows=${producers} label="Most expensive producers" />`
        : html`<${Empty} title="No producers">No producer has written in the last ten seconds.<//>`}
    <//>`}`;
}
