// Shows what an action would do. The broker words the plan with the same operation as the action's command.

import { ask, RETRY_MS } from "./api.mjs";
import { useHold } from "./dialogs.mjs";
import { html, useEffect, useState } from "./html.mjs";
import { Sentence } from "./parts.mjs";
import { visible } from "./text.mjs";

const TYPING_MS = 250;
const PLAN_SECONDS = 20;

/**
 * Loads the `plan` that `path` returns for `body`, or its `error`, and retries after a transient one. It sends a GET
 * request without a body, and nothing without a path. The result is empty until the current input has its answer.
 */
export function usePlan(path, body) {
  const request = JSON.stringify([path, body]);
  const [answer, setAnswer] = useState({});
  useEffect(() => {
    if (!path) return setAnswer({});
    const control = new AbortController();
    const load = async () => {
      try {
        setAnswer({ request, plan: await ask(body ? "POST" : "GET", path, body, control.signal, PLAN_SECONDS) });
      } catch (error) {
        if (control.signal.aborted) return;
        setAnswer({ request, error });
        if (error.isTransient) timer = setTimeout(load, RETRY_MS);
      }
    };
    let timer = setTimeout(load, answer.request ? TYPING_MS : 0);
    return () => {
      clearTimeout(timer);
      control.abort();
    };
  }, [request]);
  return answer.request === request ? answer : {};
}

function Confirmation({ children }) {
  const [isConfirmed, setConfirmed] = useState(false);
  useHold(!isConfirmed);
  return html`<label class="confirmation">
    <input type="checkbox" checked=${isConfirmed} onInput=${(event) => setConfirmed(event.target.checked)} /> ${children}
  </label>`;
}

/**
 * Shows the result of `usePlan`, and holds the form until the plan allows the action. During an outage there may be no
 * plan, but the action may be the fix, so the user can then proceed without one.
 */
export function PlanText({ plan, error }) {
  useHold(plan ? Boolean(plan.blocked) : !error?.isTransient);
  return html`<div class="plan" role="status">
    ${error && html`<p class=${error.isTransient ? "stale" : "error"}>${error.isTransient && "No plan: "}<${Sentence} text=${error.message} /></p>`}
    ${!plan && !error && html`<p class="muted">Computing the plan…</p>`}
    ${plan?.effects.map((effect) => html`<p><${Sentence} text=${effect} /></p>`)}
    ${plan?.warnings.map((warning) => html`<p class="stale"><${Sentence} text=${warning} /></p>`)}
    ${plan?.details.length > 0 && html`<ul tabindex="0">${plan.details.map((line) => html`<li>${visible(line)}</li>`)}</ul>`}
    ${plan?.deletes_records && html`<${Confirmation} key="delete">Delete these records<//>`}
    ${error?.isTransient && html`<${Confirmation} key="unknown">Proceed without a plan<//>`}
  </div>`;
}

export const PlanAt = ({ path, body }) => html`<${PlanText} ...${usePlan(path, body)} />`;

/** Takes the fields of `POST /v1/plans`. */
export const Plan = (body) => html`<${PlanAt} path="/v1/plans" body=${body} />`;
