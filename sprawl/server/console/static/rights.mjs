// Knows what the user may do. Buttons for what the cluster would refuse are off, and say why.

import { createContext } from "./html.mjs";
import { useLive } from "./live.mjs";

/** The principal of the session. */
export const Principal = createContext("");

const off = (title) => ({ disabled: true, title });

/**
 * Returns functions that give a button's attributes. `may("topic", "delete")` is about the topic given here; `may.create`
 * and `may.write` are about any topic. Before the first answer, all is on: the cluster checks each request anyway.
 */
export function useRights({ topic, group } = {}) {
  const about = Object.entries({ topic, group }).filter(([, name]) => name);
  const { data: rights } = useLive(`/v1/rights?${new URLSearchParams(about)}`, 60);
  const may = (kind, operation) =>
    !rights || rights[kind]?.includes(operation) ? {} : off(`Requires the permission ${operation} on the ${kind}`);
  may.create = !rights || rights.create_topics ? {} : off("Requires the permission create on the cluster or a topic");
  may.write = !rights || rights.write_topics ? {} : off("Requires the permission write on a topic");
  may.seeAllTopics = !rights || rights.sees_all_topics;
  may.seeAllGroups = !rights || rights.sees_all_groups;
  return may;
}
