// Shows the pages of the manual that alerts and findings refer to. Knows the part of Markdown that the manual uses.

import { html, useEffect, useState } from "../html.mjs";
import { Heading, Problem } from "../parts.mjs";
import { Findings, useIncidents } from "./findings.mjs";
import { manualAt } from "./manual.mjs";

const PAGES = ["../operations.md", "../consumer-behind.md", "../alerts.md"].map((page) => new URL(page, import.meta.url));
const INLINE = /`([^`]+)`|\*\*([^*]+)\*\*|\*([^*]+)\*|\[([^\]]+)\]\(([^)]+)\)/g;

/** Parses a heading, or returns null. A renamed section keeps its released anchor in an `<a id>` above the heading. */
function headingOf(text) {
  const [, id, marks, title] = /^(?:<a id="(.+)"><\/a>\n\n)?(#+) (.*)/.exec(text) ?? [];
  if (!marks) return null;
  return { level: marks.length, title, anchor: id ?? title.toLowerCase().replace(/[^\p{L}\p{N} -]/gu, "").replaceAll(" ", "-") };
}

function inline(text) {
  const found = [];
  let at = 0;
  for (const match of text.matchAll(INLINE)) {
    const [whole, code, bold, light, label, target] = match;
    found.push(text.slice(at, match.index));
    if (code) found.push(html`<code>${code}</code>`);
    else if (bold) found.push(html`<strong>${inline(bold)}</strong>`);
    else if (light) found.push(html`<em>${inline(light)}</em>`);
    else if (target.startsWith("#")) found.push(html`<a href=${`#/help/${target.slice(1)}`}>${inline(label)}</a>`);
    else if (manualAt(target)) found.push(html`<a href=${manualAt(target)}>${inline(label)}</a>`);
    else found.push(html`<span title=${`docs/${target}`}>${inline(label)}</span>`);
    at = match.index + whole.length;
  }
  return [...found, text.slice(at)];
}

const cells = (line) => line.split("|").slice(1, -1).map((each) => each.trim());

function block(text) {
  const lines = text.split("\n");
  const heading = headingOf(text);
  if (heading) return html`<${heading.level < 3 ? "h2" : "h3"} id=${`help-${heading.anchor}`} tabindex="-1">${inline(heading.title)}<//>`;
  if (text.startsWith("```")) return html`<pre class="content" tabindex="0">${lines.slice(1, -1).join("\n")}</pre>`;
  if (text.startsWith("|")) {
    return html`<div class="scroll" tabindex="0"><table>
      <thead><tr>${cells(lines[0]).map((each) => html`<th scope="col">${inline(each)}</th>`)}</tr></thead>
      <tbody>${lines.slice(2).map((line) => html`<tr>${cells(line).map((each) => html`<td>${inline(each)}</td>`)}</tr>`)}</tbody>
    </table></div>`;
  }
  const items = text.split(/^(?:- |\d+\. )/m).slice(1);
  if (!items.length || !/^(- |\d+\. )/.test(text)) return html`<p>${inline(lines.join(" "))}</p>`;
  const rows = items.map((each) => html`<li>${inline(each.replace(/\s+/g, " "))}</li>`);
  return text.startsWith("- ") ? html`<ul>${rows}</ul>` : html`<ol>${rows}</ol>`;
}

/** Splits at empty lines, but not within code. */
const blocks = (text) => text.match(/^```[\s\S]*?^```$|^(?:<a id=.*\n\n)?#.*$|(?:^(?!#|```).+\n?)+/gm) ?? [];

/** Keeps the step that led to this section in sight. */
function Now({ section }) {
  const incidents = useIncidents();
  const here = (incidents.data ?? []).filter((each) => manualAt(each.docs) === `#/help/${section}`);
  return here.length > 0 && html`<${Findings} live=${{ ...incidents, data: here }} links=${false} />`;
}

export function Help({ at: [, section = ""] }) {
  const [state, setState] = useState({ text: "", error: null });
  useEffect(() => {
    Promise.all(PAGES.map((page) => fetch(page).then((answer) => answer.text()))).then(
      (texts) => setState({ text: texts.join("\n"), error: null }),
      (error) => setState({ text: "", error }),
    );
  }, []);
  useEffect(() => {
    const target = section && document.getElementById(`help-${section}`);
    if (target) {
      target.scrollIntoView();
      target.focus({ preventScroll: true });
    }
  }, [state.text, section]);
  if (state.error) return html`<${Problem} error=${{ title: "The manual cannot be loaded", message: state.error.message }} />`;
  const [title, ...rest] = blocks(state.text);
  const place = rest.findIndex((each) => headingOf(each)?.anchor === section) + 1;
  return html`<${Heading} title=${title ? title.replace(/^# /, "") : "Operations"} />
    <article class="manual">
      ${rest.slice(0, place).map((each) => block(each.trimEnd()))}
      ${place > 0 && html`<${Now} section=${section} />`}
      ${rest.slice(place).map((each) => block(each.trimEnd()))}
    </article>`;
}
