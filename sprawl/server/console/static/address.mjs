// The address of a view: `#/topics/orders?partition=3&offset=17`. All that a view shows is in it, so that links can be
// passed on.

import { useEffect, useState } from "./html.mjs";

/** Returns the parts of the path, decoded. */
export function place() {
  const parts = location.hash.replace(/^#\/?|\?.*$/g, "").split("/").filter(Boolean);
  try {
    return parts.map(decodeURIComponent);
  } catch {
    return parts;
  }
}

const query = () => Object.fromEntries(new URLSearchParams(location.hash.split("?")[1] ?? ""));

/** Returns what follows the `?`, and a function that changes parts of it. An empty value removes a part. */
export function useQuery() {
  const [now, setNow] = useState(query);
  useEffect(() => {
    const changed = () => setNow(query());
    changed(); // effects run some time after the first drawing
    window.addEventListener("hashchange", changed);
    return () => window.removeEventListener("hashchange", changed);
  }, []);
  const change = (parts) => {
    const next = Object.entries({ ...query(), ...parts }).filter(([, value]) => value !== "" && value !== undefined);
    const text = String(new URLSearchParams(next));
    history.replaceState(null, "", `${location.hash.split("?")[0]}${text && `?${text}`}`);
    setNow(query());
  };
  return [now, change];
}
