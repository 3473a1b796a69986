// Tells at a glance whether the cluster is well, and how much it carries.

import { Chart } from "../chart.mjs";
import { html } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Empty, Fact, Facts, Heading, Loaded, Panel, Silent } from "../parts.mjs";
import { count, duration, plural, rate, visible } from "../text.mjs";
import { FIRING, audible, merged } from "./alerts.mjs";
import { BrokerTable } from "./brokers.mjs";
import { Findings, urgent, useIncidents } from "./findings.mjs";
import { Hotspots } from "./hotspots.mjs";
import { Load } from "./load.mjs";
import { Gossip } from "./peers.mjs";

/** Returns [tone, headline, advice], the worst first. `brokers` and `alerts` are undefined until the node has answered. */
export function verdict(cluster, brokers, alerts) {
  const lost = (brokers ?? []).filter((each) => each.state === "fenced").map((each) => each.id);
  const named = `${lost.length === 1 ? "broker" : "brokers"} ${lost.join(", ")}`;
  if (cluster.leaderless_partitions) {
    const headline = `${plural(cluster.leaderless_partitions, "partition is", "partitions are")} offline`;
    const remedy = lost.length ? `Start ${named}.` : "Check the logs of the brokers that store them.";
    return ["bad", headline, `Clients cannot produce to them or consume from them. ${remedy}`];
  }
  if (lost.length > 1) return ["bad", `B${named.slice(1)} are offline`, "Restart them, or remove them from the cluster."];
  if (lost.length) {
    return ["bad", `Broker ${lost[0]} is offline`, "Other brokers have taken over its partitions. Restart it, or remove it from the cluster."];
  }
  const silent = (brokers ?? []).filter((each) => each.state === "silent").map((each) => each.id);
  if (silent.length) {
    const headline = silent.length === 1 ? `Broker ${silent[0]} is not responding` : `Brokers ${silent.join(", ")} are not responding`;
    return ["bad", headline, "Its partitions are unavailable until they fail over, which needs a majority of the voters. Check whether the process hangs or the network is partitioned."];
  }
  if (alerts?.length) return [alerts[0].severity === "critical" ? "bad" : "warn", visible(merged(alerts)[0].headline), ""];
  if (cluster.under_replicated_partitions) {
    return ["warn", `${plural(cluster.under_replicated_partitions, "partition is", "partitions are")} under-replicated`, "Replicas are catching up. If the number does not fall, check the brokers."];
  }
  if (!brokers || !alerts) {
    return ["", "Partitions are healthy", `All replicas are in sync. ${brokers ? "Alerts" : "Brokers"} have not loaded yet.`];
  }
  return ["good", "Healthy", "All brokers are online, and all replicas are in sync."];
}

export function TrafficChart({ topic = "" }) {
  const live = useLive(`/v1/traffic?topic=${encodeURIComponent(topic)}`, 10);
  return html`<${Panel} title="Throughput" note="the last hour">
    <${Loaded} live=${live} what="throughput">
      ${(traffic) => {
        const of = (name) => traffic.points.map((point) => point[name]);
        if (of("bytes_in").every((each) => each === null)) {
          return html`<${Empty} title="Not enough measurements yet">The chart appears within two minutes of a broker's startup.<//>`;
        }
        const series = [
          { label: "Produced", colour: "--accent", values: of("bytes_in"), fill: true },
          { label: "Consumed", colour: "--second", values: of("bytes_out") },
        ];
        return html`<${Chart} label="Throughput" times=${of("time")} series=${series} format=${rate} />
          <${Silent} brokers=${traffic.missing} />`;
      }}
    <//>
  <//>`;
}

/** Returns [tone, figure, explanation] for the answer of /v1/backup. */
export function backupAge(backup) {
  const names = backup.topics_without_backup;
  const more = names.length > 5 ? ` and ${count(names.length - 5)} more` : "";
  const without = names.length ? ` Not in the backup: ${names.slice(0, 5).join(", ")}${more}.` : "";
  const seconds = backup.rehearsed_seconds ?? null;
  const trial = seconds === null ? " No audit has passed yet." : ` An audit passed ${duration(Math.max(seconds, 1))} ago.`;
  const missing = backup.without_bucket?.[0];
  if (missing) return ["bad", "no backup", `Broker ${missing.broker} lacks the bucket: ${missing.cause}. ${missing.step}.`];
  if (backup.problems?.length) return ["bad", "at risk", `A restore is at risk: ${backup.problems.join("; ")}.${trial}${without}`];
  if (backup.age_seconds === null) return ["warn", "unknown", `The age is unknown: ${backup.unknown}.${without}`];
  const age = duration(Math.max(backup.age_seconds, 1));
  return [backup.overdue ? "bad" : "", age, `A restore from the bucket would lose the last ${age} at most (${backup.oldest}).${trial}${without}`];
}

export function Backup() {
  const { data, error } = useLive("/v1/backup", 15);
  if (!data?.enabled) return null;
  const [tone, figure, explanation] = backupAge(error ? { ...data, age_seconds: null, unknown: "the broker is not responding" } : data);
  return html`<${Panel} title="Backup">
    <${Facts}><${Fact} label="Age" tone=${tone}>${figure}<//><//>
    <p>${explanation}</p>
  <//>`;
}

export function Overview() {
  const cluster = useLive("/v1/cluster");
  const brokers = useLive("/v1/brokers", 2);
  const alerts = useLive(FIRING, 15);
  const incidents = useIncidents();
  const told = urgent(incidents.data); // their cards say more than a headline
  return html`<${Heading} title="Overview" />
    <${Loaded} live=${cluster} what="the cluster">
      ${(of) => {
        const [tone, headline, advice] = verdict(of, brokers.data, audible(alerts.data));
        const up = (brokers.data ?? []).filter((each) => each.state === "active").length;
        const internal = (number) => number > 0 && html`<small> + ${count(number)} internal</small>`;
        const ofAll = (number) => html`${count(number)}${number > 0 && html`<small> of ${count(of.partitions)}</small>`}`;
        return html`${told.length === 0 && html`<div class="banner ${tone}" role="status">${headline}<span>${advice}</span></div>`}
            <${Findings} live=${incidents} quiet />
          <${Facts}>
            <${Fact} label="Brokers" href="#/brokers" tone=${brokers.data && up < of.brokers ? "bad" : ""}>
              ${brokers.data ? up : "–"}<small> of ${of.brokers}</small>
            <//>
            <${Fact} label="Topics" href="#/topics">${count(of.topics - of.internal_topics)}${internal(of.internal_topics)}<//>
            <${Fact} label="Partitions">${count(of.partitions - of.internal_partitions)}${internal(of.internal_partitions)}<//>
            <${Fact} label="Offline partitions" tone=${of.leaderless_partitions ? "bad" : ""} href="#/unhealthy">
              ${ofAll(of.leaderless_partitions)}
            <//>
            <${Fact} label="Under-replicated" tone=${of.under_replicated_partitions ? "warn" : ""} href="#/unhealthy">
              ${ofAll(of.under_replicated_partitions)}
            <//>
          <//>`;
      }}
    <//>
    <${Hotspots} />
    <${TrafficChart} />
    <${Panel} title="Brokers"><${Loaded} live=${brokers} what="brokers">${(rows) => html`<${BrokerTable} rows=${rows} />`}<//><//>
    <${Gossip} />
    <${Backup} />
    <${Load} />`;
}
