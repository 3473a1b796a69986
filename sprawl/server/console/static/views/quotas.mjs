// Shows users, the quotas of clients, and who is throttled now.

import { ask, at as path } from "../api.mjs";
import { Bar } from "../chart.mjs";
import { DeleteDialog, Field, FormDialog } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Badge, Empty, Heading, Loaded, Name, Panel, Tabs, Under } from "../parts.mjs";
import { Plan } from "../plan.mjs";
import { useRights } from "../rights.mjs";
import { Table } from "../table.mjs";
import { count, duration, percent, plural, rate, visible } from "../text.mjs";
import { GrantFields, grantOf, NO_GRANT } from "./grants.mjs";

/** By Kafka's name: a title, and how a value is shown. */
const LIMITS = {
  producer_byte_rate: ["Produced bytes", rate],
  consumer_byte_rate: ["Consumed bytes", rate],
  request_percentage: ["Request time", (value) => `${count(Math.round(value))}% of a core`],
  controller_mutation_rate: ["Partition mutations", (value) => `${count(value)}/s`],
  connection_creation_rate: ["New connections", (value) => `${count(value)}/s`],
};

export const AccessTabs = ({ active }) => html`<${Tabs}
  active=${active}
  label="Parts of access"
  tabs=${[
    ["rules", "ACLs", "#/acls"],
    ["users", "Users", "#/acls/users"],
    ["quotas", "Quotas", "#/acls/quotas"],
  ]}
/>`;

const limitsOf = (row) =>
  Object.entries(LIMITS).filter(([name]) => row[name] !== null).map(([name, [title, show]]) => `${title}: ${show(row[name])}`).join(", ");

const whoOf = (row) => [row.client_id, row.user].filter((each) => each !== null).join(" of ") || "all clients";

const USES = [
  {
    title: "Client",
    kind: "lead",
    by: whoOf,
    of: (row) => html`<${Name}>${whoOf(row)}<//><${Under}>${LIMITS[row.quota][0]}, ${percent(row.used / row.limit)}<//>`,
  },
  { title: "Quota", kind: "wide", by: (row) => row.quota, of: (row) => LIMITS[row.quota][0] },
  {
    title: "Used",
    kind: "wide",
    by: (row) => row.used / row.limit,
    of: (row) => html`<${Bar} part=${row.used / row.limit} label=${`${percent(row.used / row.limit)} of the quota`} />
      ${" "}${LIMITS[row.quota][1](row.used)} of ${LIMITS[row.quota][1](row.limit)}`,
  },
  {
    title: "State",
    by: (row) => row.throttled_for,
    of: (row) =>
      row.throttled_for ? html`<${Badge} tone="bad">throttled for ${duration(row.throttled_for)}<//>` : html`<${Badge} tone="good">within<//>`,
  },
  { title: "Broker", kind: "number wide", by: (row) => row.node, of: (row) => row.node },
];

function Change({ quota, close, changed }) {
  const parts = Object.fromEntries((quota?.name ?? "").split(",").filter(Boolean).map((each) => [each.split("=")[0], each.slice(each.indexOf("=") + 1)]));
  const [entity, setEntity] = useState({ user: "", "client-id": "", ip: "", ...parts });
  const [limits, setLimits] = useState(Object.fromEntries(Object.keys(LIMITS).map((name) => [name, quota?.[name] ?? ""])));
  const save = async () => {
    const named = Object.fromEntries(Object.entries(entity).filter(([, value]) => value !== ""));
    const changes = Object.entries(limits)
      .filter(([name, value]) => String(value) !== String(quota?.[name] ?? ""))
      .map(([name, value]) => [name, value === "" ? null : Number(value)]);
    await ask("POST", "/v1/quotas", { entity: named, limits: Object.fromEntries(changes) });
    changed();
  };
  const field = (name, label) => html`<${Field} label=${label}>
    <input value=${entity[name]} disabled=${Boolean(quota)} onInput=${(event) => setEntity({ ...entity, [name]: event.target.value })} spellcheck="false" autocomplete="off" />
  <//>`;
  const names = Object.keys(LIMITS).filter((name) => (name === "connection_creation_rate") === Boolean(entity.ip));
  return html`<${FormDialog} title=${quota ? "Change a quota" : "Set a quota"} verb="Save" act=${save} close=${close} ready=${Object.values(entity).some(Boolean)}>
    <p class="muted">Applies per broker, immediately. * sets the default for users and clients without their own quota.</p>
    <div class="fields">${field("user", "User")}${field("client-id", "Client ID")}${field("ip", "Or an address")}</div>
    <div class="fields">
      ${names.map(
        (name) => html`<${Field} label=${LIMITS[name][0]} note=${limits[name] === "" ? "no limit" : LIMITS[name][1](Number(limits[name]))}>
          <input type="number" min="0" step="any" value=${limits[name]} onInput=${(event) => setLimits({ ...limits, [name]: event.target.value })} />
        <//>`,
      )}
    </div>
  <//>`;
}

