// Shows links to other clusters, with the lag of their topics; offers the steps of a move.

import { ask, at as path } from "../api.mjs";
import { DeleteDialog, Dialog, Field, FormDialog } from "../dialogs.mjs";
import { html, useEffect, useState } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Badge, Empty, Fact, Facts, Heading, Loaded, Name, Panel, Sentence } from "../parts.mjs";
import { PlanAt, PlanText, usePlan } from "../plan.mjs";
import { useRights } from "../rights.mjs";
import { Table } from "../table.mjs";
import { ago, count, duration, plural, visible } from "../text.mjs";

/** Returns a column with the problems of the rows, in a list; an empty list if no row has one. */
function problemColumn(rows) {
  const problemOf = (row) => (typeof row.stopped === "string" && row.stopped) || row.problem || "";
  return rows.some(problemOf) ? [{ title: "Problem", kind: "long", of: (row) => html`<${Sentence} text=${problemOf(row)} />` }] : [];
}

const LINKS = [
  {
    title: "Link",
    kind: "lead",
    by: (row) => row.name,
    of: (row) => html`<a href=${path`#/links/${row.name}`}><${Name}>${row.name}<//></a>`,
  },
  { title: "Source", by: (row) => row.source, of: (row) => html`<${Name}>${row.source}<//>` },
  { title: "Topics", kind: "number", by: (row) => row.topics, of: (row) => count(row.topics) },
  {
    title: "State",
    of: (row) =>
      row.problem || row.stopped
        ? html`<${Badge} tone="warn">${row.problem ? "waits" : plural(row.stopped, "topic")}${row.problem ? "" : " stopped"}<//>`
        : html`<${Badge} tone="good">follows<//>`,
  },
];

const state = (row) => (row.stopped ? "stopped" : row.stale ? "stale" : row.problem ? "waits" : "follows");
const TOPICS = [
  {
    title: "Topic",
    kind: "lead",
    by: (row) => row.topic,
    of: (row) => html`<a href=${path`#/topics/${row.topic}`}><${Name}>${row.topic}<//></a>`,
  },
  { title: "Missing records", kind: "number", by: (row) => row.lag, of: (row) => count(row.lag) },
  { title: "Behind", kind: "number", by: (row) => row.lag_seconds, of: (row) => (row.lag_seconds === null ? "–" : duration(row.lag_seconds)) },
  {
    title: "Written at the source",
    kind: "number",
    by: (row) => row.direct_per_second,
    of: ({ direct_per_second: rate }) => (rate === null ? "–" : rate ? `${rate < 10 ? rate : count(Math.round(rate))} records/s` : "nothing"),
  },
  { title: "State", of: (row) => html`<${Badge} tone=${state(row) === "follows" ? "good" : "warn"}>${state(row)}<//>` },
];

/** The verb of each change. A change whose command has no plan also has a description and a request. */
const CHANGES = {
  pause: ["Pause", "Nothing more is copied until you resume. Clients can still read the copies.", ["POST", "/pause", {}]],
  resume: ["Resume", "The link continues where it stopped.", ["POST", "/resume", {}]],
  forward: [
    "Forward writes",
    "Producers can then write to this cluster too. The link forwards their records and group offsets to the source.",
    ["PATCH", "", { settings: { writes: "forward" } }],
  ],
  promote: ["Promote"],
  return: ["Return"],
  refresh: ["Copy again"],
  failover: ["Fail over"],
};

/** Shows the plan of a change before it is made. */
function Change({ address, action, topics, close }) {
  const [verb, effect, request] = CHANGES[action];
  const planned = usePlan(request ? null : `${address}/topics-plan`, { action, topics });
  const act = async () => {
    const answer = await (request ? ask(request[0], address + request[1], request[2]) : ask("POST", `${address}/${action}`, { topics, plan: false }));
    const left = !request && answer.find((row) => row.problem);
    if (left) throw new Error(`${left.topic}: ${left.problem}`);
  };
  return html`<${FormDialog} title=${`${verb}?`} verb=${verb} tone=${["refresh", "failover"].includes(action) ? "danger" : ""} act=${act} close=${close}>
    ${request ? html`<p>${effect}</p>` : html`<${PlanText} ...${planned} />`}
  <//>`;
}

const FINDINGS = [
  { title: "Subject", kind: "lead", by: (row) => row.subject, of: (row) => html`<${Name}>${row.subject}<//>` },
  { title: "Weight", by: (row) => row.matters, of: (row) => html`<${Badge} tone=${row.matters ? "warn" : "quiet"}>${row.matters ? "matters" : "note"}<//>` },
  { title: "Issue", kind: "long", of: (row) => html`<${Sentence} text=${row.text} /><small class="told muted"><${Sentence} text=${row.remedy} /></small>` },
];
const RANGES_AT_ONCE = 500;

