// Shows what an action would do. The broker words the plan with the same operation as the action's command.

import { ask } from "./api.mjs";
import { html, useEffect, useState } from "./html.mjs";
import { visible } from "./text.mjs";

const TYPING_MS = 250;

/** Shows the plan that `path` returns for `body`. Without a body, it sends a GET request. */
export function PlanAt({ path, body }) {
  const request = JSON.stringify([path, body]);
  const [answer, setAnswer] = useState({});
  useEffect(() => {
    const control = new AbortController();
    const load = () =>
      ask(body ? "POST" : "GET", path, body, control.signal).then(
        (plan) => setAnswer({ request, plan }),
        (error) => control.signal.aborted || setAnswer({ request, error }),
      );
    const timer = setTimeout(load, answer.request ? TYPING_MS : 0);
    return () => {
      clearTimeout(timer);
      control.abort();
    };
  }, [request]);

  const { plan, error } = answer.request === request ? answer : {};
  return html`<div class="plan" role="status">
    ${error && html`<p class="stale">No plan: ${visible(error.message)}</p>`}
    ${!plan && !error && html`<p class="muted">Computing the plan…</p>`}
    ${plan?.effects.map((effect) => html`<p>${visible(effect)}</p>`)}
    ${plan?.warnings.map((warning) => html`<p class="banner warn">${visible(warning)}</p>`)}
    ${plan?.details.length > 0 && html`<ul tabindex="0">${plan.details.map((line) => html`<li>${visible(line)}</li>`)}</ul>`}
  </div>`;
}

/** Takes the fields of `POST /v1/plans`. */
export const Plan = (body) => html`<${PlanAt} path="/v1/plans" body=${body} />`;
