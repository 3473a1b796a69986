// Sends requests to the HTTP API of the node that has served this page.

export const ROOT = ".."; // as seen from /console/, because a proxy may put a path before both
export const LOGIN_NEEDED = "login-needed";
export const RETRY_MS = 3000;
const CHANGE_SECONDS = 600; // for requests such as a query or a promotion
export const READ_SECONDS = 45; // longer than a broker waits for another one, so that its own error arrives first

export class ApiError extends Error {
  /** `status` is 0 if there was no answer. */
  constructor(status, title, detail) {
    super(detail);
    this.status = status;
    this.title = title;
  }

  /** True if the broker has not decided on the request, so that the same request may succeed later. */
  get isTransient() {
    return this.status === 0 || this.status === 429 || (this.status >= 500 && this.status !== 501);
  }
}

const missing = new WeakMap(); // by answer

/** Returns the brokers whose part an answer lacks, because they did not answer. */
export const silentOf = (answer) => missing.get(answer) ?? [];

/** Builds a path, with all parts encoded: at`/v1/topics/${name}`, or at`#/topics/${name}` for a link. */
export function at(strings, ...parts) {
  const encode = strings[0].startsWith("#") ? encodeURIComponent : encoded;
  return strings.reduce((path, text, index) => path + encode(parts[index - 1]) + text);
}

/** Browsers resolve `.` and `..` in a path even if they are encoded, so these names are encoded twice. */
function encoded(part) {
  return /^\.\.?$/.test(part) ? part.replaceAll(".", "%252E") : encodeURIComponent(part);
}

/** Returns the answer; null if there is none. Throws `ApiError`, at the latest after `seconds`. */
export async function ask(method, path, body, signal, seconds = method === "GET" ? READ_SECONDS : CHANGE_SECONDS) {
  const headers = { "X-Requested-With": "console" };
  if (body !== undefined) headers["Content-Type"] = "application/json";
  const deadline = AbortSignal.timeout(seconds * 1000);
  const options = { method, headers, signal: signal ? AbortSignal.any([signal, deadline]) : deadline, cache: "no-store", credentials: "same-origin" };
  let response, text;
  try {
    response = await fetch(ROOT + path, { ...options, body: body === undefined ? undefined : JSON.stringify(body) });
    text = await response.text();
  } catch (problem) {
    if (signal?.aborted) throw problem;
    throw new ApiError(0, "No response", "The broker is not responding.");
  }
  const isJson = response.headers.get("Content-Type")?.includes("json");
  const answer = isJson && text ? JSON.parse(text) : null;
  const silent = response.headers.get("Silent-Brokers");
  if (silent && answer) missing.set(answer, silent.split(", "));
  if (response.ok) return answer;
  if (response.status === 401 && path !== "/v1/session") window.dispatchEvent(new Event(LOGIN_NEEDED));
  const title = answer?.title ?? `Status ${response.status}`;
  const isPlain = response.headers.get("Content-Type")?.startsWith("text/plain"); // limits of the server, such as 413
  const reason = answer?.detail ?? answer?.message ?? (isPlain ? text.trim() : "");
  throw new ApiError(response.status, title, withoutRequestFields(reason) || "The response has no details. See the broker's log.");
}

/** The API names the position in the request, such as `the body.records[0].partition`. A form has only the field. */
const withoutRequestFields = (reason) => reason.replace(/^the body(\.records\[0\])?(\.|: )/, "");

export const pause = (ms) => new Promise((done) => setTimeout(done, ms));