/** Verifies a link, and compares its records for as long as the dialog is open. */
function Verify({ address, close }) {
  const [{ result, error }, setState] = useState({});
  useEffect(() => {
    let open = true;
    const run = async () => {
      let result = await ask("POST", `${address}/verify`, {});
      setState({ result });
      while (open && result.unread.length > 0) {
        const part = await ask("POST", `${address}/compare`, { ranges: result.unread.slice(0, RANGES_AT_ONCE) });
        const added = part.findings.filter((row) => !result.findings.some((known) => known.subject === row.subject && known.text === row.text));
        result = {
          ...result,
          findings: [...added, ...result.findings],
          equal_records: result.equal_records + part.equal_records,
          unread: [...part.unread, ...result.unread.slice(RANGES_AT_ONCE)],
        };
        setState({ result });
      }
    };
    run().catch((error) => setState((state) => ({ ...state, error })));
    return () => (open = false);
  }, []);
  const left = result?.unread.reduce((sum, range) => sum + range.end - range.start, 0);
  const mattering = result?.findings.filter((row) => row.matters).length;
  const verdict = mattering ? `Blocking issues: ${count(mattering)}.` : left ? "" : "No blocking issues.";
  return html`<${Dialog} title="Verify" close=${close}>
    ${result
      ? html`<p role="status">
            Compared ${plural(result.topics, "topic")}, ${plural(result.groups, "group")} and ${plural(result.equal_records, "equal record")}.
            ${left ? ` ${count(left)} offsets are not compared yet. ` : " "}${verdict}
          </p>
          ${result.findings.length > 0 && html`<${Table} columns=${FINDINGS} rows=${result.findings} label="Issues" />`}`
      : !error && html`<p class="muted">Checking…</p>`}
    ${error && html`<p class="error" role="alert">${visible(error.message)}</p>`}
    <footer><button type="button" onClick=${close}>Close</button></footer>
  <//>`;
}

const SIDES = { source: "at the source", here: "here", both: "on both sides", none: "no members" };
const WRITTEN_BACK = [
  { title: "Topic", kind: "lead", by: (row) => row.topic, of: (row) => html`<${Name}>${row.topic}<//>` },
  { title: "Remaining records", kind: "number", by: (row) => row.lag, of: (row) => count(row.lag) },
  { title: "Problem", kind: "long", of: (row) => html`<${Sentence} text=${[row.problem, ...row.next_steps].filter(Boolean).join("\n")} />` },
];
const GROUPS = [
  {
    title: "Group",
    kind: "lead",
    by: (row) => row.group,
    of: (row) => html`<a href=${path`#/groups/${row.group}`}><${Name}>${row.group}<//></a>`,
  },
  { title: "Reads", by: (row) => row.reads, of: (row) => html`<${Badge} tone=${row.reads === "both" ? "warn" : "quiet"}>${SIDES[row.reads]}<//>` },
];

function NewLink({ close }) {
  const [fields, setFields] = useState({ name: "source", source: "", topics: ".*" });
  const [checking, setChecking] = useState(false); // on request only, so that the broker never dials a half-typed address
  const set = (key) => (event) => {
    setFields({ ...fields, [key]: event.target.value });
    setChecking(false);
  };
  const settings = { "bootstrap.servers": fields.source, "topics.include": fields.topics };
  const planned = usePlan(checking && path`/v1/links/${fields.name}/creation-plan`, { settings });
  const create = () => ask("POST", "/v1/links", { name: fields.name, settings, plan: false });
  return html`<${FormDialog} title="Mirror another cluster" verb="Follow" act=${create} close=${close} ready=${Boolean(planned.plan)}>
    <p class="muted">Its topics are mirrored continuously, with the same offsets. Clients can consume here, and produce to the source. The source is not changed.</p>
    <${Field} label="Brokers" note="host:port, comma-separated"><input value=${fields.source} onInput=${set("source")} spellcheck=${false} autocomplete="off" /><//>
    <${Field} label="Topics" note="a regular expression"><input value=${fields.topics} onInput=${set("topics")} spellcheck=${false} autocomplete="off" /><//>
    <${Field} label="Name of the link"><input value=${fields.name} onInput=${set("name")} spellcheck=${false} autocomplete="off" /><//>
    <p class="muted">For TLS and authentication, use <code>sprawl-admin link create --from client.properties</code>.</p>
    ${checking
      ? html`<${PlanText} ...${planned} />`
      : html`<p><button type="button" disabled=${!Object.values(fields).every(Boolean)} onClick=${() => setChecking(true)}>Show the plan</button></p>`}
  <//>`;
}

