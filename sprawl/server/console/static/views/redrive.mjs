// Finds the original of a dead letter, and sends dead letters back to their topics.

import { ask, at as path } from "../api.mjs";
import { Dialog, Field, FormDialog } from "../dialogs.mjs";
import { html, useEffect, useRef, useState } from "../html.mjs";
import { below } from "../json.mjs";
import { PlanAt } from "../plan.mjs";
import { count, plural, visible } from "../text.mjs";

const NAMED = 10; // letters whose problems are listed

/** Reads the original of a letter that has no copy of it. Returns `record`, or null, and a `note` for the reader. */
export function useOriginal(record, letter) {
  const [original, setOriginal] = useState({ record: null, note: "" });
  const needed = letter !== null && record.key === null && record.value === null;
  useEffect(() => {
    if (!needed) return undefined;
    const control = new AbortController();
    const position = { partition: Number(letter.partition), offset: Number(letter.offset) };
    const missing = (reason) => setOriginal({ record: null, note: `The dead letter has no copy of the record, and the original ${reason}` });
    ask("POST", path`/v1/topics/${letter.topic}/search`, { order: "oldest", positions: [position], limit: 1 }, control.signal).then(
      ({ records: [first], unavailable }) => {
        if (first?.offset === position.offset) setOriginal({ record: first, note: "Key, value and headers are read from there." });
        else missing(unavailable.length ? "cannot be read now: its leader is not responding." : "no longer exists.");
      },
      (error) => control.signal.aborted || missing(`cannot be read: ${visible(error.message)}`),
    );
    return () => control.abort();
  }, [needed]);
  return original;
}

const GROUP_HEADER = "__dlq.errors.group";

/** Returns the filter for the dead letters of one share group. */
export const lettersOf = (group) => `${below("headers", GROUP_HEADER)} == ${JSON.stringify(group)}`;

/** Returns the choices of what to redrive, each with its request. The first one fits what the list shows. */
function scopesOf(records, { search, isOne }) {
  const letters = records.map(({ partition, offset }) => ({ partition, offset }));
  letters.sort((first, second) => first.partition - second.partition || first.offset - second.offset); // keys keep their order
  const listed = { title: isOne ? "This dead letter" : `Only the ${plural(letters.length, "dead letter")} in this list`, body: { letters } };
  if (isOne) return [listed];

  const groups = new Set(records.map(({ headers }) => headers.find(({ name }) => name === GROUP_HEADER)?.value));
  const ofGroups = [...groups].filter((group) => typeof group === "string").map((group) => ({ title: `All dead letters of group ${visible(group)}`, body: { group } }));
  const all = { title: "All dead letters in this topic", body: {} };
  if (groups.size === 1 && ofGroups.length === 1 && [undefined, lettersOf(ofGroups[0].body.group)].includes(search)) return [...ofGroups, all, listed];
  return search ? [listed, ...ofGroups, all] : [all, ...ofGroups, listed];
}

function Outcome({ sent, skipped, close }) {
  return html`<${Dialog} title=${`${count(sent)} of ${plural(sent + skipped.length, "dead letter")} redriven`} close=${close}>
    ${skipped.slice(0, NAMED).map((row) => html`<p class="stale">${visible(`${row.id}: ${row.problem}`)}</p>`)}
    ${skipped.length > NAMED && html`<p class="stale">And ${count(skipped.length - NAMED)} more.</p>`}
    <footer><button class="primary" onClick=${close}>Close</button></footer>
  <//>`;
}

/** `records`: the dead letters that are listed, or with `isOne` the opened one. `search`: the list's text or filter. */
export function Redrive({ topic, records, search, isOne, close }) {
  const [scopes] = useState(() => scopesOf(records, { search, isOne }));
  const [chosen, setChosen] = useState(0);
  const [again, setAgain] = useState(false);
  const [sent, setSent] = useState(0);
  const [skipped, setSkipped] = useState(null); // known at the end
  const isOpen = useRef(true);
  useEffect(() => () => (isOpen.current = false), []);
  const scope = scopes[chosen].body;
  const body = scope.letters && again ? { ...scope, again } : scope;
  const send = async () => {
    while (isOpen.current) {
      const rows = await ask("POST", path`/v1/topics/${topic.name}/redrive`, body);
      const problems = rows.filter((row) => row.problem); // each response repeats them
      setSent((before) => before + rows.length - problems.length);
      if (body.letters || problems.length === rows.length) return setSkipped(problems);
    }
  };
  if (skipped) return html`<${Outcome} sent=${sent} skipped=${skipped} close=${close} />`;
  return html`<${FormDialog} title="Redrive dead letters?" verb="Redrive" act=${send} close=${close} stays>
    <${Field} label="Send again" note=${!scope.letters && "Letters that were already redriven are skipped."}>
      <select value=${chosen} onInput=${(event) => setChosen(Number(event.target.value))}>
        ${scopes.map(({ title }, index) => html`<option value=${index}>${title}</option>`)}
      </select>
    <//>
    ${scope.letters &&
    html`<p><label><input type="checkbox" checked=${again} onInput=${(event) => setAgain(event.target.checked)} /> Also if already redriven</label></p>`}
    <${PlanAt} path=${path`/v1/topics/${topic.name}/redrive-plan`} body=${body} />
    ${sent > 0 && html`<p role="status">${plural(sent, "dead letter")} redriven so far.</p>`}
  <//>`;
}
