// Marks the whole page while its data is out of date, and leads to the consoles of other brokers.

import { createContext, html, useContext } from "./html.mjs";
import { useHeartbeat, useLive, useOutdated } from "./live.mjs";
import { time } from "./text.mjs";

const Unreachable = createContext(false);

/** Returns true while the broker that serves the page does not respond. */
export const useIsUnreachable = () => useContext(Unreachable);

/** Behind a proxy, the brokers' own addresses may be unreachable, but a reload may reach another broker. */
function OtherConsoles({ brokers }) {
  const others = brokers.filter((broker) => broker.http_url && broker.state !== "fenced");
  if (!others.length) return "Retrying.";
  const link = (broker) => html` <a href=${`${broker.http_url}/console/${location.hash}`}>broker ${broker.id}</a>`;
  return html`Retrying. Open this page on${others.slice(0, 5).map((broker, at) => [at > 0 && ",", link(broker)])}.`;
}

/** The main part of the frame. With the class `outdated`, the styles show nothing as healthy. */
export function Page({ session, onSession, children }) {
  const silentSince = useHeartbeat(onSession);
  const outdated = useOutdated();
  const brokers = useLive("/v1/brokers", 60).data ?? [];
  return html`<main class="page ${silentSince || outdated ? "outdated" : ""}">
    ${silentSince
      ? html`<div class="banner bad freshness" role="status">
          Not up to date since ${time(silentSince)}: broker ${session.node} is not responding.
          <span><${OtherConsoles} brokers=${brokers.filter((broker) => broker.id !== session.node)} /></span>
        </div>`
      : outdated &&
        html`<div class="banner warn freshness" role="status">
          ${outdated.since ? `Parts of this page are not up to date since ${time(outdated.since)}.` : "Parts of this page have not loaded yet."}
          <span>Retrying. Another broker, or a service such as Kafka Connect, may be slow or offline.</span>
        </div>`}
    <${Unreachable.Provider} value=${silentSince !== null}>${children}<//>
  </main>`;
}
