// Finds the original of a dead letter, and sends dead letters back to their topics.

import { ask, at as path } from "../api.mjs";
import { Dialog, FormDialog } from "../dialogs.mjs";
import { html, useEffect, useState } from "../html.mjs";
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

export function Redrive({ topic, records, close }) {
  const [rows, setRows] = useState(null);
  const letters = records.map(({ partition, offset }) => ({ partition, offset }));
  letters.sort((first, second) => first.partition - second.partition || first.offset - second.offset); // keys keep their order
  const send = async () => {
    setRows(await ask("POST", path`/v1/topics/${topic.name}/redrive`, { letters }));
  };
  if (rows !== null) {
    const failed = rows.filter((row) => row.problem);
    return html`<${Dialog} title=${`${count(rows.length - failed.length)} of ${plural(rows.length, "dead letter")} redriven`} close=${close}>
      ${failed.slice(0, NAMED).map((row) => html`<p class="error">${visible(`${row.id}: ${row.problem}`)}</p>`)}
      ${failed.length > NAMED && html`<p class="error">And ${count(failed.length - NAMED)} more.</p>`}
      <footer><button class="primary" onClick=${close}>Close</button></footer>
    <//>`;
  }
  return html`<${FormDialog} title=${`Redrive ${plural(records.length, "dead letter")}?`} verb="Redrive" act=${send} close=${close} stays>
    <${PlanAt} path=${path`/v1/topics/${topic.name}/redrive-plan`} body=${{ letters }} />
  <//>`;
}
