// Shows what an action would do. The broker words the plan with the same operation as the action's command.

import { ask } from "./api.mjs";
import { html, useEffect, useState } from "./html.mjs";
import { visible } from "./text.mjs";

const TYPING_MS = 250;

/** Loads the plan that `path` returns for `body`. It sends a GET request without a body, and nothing without a path. */
export function usePlan(path, body) {
  const request = JSON.stringify([path, body]);
  const [answer, setAnswer] = useState({});
  useEffect(() => {
    if (!path) return setAnswer({});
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
  return { plan, error, ready: Boolean(plan) && !plan.blocked };
}

/** Shows the result of `usePlan`. */
export function PlanText({ plan, error }) {
  return html`<div class="plan" role="status">
    ${error && html`<p class="stale">No plan: ${visible(error.message)}</p>`}
    ${!plan && !error && html`<p class="muted">Computing the plan…</p>`}
    ${plan?.effects.map((effect) => html`<p>${visible(effect)}</p>`)}
    ${plan?.warnings.map((warning) => html`<p class="banner warn">${visible(warning)}</p>`)}
    ${plan?.details.length > 0 && html`<ul tabindex="0">${plan.details.map((line) => html`<li>${visible(line)}</li>`)}</ul>`}
  </div>`;
}

export const PlanAt = ({ path, body }) => html`<${PlanText} ...${usePlan(path, body)} />`;

/** Takes the fields of `POST /v1/plans`. */
export const Plan = (body) => html`<${PlanAt} path="/v1/plans" body=${body} />`;
