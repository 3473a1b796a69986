// An editor for queries: a field for text above a coloured copy of its content. The browser keeps the cursor and undo.

import { html, useRef, useState } from "../html.mjs";
import { completions } from "../sql_names.mjs";
import { tokensOf } from "../sql_tokens.mjs";
import { visible } from "../text.mjs";

const NO_OFFER = { word: "", found: [], chosen: 0, text: null };

/** Replaces the selection, and the characters before it, as typing does. So the user can undo it. */
export function insert(field, text, before = 0) {
  field.focus();
  field.setSelectionRange(field.selectionStart - before, field.selectionEnd);
  if (document.execCommand("insertText", false, text)) return;
  field.setRangeText(text, field.selectionStart, field.selectionEnd, "end");
  field.dispatchEvent(new Event("input"));
}

/** Turns the lines of the selection into comments, or back. */
function toggleComments(field) {
  const start = field.value.slice(0, field.selectionStart).lastIndexOf("\n") + 1;
  const end = `${field.value}\n`.indexOf("\n", Math.max(field.selectionEnd - 1, field.selectionStart));
  const lines = field.value.slice(start, end).split("\n");
  const areComments = lines.every((line) => /^\s*--/.test(line));
  field.setSelectionRange(start, end);
  insert(field, lines.map((line) => (areComments ? line.replace(/-- ?/, "") : `-- ${line}`)).join("\n"));
}

/** `field` is a reference that gets the field for text. `wrongLine` is the line that an error names, from 1 on. */
export function Editor({ field, text, setText, names, run, wrongLine }) {
  const copy = useRef(null);
  const [lastOffer, setOffer] = useState(NO_OFFER);
  const offer = lastOffer.text === text ? lastOffer : NO_OFFER;
  const lines = text.split("\n");

  const typed = ({ target, inputType = "" }) => {
    setText(target.value);
    const before = target.value.slice(0, target.selectionStart);
    const isCode = !["string", "comment"].includes(tokensOf(before).at(-1)?.[0]);
    if (!isCode || inputType.startsWith("history")) return setOffer(NO_OFFER);
    const { word, found } = completions(target.value, before.length, names);
    const row = before.split("\n").length;
    const column = before.length - before.lastIndexOf("\n") - 1 - word.length;
    const place = { top: `calc(${row} * var(--line-height) + 10px)`, left: `clamp(0px, ${column}ch - ${target.scrollLeft}px, 100% - 260px)` };
    return setOffer({ word, found, chosen: 0, text: target.value, place });
  };
  const choose = (name) => {
    insert(field.current, name, offer.word.length);
    setOffer(NO_OFFER);
  };
  const pressed = (event) => {
    const { key, target } = event;
    const isCommand = event.ctrlKey || event.metaKey;
    const count = offer.found.length;
    if (event.isComposing) return;
    if (key === "Enter" && isCommand) {
      setOffer(NO_OFFER);
      run();
    } else if (key === "/" && isCommand) toggleComments(target);
    else if (count && ((key === "Tab" && !event.shiftKey) || (key === "Enter" && offer.hasMoved))) choose(offer.found[offer.chosen]);
    else if (count && (key === "ArrowDown" || key === "ArrowUp")) {
      setOffer({ ...offer, chosen: (offer.chosen + (key === "ArrowDown" ? 1 : count - 1)) % count, hasMoved: true });
    } else if (count && key === "Escape") setOffer(NO_OFFER);
    else if (key === "Enter") insert(target, `\n${target.value.slice(0, target.selectionStart).split("\n").at(-1).match(/^ */)[0]}`);
    else {
      if (/^(Arrow|Home|End|Page)/.test(key)) setOffer(NO_OFFER);
      return;
    }
    event.preventDefault();
  };
  const close = () => setOffer(NO_OFFER);

  return html`<div class="editor code">
    <ol aria-hidden="true">${lines.map((_, at) => html`<li class=${at + 1 === wrongLine && "wrong"}>${at + 1}</li>`)}</ol>
    <div>
      <pre ref=${copy} aria-hidden="true">${tokensOf(`${text}\n`).map(([kind, part]) => html`<span class=${kind}>${part}</span>`)}</pre>
      <textarea ref=${field} aria-label="Query" placeholder="SELECT … FROM topic" wrap="off" spellcheck=${false} autocapitalize="off" value=${text}
        onInput=${typed} onKeyDown=${pressed} onClick=${close} onBlur=${close} data-search
        onScroll=${({ target }) => copy.current.scrollTo(target.scrollLeft, target.scrollTop)}></textarea>
      ${offer.found.length > 0 &&
      html`<div class="names" style=${offer.place} onMouseDown=${(event) => event.preventDefault()}>
        ${offer.found.map((name, at) => html`<button tabindex="-1" aria-current=${at === offer.chosen} onClick=${() => choose(name)}>${visible(name)}</button>`)}
      </div>`}
    </div>
  </div>`;
}
