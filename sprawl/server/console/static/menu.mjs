// The views, and the addresses that lead to them.

import { AccessPart, Acls } from "./views/acls.mjs";
import { Alerts } from "./views/alerts.mjs";
import { Balancer } from "./views/balancer.mjs";
import { Broker, Brokers } from "./views/brokers.mjs";
import { Connector, Connectors } from "./views/connectors.mjs";
import { Events } from "./views/events.mjs";
import { Group, Groups } from "./views/groups.mjs";
import { Help } from "./views/help.mjs";
import { Link, Links } from "./views/links.mjs";
import { Overview } from "./views/overview.mjs";
import { Schemas, Subject } from "./views/schemas.mjs";
import { SqlPage } from "./views/sql.mjs";
import { Storage } from "./views/storage.mjs";
import { Topic } from "./views/topic.mjs";
import { DeletedTopics } from "./views/deleted_topics.mjs";
import { Topics } from "./views/topics.mjs";

/** `key` opens a view after `g`. `icon` is a path in a square of 20. */
export const MENU = [
  { id: "overview", title: "Overview", href: "#/", key: "o", icon: "M3 9.500 10 3.500l7 6M5 8.500V16.500h10V8.500M8.500 16.500v-4h3v4" },
  { id: "topics", title: "Topics", href: "#/topics", key: "t", icon: "M3.500 5h13M3.500 10h13M3.500 15h8" },
  { id: "sql", title: "SQL", href: "#/sql", key: "q", icon: "M3.500 4.500h13v11h-13zM3.500 8.500h13M8 8.500v7" },
  { id: "schemas", title: "Schemas", href: "#/schemas", key: "s", icon: "M7.500 3.500C5 3.500 6.500 9 4 10c2.500 1 1 6.500 3.500 6.500M12.500 3.500C15 3.500 13.500 9 16 10c-2.500 1-1 6.500-3.500 6.500" },
  { id: "groups", title: "Groups", href: "#/groups", key: "c", icon: "M7 9.500a2.750 2.750 0 1 0 0-5.500 2.750 2.750 0 0 0 0 5.500zM2 16c0-2.500 2-4 5-4s5 1.500 5 4M13.500 9.500a2.250 2.250 0 1 0 0-4.500M14.500 12c2.200.300 3.500 1.700 3.500 4" },
  { id: "connectors", title: "Connectors", href: "#/connectors", key: "n", icon: "M7 3.500v4M13 3.500v4M5 7.500h10v2.500a5 5 0 0 1-10 0zM10 15v2.500" },
  { id: "brokers", title: "Brokers", href: "#/brokers", key: "b", icon: "M3.500 4h13v4.500h-13zM3.500 11.500h13V16h-13zM6.500 6.250h.01M6.500 13.750h.01" },
  { id: "storage", title: "Storage", href: "#/storage", key: "d", icon: "M4 5.500c0-2.700 12-2.700 12 0s-12 2.700-12 0v9c0 2.700 12 2.700 12 0v-9M4 10c0 2.700 12 2.700 12 0" },
  { id: "links", title: "Links", href: "#/links", key: "k", icon: "M8.500 11.500l3-3M7 9.500 4.750 11.750a2.475 2.475 0 0 0 3.500 3.500L10.500 13M13 10.500l2.250-2.250a2.475 2.475 0 0 0-3.500-3.500L9.500 7" },
  { id: "balancer", title: "Balancer", href: "#/balancer", key: "l", icon: "M10 3.500v13M6 16.500h8M3.500 6h13M5.500 6l-2.500 5.500h5zM14.500 6 12 11.500h5z" },
  { id: "events", title: "Events", href: "#/events", key: "e", icon: "M10 17a7 7 0 1 0 0-14 7 7 0 0 0 0 14zM10 6.500V10l2.500 2" },
  { id: "acls", title: "Access", href: "#/acls", key: "a", icon: "M4.500 9h11v7.500h-11zM7 9V6.500a3 3 0 0 1 6 0V9" },
  { id: "alerts", title: "Alerts", href: "#/alerts", key: "r", icon: "M5.500 13.500V9a4.500 4.500 0 0 1 9 0v4.500l1.500 1.500H4zM8.500 17.500h3" },
];

const VIEWS = {
  sql: [SqlPage],
  groups: [Groups, Group],
  schemas: [Schemas, Subject],
  connectors: [Connectors, Connector],
  links: [Links, Link],
  balancer: [Balancer],
  storage: [Storage],
  events: [Events],
  acls: [Acls, AccessPart],
  alerts: [Alerts],
  topics: [Topics, Topic],
  unhealthy: [Topics],
  "deleted-topics": [DeletedTopics],
  help: [Help, Help],
  brokers: [Brokers, Broker],
};

/** Returns the view for the parts of an address; null if there is none. */
export function routed(at) {
  if (!at.length) return { menu: "overview", view: Overview, key: "overview" };
  const [list, one] = Object.hasOwn(VIEWS, at[0]) ? VIEWS[at[0]] : [];
  const view = at.length === 1 ? list : one;
  return view ? { menu: ["unhealthy", "deleted-topics"].includes(at[0]) ? "topics" : at[0], view, key: at[0] === "help" ? "help" : at.slice(0, 2).join("/") } : null;
}
