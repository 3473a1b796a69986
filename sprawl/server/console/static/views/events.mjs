// Lists what the cluster has done on its own, newest first.

import { html, useState } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Badge, Empty, Heading, Loaded, Name, NoMatch, Panel, Search, Sentence } from "../parts.mjs";
import { Table } from "../table.mjs";
import { count, time, visible } from "../text.mjs";

const MOST = 1000;

// Stored events keep the released spelling "node 2".
const subjectOf = (event) => event.subject?.replace(/^node (?=\d+$)/, "broker ");

const COLUMNS = [
  { title: "Time", by: (row) => row.time, down: true, of: (row) => time(row.time) },
  { title: "Event", by: (row) => row.kind, of: (row) => html`<${Badge}>${visible(row.kind)}<//>` },
  { title: "Subject", by: subjectOf, kind: "lead", of: (row) => html`<${Name}>${subjectOf(row)}<//>` },
  { title: "Reason", by: (row) => row.reason ?? "", kind: "long", of: (row) => html`<${Sentence} text=${row.reason ?? ""} />` },
];

export function Events() {
  const live = useLive(`/v1/events?limit=${MOST}`, 15);
  const [search, setSearch] = useState("");
  const wanted = search.trim().toLowerCase();
  return html`<${Heading} title="Events" />
    <div class="bar-of-tools"><${Search} label="Search events" value=${search} onInput=${setSearch} /></div>
    <${Loaded} live=${live} what="events">
      ${(events) => {
        const rows = events
          .filter((each) => `${each.kind} ${subjectOf(each)} ${each.reason}`.toLowerCase().includes(wanted))
          .reverse()
          .sort((one, other) => other.time - one.time); // events that had to wait are written late
        if (!events.length) return html`<${Empty} title="No events">Leader changes, moves and repairs appear here, with their reasons.<//>`;
        return html`${events.length === MOST && html`<p class="muted">Only the latest ${count(MOST)} events are listed and searched.</p>`}
          ${rows.length ? html`<${Panel}><${Table} columns=${COLUMNS} rows=${rows} label="Events" /><//>` : html`<${NoMatch} what="events" search=${search} />`}`;
      }}
    <//>`;
}
