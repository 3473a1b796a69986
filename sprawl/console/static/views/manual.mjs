// Finds the section of the operations manual that an alert or a finding names.

/** Returns the view for a page that an alert or a finding names; null for pages that the node does not have. */
export const manualAt = (docs) => {
  const [, page, section] = /(operations|alerts)\.md(?:#(.+))?$/.exec(docs ?? "") ?? [];
  return page ? `#/help/${section ?? (page === "alerts" ? "alerts" : "")}` : null;
};
