// The result of a template or an application on a host.
import { html, useEffect, useState } from "../vendor/preact.js";
import { orgPath, send, withQuery } from "../api.js";
import { useData } from "../live.js";
import { term } from "../query.js";
import { param, setParams } from "../router.js";
import { parseExact } from "../schema.js";

const typingMs = 300;

/**
 * Returns {data, error, current} of the preview of `body` on the host at `path`, once the user has stopped typing. The
 * data is a string for a template, else an application. After an error it is the last good one. Another `version` asks
 * again.
 */
export function usePreview(path, body, version = "") {
  const [result, setResult] = useState({ data: undefined, error: undefined, key: "" });
  const key = path && body ? JSON.stringify([path, body, version]) : "";
  useEffect(() => {
    if (!key) return;
    const abort = new AbortController();
    const request = {
      method: "POST",
      path: `${path}/_preview`,
      query: { obfuscate: true },
      body,
      signal: abort.signal,
    };
    const render = () =>
      send({ ...request, as: body.template === undefined ? parseExact : "text" }).then(
        ({ data }) => setResult({ data, error: undefined, key }),
        (error) => abort.signal.aborted || setResult({ data: result.data, error, key }),
      );
    const timer = setTimeout(render, result.key ? typingMs : 0);
    return () => {
      clearTimeout(timer);
      abort.abort();
    };
  }, [key]);
  return { data: path ? result.data : undefined, error: key ? result.error : undefined, current: result.key === key };
}

/**
 * Returns the host of the preview, and the control that chooses it. Among many hosts the user types a name. With
 * `anyHost` the hosts that lack the definition are offered, too, after the others.
 */
export function useHostChoice({ org, kind, name }, anyHost) {
  const typed = param("host") && JSON.stringify(param("host"));
  const useHosts = (q) =>
    useData(q && withQuery(orgPath(org, "hosts", ""), { q, sort: "name", limit: 20 }), { on: ["context"], keep: true })
      .data;
  const having = useHosts(`${term(kind, name)} ${typed}`);
  const lacking = useHosts(anyHost && `-${term(kind, name)} ${typed}`);
  const hosts = having ? [...having.items, ...(lacking?.items ?? [])] : [];
  const host = hosts.find((other) => other.name === param("host")) ?? hosts[0];
  const control = html`
    <input
      class="in"
      list="preview-hosts"
      aria-label="Host of the result"
      placeholder="Find another host"
      value=${param("host")}
      onInput=${(event) => setParams({ host: event.target.value })}
    />
    <datalist id="preview-hosts">
      ${hosts.map((other) => html`<option value=${other.name}>${other.environment}</option>`)}
    </datalist>
  `;
  return { host, control, none: having && (lacking || !anyHost) && !host && !typed };
}

/** The half of an editor that shows the result on the host of a choice. */
export const ResultPane = ({ choice: { host, control }, children }) => html`
  <div class="pane">
    <div class="pane-head">
      <span class="grow truncate">${host ? `Result on ${host.name}` : "No host matches"}</span>
      ${control}
    </div>
    ${children}
  </div>
`;
