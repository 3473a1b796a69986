// Lets an application read topics as a group, or write topics, in one step. The cluster makes the rules from that.

import { ask } from "../api.mjs";
import { Field, FormDialog } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";

export const NO_GRANT = { read: "", group: "", write: "", prefixed: false };

const names = (text) => text.split(",").map((each) => each.trim()).filter(Boolean);

const principalOf = (name) => (/^(User|Group):/.test(name) ? name : `User:${name}`);

/** Returns what the API takes; null for an empty form. */
export function grantOf({ read, group, write, prefixed }) {
  const found = { read: names(read), write: names(write), prefixed };
  if (group.trim()) found.group = group.trim();
  return found.read.length || found.write.length || found.group ? found : null;
}

export function GrantFields({ grant, change }) {
  const field = (name, label, note) => html`<${Field} label=${label} note=${note}>
    <input value=${grant[name]} onInput=${(event) => change({ ...grant, [name]: event.target.value })} spellcheck=${false} autocomplete="off" />
  <//>`;
  return html`<div class="fields">
      ${field("read", "May read topics", "Comma-separated names; * stands for all")}
      ${field("group", "As group", "The group.id of its consumers")}
    </div>
    ${field("write", "May write topics", "Comma-separated names")}
    <label>
      <input type="checkbox" checked=${grant.prefixed} onInput=${(event) => change({ ...grant, prefixed: event.target.checked })} /> Also
      all topics and groups with these prefixes
    </label>`;
}

export function Grant({ close }) {
  const [user, setUser] = useState("");
  const [grant, setGrant] = useState(NO_GRANT);
  const wanted = grantOf(grant);
  const give = () => ask("POST", "/v1/acls/grant", { principal: principalOf(user.trim()), ...wanted });
  return html`<${FormDialog} title="Let a user read or write" verb="Allow" act=${give} close=${close} ready=${user.trim() !== "" && wanted !== null}>
    <${Field} label="User" note="The name with which its clients log in, or Group:NAME for a group of the identity provider">
      <input value=${user} onInput=${(event) => setUser(event.target.value)} spellcheck=${false} autocomplete="off" />
    <//>
    <${GrantFields} grant=${grant} change=${setGrant} />
  <//>`;
}
