// Lists the connectors of a Kafka Connect cluster: state, errors and configuration; restarts, pauses and changes them.

import { ask, at as path } from "../api.mjs";
import { DeleteDialog, Field, FormDialog } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";
import { Input, parseName, useInput } from "../inputs.mjs";
import { fieldsOf, TextOrJson } from "../json.mjs";
import { useLive } from "../live.mjs";
import { Badge, Empty, Heading, Loaded, Name, Panel, Under } from "../parts.mjs";
import { useRights } from "../rights.mjs";
import { Table } from "../table.mjs";
import { plural, visible } from "../text.mjs";

const TONES = { RUNNING: "good", FAILED: "bad", PAUSED: "warn", STOPPED: "warn" };
const EXAMPLE = `{
  "connector.class": "org.apache.kafka.connect.mirror.MirrorHeartbeatConnector",
  "tasks.max": "1"
}`;

/** Kafka Connect reports a connector as running even if its tasks have failed. */
const State = ({ state, tasks = [] }) =>
  html`<${Badge} tone=${state === "RUNNING" && tasks.some((task) => task.state === "FAILED") ? "warn" : TONES[state]}>${visible(state.toLowerCase())}<//>`;

const failures = (row) => [row, ...row.tasks].filter((each) => each.trace).length;

const COLUMNS = [
  {
    title: "Connector",
    kind: "lead",
    by: (row) => row.name,
    of: (row) => html`<a href=${path`#/connectors/${row.name}`}><${Name}>${row.name}<//></a><${Under}>${row.type}, ${plural(row.tasks.length, "task")}<//>`,
  },
  { title: "State", by: (row) => row.state, of: (row) => html`<${State} ...${row} />` },
  { title: "Kind", kind: "wide", by: (row) => row.type, of: (row) => row.type },
  { title: "Tasks", kind: "number wide", by: (row) => row.tasks.length, of: (row) => row.tasks.length },
  { title: "Errors", kind: "number", by: failures, of: (row) => (failures(row) ? html`<${Badge} tone="bad">${failures(row)}<//>` : "–") },
];

const TASKS = [
  { title: "Task", by: (row) => row.id, of: (row) => row.id },
  { title: "State", by: (row) => row.state, of: (row) => html`<${State} state=${row.state} />` },
  { title: "Worker", kind: "lead", by: (row) => row.worker, of: (row) => html`<${Name}>${row.worker}<//>` },
];

/** Kafka Connect takes only strings. Other values are sent as they are written, with all their digits. */
function configOf(text) {
  const fields = fieldsOf(text);
  if (!fields) throw new Error("Enter a JSON object.");
  return Object.fromEntries(fields.map(([name, json]) => [name, json[0] === '"' || json === "null" ? JSON.parse(json) : json]));
}

/** Kafka Connect would replace the configuration of a connector with the same name. */
const newNameAmong = (connectors) => (text) => {
  const name = parseName(text);
  if (connectors.some((connector) => connector.name === name)) throw new Error("A connector with this name already exists.");
  return name;
};

/** Changes a `connector`, or adds one to the `others`. */
function Configure({ connector, others, close }) {
  const name = useInput(connector?.name ?? "", connector ? String : newNameAmong(others));
  const config = useInput(connector ? JSON.stringify(connector.config, null, 2) : EXAMPLE, configOf);
  const save = () => ask("PUT", path`/v1/connectors/${name.value}/config`, config.value);
  return html`<${FormDialog} title=${connector ? "Change the configuration" : "Add a connector"} verb="Save" act=${save} close=${close} ready=${!config.problem}>
    ${!connector && html`<${Input} label="Name" state=${name} />`}
    <${Field} label="Configuration" note="JSON. Keep (hidden) to leave a secret unchanged. Kafka Connect validates the configuration." problem=${config.problem}>
      <textarea rows="16" value=${config.text} onInput=${(event) => config.setText(event.target.value)} spellcheck=${false}></textarea>
    <//>
  <//>`;
}

