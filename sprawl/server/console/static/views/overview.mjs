// Tells at a glance whether the cluster is well, and how much it carries.

import { Chart } from "../chart.mjs";
import { useIsUnreachable } from "../freshness.mjs";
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

const UNKNOWN = ["", "The state of the cluster is unknown", "The figures below are old."];

const idsOf = (brokers, state) => brokers.filter((broker) => broker.state === state).map((broker) => broker.id);
const named = (ids) => `${ids.length === 1 ? "broker" : "brokers"} ${ids.join(", ")}`;
const are = (ids) => `B${named(ids).slice(1)} ${ids.length === 1 ? "is" : "are"}`;

/** Counts the partitions without a leader, and those whose leader does not respond but has not been replaced. */
const offlineOf = (cluster, brokers = []) =>
  brokers.filter((broker) => broker.state === "silent").reduce((sum, broker) => sum + broker.leaders, cluster.leaderless_partitions);

/** Returns [tone, headline, advice] if brokers or partitions are unavailable; otherwise null. */
function outageOf(cluster, brokers = []) {
  const [lost, silent] = [idsOf(brokers, "fenced"), idsOf(brokers, "silent")];
  const offline = offlineOf(cluster, brokers);
  const hasNoController = cluster.controller < 0 || silent.includes(cluster.controller);
  const facts = [
    lost.length && `${are(lost)} offline`,
    silent.length && `${are(silent)} not responding`,
    offline && `${plural(offline, "partition is", "partitions are")} offline`,
    hasNoController && "No controller responds, so the cluster cannot elect leaders",
  ].filter(Boolean);
  const steps = [
    lost.length && `Start ${named(lost)}.`,
    silent.length && `Check whether ${named(silent)} ${silent.length === 1 ? "hangs or is" : "hang or are"} cut off.`,
  ].filter(Boolean);
  return facts.length ? ["bad", `${facts.join(". ")}.`, steps.join(" ") || "Check the brokers' logs."] : null;
}

/** Returns [tone, headline, advice]. It is "Healthy" only if all of its sources are current. */
function verdictOf(sources, isUnreachable) {
  const { cluster, brokers, alerts, incidents, balancer } = sources;
  if (isUnreachable) return UNKNOWN;
  const outage = outageOf(cluster.data, brokers.data);
  if (outage) return outage;

  const firing = audible(alerts.data) ?? [];
  const problems = [...urgent(incidents.data).map((incident) => [incident.level, incident.headline]), ...merged(firing).map((alert) => [alert.severity, alert.headline])];
  const [level, headline] = problems.find(([severity]) => severity === "critical") ?? problems[0] ?? [];
  if (level) return [level === "critical" ? "bad" : "warn", visible(headline), ""];

  const lacking = cluster.data.under_replicated_partitions;
  if (lacking) return ["warn", `${plural(lacking, "partition is", "partitions are")} under-replicated`, "Replicas are catching up. If the number does not fall, check the brokers."];
  const overloaded = (balancer.data?.nodes ?? []).filter((node) => Math.max(node.cpu, node.network) >= 1).map((node) => node.id);
  if (overloaded.length) return ["warn", `${are(overloaded)} overloaded`, html`<a href="#/balancer">See the balancer</a>`];

  const needed = Object.entries({ cluster, brokers, alerts });
  if (needed.some(([, live]) => live.isOutdated)) return UNKNOWN;
  const [name, missing] = needed.find(([, live]) => !live.data) ?? [];
  if (!missing) return ["good", "Healthy", "All brokers are online, and all replicas are in sync."];
  const reason = missing.error?.status === 403 ? `You are not permitted to see the ${name}.` : `The ${name} have not loaded yet.`;
  return ["", "The partitions that you may see are in sync", reason];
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
  const balancer = useLive("/v1/balancer", 30);
  const isUnreachable = useIsUnreachable();
  return html`<${Heading} title="Overview" />
    <${Loaded} live=${cluster} what="the cluster">
      ${(of) => {
        const [tone, headline, advice] = verdictOf({ cluster, brokers, alerts, incidents, balancer }, isUnreachable);
        const hasCard = urgent(incidents.data).some((incident) => visible(incident.headline) === headline);
        const offline = offlineOf(of, brokers.data);
        const up = (brokers.data ?? []).filter((each) => each.state === "active").length;
        const internal = (number) => number > 0 && html`<small> + ${count(number)} internal</small>`;
        const ofAll = (number) => html`${count(number)}${number > 0 && html`<small> of ${count(of.partitions)}</small>`}`;
        return html`${!hasCard && html`<div class="banner ${tone}" role="status">${headline}<span>${advice}</span></div>`}
            <${Findings} live=${incidents} quiet />
          <${Facts}>
            <${Fact} label="Brokers" href="#/brokers" tone=${brokers.data && up < of.brokers ? "bad" : ""}>
              ${brokers.data && !isUnreachable ? up : "–"}<small> of ${of.brokers}</small>
            <//>
            <${Fact} label="Topics" href="#/topics">${count(of.topics - of.internal_topics)}${internal(of.internal_topics)}<//>
            <${Fact} label="Partitions">${count(of.partitions - of.internal_partitions)}${internal(of.internal_partitions)}<//>
            <${Fact} label="Offline partitions" tone=${offline ? "bad" : ""} href="#/unhealthy">
              ${ofAll(offline)}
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
