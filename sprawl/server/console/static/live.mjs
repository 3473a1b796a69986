// Keeps answers of the API up to date while a view shows them.

import { ask } from "./api.mjs";
import { useEffect, useReducer, useRef } from "./html.mjs";

const KEPT = 50;
const answers = new Map(); // by path; a view that is opened again shows the last answer at once

export function forget() {
  answers.clear();
}

function keep(path, answer) {
  answers.delete(path);
  answers.set(path, answer);
  if (answers.size > KEPT) answers.delete(answers.keys().next().value);
}

/**
 * Asks for `path` now and every `seconds`, but not while the page is hidden, and not again after a refusal.
 *
 * Returns `data` (undefined before the first answer), `error` of the last request, and `refresh`. Without a path, it
 * asks nothing.
 */
export function useLive(path, seconds = 5) {
  const [, redraw] = useReducer((count) => count + 1, 0);
  const live = useRef(null);
  if (live.current === null || live.current.path !== path) {
    live.current = { path, data: answers.get(path), error: null, refresh: () => {} };
  }
  useEffect(() => {
    if (!path) return undefined;
    const here = live.current;
    const control = new AbortController();
    let timer = 0;
    const load = async () => {
      clearTimeout(timer);
      if (!document.hidden || here.data === undefined) {
        try {
          const answer = await ask("GET", path, undefined, control.signal);
          if (control.signal.aborted) return;
          here.data = answer;
          here.error = null;
          keep(path, answer);
        } catch (problem) {
          if (control.signal.aborted) return;
          here.error = problem;
        }
        redraw();
      }
      if (seconds && here.error?.status !== 403) timer = setTimeout(load, seconds * 1000);
    };
    here.refresh = load;
    load();
    return () => {
      control.abort();
      clearTimeout(timer);
    };
  }, [path, seconds]);
  return live.current;
}