/** Kafka Connect is optional: status 501 says that none is set. */
const NotSet = () => html`<${Empty} title="Kafka Connect is not configured">
  Set sprawl.connect.url to the address of a worker, such as http://127.0.0.1:8083, and restart the brokers.
<//>`;

export function Connectors() {
  const live = useLive("/v1/connectors", 10);
  const [adding, setAdding] = useState(false);
  const allowed = useRights()("cluster", "alter");
  if (live.error?.status === 501) return html`<${Heading} title="Connectors" /><${NotSet} />`;
  return html`<${Heading} title="Connectors"><button class="primary" ...${allowed} onClick=${() => setAdding(true)}>Add a connector</button><//>
    <${Loaded} live=${live} what="connectors">
      ${(rows) =>
        rows.length
          ? html`<${Panel}><${Table} columns=${COLUMNS} rows=${rows} label="Connectors" keyOf=${(row) => row.name} /><//>`
          : html`<${Empty} title="No connectors yet">Add one here, or send it to Kafka Connect.<//>`}
    <//>
    ${adding && html`<${Configure} others=${live.data ?? []} close=${() => setAdding(false)} />`}`;
}

export function Connector({ at: [, name] }) {
  const live = useLive("/v1/connectors", 5);
  const [dialog, setDialog] = useState("");
  const allowed = useRights()("cluster", "alter");
  const close = () => setDialog("");
  const found = live.data?.find((each) => each.name === name);
  const act = (action) => ask("POST", path`/v1/connectors/${name}`, { action });
  const remove = async () => {
    await ask("DELETE", path`/v1/connectors/${name}`);
    location.hash = "#/connectors";
  };
  const broken = found ? [found, ...found.tasks].filter((each) => each.trace) : [];
  const other = ["PAUSED", "STOPPED"].includes(found?.state) ? "resume" : "pause";
  return html`<${Heading} title=${html`<${Name}>${name}<//>`} back=${["#/connectors", "All connectors"]}>
      ${found &&
      html`<button class=${broken.length ? "primary" : ""} ...${allowed} onClick=${() => setDialog("restart")}>Restart</button>
        <button ...${allowed} onClick=${() => setDialog(other)}>${other === "pause" ? "Pause" : "Resume"}</button>
        <button ...${allowed} onClick=${() => setDialog("config")}>Change</button>
        <button class="danger" ...${allowed} onClick=${() => setDialog("delete")}>Delete</button>`}
    <//>
    <${Loaded} live=${live} what="the connector">
      ${() =>
        found
          ? html`<p class="muted"><${State} ...${found} /> ${found.type} connector on ${visible(found.worker)}</p>
              ${broken.map(
                (each) => html`<${Panel} title=${each.id === undefined ? "Error of the connector" : `Error of task ${each.id}`} tone="bad">
                  <div class="inside"><pre class="content" tabindex="0">${visible(each.trace)}</pre></div>
                <//>`,
              )}
              <${Panel} title="Tasks"><${Table} columns=${TASKS} rows=${found.tasks} label="Tasks" /><//>
              <${Panel} title="Configuration"><div class="inside"><${TextOrJson} text=${JSON.stringify(found.config)} /></div><//>`
          : html`<${Empty} title="There is no such connector"><a href="#/connectors">See all connectors</a><//>`}
    <//>
    ${["restart", "pause", "resume"].includes(dialog) &&
    html`<${FormDialog} title=${`${dialog[0].toUpperCase()}${dialog.slice(1)} ${visible(name)}?`} verb=${dialog[0].toUpperCase() + dialog.slice(1)} act=${() => act(dialog)} close=${close}>
      <p>${dialog === "restart" ? "The connector and all its tasks start again, from their last committed offsets." : dialog === "pause" ? "Its tasks stop copying records until you resume them." : "Its tasks continue where they stopped."}</p>
    <//>`}
    ${dialog === "config" && html`<${Configure} connector=${found} close=${close} />`}
    ${dialog === "delete" && html`<${DeleteDialog} what="connector" name=${name} act=${remove} close=${close}>Its tasks stop. Records that it has already copied are kept.<//>`}`;
}
