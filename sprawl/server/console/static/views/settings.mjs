// Shows and changes settings of a topic, a broker or a group.

import { useQuery } from "../address.mjs";
import { ask } from "../api.mjs";
import { Field, FormDialog } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";
import { durationMs, Input, sizeBytes, sizeText, useInput } from "../inputs.mjs";
import { useLive } from "../live.mjs";
import { Badge, Loaded, NoMatch, Panel, Search, Under } from "../parts.mjs";
import { PlanText, usePlan } from "../plan.mjs";
import { Table } from "../table.mjs";
import { bytes, exactDuration, plural, visible } from "../text.mjs";

const OWN = ["topic", "group", "broker", "cluster"]; // sources that the console can change, the nearest first

const rankOf = (row) => (OWN.includes(row.source) ? OWN.indexOf(row.source) : OWN.length);

const SOURCES = { cluster: "all brokers", broker: "broker", file: "startup configuration" };

/** How to enter and show settings whose names end with a unit. */
const QUANTITIES = [
  { name: /\bms$/, parse: durationMs, write: (ms) => exactDuration(ms).replaceAll(",", ""), show: exactDuration, unlimited: "forever" },
  { name: /\bbytes$/, parse: sizeBytes, write: sizeText, show: bytes, unlimited: "no limit" },
];

const quantityOf = (name) => QUANTITIES.find((quantity) => quantity.name.test(name));

/** Zero, negative numbers and the largest ones have special meanings, and no unit. */
const isAmount = (text) => /^[1-9]\d*$/.test(text) && Number.isSafeInteger(Number(text));

/** Returns a time or size in larger units; an empty string for other values. */
export function inWords(name, value) {
  const quantity = quantityOf(name);
  if (quantity && (Number(value) >= 2 ** 63 || (value === "-1" && /retention/.test(name)))) return quantity.unlimited;
  return quantity && isAmount(value) ? quantity.show(Number(value)) : "";
}

/** Returns the parser for a setting's field. A time or a size needs its unit, because `3` could be days or milliseconds. */
function parserOf(name) {
  const quantity = quantityOf(name);
  return (text) => (!quantity || (/^-?\d+$/.test(text.trim()) && !isAmount(text.trim().replace(/^0+(?=\d)/, ""))) ? text.trim() : String(quantity.parse(text)));
}

function Value({ row }) {
  if (row.sensitive) return html`<span class="none">hidden</span>`;
  if (row.value === null || row.value === "") return html`<span class="none">none</span>`;
  const words = inWords(row.name, row.value);
  return html`<span class="code" title=${row.value}>${visible(row.value)}</span>${words && html` <span class="muted">(${words})</span>`}`;
}

/** A broker's setting is changed for that broker or for all. `path` and `name` are those of the shown resource. */
function Edit({ setting, path, kind, name, close }) {
  const quantity = quantityOf(setting.name);
  const input = useInput(quantity && isAmount(setting.value) ? quantity.write(Number(setting.value)) : (setting.value ?? ""), parserOf(setting.name));
  const [level, setLevel] = useState(kind === "broker" && setting.source === "cluster" ? "cluster" : kind);
  const [wantsReset, setReset] = useState(false);
  const canReset = setting.source === level;
  const isReset = wantsReset && canReset;
  const changes = { [setting.name]: isReset ? null : input.value };
  const isForAll = level === "cluster";
  const isValid = isReset || !input.problem;
  const planned = usePlan(isValid && "/v1/plans", { action: `configure-${kind}`, name: isForAll ? "" : name, settings: changes });
  const isConfirmed = planned.plan ? planned.plan.deletes_records : kind !== "group"; // `PlanText` holds the form until then
  const save = () => ask("PATCH", `${isForAll ? "/v1/cluster/configs" : path}${isConfirmed ? "?delete_records=true" : ""}`, changes);
  const isUntouchedSecret = setting.sensitive && !isReset && input.text === "";
  return html`<${FormDialog} title=${`Change ${setting.name}`} verb="Save" act=${save} close=${close} ready=${!isUntouchedSecret}>
    <p class="muted">In effect: <${Value} row=${setting} />. Source: ${SOURCES[setting.source] ?? setting.source}.</p>
    ${kind === "broker" &&
    html`<${Field} label="Change it for" note=${isForAll && setting.source === "broker" && `Broker ${name} keeps its own value until you reset that.`}>
      <select value=${level} onInput=${(event) => setLevel(event.target.value)}>
        <option value="broker">broker ${name}</option>
        <option value="cluster">all brokers</option>
      </select>
    <//>`}
    ${!isReset && html`<${Input} label="Value" state=${input} type=${setting.sensitive ? "password" : "text"} explain=${(value) => inWords(setting.name, value)} />`}
    ${canReset &&
    html`<p><label><input type="checkbox" checked=${isReset} onInput=${(event) => setReset(event.target.checked)} /> Reset to the inherited value or the default</label></p>`}
    ${isValid && html`<${PlanText} ...${planned} />`}
  <//>`;
}

/** `may`: attributes of buttons that change settings, from `useRights`. */
export function Settings({ path, kind, name, may }) {
  const live = useLive(path, 10);
  const [{ search = "" }, change] = useQuery();
  const [edited, setEdited] = useState(null);
  const columns = [
    {
      title: "Setting", by: (row) => row.name,
      kind: "lead",
      of: (row) => html`<span class="code" title=${row.name}>${row.name}</span><${Under}><${Value} row=${row} /><//>`,
    },
    { title: "Value", by: (row) => row.value ?? "", kind: "wide", of: (row) => html`<${Value} row=${row} />` },
    {
      title: "From", by: (row) => row.source,
      kind: "wide",
      of: (row) => html`<${Badge} tone=${OWN.includes(row.source) ? "warn" : "quiet"}>${SOURCES[row.source] ?? row.source}<//>`,
    },
    {
      title: "",
      kind: "number",
      of: (row) =>
        row.read_only
          ? html`<span class="muted">fixed</span>`
          : html`<button class="small" ...${may} aria-label=${`Change ${row.name}`} onClick=${() => setEdited(row)}>Change</button>`,
    },
  ];
  return html`<div class="bar-of-tools">
      <${Search} label="Search settings" value=${search} onInput=${(text) => change({ search: text })} />
    </div>
    <${Loaded} live=${live} what="settings">
      ${(all) => {
        const rows = all.filter((row) => row.name.includes(search.trim().toLowerCase()));
        if (!rows.length) return html`<${NoMatch} what="settings" search=${search} />`;
        const panel = (title, part) =>
          part.length > 0 &&
          html`<${Panel} key=${title} title=${title} note=${plural(part.length, "setting")}>
            <${Table} columns=${columns} rows=${part} label=${`${title} settings`} keyOf=${(row) => row.name} />
          <//>`;
        const changed = rows.filter((row) => row.source !== "default").sort((one, other) => rankOf(one) - rankOf(other));
        return [panel("Changed", changed), panel("Default", rows.filter((row) => row.source === "default"))];
      }}
    <//>
    ${edited &&
    html`<${Edit} setting=${edited} path=${path} kind=${kind} name=${name} close=${() => setEdited(null)} />`}`;
}
