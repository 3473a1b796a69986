// Dialogs that change something. They say what will happen, and keep open with the reason if it fails.

import { html, useEffect, useRef, useState } from "./html.mjs";
import { visible } from "./text.mjs";

export function Dialog({ title, close, children }) {
  const dialog = useRef(null);
  useEffect(() => {
    const before = document.activeElement;
    dialog.current.showModal();
    return () => before?.focus?.();
  }, []);
  return html`<dialog ref=${dialog} onCancel=${close} onClose=${close} aria-labelledby="dialog-title">
    <h2 id="dialog-title">${title}</h2>
    ${children}
  </dialog>`;
}

/** A form that calls `act` and closes once that has succeeded, unless it `stays` for its owner to show the result. */
export function FormDialog({ title, verb, act, close, children, tone = "", ready = true, stays = false }) {
  const [state, setState] = useState({ busy: false, error: null });
  const submit = async (event) => {
    event.preventDefault();
    setState({ busy: true, error: null });
    try {
      await act();
      if (!stays) close();
    } catch (error) {
      setState({ busy: false, error });
    }
  };
  return html`<${Dialog} title=${title} close=${close}>
    <form onSubmit=${submit}>
      ${children}
      ${state.error && html`<p class="error" role="alert">${visible(state.error.message)}</p>`}
      <footer>
        <button type="button" onClick=${close}>Cancel</button>
        <button class="primary ${tone}" disabled=${state.busy || !ready}>${state.busy ? "Please wait…" : verb}</button>
      </footer>
    </form>
  <//>`;
}

/** Deletes something after its name has been typed. */
export function DeleteDialog({ what, name, act, close, children }) {
  const [typed, setTyped] = useState("");
  return html`<${FormDialog}
    title=${`Delete ${what} ${visible(name)}?`}
    verb=${`Delete ${what}`}
    tone="danger"
    act=${act}
    close=${close}
    ready=${typed === name || typed === visible(name)}
  >
    <div>${children}</div>
    <${Field} label=${html`Type <bdi class="name">${visible(name)}</bdi> to confirm`}>
      <input value=${typed} onInput=${(event) => setTyped(event.target.value)} autocomplete="off" spellcheck="false" />
    <//>
  <//>`;
}

export const Field = ({ label, note, children }) => html`<label class="field">
  <span>${label}</span>
  ${children}
  ${note && html`<small>${note}</small>`}
</label>`;
