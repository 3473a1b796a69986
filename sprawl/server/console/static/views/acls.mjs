// Lists, adds and deletes entries of the access control list.

import { ask } from "../api.mjs";
import { Field, FormDialog } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Badge, Empty, Heading, Loaded, Name, NoMatch, Panel, Search, Under } from "../parts.mjs";
import { PlanAt } from "../plan.mjs";
import { useRights } from "../rights.mjs";
import { Table } from "../table.mjs";
import { plural } from "../text.mjs";
import { Grant } from "./grants.mjs";
import { AccessTabs, Quotas, Users } from "./quotas.mjs";

const TYPES = ["topic", "group", "cluster", "transactional-id", "delegation-token", "user"];
const OPERATIONS = [
  "read", "write", "create", "delete", "alter", "describe", "describe-configs", "alter-configs", "idempotent-write",
  "cluster-action", "create-tokens", "describe-tokens", "two-phase-commit", "all",
];
const NEW = {
  resource_type: "topic", resource: "", pattern: "literal", principal: "User:", host: "*", operation: "read", permission: "allow",
};

const Resource = ({ row }) => html`<span class="muted">${row.resource_type}</span>
  ${row.resource_type !== "cluster" && html` <${Name}>${row.resource}<//>`}
  ${row.pattern === "prefixed" && html` <${Badge}>(prefix)<//>`}`;

function Add({ close }) {
  const [entry, setEntry] = useState(NEW);
  const set = (name) => (event) => setEntry({ ...entry, [name]: event.target.value });
  const cluster = entry.resource_type === "cluster";
  const names = cluster ? { resource: "kafka-cluster", pattern: "literal" } : { resource: entry.resource.trim() };
  const add = () => ask("POST", "/v1/acls", { ...entry, ...names, principal: entry.principal.trim(), host: entry.host.trim() });
  const choice = (name, values) => html`<select value=${entry[name]} onInput=${set(name)}>
    ${values.map((each) => html`<option value=${each}>${each}</option>`)}
  </select>`;
  const ready = entry.principal.trim().length > 5 && names.resource !== "";
  return html`<${FormDialog} title="Add an ACL" verb="Add" act=${add} close=${close} ready=${ready}>
    <div class="fields">
      <${Field} label="Effect">${choice("permission", ["allow", "deny"])}<//>
      <${Field} label="Operation">${choice("operation", OPERATIONS)}<//>
    </div>
    <${Field} label="Principal" note="User:* stands for all users"><input value=${entry.principal} onInput=${set("principal")} spellcheck=${false} /><//>
    <div class="fields">
      <${Field} label="On">${choice("resource_type", TYPES)}<//>
      ${!cluster && html`<${Field} label="Names">${choice("pattern", ["literal", "prefixed"])}<//>`}
    </div>
    ${!cluster && html`<${Field} label=${entry.pattern === "literal" ? "Name" : "Name prefix"}>
      <input value=${entry.resource} onInput=${set("resource")} spellcheck=${false} />
    <//>`}
    <${Field} label="Host" note="An address or a range; * stands for all"><input value=${entry.host} onInput=${set("host")} /><//>
  <//>`;
}

export function Acls() {
  const live = useLive("/v1/acls", 15);
  const [search, setSearch] = useState("");
  const [adding, setAdding] = useState("");
  const allowed = useRights()("cluster", "alter");
  const [doomed, setDoomed] = useState(null);
  const columns = [
    {
      title: "Principal", by: (row) => row.principal,
      kind: "lead half",
      of: (row) => html`<${Name}>${row.principal}<//><${Under}>${row.permission} ${row.operation} on <${Resource} row=${row} /><//>`,
    },
    { title: "Effect", by: (row) => `${row.permission} ${row.operation}`, kind: "wide", of: (row) => html`<${Badge} tone=${row.permission === "deny" ? "bad" : "good"}>${row.permission}<//> ${row.operation}` },
    { title: "On", by: (row) => `${row.resource_type} ${row.resource}`, kind: "wide half", of: (row) => html`<${Resource} row=${row} />` },
    { title: "From", by: (row) => row.host, kind: "wide", of: (row) => (row.host === "*" ? "any host" : html`<${Name}>${row.host}<//>`) },
    { title: "", kind: "number", of: (row) => html`<button class="small danger" ...${allowed} onClick=${() => setDoomed(row)}>Delete</button>` },
  ];
  const off = live.error?.status === 501;
  const remove = () => ask("POST", "/v1/acls/delete", doomed);
  const wanted = search.trim().toLowerCase();
  return html`<${Heading} title="Access control">
      ${!off &&
      html`<button ...${allowed} onClick=${() => setAdding("entry")}>Add an ACL</button>
        <button class="primary" ...${allowed} onClick=${() => setAdding("grant")}>Let a user read or write</button>`}
    <//>
    <${AccessTabs} active="rules" />
    ${off
      ? html`<${Empty} title="Authorization is disabled">
          Every client has full access. To restrict it, set authorizer.class.name=StandardAuthorizer and super.users on all
          brokers.
        <//>`
      : html`<div class="bar-of-tools"><${Search} label="Search ACLs" value=${search} onInput=${setSearch} /></div>
          <${Loaded} live=${live} what="ACLs">
            ${(entries) => {
              const rows = entries.filter((row) => Object.values(row).join(" ").toLowerCase().includes(wanted));
              if (entries.length && !rows.length) return html`<${NoMatch} what="ACLs" search=${search} />`;
              if (!rows.length) return html`<${Empty} title="No ACLs">Without an ACL, only super users may use a resource, unless allow.everyone.if.no.acl.found is true.<//>`;
              return html`<${Panel} title=${plural(rows.length, "ACL", "ACLs")}>
                <${Table} columns=${columns} rows=${rows} label="ACLs" />
              <//>`;
            }}
          <//>`}
    ${adding === "entry" && html`<${Add} close=${() => setAdding("")} />`}
    ${adding === "grant" && html`<${Grant} close=${() => setAdding("")} />`}
    ${doomed &&
    html`<${FormDialog} title="Delete this ACL?" verb="Delete the ACL" tone="danger" act=${remove} close=${() => setDoomed(null)}>
      <${PlanAt} path="/v1/acls/deletion-plan" body=${doomed} />
    <//>`}`;
}

const PARTS = { users: Users, quotas: Quotas };

export const AccessPart = ({ at: [, part] }) =>
  Object.hasOwn(PARTS, part) ? html`<${PARTS[part]} />` : html`<${Empty} title="Page not found"><a href="#/acls">Go to the ACLs</a><//>`;
