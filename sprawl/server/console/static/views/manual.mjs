// Finds the section of the operations manual that an alert or a finding names.

const STARTS = { operations: "", "consumer-behind": "my-consumer-is-behind", alerts: "alerts" };

/** Returns the view for a page that an alert or a finding names; null for pages that the node does not have. */
export const manualAt = (docs) => {
  const [, page, section] = /(operations|consumer-behind|alerts)\.md(?:#(.+))?$/.exec(docs ?? "") ?? [];
  return page ? `#/help/${section ?? STARTS[page]}` : null;
};
