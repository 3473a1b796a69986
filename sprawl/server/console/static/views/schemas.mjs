// Shows the subjects of the schema registry: versions, differences and compatibility; adds versions once they fit.

import { useQuery } from "../address.mjs";
import { ask, at as path } from "../api.mjs";
import { DeleteDialog, Field, FormDialog, useHold } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";
import { Input, parseName, useInput } from "../inputs.mjs";
import { indented, TextOrJson } from "../json.mjs";
import { useLive } from "../live.mjs";
import { Badge, Copy, Empty, Heading, Loaded, Name, NoMatch, Panel, Search } from "../parts.mjs";
import { usePlan } from "../plan.mjs";
import { useRights } from "../rights.mjs";
import { Table } from "../table.mjs";
import { plural, visible } from "../text.mjs";

const LEVELS = ["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];
const EXPLAINED = {
  BACKWARD: "Consumers with the new schema can read records written with the previous one.",
  FORWARD: "Consumers with the previous schema can read records written with the new one.",
  FULL: "Both: old and new consumers can read old and new records.",
  NONE: "Every change is allowed.",
};
const MOST_LINES = 2000; // of both versions; longer ones are shown one after the other
const CONTEXT = 4; // unchanged lines before and after a change

const MOST_SCHEMAS = 1000; // in one answer of the registry
const MOST_USERS = 20; // that are named below a schema

const COLUMNS = [
  { title: "Subject", kind: "lead", by: (row) => row.subject, of: (row) => html`<a href=${path`#/schemas/${row.subject}`}><${Name}>${row.subject}<//></a>` },
  { title: "Format", by: (row) => row.schemaType ?? "AVRO", of: (row) => html`<${Badge}>${visible(row.schemaType ?? "AVRO")}<//>` },
  { title: "Version", kind: "number", by: (row) => row.version, of: (row) => row.version },
  { title: "Id", kind: "number wide", by: (row) => row.id, of: (row) => row.id },
];

/** Returns [mark, line] for each line: "+" and "−" for lines that only the new or the old text has. */
export function differences(before, after) {
  const [old, now] = [before.split("\n"), after.split("\n")];
  if (old.length + now.length > MOST_LINES) return [...old.map((line) => ["−", line]), ...now.map((line) => ["+", line])];
  const same = Array.from({ length: old.length + 1 }, () => new Uint16Array(now.length + 1)); // longest common rests
  for (let i = old.length - 1; i >= 0; i -= 1) {
    for (let j = now.length - 1; j >= 0; j -= 1) {
      same[i][j] = old[i] === now[j] ? same[i + 1][j + 1] + 1 : Math.max(same[i + 1][j], same[i][j + 1]);
    }
  }
  const found = [];
  let [i, j] = [0, 0];
  while (i < old.length || j < now.length) {
    if (i < old.length && j < now.length && old[i] === now[j]) {
      found.push([" ", old[i]]);
      [i, j] = [i + 1, j + 1];
    } else if (j >= now.length || (i < old.length && same[i + 1][j] >= same[i][j + 1])) {
      found.push(["−", old[i]]);
      i += 1;
    } else {
      found.push(["+", now[j]]);
      j += 1;
    }
  }
  return found;
}

/** Keeps the lines around changes. Other lines become ["…", their number]. */
export function aroundChanges(lines) {
  const kept = [];
  lines.forEach((line, index) => {
    const isNear = lines.slice(Math.max(index - CONTEXT, 0), index + CONTEXT + 1).some(([mark]) => mark !== " ");
    if (isNear) kept.push(line);
    else if (kept.at(-1)?.[0] === "…") kept.at(-1)[1] += 1;
    else kept.push(["…", 1]);
  });
  return kept;
}

const MARKS = { "+": "added", "−": "removed", "…": "none" };

const Differences = ({ before, after }) => html`<pre class="content" tabindex="0">${aroundChanges(differences(indented(before), indented(after))).map(
  ([mark, line]) => html`<span class=${MARKS[mark]}>${`${mark} ${mark === "…" ? plural(line, "unchanged line") : visible(line)}\n`}</span>`,
)}</pre>`;

/** Compares two versions, the older one first. */
function Changes({ versions }) {
  const [before, after] = versions.toSorted((one, other) => one.version - other.version);
  return html`<${Panel} title="Changes" note=${`from version ${before.version} to version ${after.version}`}>
    <div class="inside"><${Differences} before=${before.schema} after=${after.schema} /></div>
  <//>`;
}

/** Returns the reasons of the registry in words. It sends them as `{errorType:'…', description:'…', additionalInfo:'…'}`. */
function inWords(messages) {
  const part = (text, name) => new RegExp(`${name}:'(.*?)'(, \\w+:|}$)`, "s").exec(text)?.[1] ?? "";
  const told = messages.filter((each) => each.includes("description:"));
  return told.length ? told.map((each) => `${part(each, "description")}: ${part(each, "additionalInfo")}`) : messages;
}

/** Subjects of a context begin with it: `:.staging:orders-value`. References name others of the same context without it. */
const contextOf = (subject) => /^:\.[^:]*:/.exec(subject)?.[0] ?? "";

const linesOf = (references = []) => references.map((each) => `${each.name} ${each.subject} ${each.version}`).join("\n");

/** Reads `name subject version` lines. */
function referencesOf(text) {
  return text.split("\n").filter((line) => line.trim()).map((line) => {
    const [, name, subject, version] = /^\s*(\S+)\s+(.+?)\s+(\d+)\s*$/.exec(line) ?? [];
    if (!version) throw new Error(`A reference is "name subject version", such as "address.json address 1", not: ${line}`);
    return { name, subject, version: Number(version) };
  });
}

/** Says whether a schema can be added, and holds the form until it can. `body` is the request that would add it. */
function Compatibility({ subject, body }) {
  const check = usePlan(`${path`/v1/schema-registry/compatibility/subjects/${subject}/versions`}?verbose=true`, body);
  const versions = useLive(path`/v1/schema-registry/subjects/${subject}/versions`, 0);
  const existing = usePlan(versions.data && path`/v1/schema-registry/subjects/${subject}`, body);
  const isNew = versions.error?.status === 404;
  const isKnown = check.request && (versions.error || existing.request);

  let reasons = [];
  if (existing.plan) reasons = [`This is version ${existing.plan.version} already. The registry adds no second copy of a schema.`];
  else if (check.error && check.error.status !== 404) reasons = [check.error.message];
  else if (check.plan && !check.plan.is_compatible) reasons = inWords(check.plan.messages ?? ["It is not compatible."]);
  useHold(!isKnown || reasons.length > 0);
  if (!isKnown) return html`<p class="muted" role="status">Checking…</p>`;
  return html`<div role="status">
    ${reasons.length === 0 && html`<p><${Badge} tone="good">${isNew ? "It becomes the first version of a new subject." : "It is compatible with the subject's versions."}<//></p>`}
    ${reasons.map((reason) => html`<p class="error">${visible(reason)}</p>`)}
  </div>`;
}

/** `newest`: the version to start from; undefined for a new subject. */
function Add({ newest, close }) {
  const subject = useInput(newest?.subject ?? "", newest ? String : parseName);
  const [format, setFormat] = useState(newest?.schemaType ?? "AVRO");
  const [schema, setSchema] = useState(newest ? indented(newest.schema) : "");
  const references = useInput(linesOf(newest?.references), referencesOf);
  const body = { schema, schemaType: format, references: references.value };
  const add = async () => {
    await ask("POST", path`/v1/schema-registry/subjects/${subject.value}/versions`, body);
    location.hash = path`#/schemas/${subject.value}`;
  };
  const ready = Boolean(subject.value && schema.trim() && !references.problem);
  return html`<${FormDialog} title=${newest ? "Add a version" : "Add a schema"} verb="Add" act=${add} close=${close} ready=${ready}>
    ${!newest &&
    html`<div class="fields">
      <${Input} label="Subject" note="TOPIC-value or TOPIC-key" state=${subject} />
      <${Field} label="Format">
        <select value=${format} onInput=${(event) => setFormat(event.target.value)}>
          <option value="AVRO">Avro</option><option value="PROTOBUF">Protobuf</option><option value="JSON">JSON Schema</option>
        </select>
      <//>
    </div>`}
    <${Field} label="Schema"><textarea rows="14" value=${schema} onInput=${(event) => setSchema(event.target.value)} spellcheck=${false}></textarea><//>
    <${Field} label="References" note="Other schemas that this one uses, one per line: name subject version" problem=${references.problem}>
      <textarea class="short" rows="2" value=${references.text} onInput=${(event) => references.setText(event.target.value)} spellcheck=${false}></textarea>
    <//>
    ${ready && html`<${Compatibility} subject=${subject.value} body=${body} />`}
  <//>`;
}

export function Schemas() {
  const live = useLive("/v1/schema-registry/schemas?latestOnly=true", 30);
  const [search, setSearch] = useState("");
  const [adding, setAdding] = useState(false);
  const may = useRights();
  const wanted = search.trim().toLowerCase();
  const isPart = live.data?.length === MOST_SCHEMAS;
  const others = useLive(isPart && wanted ? `/v1/schema-registry/schemas?latestOnly=true&subjectPrefix=${encodeURIComponent(search.trim())}` : "", 30);
  return html`<${Heading} title="Schemas"><button class="primary" ...${may.write} onClick=${() => setAdding(true)}>Add a schema</button><//>
    <div class="bar-of-tools"><${Search} label="Search subjects" value=${search} onInput=${setSearch} /></div>
    <${Loaded} live=${live} what="schemas">
      ${(all) => {
        const known = new Map([...all, ...(others.data ?? [])].map((each) => [each.subject, each]));
        const rows = [...known.values()].filter((each) => each.subject.toLowerCase().includes(wanted));
        if (!rows.length && all.length) return html`<${NoMatch} what="subjects" search=${search} />`;
        if (!rows.length && !may.seeAllTopics) return html`<${Empty} title="No visible schemas">A subject belongs to the topic in its name. Requires the permission describe, read or write on that topic.<//>`;
        if (!rows.length) return html`<${Empty} title="No schemas">To let producers register their schemas here, set schema.registry.url to this broker's HTTP address.<//>`;
        return html`<${Panel} title=${plural(rows.length, "subject")} note=${isPart ? "there are more: search for the beginning of a name" : ""}><${Table} columns=${COLUMNS} rows=${rows} label="Subjects" keyOf=${(row) => row.subject} /><//>`;
      }}
    <//>
    ${adding && html`<${Add} close=${() => setAdding(false)} />`}`;
}

const levelName = (level) => level.toLowerCase().replace("_transitive", ", with all versions");
const explained = (level) => EXPLAINED[level?.replace("_TRANSITIVE", "")];

function ChangeLevel({ subject, level, close }) {
  const [wanted, setWanted] = useState(level);
  const change = () => ask("PUT", path`/v1/schema-registry/config/${subject}`, { compatibility: wanted });
  return html`<${FormDialog} title=${`Change the compatibility of ${visible(subject)}?`} verb="Change" tone=${wanted === "NONE" ? "danger" : ""} act=${change} close=${close} ready=${wanted !== level}>
    <${Field} label="New versions must be compatible" note=${explained(wanted)}>
      <select value=${wanted} onInput=${(event) => setWanted(event.target.value)}>${LEVELS.map((name) => html`<option value=${name}>${levelName(name)}</option>`)}</select>
    <//>
    ${wanted === "NONE" && html`<p>Producers can then add a version that consumers cannot read.</p>`}
  <//>`;
}