export function Quotas() {
  const live = useLive("/v1/quotas", 30);
  const uses = useLive("/v1/quotas/use", 5);
  const [changing, setChanging] = useState(null);
  const allowed = useRights()("cluster", "alter-configs");
  const columns = [
    { title: "For", kind: "lead", by: (row) => row.name, of: (row) => html`<${Name}>${row.name}<//>` },
    { title: "Limits", kind: "long", of: limitsOf },
    { title: "", kind: "number", of: (row) => html`<button class="small" ...${allowed} aria-label=${`Change ${row.name}`} onClick=${() => setChanging({ quota: row })}>Change</button>` },
  ];
  const throttled = (uses.data ?? []).filter((each) => each.throttled_for).length;
  return html`<${Heading} title="Quotas"><button class="primary" ...${allowed} onClick=${() => setChanging({})}>Set a quota</button><//>
    <${AccessTabs} active="quotas" />
    <${Panel} title="Current usage" note=${throttled ? `${plural(throttled, "client is", "clients are")} throttled` : ""}>
      <${Loaded} live=${uses} what="quota usage">
        ${(rows) => (rows.length ? html`<${Table} columns=${USES} rows=${rows} label="Quota usage" />` : html`<${Empty} title="No client has used a quota">Clients without a quota are not measured.<//>`)}
      <//>
    <//>
    <${Panel} title="All quotas">
      <${Loaded} live=${live} what="quotas">
        ${(rows) => (rows.length ? html`<${Table} columns=${columns} rows=${rows} label="Quotas" />` : html`<${Empty} title="No quotas">Clients are not throttled.<//>`)}
      <//>
    <//>
    ${changing && html`<${Change} quota=${changing.quota} close=${() => setChanging(null)} changed=${live.refresh} />`}`;
}

function Password({ user, close, changed }) {
  const [given, setGiven] = useState({ name: user ?? "", password: "", mechanism: user === undefined ? "SCRAM-SHA-512" : "", new: user === undefined });
  const set = (name) => (event) => setGiven({ ...given, [name]: event.target.value });
  const [grant, setGrant] = useState(NO_GRANT);
  const save = async () => {
    const wanted = given.new ? grantOf(grant) : null;
    await ask("POST", "/v1/users", { ...given, mechanism: given.mechanism || undefined, grant: wanted || undefined });
    changed();
  };
  return html`<${FormDialog} title=${given.new ? "Add a user" : "Change a password"} verb="Save" act=${save} close=${close} ready=${Boolean(given.name && given.password)}>
    <${Field} label="Name"><input value=${given.name} disabled=${!given.new} onInput=${set("name")} spellcheck="false" autocomplete="off" /><//>
    <${Field} label="Password"><input type="password" value=${given.password} onInput=${set("password")} autocomplete="new-password" /><//>
    <${Field} label="Logs in with">
      <select value=${given.mechanism} onInput=${set("mechanism")}>
        ${!given.new && html`<option value="">All its mechanisms</option>`}<option>SCRAM-SHA-512</option><option>SCRAM-SHA-256</option>
      </select>
    <//>
    ${!given.new && html`<label>
      <input type="checkbox" checked=${given.end_sessions} onInput=${(event) => setGiven({ ...given, end_sessions: event.target.checked })} /> End its connections and delegation tokens
    </label>`}
    ${given.new && html`<${GrantFields} grant=${grant} change=${setGrant} />`}
  <//>`;
}

export function Users() {
  const live = useLive("/v1/users", 30);
  const [changing, setChanging] = useState(null);
  const [doomed, setDoomed] = useState(null);
  const allowed = useRights()("cluster", "alter");
  const columns = [
    { title: "User", kind: "lead", by: (row) => row.name, of: (row) => html`<${Name}>${row.name}<//><${Under}>${row.mechanisms.join(", ")}<//>` },
    { title: "Logs in with", kind: "wide", by: (row) => row.mechanisms.join(), of: (row) => row.mechanisms.map((each) => html`<${Badge}>${visible(each)}<//> `) },
    {
      title: "",
      kind: "number",
      of: (row) => html`<button class="small" ...${allowed} aria-label=${`Change the password of ${row.name}`} onClick=${() => setChanging({ user: row.name })}>Password</button>
        ${" "}<button class="small danger" ...${allowed} aria-label=${`Delete ${row.name}`} onClick=${() => setDoomed(row.name)}>Delete</button>`,
    },
  ];
  const remove = async () => {
    await ask("DELETE", path`/v1/users/${doomed}`);
    live.refresh();
  };
  return html`<${Heading} title="Users"><button class="primary" ...${allowed} onClick=${() => setChanging({})}>Add a user</button><//>
    <${AccessTabs} active="users" />
    <${Loaded} live=${live} what="users">
      ${(rows) =>
        rows.length
          ? html`<${Panel} title=${plural(rows.length, "user")} note="with a password"><${Table} columns=${columns} rows=${rows} label="Users" /><//>`
          : html`<${Empty} title="No users with a password">Clients may also log in with a certificate or a token.<//>`}
    <//>
    ${changing && html`<${Password} user=${changing.user} close=${() => setChanging(null)} changed=${live.refresh} />`}
    ${doomed && html`<${DeleteDialog} what="the user" name=${doomed} act=${remove} close=${() => setDoomed(null)}><${Plan} action="delete-user" name=${doomed} /><//>`}`;
}
