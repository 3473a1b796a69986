// Dialogs that change something. They say what will happen, and keep open with the reason if it fails.

import { place } from "./address.mjs";
import { createContext, html, useContext, useEffect, useLayoutEffect, useReducer, useRef, useState } from "./html.mjs";
import { forget, refreshAll } from "./live.mjs";
import { Sentence } from "./parts.mjs";
import { visible } from "./text.mjs";

const Holds = createContext(() => {});

/** Keeps the surrounding form from being sent, such as while a field is invalid or the plan is not confirmed. */
export function useHold(isHeld) {
  const add = useContext(Holds);
  useLayoutEffect(() => {
    if (!isHeld) return undefined;
    add(1);
    return () => add(-1);
  }, [isHeld]);
}

/** Moves the focus to the page's heading if an action has removed the focused element. */
function keepFocus() {
  if (document.activeElement === document.body) document.querySelector("h1")?.focus({ preventScroll: true });
}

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

/**
 * A form that calls `act` and closes once that has succeeded, unless it `stays` for its owner to show the result.
 * Afterwards the page is refreshed, also after an error, because the action may have been applied in part.
 */
export function FormDialog({ title, verb, act, close, children, tone = "", ready = true, stays = false }) {
  const [state, setState] = useState({ busy: false, error: null });
  const [holds, addHolds] = useReducer((sum, change) => sum + change, 0);
  const isReady = ready && holds === 0 && !state.busy;
  const submit = async (event) => {
    event.preventDefault();
    if (!isReady) return;
    const view = place().join("/");
    setState({ busy: true, error: null });
    try {
      await act();
      if (!stays) close();
    } catch (error) {
      setState({ busy: false, error });
    }
    if (place().join("/") === view) await refreshAll();
    else forget(); // the next view loads its own data
    setTimeout(keepFocus);
  };
  const alert = useRef(null);
  useLayoutEffect(() => alert.current?.focus(), [state.error]); // the button lost the focus while it was disabled
  const isUnknown = state.error?.status === 0;
  return html`<${Dialog} title=${title} close=${close}>
    <form onSubmit=${submit}>
      <${Holds.Provider} value=${addHolds}>${children}<//>
      ${state.error &&
      html`<p class="error" role="alert" tabindex="-1" ref=${alert}><${Sentence} text=${state.error.message} />${isUnknown && " It may still apply the request, so check before you repeat it."}</p>`}
      <footer>
        <button type="button" onClick=${close}>Cancel</button>
        <button class="primary ${tone}" disabled=${!isReady}>${state.busy ? "Please wait…" : verb}</button>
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
      <input value=${typed} onInput=${(event) => setTyped(event.target.value)} autocomplete="off" spellcheck=${false} />
    <//>
  <//>`;
}

export const Field = ({ label, note, problem, children }) => html`<label class="field">
  <span>${label}</span>
  ${children}
  ${problem ? html`<small class="error" role="status">${problem}</small>` : note && html`<small>${note}</small>`}
</label>`;
