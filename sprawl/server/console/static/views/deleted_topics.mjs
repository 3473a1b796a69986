// Lists deleted topics whose records are still kept, and brings them back.

import { ask, at } from "../api.mjs";
import { Field, FormDialog } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Empty, Heading, Loaded, Name, NoVisibleTopics, Panel } from "../parts.mjs";
import { PlanText, usePlan } from "../plan.mjs";
import { useRights } from "../rights.mjs";
import { Table } from "../table.mjs";
import { ago, bytes, duration, time, visible } from "../text.mjs";

function Undelete({ topic, close }) {
  const [name, setName] = useState(topic.name);
  const [replace, setReplace] = useState(false);
  const address = at`/v1/deleted-topics/${topic.id}`;
  const wanted = { name: name.trim(), replace };
  const planned = usePlan(wanted.name && `${address}/undelete-plan`, wanted);
  const undelete = async () => {
    await ask("POST", `${address}/undelete`, wanted);
    location.hash = at`#/topics/${wanted.name}`;
  };
  return html`<${FormDialog} title=${`Undelete topic ${visible(topic.name)}?`} verb="Undelete" act=${undelete} close=${close} ready=${Boolean(wanted.name)} stays>
    <${Field} label="Name" note="If the original name is in use, choose another one, or swap the two topics">
      <input value=${name} onInput=${(event) => setName(event.target.value)} autocomplete="off" spellcheck=${false} />
    <//>
    <label>
      <input type="checkbox" checked=${replace} onInput=${(event) => setReplace(event.target.checked)} /> Swap with a topic that has this name
    </label>
    ${wanted.name && html`<${PlanText} ...${planned} />`}
  <//>`;
}

export function DeletedTopics() {
  const live = useLive("/v1/deleted-topics", 15);
  const [chosen, setChosen] = useState(null);
  const may = useRights();
  const columns = [
    { title: "Topic", kind: "lead", of: (row) => html`<${Name}>${row.name}<//>` },
    { title: "Deleted", kind: "wide", of: (row) => html`<span title=${time(row.deleted)}>${ago(row.deleted)}</span>` },
    { title: "On disks", kind: "number", of: (row) => bytes(row.disk_bytes) },
    { title: "In the tier", kind: "number wide", of: (row) => bytes(row.tier_bytes) },
    { title: "Time left", kind: "number", of: (row) => duration(row.left_ms / 1000) },
    ...(live.data?.some((row) => row.problem) ? [{ title: "Problem", kind: "long", of: (row) => visible(row.problem ?? "") }] : []),
    { title: "Action", of: (row) => html`<button ...${row.problem ? { disabled: true } : may.create} onClick=${() => setChosen(row)}>Undelete</button>` },
  ];
  return html`<${Heading} title="Deleted topics" back=${["#/topics", "Topics"]} />
    <${Loaded} live=${live} what="deleted topics">
      ${(rows) =>
        rows.length
          ? html`<${Panel}><${Table} columns=${columns} rows=${rows} label="Deleted topics" keyOf=${(row) => row.id} /><//>`
          : may.seeAllTopics
            ? html`<${Empty} title="No deleted topics">A deleted topic is listed here for sprawl.deleted.topic.retention.ms.<//>`
            : html`<${NoVisibleTopics} />`}
    <//>
    ${chosen && html`<${Undelete} topic=${chosen} close=${() => setChosen(null)} />`}`;
}
