// The frame of the console: who is logged in, the menu, keys, and the view that the address names.

import { place } from "./address.mjs";
import { ask, LOGIN_NEEDED, RETRY_MS } from "./api.mjs";
import { Dialog } from "./dialogs.mjs";
import { Page } from "./freshness.mjs";
import { html, render, useEffect, useErrorBoundary, useState } from "./html.mjs";
import { forget, useLive } from "./live.mjs";
import { afterLogin, Login } from "./login.mjs";
import { MENU, routed } from "./menu.mjs";
import { Badge, Empty, Problem } from "./parts.mjs";
import { Principal } from "./rights.mjs";
import { visible, ZONE } from "./text.mjs";
import { FIRING, audible, grouped } from "./views/alerts.mjs";

const LOGO = new URL("logo.svg", import.meta.url).href;

function usePlace() {
  const [at, setAt] = useState(place);
  useEffect(() => {
    let before = at.join("/");
    const changed = () => {
      const now = place();
      if (now.join("/") === before) return;
      before = now.join("/");
      setAt(now);
      window.scrollTo(0, 0);
    };
    changed(); // effects run some time after the first drawing
    window.addEventListener("hashchange", changed);
    return () => window.removeEventListener("hashchange", changed);
  }, []);
  return at;
}

/** `/` goes to the search field, `g` and a letter to a view, `?` shows all keys. */
function useKeys(showKeys) {
  useEffect(() => {
    let going = false;
    const pressed = (event) => {
      const typing = event.target.closest?.("input, textarea, select, dialog");
      if (typing || event.ctrlKey || event.metaKey || event.altKey) return;
      const found = going && MENU.find((each) => each.key === event.key);
      going = event.key === "g";
      if (found) location.hash = found.href;
      else if (event.key === "?") showKeys(true);
      else if (event.key === "/") {
        document.querySelector("[data-search]")?.focus();
        event.preventDefault();
      }
    };
    window.addEventListener("keydown", pressed);
    return () => window.removeEventListener("keydown", pressed);
  }, []);
}

const Keys = ({ close }) => html`<${Dialog} title="Keys" close=${close}>
  <dl class="keys">
    <dt><kbd>/</kbd></dt>
    <dd>Search in this view</dd>
    ${MENU.map((each) => html`<dt><kbd>g</kbd> <kbd>${each.key}</kbd></dt><dd>${each.title}</dd>`)}
    <dt><kbd>Esc</kbd></dt>
    <dd>Close a dialog</dd>
  </dl>
  <footer><button onClick=${close} autofocus>Close</button></footer>
<//>`;

function Menu({ current }) {
  const alerts = grouped(audible(useLive(FIRING, 15).data)).map(([first]) => first);
  const tone = alerts.some((each) => each.severity === "critical") ? "bad" : "warn";
  useEffect(() => {
    document.querySelector(".menu [aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" }); // on phones
  }, [current]);
  return html`<nav class="menu" aria-label="Views">
    ${MENU.map(
      (each) => html`<a href=${each.href} aria-current=${each.id === current ? "page" : undefined}>
        <svg viewBox="0 0 20 20" aria-hidden="true"><path d=${each.icon} /></svg>${each.title}
        ${each.id === "alerts" && alerts.length > 0 && html`<${Badge} tone=${tone}>${alerts.length}<//>`}
      </a>`,
    )}
  </nav>`;
}

/** Keeps the menu usable if a view fails. */
function Guarded({ view, at }) {
  const [error, again] = useErrorBoundary();
  if (!error) return html`<${view} at=${at} />`;
  const told = { title: "This view has failed", message: `This is a bug in the console: ${error.message}`, status: "" };
  return html`<${Problem} error=${told} again=${again} />`;
}

function Frame({ session, again, onSession }) {
  const at = usePlace();
  const [keys, showKeys] = useState(false);
  useKeys(showKeys);
  const found = routed(at);
  const id = found?.menu ?? "";
  useEffect(() => {
    document.title = [at.slice(0, 2).map(visible).join(" ") || "Overview", "Sprawl"].join(" · ");
    document.querySelector("h1")?.focus({ preventScroll: true });
  }, [at.join("/")]);
  const [failure, setFailure] = useState("");
  const logOut = async () => {
    try {
      await ask("DELETE", "/v1/session");
    } catch (error) {
      setFailure(`You are still logged in: ${error.message}`);
      return;
    }
    forget();
    again();
  };
  return html`<div class="frame">
    <aside class="side">
      <a class="brand" href="#/"><img src=${LOGO} alt="" />Sprawl</a>
      <${Menu} current=${id} />
      <div class="who">
        <span title=${visible((session.groups ?? []).join(", "))}><bdi>${visible(session.principal)}</bdi><span class="node"> on broker ${session.node}</span></span>
        ${session.logged_in
          ? html`<div><button class="small" onClick=${logOut}>Log out</button></div>`
          : session.has_users && html`<div><button class="small" onClick=${() => again(true)}>Log in</button></div>`}
        ${failure && html`<p class="error" role="alert">${visible(failure)}</p>`}
        <div class="zone">Times in ${ZONE}</div>
        <div class="links">
          <a href="#/help">Help</a><a href="../">Start page</a><a href="#keys" onClick=${(event) => (event.preventDefault(), showKeys(true))}>Keys</a>
        </div>
      </div>
    </aside>
    <${Page} session=${session} onSession=${onSession}>
      ${found
        ? html`<${Principal.Provider} value=${session.principal}><${Guarded} key=${found.key} view=${found.view} at=${at} /><//>`
        : html`<${Empty} title="Page not found"><a href="#/">Go to the overview</a><//>`}
    <//>
    ${keys && html`<${Keys} close=${() => showKeys(false)} />`}
  </div>`;
}

const failure = afterLogin();

function App() {
  const [state, setState] = useState({ session: null, error: null, login: false });
  const load = async (login = false) => {
    if (login === true) {
      setState((before) => ({ ...before, login: true }));
      return;
    }
    try {
      setState({ session: await ask("GET", "/v1/session", undefined, undefined, 8), error: null, login: false });
    } catch (error) {
      setState({ session: null, error, login: error.status === 401 });
      if (error.status !== 401) setTimeout(load, RETRY_MS);
    }
  };
  /** Where anonymous users may do something, requests do not fail when a session has ended. */
  const checkSession = (session) => {
    if (!session.logged_in) setState((before) => (before.session?.logged_in ? { ...before, session, login: true } : before));
  };
  useEffect(() => {
    load(Boolean(failure));
    const needed = () => setState((before) => ({ ...before, login: true }));
    window.addEventListener(LOGIN_NEEDED, needed);
    return () => window.removeEventListener(LOGIN_NEEDED, needed);
  }, []);
  if (state.login) {
    const loggedIn = () => {
      forget();
      load();
    };
    return html`<${Login} done=${loggedIn} logo=${LOGO} failure=${failure} cancel=${state.session && !state.session.logged_in ? load : null} />`;
  }
  if (state.error) return html`<main class="page"><${Problem} error=${state.error} again=${load} /></main>`;
  return state.session && html`<${Frame} session=${state.session} again=${load} onSession=${checkSession} />`;
}

render(html`<${App} />`, document.getElementById("app"));
