// Shows the disk of each broker: its space, and the time of a sync.

import { html } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Badge, Loaded, Name, Panel } from "../parts.mjs";
import { Table } from "../table.mjs";
import { bytes, duration, milliseconds, visible } from "../text.mjs";

const SLOW_MS = 250; // both as in node/alerts/disks.py
const FEW_DAYS = 3;
const YEAR = 365;

function Sync({ disk }) {
  const time = disk.sync_ms === null ? "unknown" : milliseconds(disk.sync_ms);
  if (disk.stepped_aside) return html`<${Badge} tone="bad">${time}<//>`;
  return disk.sync_ms === null || disk.sync_ms >= SLOW_MS ? html`<${Badge} tone="warn">${time}<//>` : time;
}

function FullIn({ disk }) {
  if (disk.unknown) return "–";
  if (disk.free_bytes === 0) return html`<${Badge} tone="bad">full<//>`;
  if (disk.fills === null) return html`<span class="muted" title="A broker needs ten minutes of measurements.">not known yet</span>`;
  if (!disk.fills) return "not filling";
  const days = disk.days_until_full;
  if (days < FEW_DAYS) return html`<${Badge} tone="warn">${duration(days * 86400)}<//>`;
  return days > YEAR ? "over a year" : duration(days * 86400);
}

const COLUMNS = [
  { title: "Broker", by: (row) => row.node, of: (row) => html`<a href=${`#/brokers/${row.node}`}>${row.node}</a>` },
  { title: "Directory", kind: "wide", by: (row) => row.path ?? "", of: (row) => (row.path === null ? "–" : html`<${Name}>${row.path}<//>`) },
  { title: "Used", kind: "number wide", by: (row) => row.used_bytes, of: (row) => bytes(row.used_bytes) },
  { title: "Logs", kind: "number wide", by: (row) => row.log_bytes, of: (row) => bytes(row.log_bytes) },
  { title: "Free", kind: "number", by: (row) => row.free_bytes, of: (row) => bytes(row.free_bytes) },
  { title: "Full in", kind: "number", by: (row) => row.days_until_full ?? Infinity, of: (row) => html`<${FullIn} disk=${row} />` },
  { title: "Fsync", kind: "number", by: (row) => row.sync_ms, of: (row) => html`<${Sync} disk=${row} />` },
];

/** `broker`: shows only this one, unless it has stepped aside and the others are worth a comparison. */
export function Disks({ broker }) {
  const live = useLive("/v1/disks");
  const all = live.data ?? [];
  const own = all.filter((disk) => disk.node === broker);
  const disks = broker === undefined || own.some((disk) => disk.stepped_aside) ? all : own;
  return html`<${Panel} title="Disks" note="brokers on one host may share a disk">
    <${Loaded} live=${live} what="the disks">
      ${() => html`<${Table} columns=${COLUMNS} rows=${disks} label="Disks" keyOf=${(row) => row.node} />
        ${disks
          .filter((disk) => disk.stepped_aside)
          .map((disk) => html`<p class="below">Broker ${disk.node} has released its partitions, because its disk was far slower than the others. It takes them back once the disk has recovered.</p>`)}
        ${disks.filter((disk) => disk.unknown).map((disk) => html`<p class="below muted">Broker ${disk.node} ${visible(disk.unknown)}.</p>`)}`}
    <//>
  <//>`;
}
