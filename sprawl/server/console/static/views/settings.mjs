// Shows and changes settings of a topic, a broker or a group.

import { ask } from "../api.mjs";
import { Field, FormDialog } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Badge, Empty, Loaded, Panel, Search, Under } from "../parts.mjs";
import { Plan } from "../plan.mjs";
import { Table } from "../table.mjs";
import { bytes, duration, plural, visible } from "../text.mjs";

const OWN = ["topic", "group", "broker", "cluster"]; // sources that the console can change, the nearest first

const rankOf = (row) => (OWN.includes(row.source) ? OWN.indexOf(row.source) : OWN.length);

/** Returns a time or size in larger units; an empty string for other values. */
export function inWords(name, value) {
  const number = value === null || value === "" ? NaN : Number(value);
  if (!(number >= 1000)) return "";
  if (/\bms$/.test(name)) return number >= 2 ** 63 ? "forever" : duration(number / 1000);
  if (/\bbytes\b/.test(name)) return number >= 2 ** 63 ? "no limit" : bytes(number);
  return "";
}

function Value({ row }) {
  if (row.sensitive) return html`<span class="none">hidden</span>`;
  if (row.value === null || row.value === "") return html`<span class="none">none</span>`;
  const words = inWords(row.name, row.value);
  return html`<span class="code" title=${row.value}>${visible(row.value)}</span>${words && html` <span class="muted">(${words})</span>`}`;
}

function Edit({ setting, path, kind, name, close, changed }) {
  const [value, setValue] = useState(setting.value ?? "");
  const send = async (given) => {
    await ask("PATCH", path, { [setting.name]: given });
    changed();
  };
  return html`<${FormDialog} title=${`Change ${setting.name}`} verb="Save" act=${() => send(value)} close=${close}>
    <p class="muted">Applies to ${kind} ${visible(name)} immediately.</p>
    <${Field} label="Value" note=${value !== null && inWords(setting.name, value)}>
      <input value=${value ?? ""} placeholder=${value === null ? "default" : ""} onInput=${(event) => setValue(event.target.value)} autocomplete="off" spellcheck="false" />
    <//>
    <${Plan} action=${`configure-${kind}`} name=${name} settings=${{ [setting.name]: value }} />
    ${OWN.includes(setting.source) &&
    html`<button type="button" onClick=${() => setValue(null)}>Reset to default</button>`}
  <//>`;
}

/** `may`: attributes of buttons that change settings, from `useRights`. */
export function Settings({ path, kind, name, may }) {
  const live = useLive(path, 0);
  const [search, setSearch] = useState("");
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
      of: (row) => html`<${Badge} tone=${OWN.includes(row.source) ? "warn" : "quiet"}>${row.source}<//>`,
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
      <${Search} label="Search settings" value=${search} onInput=${setSearch} />
    </div>
    <${Loaded} live=${live} what="settings">
      ${(all) => {
        const rows = all.filter((row) => row.name.includes(search.trim().toLowerCase()));
        if (!rows.length) return html`<${Empty} title="No such setting">Search for another part of its name.<//>`;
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
    html`<${Edit} setting=${edited} path=${path} kind=${kind} name=${name} close=${() => setEdited(null)} changed=${live.refresh} />`}`;
}
