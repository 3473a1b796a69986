// Writes CSV for spreadsheets, and saves files.

/** Tells Excel that a file is UTF-8. */
export const UTF8_MARK = "\ufeff";

/** Matches text that a spreadsheet would run. Numbers, and names such as @acme/billing, are no formulas. */
const FORMULA = /^\s*(=|[+@-].*[(|!])/s;

export const csvLine = (cells) => `${cells.map((text) => `"${(FORMULA.test(text) ? `'${text}` : text).replaceAll('"', '""')}"`).join(",")}\r\n`;

export function save(parts, name, type) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob(parts, { type }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}
