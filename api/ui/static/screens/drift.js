import { html, useState } from "../vendor/preact.js";
import { orgPath, send, withQuery } from "../api.js";
import { hostsURL, onHosts, useFleet } from "../fleet.js";
import { useData } from "../live.js";
import { hostURL, param, setParams, urlWith } from "../router.js";
import { may } from "../session.js";
import { command, count, csv, number, sentence } from "../text.js";
import { CopyButton } from "../parts/copy.js";
import { Facets } from "../parts/facets.js";
import { Icon } from "../parts/icon.js";
import { useSteadyOrder } from "../parts/list.js";
import { NoMatches, SortAgain } from "../parts/list-controls.js";
import { Card, CardHeader, EmptyState, Page } from "../parts/page.js";
import { FileDiff, parseResource } from "../parts/resource.js";
import { openScreenDialog } from "../parts/screen.js";
import { cell, headerCell } from "../parts/table.js";
import { Time } from "../parts/time.js";
import Waivers from "./drift-waivers.js";
import { hostFacets, HostQuery } from "./hosts.js";

const diffsShownAtOnce = 3;

const driftPath = (org, query) => withQuery(orgPath(org, "drift", ""), query);

async function driftCSV(org, q) {
  const rows = [["Environment", "Host", "Application", "Resource", "Difference", "Since"]];
  let cursor;
  do {
    const { data } = await send({ path: driftPath(org, { q, group: "none", sort: "name", limit: 1000, cursor }) });
    rows.push(
      ...data.items.map((item) => [
        item.environment,
        item.host,
        item.application,
        item.path ?? item.name,
        item.message,
        item.since,
      ]),
    );
    cursor = data.cursor;
  } while (cursor);
  return csv(rows);
}

/** Difference shows one way in which a resource differs, and the hosts on which it is identical. */
function Difference({ org, difference, opened }) {
  const [open, setOpen] = useState(opened);
  const { resource, hosts, message, count: total } = difference;
  const isFile = parseResource(resource).type === "files" && difference.sync === "DRIFTED";
  const { environment: env, name: host } = hosts[0];
  const adopt = () => openScreenDialog("drift-adopt", { org, env, host, resource });
  const link = ({ environment, name }) =>
    html`<a class="link" href=${withQuery(hostURL(org, environment, name, "drift"), { resource })}>${name}</a>`;
  return html`
    <div class="detail">
      <div class="row wrap">
        <b class="anywhere">${sentence(message)}</b>
        ${total > 1 && html`<span class="tag">Identical on ${count(total, "host")}</span>`}
        ${isFile && !open && html`<button class="btn s" onClick=${() => setOpen(true)}>Show diff</button>`}
        ${may("edit", org, env, host) && html`<button class="btn s" onClick=${adopt}>Adopt from ${host}</button>`}
      </div>
      <div class="links">
        ${hosts.map(link)}
        ${total > hosts.length && html`<span class="muted">and ${number(total - hosts.length)} more</span>`}
      </div>
      ${
        difference.likelyCause && html`<p class="muted anywhere">Likely cause on ${host}: ${difference.likelyCause}</p>`
      }
      ${
        isFile &&
        open &&
        html`<${FileDiff} org=${org} env=${env} host=${host} resource=${resource} version=${message} />`
      }
    </div>
  `;
}

function columnsOf(org, group) {
  const toggle = (item) => {
    const open = param("open") === item.id;
    return html`
      <a class="expander" href=${urlWith({ open: open ? "" : item.id })} data-replace aria-expanded=${open}>
        <${Icon} name="right" /><b>${item.path ?? item.name}</b>
        <span class="muted truncate">
          ${
            group === "resource"
              ? `${parseResource(item.id).noun} of ${item.application}`
              : count(item.errors, "resource")
          }
        </span>
      </a>
    `;
  };
  const reapply = (item) => {
    const preset = group === "resource" ? { resource: item.id } : {};
    const open = () => openScreenDialog("host-action", { org, action: "reapply-drift", q: item.q, preset });
    const allowed = item.environments.every((env) => may("operate", org, env));
    return allowed && html`<button class="btn s" onClick=${open}>Reapply on ${count(item.hosts, "host")}</button>`;
  };
  const hosts = (item) => html`<a href=${hostsURL(org, item.q)}>${count(item.hosts, "host")}</a>`;
  return [
    { title: sentence(group), key: "name", class: "truncate", value: (item) => item.path ?? item.name, cell: toggle },
    { title: "Hosts", class: "nowrap optional", width: 100, value: (item) => item.hosts, cell: hosts },
    {
      title: "Environment",
      class: "muted truncate optional",
      width: 160,
      cell: (item) => item.environments.join(", "),
    },
    {
      title: "Age",
      key: "since",
      class: "num muted optional",
      width: 76,
      value: (item) => item.since,
      cell: (item) => html`<${Time} value=${item.since} form="age" />`,
    },
    { title: "", class: "num", width: 168, cell: reapply },
  ];
}

