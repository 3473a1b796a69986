// Shows users, the quotas of clients, and who is throttled now.

import { ask, at as path } from "../api.mjs";
import { Bar } from "../chart.mjs";
import { DeleteDialog, Field, FormDialog } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";
import { Input, optional, parseName, positiveNumber, sizeBytes, sizeText, useInput } from "../inputs.mjs";
import { useLive } from "../live.mjs";
import { Badge, Empty, Heading, Loaded, Name, Panel, Tabs, Under } from "../parts.mjs";
import { Plan, PlanAt } from "../plan.mjs";
import { useRights } from "../rights.mjs";
import { Table } from "../table.mjs";
import { count, duration, percent, plural, rate, visible } from "../text.mjs";
import { GrantFields, grantOf, NO_GRANT } from "./grants.mjs";

const BYTE_RATE = { show: rate, parse: (text) => sizeBytes(text.replace(/\/s\s*$/, "")), write: (value) => `${sizeText(value)}/s`, note: "Per second, such as 5 MB" };
const PER_SECOND = { show: (value) => `${count(value)}/s`, parse: positiveNumber, write: String, note: "Per second" };

/** By Kafka's name: a title, and how a value is shown, parsed, and written into its field. */
const LIMITS = {
  producer_byte_rate: { title: "Produced bytes", ...BYTE_RATE },
  consumer_byte_rate: { title: "Consumed bytes", ...BYTE_RATE },
  request_percentage: { title: "Request time", show: (value) => `${count(value)}% of a core`, parse: positiveNumber, write: String, note: "Percent of a core" },
  controller_mutation_rate: { title: "Partition mutations", ...PER_SECOND },
  connection_creation_rate: { title: "New connections", ...PER_SECOND },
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
  Object.entries(LIMITS).filter(([name]) => row[name] !== null).map(([name, { title, show }]) => `${title}: ${show(row[name])}`).join(", ");

const whoOf = (row) => [row.client_id, row.user].filter((each) => each !== null).join(" of ") || "all clients";

const USES = [
  {
    title: "Client",
    kind: "lead",
    by: whoOf,
    of: (row) => html`<${Name}>${whoOf(row)}<//><${Under}>${LIMITS[row.quota].title}, ${percent(row.used / row.limit)}<//>`,
  },
  { title: "Quota", kind: "wide", by: (row) => row.quota, of: (row) => LIMITS[row.quota].title },
  {
    title: "Used",
    kind: "wide",
    by: (row) => row.used / row.limit,
    of: (row) => html`<${Bar} part=${row.used / row.limit} label=${`${percent(row.used / row.limit)} of the quota`} />
      ${" "}${LIMITS[row.quota].show(row.used)} of ${LIMITS[row.quota].show(row.limit)}`,
  },
  {
    title: "State",
    by: (row) => row.throttled_for,
    of: (row) =>
      row.throttled_for ? html`<${Badge} tone="bad">throttled for ${duration(row.throttled_for)}<//>` : html`<${Badge} tone="good">within<//>`,
  },
  { title: "Broker", kind: "number wide", by: (row) => row.node, of: (row) => row.node },
];

const ENTITIES = { user: "User", "client-id": "Client ID", ip: "Or an address" };

/** Without a `quota`, it sets a new one. */
function Change({ quota, close }) {
  const names = Object.keys(ENTITIES).map((type) => [type, useInput(quota?.entity[type] ?? "", optional(parseName))]);
  const entity = quota?.entity ?? Object.fromEntries(names.filter(([, input]) => input.value).map(([type, input]) => [type, input.value]));
  const limits = Object.entries(LIMITS)
    .map(([name, limit]) => ({ name, ...limit, input: useInput(quota?.[name] ? limit.write(quota[name]) : "", optional(limit.parse)) }))
    .filter(({ name }) => (name === "connection_creation_rate") === Boolean(entity.ip));
  const changes = limits.map(({ name, input }) => [name, input.value ?? null]).filter(([name, value]) => value !== (quota?.[name] ?? null));
  const wanted = { entity, limits: Object.fromEntries(changes) };
  const ready = Object.keys(entity).length > 0 && changes.length > 0 && !limits.some(({ input }) => input.problem);
  return html`<${FormDialog} title=${quota ? "Change a quota" : "Set a quota"} verb="Save" act=${() => ask("POST", "/v1/quotas", wanted)} close=${close} ready=${ready}>
    <p class="muted">The name * sets the default for users and clients without their own quota.</p>
    <div class="fields">${names.map(([type, input]) => html`<${Input} label=${ENTITIES[type]} state=${input} disabled=${Boolean(quota)} />`)}</div>
    <div class="fields">${limits.map(({ name, title, note, input }) => html`<${Input} key=${name} label=${title} note=${note} state=${input} placeholder="no limit" />`)}</div>
    ${ready && html`<${PlanAt} path="/v1/quotas/plan" body=${wanted} />`}
  <//>`;
}

function Remove({ quota, close }) {
  const set = Object.keys(LIMITS).filter((name) => quota[name] !== null);
  const wanted = { entity: quota.entity, limits: Object.fromEntries(set.map((name) => [name, null])) };
  return html`<${FormDialog} title="Delete this quota?" verb="Delete the quota" tone="danger" act=${() => ask("POST", "/v1/quotas", wanted)} close=${close}>
    <${PlanAt} path="/v1/quotas/plan" body=${wanted} />
  <//>`;
}

export function Quotas() {
  const live = useLive("/v1/quotas", 15);
  const uses = useLive("/v1/quotas/use", 5);
  const [changing, setChanging] = useState(null);
  const [doomed, setDoomed] = useState(null);
  const allowed = useRights()("cluster", "alter-configs");
  const columns = [
    { title: "For", kind: "lead", by: (row) => row.name, of: (row) => html`<${Name}>${row.name}<//>` },
    { title: "Limits", kind: "long", of: limitsOf },
    {
      title: "",
      kind: "number",
      of: (row) => html`<button class="small" ...${allowed} aria-label=${`Change ${row.name}`} onClick=${() => setChanging({ quota: row })}>Change</button>
        ${" "}<button class="small danger" ...${allowed} aria-label=${`Delete ${row.name}`} onClick=${() => setDoomed(row)}>Delete</button>`,
    },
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
    ${changing && html`<${Change} quota=${changing.quota} close=${() => setChanging(null)} />`}
    ${doomed && html`<${Remove} quota=${doomed} close=${() => setDoomed(null)} />`}`;
}

const PasswordField = ({ password, setPassword, note }) => html`<${Field} label="Password" note=${note}>
  <input type="password" value=${password} onInput=${(event) => setPassword(event.target.value)} autocomplete="new-password" />
<//>`;

function AddUser({ close }) {
  const name = useInput("", parseName);
  const [password, setPassword] = useState("");
  const [mechanism, setMechanism] = useState("SCRAM-SHA-512");
  const [grant, setGrant] = useState(NO_GRANT);
  const hasAuthorizer = useLive("/v1/acls", 0).error?.status !== 501;
  const save = () => ask("POST", "/v1/users", { name: name.value, password, mechanism, new: true, grant: (hasAuthorizer && grantOf(grant)) || undefined });
  return html`<${FormDialog} title="Add a user" verb="Save" act=${save} close=${close} ready=${password !== ""}>
    <${Input} label="Name" state=${name} />
    <${PasswordField} password=${password} setPassword=${setPassword} />
    <${Field} label="Logs in with">
      <select value=${mechanism} onInput=${(event) => setMechanism(event.target.value)}><option>SCRAM-SHA-512</option><option>SCRAM-SHA-256</option></select>
    <//>
    ${hasAuthorizer ? html`<${GrantFields} grant=${grant} change=${setGrant} />` : html`<p class="muted">Authorization is disabled, so this user will have full access.</p>`}
  <//>`;
}

function ChangePassword({ user, close }) {
  const [password, setPassword] = useState("");
  const [endsSessions, setEndsSessions] = useState(false);
  const save = () => ask("POST", "/v1/users", { name: user, password, new: false, end_sessions: endsSessions });
  return html`<${FormDialog} title="Change the password of ${visible(user)}" verb="Save" act=${save} close=${close} ready=${password !== ""}>
    <${PasswordField} password=${password} setPassword=${setPassword} note="It replaces the old password for all mechanisms." />
    <label>
      <input type="checkbox" checked=${endsSessions} onInput=${(event) => setEndsSessions(event.target.checked)} /> End its connections and delegation tokens
    </label>
  <//>`;
}

export function Users() {
  const live = useLive("/v1/users", 15);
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
  const remove = () => ask("DELETE", path`/v1/users/${doomed}`);
  return html`<${Heading} title="Users"><button class="primary" ...${allowed} onClick=${() => setChanging({})}>Add a user</button><//>
    <${AccessTabs} active="users" />
    <${Loaded} live=${live} what="users">
      ${(rows) =>
        rows.length
          ? html`<${Panel} title=${plural(rows.length, "user")} note="with a password"><${Table} columns=${columns} rows=${rows} label="Users" /><//>`
          : html`<${Empty} title="No users with a password">Clients may also log in with a certificate or a token.<//>`}
    <//>
    ${changing && html`<${changing.user ? ChangePassword : AddUser} user=${changing.user} close=${() => setChanging(null)} />`}
    ${doomed && html`<${DeleteDialog} what="user" name=${doomed} act=${remove} close=${() => setDoomed(null)}><${Plan} action="delete-user" name=${doomed} /><//>`}`;
}