function Level({ subject }) {
  const live = useLive(`${path`/v1/schema-registry/config/${subject}`}?defaultToGlobal=true`, 15);
  const may = useRights({ topic: topicOf(subject) });
  const [changing, setChanging] = useState(false);
  const level = live.data?.compatibilityLevel;
  return html`<${Field} label="New versions must be compatible" note=${explained(level)}>
      <button disabled=${!level} ...${may("topic", "alter-configs")} onClick=${() => setChanging(true)}>${level ? levelName(level) : "–"}: change…</button>
    <//>
    ${changing && html`<${ChangeLevel} subject=${subject} level=${level} close=${() => setChanging(false)} />`}`;
}

const Link = ({ subject, children }) => html`<a href=${path`#/schemas/${subject}`}><${Name}>${subject}<//></a>${children}`;

/** Names the subject of a schema that refers to another one. */
function User({ id, context }) {
  const { data } = useLive(`/v1/schema-registry/schemas/ids/${id}?subject=${encodeURIComponent(context)}`, 0);
  return data?.subject ? html`<li><${Link} subject=${data.subject} /></li>` : html`<li>schema ${id}</li>`;
}

/** Lists the schemas that a version uses, and those that use it. */
function References({ schema }) {
  const users = useLive(path`/v1/schema-registry/subjects/${schema.subject}/versions/${schema.version}/referencedby`, 30).data ?? [];
  const context = contextOf(schema.subject);
  const used = schema.references ?? [];
  return html`${used.length > 0 &&
    html`<p><b>Uses</b></p>
      <ul>${used.map((each) => html`<li>
        <${Link} subject=${contextOf(each.subject) ? each.subject : context + each.subject}>, version ${each.version}, as ${visible(each.name)}<//>
      </li>`)}</ul>`}
    ${users.length > 0 &&
    html`<p><b>Used by</b></p>
      <ul>${users.slice(0, MOST_USERS).map((id) => html`<${User} key=${id} id=${id} context=${context} />`)}</ul>
      ${users.length > MOST_USERS && html`<p>and ${plural(users.length - MOST_USERS, "other schema")}</p>`}`}`;
}

