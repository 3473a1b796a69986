// Shows the table of a topic, with a query to copy.

import { ask, at as path } from "../api.mjs";
import { FormDialog } from "../dialogs.mjs";
import { html, useState } from "../html.mjs";
import { useLive } from "../live.mjs";
import { Copy, Loaded, Panel } from "../parts.mjs";
import { count, plural, visible } from "../text.mjs";

export function Query({ topic }) {
  const live = useLive(path`/v1/topics/${topic.name}/table`, 10);
  const [asked, setAsked] = useState(false);
  const begin = () => ask("PATCH", path`/v1/topics/${topic.name}/configs`, { "sprawl.table.mode": "auto" });
  const table = live.data;
  return html`<${Loaded} live=${live} what="the table">
      ${() =>
        table.mode === "off"
          ? html`<p>To query this topic with external SQL engines, also write it as an Apache Iceberg table in a directory or a bucket.</p>
              <button onClick=${() => setAsked(true)}>Make it a table</button>`
          : table.query === null
            ? html`<p>The first records are in the table within a minute.</p>`
            : html`<p class="muted">${count(table.rows)} rows in ${plural(table.files, "file")}, for DuckDB, Spark, Trino and pyiceberg</p>
                ${table.problems?.map((problem) => html`<p role="alert">Rows may be wrong: ${visible(problem)}.</p>`)}
                <${Panel}><div class="inside"><p class="code">${visible(table.query)}</p><${Copy} text=${table.query} /></div><//>`}
    <//>
    ${asked &&
    html`<${FormDialog} title="Make it a table" verb="Begin" act=${begin} close=${() => setAsked(false)}>
      <p>A broker writes the topic's existing records to a table, and adds new records within a minute.</p>
    <//>`}`;
}
