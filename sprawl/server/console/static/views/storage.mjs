// The storage tiers: which records of each topic are in memory, on disk, or only in the bucket.

import { at as path } from "../api.mjs";
import { html } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Empty, Heading, Loaded, Name, NoVisibleTopics, Panel, Under } from "../parts.mjs";
import { useRights } from "../rights.mjs";
import { Table } from "../table.mjs";
import { bytes, count } from "../text.mjs";
import { Disks } from "./disks.mjs";
import { Backup } from "./overview.mjs";

const TIERS = ["bucket", "disk", "memory"];
const LIMIT = 1000;

/** Draws a topic's offsets from the oldest to the newest, each under the fastest tier that has it. */
export function TierBar({ topic }) {
  const { records, disk_records: disk, memory_records: memory } = topic ?? {};
  if ([records, disk, memory].some((number) => typeof number !== "number")) return "–";
  const local = Math.max(disk, memory);
  const counts = [records - local, local - memory, memory];
  const label = `Records: ${count(counts[0])} only in the bucket, ${count(counts[1])} on disk, ${count(counts[2])} in memory`;
  return html`<span class="tiers" role="img" aria-label=${label} title=${label}>
    ${TIERS.map((tier, index) => counts[index] > 0 && html`<i class=${tier} style=${{ flexGrow: counts[index] }}></i>`)}
  </span>`;
}

const size = (title, field) => ({ title, kind: "number wide", by: (topic) => topic[field], of: (topic) => bytes(topic[field]) });
const sizesOf = (topic) => `${bytes(topic.bytes)} on disk${topic.bucket_bytes ? `, ${bytes(topic.bucket_bytes)} in the bucket` : ""}`;
const COLUMNS = [
  { title: "Topic", kind: "lead", by: (topic) => topic.name, of: (topic) => html`<a href=${path`#/topics/${topic.name}/partitions`}><${Name}>${topic.name}<//></a><${Under}>${sizesOf(topic)}<//>` },
  { title: "Oldest → newest", of: (topic) => html`<${TierBar} topic=${topic} />` },
  { title: "Records", kind: "number wide", by: (topic) => topic.records, of: (topic) => count(topic.records) },
  size("Bucket", "bucket_bytes"),
  size("Disk, per replica", "bytes"),
  size("Memory", "memory_bytes"),
];

export function Storage() {
  const live = useLive(`/v1/topic-activity?only=own&sort=bytes&order=down&limit=${LIMIT}`, 15);
  const may = useRights();
  const legend = TIERS.map((tier) => html`<span class="tiers key"><i class=${tier}></i></span>${tier}`);
  return html`<${Heading} title="Storage" />
    <${Backup} />
    <${Disks} />
    <${Panel} title="Tiers" note=${legend}>
      <${Loaded} live=${live} what="topics">
        ${(topics) =>
          topics.length
            ? html`<${Table} columns=${COLUMNS} rows=${topics} label="Tiers" keyOf=${(topic) => topic.name} />
                ${topics.length === LIMIT && html`<p class="below muted">Showing the ${count(LIMIT)} largest topics on disk.</p>`}`
            : may.seeAllTopics
              ? html`<${Empty} title="No topics yet">Each topic appears here with its records by tier.<//>`
              : html`<${NoVisibleTopics} />`}
      <//>
    <//>`;
}
