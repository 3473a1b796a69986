// The peer-to-peer layer: each broker's gossip state according to its peers, the voters, and the DHT's shares.

import { silentOf } from "../api.mjs";
import { Bar } from "../chart.mjs";
import { html } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Badge, Loaded, Name, Panel, Silent } from "../parts.mjs";
import { Table } from "../table.mjs";
import { count, time } from "../text.mjs";

const STATE_TONES = { dead: "bad", left: "warn", suspect: "warn", alive: "good" }; // the worst first

function GossipStates({ peer }) {
  const states = Object.keys(STATE_TONES).filter((state) => state in peer.gossip);
  const reports = Object.values(peer.gossip).flat().length;
  const badge = (state) => html`<span title=${`Reported by: ${peer.gossip[state].join(", ")}`}>
    <${Badge} tone=${STATE_TONES[state]}>${state} ${peer.gossip[state].length}/${reports}<//>
  </span>`;
  return states.length ? states.map(badge) : "–";
}

/** Returns a column that compares what a broker holds with its fair share. */
function shareColumn(title, field, peers, kind) {
  const fair = `dht_${field}`;
  const scale = 1.2 * Math.max(1, ...peers.flatMap((peer) => [peer[field], peer[fair]]));
  const of = (peer) => {
    const label = `${count(peer[field])} / ${count(Math.round(peer[fair]))}`;
    return html`<${Bar} part=${peer[field] / scale} expected=${peer[fair] / scale} label=${label} plain /> ${label}`;
  };
  return { title, kind, by: (peer) => peer[field], of };
}

const peerColumns = (peers) => [
  { title: "Broker", by: (peer) => peer.id, of: (peer) => html`<a href=${`#/brokers/${peer.id}`}>${peer.id}</a>` },
  { title: "Gossip", of: (peer) => html`<${GossipStates} peer=${peer} />` },
  { title: "Quorum", kind: "wide", by: (peer) => Number(peer.voter), of: (peer) => (peer.voter ? "voter" : "observer") },
  shareColumn("Replicas / DHT share", "replicas", peers),
  shareColumn("Leaders / DHT share", "leaders", peers, "wide"),
  { title: "Weight", kind: "number wide", by: (peer) => peer.weight, of: (peer) => count(peer.weight) },
];

export function Peers() {
  const live = useLive("/v1/peers");
  if (live.error?.status === 403) return null;
  return html`<${Panel} title="Peer-to-peer layer" note="how many peers report each gossip state; the tick marks the DHT's fair share">
    <${Loaded} live=${live} what="peers">
      ${(peers) => html`<${Table} columns=${peerColumns(peers)} rows=${peers} label="Peers" keyOf=${(peer) => peer.id} />`}
    <//>
  <//>`;
}

const SHOWN_CHANGES = 5;
const CHANGE_TONES = { joined: "good", cleared: "good", suspected: "warn", died: "bad", conflict: "bad" };
const CHANGES = [
  { title: "Time", of: (row) => time(row.time) },
  { title: "Broker", of: (row) => row.node },
  { title: "Change", of: (row) => html`<${Badge} tone=${CHANGE_TONES[row.finding]}>${row.finding}<//>` },
  { title: "Detected by", of: (row) => row.seen_by.join(", ") },
];

export function Gossip() {
  const { data } = useLive("/v1/gossip", 10);
  if (!data?.length) return null;
  return html`<${Panel} title="Gossip" note="latest membership changes">
    <${Table} columns=${CHANGES} rows=${data.slice(-SHOWN_CHANGES).reverse()} label="Membership changes" />
    <${Silent} brokers=${silentOf(data)} />
  <//>`;
}

const linkEnd = (broker, host) => html`<a href=${`#/brokers/${broker}`}>${broker}</a> <${Name}>${host}<//>`;
const LINKS = [
  { title: "From", by: (link) => link.source, of: (link) => linkEnd(link.source, link.source_host) },
  { title: "To", by: (link) => link.target, of: (link) => linkEnd(link.target, link.target_host) },
  { title: "State", of: (link) => html`<${Badge} tone=${link.state === "down" ? "bad" : "warn"}>${link.state}<//>` },
  { title: "Stalled per minute", kind: "number wide", of: (link) => `${Math.round(link.stalled_seconds)} s` },
  { title: "Since", by: (link) => link.since, of: (link) => time(link.since) },
];

/** Shows the impaired links between running brokers, and nothing while there are none. */
export function NetworkLinks() {
  const { data } = useLive("/v1/network", 5);
  if (!data?.links.length) return null;
  const notes = [
    `view of broker ${data.node}`,
    data.demoted.length && `demoted: ${data.demoted.join(", ")}`,
    data.unreported.length && `no report from ${data.unreported.join(", ")}`,
    data.omitted && `${count(data.omitted)} more not listed`,
  ];
  return html`<${Panel} title="Impaired network links" note=${notes.filter(Boolean).join("; ")}>
    <${Table} columns=${LINKS} rows=${data.links} label="Impaired network links" keyOf=${(link) => `${link.source}-${link.target}`} />
  <//>`;
}
