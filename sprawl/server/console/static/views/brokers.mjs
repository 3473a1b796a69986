// Lists brokers and features, and shows the settings of one broker. Removes stopped brokers.

import { ask, at as path } from "../api.mjs";
import { FormDialog } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Badge, Fact, Facts, Heading, Loaded, Name, Panel } from "../parts.mjs";
import { Plan } from "../plan.mjs";
import { useRights } from "../rights.mjs";
import { Table } from "../table.mjs";
import { count, plural, visible } from "../text.mjs";
import { Disks } from "./disks.mjs";
import { Load } from "./load.mjs";
import { Gossip, NetworkLinks, Peers } from "./peers.mjs";
import { Settings } from "./settings.mjs";

const address = ({ host, port }) => (host?.includes(":") ? `[${host}]:${port}` : `${host}:${port}`);

const STATES = { fenced: ["bad", "offline"], silent: ["bad", "not responding"], active: ["good", "online"] };
const State = ({ broker }) => {
  const [tone, told] = STATES[broker.state];
  return html`<${Badge} tone=${tone}>${told}<//>${" "}${broker.controller && html`<${Badge}>controller<//>`}`;
};

const COLUMNS = [
  { title: "Broker", by: (row) => row.id, of: (row) => html`<a href=${`#/brokers/${row.id}`}>${row.id}</a>` },
  { title: "State", by: (row) => Object.keys(STATES).indexOf(row.state), of: (row) => html`<${State} broker=${row} />` },
  { title: "Address", by: (row) => row.host, kind: "wide", of: (row) => html`<${Name}>${address(row)}<//>` },
  { title: "Host", by: (row) => row.machine, kind: "wide", of: (row) => html`<${Name}>${row.machine}<//>` },
  { title: "Rack", by: (row) => row.rack ?? "", kind: "wide", of: (row) => (row.rack === null ? "–" : html`<${Name}>${row.rack}<//>`) },
  { title: "Version", by: (row) => row.version ?? "", kind: "wide", of: (row) => html`<${Name}>${row.version ?? "unknown"}<//>` },
  { title: "Leaders", by: (row) => row.leaders, kind: "number", of: (row) => count(row.leaders) },
  { title: "Replicas", by: (row) => row.replicas, kind: "number wide", of: (row) => count(row.replicas) },
];

export const BrokerTable = ({ rows }) =>
  html`<${Table} columns=${COLUMNS} rows=${rows} label="Brokers" keyOf=${(row) => row.id} />`;

/** Shows a table for each machine, or a single table if no two brokers share a machine. */
function ByMachine({ rows }) {
  const names = [...new Set(rows.map((row) => row.machine))];
  if (names.length === rows.length) return html`<${Panel}><${BrokerTable} rows=${rows} /><//>`;
  const columns = COLUMNS.filter((column) => !["Host", "Rack"].includes(column.title));
  return names.map((name) => {
    const own = rows.filter((row) => row.machine === name);
    const running = own.filter((row) => row.state === "active").length;
    const leaders = own.reduce((sum, row) => sum + row.leaders, 0);
    const rack = own[0].rack === null ? "" : `rack ${visible(own[0].rack)}, `;
    const note = `${rack}${running} of ${plural(own.length, "broker")} online, ${plural(leaders, "leader")}`;
    return html`<${Panel} key=${name} title=${`Host ${visible(name)}`} note=${note}>
      <${Table} columns=${columns} rows=${own} label=${`Brokers of ${visible(name)}`} keyOf=${(row) => row.id} />
    <//>`;
  });
}

const FEATURES = [
  { title: "Feature", kind: "lead", by: (row) => row.name, of: (row) => html`<${Name}>${row.name}<//>` },
  { title: "Level", kind: "number", by: (row) => row.level, of: (row) => row.level },
  { title: "Supported", kind: "number", by: (row) => row.highest, of: (row) => `${row.lowest}–${row.highest}` },
];

/** Features whose level may rise after all brokers are upgraded. */
function Features() {
  const live = useLive("/v1/features", 60);
  const [raising, setRaising] = useState(false);
  const may = useRights();
  const low = (live.data ?? []).filter((each) => each.level < each.highest);
  const raise = () => ask("POST", "/v1/features", {});
  return html`<${Panel} title="Features" note="levels can be raised once all brokers are upgraded">
      ${low.length > 0 && html`<p class="inside"><button ...${may("cluster", "alter")} onClick=${() => setRaising(true)}>Raise ${plural(low.length, "level")}</button></p>`}
      <${Loaded} live=${live} what="features">${(rows) => html`<${Table} columns=${FEATURES} rows=${rows} label="Features" />`}<//>
    <//>
    ${raising &&
    html`<${FormDialog} title="Raise the feature levels?" verb="Raise" act=${raise} close=${() => setRaising(false)}>
      <${Plan} action="upgrade-features" />
    <//>`}`;
}

export function Brokers() {
  const live = useLive("/v1/brokers");
  return html`<${Heading} title="Brokers" />
    <${Loaded} live=${live} what="brokers">${(rows) => html`<${ByMachine} rows=${rows} />`}<//>
    <${NetworkLinks} />
    <${Peers} />
    <${Gossip} />
    <${Disks} />
    <${Load} clients />
    <${Features} />`;
}

function Remove({ id, close }) {
  const target = path`/v1/brokers/${id}/unregister`;
  const remove = async () => {
    await ask("POST", target, {});
    location.hash = "#/brokers";
  };
  return html`<${FormDialog} title=${`Remove broker ${id} from the cluster?`} verb="Remove" tone="danger" act=${remove} close=${close}>
    <${Plan} action="unregister-broker" name=${String(id)} />
  <//>`;
}

export function Broker({ at: [, id] }) {
  const live = useLive(path`/v1/brokers/${id}`);
  const [removing, setRemoving] = useState(false);
  const may = useRights();
  return html`<${Heading} title=${`Broker ${id}`} back=${["#/brokers", "All brokers"]}>
      ${live.data?.state === "fenced" && html`<button class="danger" ...${may("cluster", "alter")} onClick=${() => setRemoving(true)}>Remove</button>`}
    <//>
    <${Loaded} live=${live} what="the broker">
      ${(broker) => html`<${Facts}>
          <${Fact} label="State"><${State} broker=${broker} /><//>
          <${Fact} label="Address"><${Name}>${address(broker)}<//><//>
          <${Fact} label="Host"><${Name}>${broker.machine}<//><//>
          <${Fact} label="Version"><${Name}>${broker.version ?? "unknown"}<//><//>
          <${Fact} label="Leaders">${count(broker.leaders)}<//>
          <${Fact} label="Replicas">${count(broker.replicas)}<//>
        <//>
        ${broker.state !== "fenced" && html`<${Disks} broker=${broker.id} />`}
        ${broker.state !== "fenced" && html`<${Load} broker=${broker.id} clients />`}
        <${Settings} path=${path`/v1/brokers/${id}/configs`} kind="broker" name=${String(id)} may=${may("cluster", "alter-configs")} />`}
    <//>
    ${removing && html`<${Remove} id=${id} close=${() => setRemoving(false)} />`}`;
}
