// Small parts that all views share: headings, badges, and the states of data.

import { silentOf } from "./api.mjs";
import { html, useState } from "./html.mjs";
import { time, visible } from "./text.mjs";

/** Shows a name from outside. The whole of it appears under the pointer where there is too little room. */
export function Name({ children }) {
  const text = visible([children].flat().join(""));
  return html`<bdi class="name" title=${text}>${text}</bdi>`;
}

/** Shows a sentence of a node. Its commands between backticks appear as code. */
export const Sentence = ({ text }) =>
  visible(text).split(/`([^`]+)`/).map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));

/** A second line in a table's cell. It tells phones what the columns say that they lack. */
export const Under = ({ children }) => html`<small class="under">${children}</small>`;

/** `tone` is good, warn, bad, or quiet. */
export const Badge = ({ tone = "quiet", children }) => html`<span class="badge ${tone}">${children}</span>`;

export function Heading({ title, back, children }) {
  return html`<header class="heading">
    ${back && html`<a class="back" href=${back[0]}>${back[1]}</a>`}
    <h1 tabindex="-1">${title}</h1>
    <div class="actions">${children}</div>
  </header>`;
}

export const Panel = ({ title, note, children, tone = "" }) => html`<section class="panel ${tone}">
  ${title && html`<h2>${title}${note && html`<small>${note}</small>`}</h2>`}
  ${children}
</section>`;

export const Fact = ({ label, children, tone = "", href }) => {
  return html`<div class="fact ${tone}">
    <dt>${label}</dt>
    <dd>${href && html`<a href=${href} aria-label=${label}></a>`}${children}</dd>
  </div>`;
};

export const Facts = ({ children }) => html`<dl class="facts">${children}</dl>`;

export const Empty = ({ title, children }) => html`<div class="state empty">
  <strong>${title}</strong>
  <p>${children}</p>
</div>`;

/** For a search that hides all rows. `Empty` says that there are none. */
export const NoMatch = ({ what, search }) => html`<${Empty} title=${`No ${what} match “${visible(search.trim())}”`}>Change or clear the search.<//>`;

/** For an empty list of a user who may not see all topics. */
export const NoVisibleTopics = () => html`<${Empty} title="No visible topics">Requires the permission describe, read or write on a topic.<//>`;

const ADVICE = {
  0: "Retrying. If this persists, check that the broker is running, or open the console of another broker.",
  401: "Log in to continue.",
  403: "Ask an administrator for the permission, or log in as another user.",
  404: "It may have been deleted. Go back to the list.",
  429: "Retrying shortly.",
  503: "Retrying shortly. If this persists, check the alerts.",
  504: "A request to another broker timed out. Retrying shortly.",
};

export function Problem({ error, again }) {
  return html`<div class="state bad" role="alert">
    <strong>${error.status === 403 ? "Permission denied" : error.title}</strong>
    <p><${Sentence} text=${error.message} /></p>
    <p>${ADVICE[error.status] ?? (error.status >= 500 && error.status !== 501 && "See the broker's log.")}</p>
    ${again && html`<button onClick=${again}>Try again</button>`}
  </div>`;
}

/** Names the brokers whose part is missing. */
export const Silent = ({ brokers }) =>
  brokers.length > 0 &&
  html`<p class="stale" role="status">
    Incomplete: ${brokers.length === 1 ? `broker ${brokers[0]} is` : `brokers ${brokers.join(", ")} are`} not responding. Retrying.
  </p>`;

/** Shows `children(data)` once there is data. Old data stays while requests fail, with its time. */
export function Loaded({ live, what, children }) {
  if (live.data === undefined) {
    if (live.error) return html`<${Problem} error=${live.error} again=${live.refresh} />`;
    return html`<div class="state loading" role="status">${live.isOverdue ? "Still loading" : "Loading"} ${what}…</div>`;
  }
  const age = live.loadedAt ? `Not up to date since ${time(live.loadedAt)}` : "Not loaded completely";
  return html`${live.isOutdated &&
    html`<p class="stale age" role="status">${age}: ${visible(live.error?.message ?? "the response is overdue")}</p>`}
  <${Silent} brokers=${silentOf(live.answer ?? live.data)} />
  ${children(live.data)}`;
}

export function Tabs({ tabs, active, label }) {
  return html`<nav class="tabs" aria-label=${label}>
    ${tabs.map(
      ([id, text, href]) => html`<a href=${href} aria-current=${id === active ? "page" : undefined}>${text}</a>`,
    )}
  </nav>`;
}

export const Search = ({ label, value, onInput }) => html`<input
  type="search"
  class="search"
  aria-label=${label}
  placeholder=${label}
  value=${value}
  onInput=${(event) => onInput(event.target.value)}
  data-search
/>`;

export function Copy({ text, label = "Copy" }) {
  const [done, setDone] = useState(false);
  const copy = async () => {
    await navigator.clipboard.writeText(text);
    setDone(true);
    setTimeout(() => setDone(false), 1500);
  };
  // Browsers offer the clipboard only to pages on this machine or by TLS.
  return navigator.clipboard ? html`<button class="small" onClick=${copy}>${done ? "Copied" : label}</button>` : null;
}
