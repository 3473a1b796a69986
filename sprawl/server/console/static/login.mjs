// Logs in with the name and password of a Kafka user, or with an identity provider. The node answers with a cookie that
// scripts cannot read.

import { ask, ROOT } from "./api.mjs";
import { Field } from "./dialogs.mjs";
import { html, useEffect, useLayoutEffect, useRef, useState } from "./html.mjs";

const VIEW = "view-before-login"; // in the tab's storage, because the provider's page replaces this one

/** Reasons that the node names in the address, such as `#/login/expired`. */
const REASONS = {
  expired: "The login timed out, or was started in another browser. Try again.",
  refused: "The identity provider did not authenticate you. See the broker's log for the reason.",
  unavailable: "The identity provider sent an invalid response. See the broker's log for the reason.",
  unwanted: "Your account may not use this console. Ask an administrator, who can find your name and groups in the broker's log.",
  insecure: "Logging in from another host requires TLS. Start the broker with --http https://HOST:PORT, or list the proxy that terminates TLS in sprawl.http.trusted.proxies.",
};

/** Returns the reason for which a login has failed, and shows the view from before a login. */
export function afterLogin() {
  const [, reason] = /^#\/login\/(\w+)$/.exec(location.hash) ?? [];
  const view = sessionStorage.getItem(VIEW);
  sessionStorage.removeItem(VIEW);
  if (reason || (view && !location.hash)) history.replaceState(null, "", view || "#/");
  return reason ? (REASONS[reason] ?? REASONS.refused) : "";
}

const remember = () => sessionStorage.setItem(VIEW, location.hash);

export function Login({ done, cancel, logo, failure }) {
  const [state, setState] = useState({ busy: false, error: failure ? { message: failure } : null });
  const [methods, setMethods] = useState(null);
  useEffect(() => {
    ask("GET", "/v1/session/methods").then(setMethods, () => setMethods({ password: true, provider: null }));
  }, []);
  const user = useRef(null);
  useLayoutEffect(() => user.current?.focus(), [methods]); // `autofocus` works only once per page, so not after a logout
  const submit = async (event) => {
    event.preventDefault();
    const given = new FormData(event.target);
    setState({ busy: true, error: null });
    try {
      await ask("POST", "/v1/session", { user: given.get("user"), password: given.get("password") });
      done();
    } catch (error) {
      setState({ busy: false, error });
    }
  };
  return html`<main class="login">
    <div class="brand"><img src=${logo} alt="" />Log in to Sprawl</div>
    <form onSubmit=${submit}>
      ${state.error && html`<p class="error" role="alert">${state.error.message}</p>`}
      ${methods?.provider && html`<a class="button ${methods.password ? "" : "primary"}" href="${ROOT}/v1/session/openid" onClick=${remember}>Log in with ${methods.provider}</a>`}
      ${methods?.password &&
      html`<${Field} label="User"><input name="user" autocomplete="username" required ref=${user} /><//>
        <${Field} label="Password" note="The same as for Kafka clients">
          <input name="password" type="password" autocomplete="current-password" required />
        <//>
        <button class="primary" disabled=${state.busy}>${state.busy ? "Please wait…" : "Log in"}</button>`}
      ${cancel && html`<button type="button" onClick=${cancel}>Cancel</button>`}
    </form>
  </main>`;
}
