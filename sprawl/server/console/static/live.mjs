// Loads, refreshes and retries the data of all views, and tracks how old it is.
//
// A view calls `useLive`, and shows the result with `Loaded`. The frame calls `useOutdated`, so that a page is marked as
// out of date even if the view shows a failed request nowhere. Dialogs call `refreshAll` after each action.

import { ask, RETRY_MS } from "./api.mjs";
import { useEffect, useMemo, useReducer, useState } from "./html.mjs";

const KEPT = 50;
const OVERDUE_SECONDS = 5; // after which a pending request makes the data out of date
const CONCURRENT = 4; // browsers open six connections, and the heartbeat and actions need the others
const HEARTBEAT_SECONDS = 2;

const recent = new Map(); // {data, loadedAt} by path, so that a view that is opened again has data immediately
const shown = new Set(); // the resources of the current page
const watchers = new Set();

export function forget() {
  recent.clear();
}

/** Loads all data of the page again. */
export function refreshAll() {
  forget();
  return Promise.all([...shown].map((resource) => resource.refresh()));
}

const queue = [];
let running = 0;

async function inTurn(work) {
  if (running < CONCURRENT) running += 1;
  else await new Promise((start) => queue.push(start));
  try {
    return await work();
  } finally {
    if (queue.length) queue.shift()();
    else running -= 1;
  }
}

/** The latest answer for one path. `data` is undefined before the first answer, and after a rejection. */
class Resource {
  data = undefined;
  loadedAt = null;
  error = null;
  isOverdue = false;
  #control = null;
  #timer = 0;

  constructor(path, seconds, redraw) {
    Object.assign(this, { path, seconds, redraw }, recent.get(path));
  }

  get isOutdated() {
    return this.isOverdue || Boolean(this.error?.isTransient);
  }

  /** Replaces a pending request, because its answer may be from before an action. */
  refresh = async () => {
    if (!shown.has(this)) return;
    const patience = this.#control ? Math.max(OVERDUE_SECONDS, this.seconds) : OVERDUE_SECONDS;
    this.#cancel();
    this.#control = new AbortController();
    const { signal } = this.#control;
    this.#timer = setTimeout(() => this.#update({ isOverdue: true }), patience * 1000);
    const result = await inTurn(() => ask("GET", this.path, undefined, signal)).then(
      (data) => ({ data, loadedAt: Date.now(), error: null }),
      (error) => (error.isTransient ? { error } : { error, data: undefined }),
    );
    if (signal.aborted) return;
    clearTimeout(this.#timer);
    this.#update({ ...result, isOverdue: false });
    this.#remember();
    this.#schedule();
  };

  start() {
    shown.add(this);
    this.refresh();
  }

  stop() {
    shown.delete(this);
    this.#cancel();
    watchers.forEach((watcher) => watcher());
  }

  #cancel() {
    this.#control?.abort();
    clearTimeout(this.#timer);
  }

  #update(fields) {
    Object.assign(this, fields);
    this.redraw();
    watchers.forEach((watcher) => watcher());
  }

  #remember() {
    recent.delete(this.path);
    if (!this.error) recent.set(this.path, { data: this.data, loadedAt: this.loadedAt });
    if (recent.size > KEPT) recent.delete(recent.keys().next().value);
  }

  /** A denied request is not repeated, because each denial is written to the audit log. */
  #schedule() {
    const delay = this.error?.isTransient ? RETRY_MS : this.error?.status === 403 ? 0 : this.seconds * 1000;
    if (delay) this.#timer = setTimeout(() => document.hidden || this.refresh(), delay);
  }
}

/**
 * Loads `path` now, every `seconds`, after each action, and soon after a transient error. 0 seconds is for data that
 * does not change. Without a path, it loads nothing. Returns a `Resource`.
 */
export function useLive(path, seconds = 5) {
  const [, redraw] = useReducer((count) => count + 1, 0);
  const resource = useMemo(() => new Resource(path, seconds, redraw), [path, seconds]);
  useEffect(() => {
    if (!path) return undefined;
    resource.start();
    return () => resource.stop();
  }, [resource]);
  return resource;
}

/**
 * Loads a long list in pages of `size` rows, and keeps the pages in sight up to date. `pathOf(first)` returns the path
 * of a page. Returns what `Loaded` takes, and `need` for a `Table`. The rows in `data` may have holes.
 */
export function usePages(pathOf, size, seconds) {
  const pages = useMemo(() => [], [pathOf(0)]);
  const [sight, setSight] = useState({});
  const [top, bottom] = sight.pages === pages ? sight.numbers : [0, 0];
  const upper = useLive(pathOf(top * size), seconds);
  const lower = useLive(bottom > top && pathOf(bottom * size), seconds);
  if (upper.data) pages[top] = upper.data;
  if (lower.data) pages[bottom] = lower.data;

  const last = pages.findIndex((page) => page?.length < size);
  const rows = [];
  pages.slice(0, last < 0 ? undefined : last + 1).forEach((page, number) => page.forEach((row, at) => (rows[number * size + at] = row)));

  const need = useMemo(() => (first, end) => {
    const numbers = [first, Math.max(end - 1, first)].map((row) => Math.floor(row / size));
    setSight((before) => (before.pages === pages && String(before.numbers) === String(numbers) ? before : { pages, numbers }));
  }, [pages]);
  const worst = lower.isOutdated ? lower : upper;
  const isLoaded = pages.length > 0 && (!upper.error || upper.error.isTransient);
  return { ...worst, isOutdated: worst.isOutdated, data: isLoaded ? rows : undefined, answer: upper.data, isComplete: last >= 0, need };
}

/** Asks for the session all the time. Returns the time of the last answer while the broker does not respond; else null. */
export function useHeartbeat(onSession) {
  const [silentSince, setSilentSince] = useState(null);
  useEffect(() => {
    const control = new AbortController();
    let answeredAt = Date.now();
    let isSilent = false;
    let timer = 0;
    const beat = async () => {
      if (!document.hidden) {
        const answer = await ask("GET", "/v1/session", undefined, control.signal, OVERDUE_SECONDS).catch((error) => error);
        if (control.signal.aborted) return;
        const wasSilent = isSilent;
        isSilent = answer instanceof Error && [0, 502, 503, 504].includes(answer.status); // a proxy answers for its broker
        if (!isSilent) answeredAt = Date.now();
        if (wasSilent && !isSilent) refreshAll();
        if (!(answer instanceof Error)) onSession(answer);
        setSilentSince(isSilent ? answeredAt : null);
      }
      timer = setTimeout(beat, HEARTBEAT_SECONDS * 1000);
    };
    const returned = () => document.hidden || refreshAll();
    timer = setTimeout(beat, HEARTBEAT_SECONDS * 1000);
    document.addEventListener("visibilitychange", returned);
    return () => {
      control.abort();
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", returned);
    };
  }, []);
  return silentSince;
}

/** Returns null while all data of the page is current; otherwise {since}, which is null if no such data has loaded yet. */
export function useOutdated() {
  const [outdated, setOutdated] = useState(null);
  useEffect(() => {
    const watcher = () => {
      const resources = [...shown].filter((resource) => resource.isOutdated);
      const times = resources.map((resource) => resource.loadedAt).filter(Boolean);
      const since = times.length ? Math.min(...times) : null;
      setOutdated((before) => (resources.length ? (before?.since === since ? before : { since }) : null));
    };
    watchers.add(watcher);
    return () => watchers.delete(watcher);
  }, []);
  return outdated;
}
