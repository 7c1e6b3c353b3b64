import { html, useLayoutEffect } from "../vendor/preact.js";
import { apiPath, withQuery } from "../api.js";
import { useData } from "../live.js";
import { count, sentence } from "../text.js";
import { DiffBox } from "./diff.js";

const statePath = (path, name) => path + apiPath("instance", "status", "playbooks", name);

const kinds = {
  watched: "watched",
  periodic: "checked periodically",
  alwaysChanging: "always changing",
  notChecked: "not checked",
};

/** PlaybookCoverage shows how the agent finds the drift of each task of a playbook. path is the host's. */
export function PlaybookCoverage({ path, name }) {
  const { data, error } = useData(statePath(path, name), { on: ["change", "drift"] });
  if (error) return html`<p class="padded muted">The tasks of playbook ${name} cannot be shown: ${error.message}</p>`;
  const { coverage, warnings = [] } = data?.status[name] ?? {};
  if (!coverage) return null;
  const tasks = ([kind, words]) =>
    coverage[kind].count > 0 &&
    html`
      <details>
        <summary>${count(coverage[kind].count, "task")} ${words}</summary>
        <ul>${coverage[kind].tasks?.map((task) => html`<li class="mono anywhere">${task}</li>`)}</ul>
      </details>
    `;
  return html`
    <div class="padded">
      <h3>Playbook ${name}</h3>
      ${warnings.map((warning) => html`<p class="notice drift">${sentence(warning)}</p>`)}
      ${Object.entries(kinds).map(tasks)}
    </div>
  `;
}

/**
 * PlaybookDiffs shows the drifted files of a playbook. Each reading is audited, so it is repeated only when version
 * changes.
 */
export function PlaybookDiffs({ path, name, version }) {
  const { data, error, reload } = useData(withQuery(statePath(path, name), { diff: true }), { on: [] });
  useLayoutEffect(() => reload, [version]);
  if (error) return html`<p class="muted">The lines cannot be shown: ${error.message}</p>`;
  const file = ({ path, diff }) =>
    html`<h4 class="mono">${path}</h4><${DiffBox} text=${diff} label="Difference of ${path}" />`;
  return data?.status[name].diffs?.map(file) ?? null;
}