export function Links() {
  const live = useLive("/v1/links", 10);
  const [adding, setAdding] = useState(false);
  const allowed = useRights()("cluster", "alter");
  return html`<${Heading} title="Links"><button ...${allowed} onClick=${() => setAdding(true)}>Mirror a cluster</button><//>
    <${Loaded} live=${live} what="the links">
      ${(links) =>
        links.length
          ? html`<${Panel} title="Followed clusters"><${Table} cards columns=${[...LINKS, ...problemColumn(links)]} rows=${links} label="Links" /><//>`
          : html`<${Empty} title="No links">A link copies the topics of another Kafka cluster, at the same offsets, and keeps them current.<//>`}
    <//>
    ${adding && html`<${NewLink} close=${() => setAdding(false)} />`}`;
}

export function Link({ at }) {
  const address = path`/v1/links/${at[1]}`;
  const live = useLive(address, 5);
  const [dialog, setDialog] = useState(null);
  const close = () => setDialog(null);
  const allowed = useRights()("cluster", "alter");
  const button = (action, topics = [], tone = "") =>
    html`<button class=${tone} ...${allowed} onClick=${() => setDialog({ action, topics })}>${CHANGES[action]?.[0] ?? (action === "verify" ? "Verify" : "Delete")}</button>`;
  const actions = (action) => ({ title: "", kind: "number", of: (row) => button(action(row), [row.topic], "small") });
  const remove = async () => {
    await ask("DELETE", address);
    location.hash = "#/links";
  };
  return html`<${Heading} title=${html`<${Name}>${at[1]}<//>`} back=${["#/links", "All links"]}>
      ${live.data &&
      html`${button("verify")} ${button(live.data.settings.paused === "true" ? "resume" : "pause")}
        ${live.data.problem && live.data.topics.length > 0 && button("failover", [], "danger")} ${button("delete", [], "danger")}`}
    <//>
    <${Loaded} live=${live} what="the link">
      ${(link) => html`<${Facts}>
          <${Fact} label="Source">${visible(link.settings["bootstrap.servers"])}<//>
          <${Fact} label="Mirrored topics">${count(link.topics.filter((row) => !row.stopped).length)}<//>
          <${Fact} label="Promoted">${count(link.promoted.length)}<//>
          <${Fact} label="Last checked">${ago(link.looked_at)}<//>
        <//>
        <${Panel} title="Next step">
          ${[link.problem, ...link.warnings].filter(Boolean).map((text) => html`<p class="error"><${Sentence} text=${text} /></p>`)}
          ${link.without_login.length > 0 && html`<p>Users without a SCRAM password in this cluster: ${visible(link.without_login.join(", "))}</p>`}
          <p><${Sentence} text=${link.next_step.text} /></p>
          ${link.next_step.action && html`<p>${button(link.next_step.action, link.next_step.topics, "primary")}</p>`}
        <//>
        ${link.findings?.length > 0 &&
        html`<${Panel} title="Issues"><${Table} columns=${FINDINGS} rows=${link.findings} label="Link issues" /><//>`}
        ${link.topics.length > 0 &&
        html`<${Panel} title="Topics">
          <${Table} cards columns=${[...TOPICS, ...problemColumn(link.topics), actions((row) => (row.stopped || row.stale ? "refresh" : "promote"))]} rows=${link.topics} label="Topics of the link" />
        <//>`}
        ${link.groups.length > 0 &&
        html`<${Panel} title="Groups"><${Table} columns=${GROUPS} rows=${link.groups} label="Groups of the link" /><//>`}
        ${link.written_back.length > 0 &&
        html`<${Panel} title="Promoted, and written back">
          <${Table} columns=${[...WRITTEN_BACK, actions(() => "return")]} rows=${link.written_back} label="Topics that are written back" />
        <//>`}
        ${link.left_out.length > 0 &&
        html`<${Panel} title="Not followed">
          <${Table} columns=${[
            { title: "Topic", kind: "lead", by: (row) => row.topic, of: (row) => html`<${Name}>${row.topic}<//>` },
            { title: "Reason", kind: "long", of: (row) => visible(row.reason) },
          ]} rows=${link.left_out} label="Topics that are not mirrored" />
        <//>`}`}
    <//>
    ${CHANGES[dialog?.action] && html`<${Change} address=${address} ...${dialog} close=${close} />`}
    ${dialog?.action === "verify" && html`<${Verify} address=${address} close=${close} />`}
    ${dialog?.action === "delete" && html`<${DeleteDialog} what="link" name=${at[1]} act=${remove} close=${close}><${PlanAt} path=${`${address}/deletion-plan`} /><//>`}`;
}