/** WaiveButton waives one resource on all hosts of its group. */
function WaiveButton({ org, item }) {
  if (!item.application || !item.environments.every((env) => may("operate", org, env))) return null;
  const waive = () =>
    openScreenDialog("host-action", { org, action: "waive", q: item.q, preset: { resource: item.id } });
  return html`
    <div class="footer-actions">
      <button class="btn s" onClick=${waive}>Waive on ${count(item.hosts, "host")}</button>
    </div>
  `;
}

function Group({ org, item, columns }) {
  const open = param("open") === item.id;
  const hidden = item.errors - item.differences.reduce((sum, difference) => sum + difference.count, 0);
  const detail = (difference, i) => html`
    <${Difference}
      key=${difference.resource + difference.hosts[0].name}
      org=${org}
      difference=${difference}
      opened=${i < diffsShownAtOnce}
    />
  `;
  return html`
    <tr data-row tabindex="-1" class=${open ? "current" : undefined}>${columns.map((column) => cell(column, item))}</tr>
    ${
      open &&
      html`
        <tr class="expanded">
          <td colspan=${columns.length}>
            ${item.differences.map(detail)}
            ${
              hidden > 0 &&
              html`
                <a class="more" href=${hostsURL(org, item.q)}>${count(hidden, "more difference")}: view the hosts</a>
              `
            }
            <${WaiveButton} org=${org} item=${item} />
          </td>
        </tr>
      `
    }
  `;
}

function NoDrift({ org, lastDrift }) {
  const { total, states } = useFleet(org);
  const title =
    total > 1 && states["in-sync"] === total ? `All ${number(total)} hosts are in sync` : "No host has drifted";
  const text = lastDrift
    ? html`Last drift: <${Time} value=${lastDrift} />.`
    : "When a machine differs from its configuration, its agent reports it here immediately.";
  return html`<${Card}><${EmptyState} title=${title} text=${text} /><//>`;
}

/** Drift lists all drift, grouped by resource, host or environment. */
export default function Drift({ org }) {
  const [q, sort, group] = [param("q"), param("sort"), param("group") || "resource"];
  const [limit, setLimit] = useState(100);
  const { data, error, loading } = useData(driftPath(org, { q, sort, group, limit }), { ...onHosts, keep: true });
  const { steady, moved, setHover } = useSteadyOrder(
    data?.items ?? [],
    (item) => item.id,
    [q, sort, group, loading].join(),
  );
  const facets = hostFacets(data?.facets).filter((facet) => facet.key !== "state");
  const columns = columnsOf(org, group);
  const note = data?.errors > 0 && `${count(data.errors, "difference")} on ${count(data.hosts, "host")}`;
  const header = html`
    <${Page} title="Drift" note=${note} command=${command("drift", "list", { q, org, by: param("group") })}>
      ${note && html`<${CopyButton} label="Copy as CSV" text=${() => driftCSV(org, q)} />`}
    <//>
  `;
  const waivers = !error && html`<div class="stack waivers"><${Waivers} org=${org} q=${q} /></div>`;
  if (data?.total === 0 && !q && !loading && !error)
    return html`${header}<${NoDrift} org=${org} lastDrift=${data.lastDrift} />${waivers}`;
  const groupings = ["resource", "host", "environment"].map(
    (name) => html`
      <button
        class="tag ${name === group ? "on" : ""}"
        aria-pressed=${name === group}
        onClick=${() => setParams({ group: name, open: "" })}
      >
        By ${name}
      </button>
    `,
  );
  const table = html`
    <table>
      <thead><tr>${columns.map((column) => headerCell(column, sort))}</tr></thead>
      <tbody>
        ${steady.map((item) => html`<${Group} key=${item.id} org=${org} item=${item} columns=${columns} />`)}
      </tbody>
    </table>
  `;
  return html`
    ${header}
    <${HostQuery} org=${org} facets=${facets} error=${error} />
    <div class="with-facets">
      <${Facets} facets=${facets} />
      <section class="card list" onPointerEnter=${() => setHover(true)} onPointerLeave=${() => setHover(false)}>
        <${CardHeader} title="Drifted resources" actions=${groupings} />
        <${SortAgain} changed=${moved} onClick=${() => setHover(false)} />
        ${data?.total === 0 ? html`<${NoMatches} />` : table}
        ${data?.cursor && html`<button class="more" onClick=${() => setLimit(limit + 300)}>Show more</button>`}
      </section>
    </div>
    ${waivers}
  `;
}