/** The registry asks for the permissions on the topic that a subject names. */
const topicOf = (subject) => subject.slice(contextOf(subject).length).replace(/-(key|value)$/, "");

const REFERENCED = /^One or more references exist .*,version=(\d+)}/; // the registry keeps Confluent's wording

export function Subject({ at: [, name] }) {
  const may = useRights({ topic: topicOf(name) });
  const versions = useLive(path`/v1/schema-registry/subjects/${name}/versions`, 15);
  const [query, change] = useQuery();
  const compared = Number(query.compare);
  const [dialog, setDialog] = useState("");
  const numbers = versions.data ?? [];
  const number = Number(query.version) || numbers.at(-1);
  const others = numbers.filter((each) => each !== number);
  const before = others.includes(compared) ? compared : (numbers[numbers.indexOf(number) - 1] ?? others[0]);
  const shown = useLive(number && path`/v1/schema-registry/subjects/${name}/versions/${number}`, 0);
  const older = useLive(before && path`/v1/schema-registry/subjects/${name}/versions/${before}`, 0);
  const remove = async () => {
    try {
      await ask("DELETE", path`/v1/schema-registry/subjects/${name}`);
    } catch (error) {
      const [, version] = REFERENCED.exec(error.message) ?? [];
      if (version) error.message = `Other schemas use version ${version} of this subject. Delete them first: that version lists them under “Used by”.`;
      throw error;
    }
    location.hash = "#/schemas";
  };
  return html`<${Heading} title=${html`<${Name}>${name}<//>`} back=${["#/schemas", "All schemas"]}>
      <button class="primary" disabled=${!shown.data} ...${may("topic", "write")} onClick=${() => setDialog("add")}>Add a version</button>
      <button class="danger" ...${may("topic", "delete")} onClick=${() => setDialog("delete")}>Delete</button>
    <//>
    <${Loaded} live=${versions} what="versions">
      ${() => html`<div class="fields">
          <${Field} label="Version">
            <select value=${number} onInput=${(event) => change({ version: event.target.value })}>
              ${numbers.toReversed().map((each) => html`<option value=${each}>${each}${each === numbers.at(-1) ? " (newest)" : ""}</option>`)}
            </select>
          <//>
          ${others.length > 0 &&
          html`<${Field} label="Compare with">
            <select value=${before} onInput=${(event) => change({ compare: event.target.value })}>
              ${others.toReversed().map((each) => html`<option value=${each}>${each}</option>`)}
            </select>
          <//>`}
          <${Level} subject=${name} />
        </div>
        <${Loaded} live=${shown} what="the schema">
          ${(schema) => html`${older.data && html`<${Changes} versions=${[older.data, schema]} />`}
            <${Panel} title=${`Version ${schema.version}`} note=${`id ${schema.id}, ${(schema.schemaType ?? "AVRO").toLowerCase()}`}>
              <div class="inside"><${TextOrJson} text=${schema.schema} /><p><${Copy} text=${schema.schema} /></p><${References} schema=${schema} /></div>
            <//>`}
        <//>`}
    <//>
    ${dialog === "add" && shown.data && html`<${Add} newest=${shown.data} close=${() => setDialog("")} />`}
    ${dialog === "delete" &&
    html`<${DeleteDialog} what="subject" name=${name} act=${remove} close=${() => setDialog("")}>
      Soft-deletes its ${plural(numbers.length, "version")}. Consumers can still read existing records. Producers may keep using a cached schema, or register it again.
    <//>`}`;
}
