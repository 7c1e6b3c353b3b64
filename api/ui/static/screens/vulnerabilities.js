// The vulnerabilities of all hosts: by package, by the CVEs of one package, and by the hosts that have one CVE.
import { html, useState } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { hostsURL } from "../fleet.js";
import { useData } from "../live.js";
import { term } from "../query.js";
import { hostURL, navigate, orgURL, param, setParams } from "../router.js";
import { maySomewhere } from "../session.js";
import { command, count, number, sentence } from "../text.js";
import { Field } from "../parts/field.js";
import { List } from "../parts/list.js";
import { Card, EmptyState, Page } from "../parts/page.js";
import { openScreenDialog } from "../parts/screen.js";
import { Status } from "../parts/status.js";
import { Table } from "../parts/table.js";
import { Time } from "../parts/time.js";

const polled = { on: ["rollout", "run"], every: 30_000 }; // documents and advisories have no events
const maxUnknownShown = 200;
const shownCVEs = 2;

/** pageURL returns the URL of a list or a CVE, with the same hosts selected. */
const pageURL = (org, id, query) =>
  withQuery(id ? orgURL(org, "vulnerabilities", id) : orgURL(org, "vulnerabilities"), {
    hosts: param("hosts"),
    ...query,
  });

const severityKinds = { critical: "error", high: "error", medium: "drift", unrated: "pending" };
const severityColumn = {
  title: "Severity",
  facet: true,
  value: (row) => row.severity,
  cell: (row) => html`<${Status} kind=${severityKinds[row.severity] ?? "none"}>${sentence(row.severity)}<//>`,
};

const hostColumns = (org) => [
  {
    title: "Host",
    class: "name",
    value: (row) => row.host,
    href: (row) => hostURL(org, row.environment, row.host, "updates"),
  },
  { title: "Environment", class: "muted optional", value: (row) => row.environment, facet: true },
];

const rowKey = (row) => JSON.stringify([row.environment, row.host, row.package, row.state, row.origin, row.cves?.[0]]);

/** Question asks for a CVE and a selector. It waits for the button, because a partly typed ID is an error. */
function Question({ org, id = "" }) {
  const [values, setValues] = useState({ id, hosts: param("hosts") });
  const submit = (event) => {
    event.preventDefault();
    const kept = values.id.trim() ? {} : { package: param("package"), all: param("all") };
    navigate(pageURL(org, values.id.trim(), { ...kept, hosts: values.hosts.trim() }));
  };
  const field = (name, label, placeholder) => html`
    <${Field}
      label=${label}
      placeholder=${placeholder}
      spellcheck=${false}
      value=${values[name]}
      onInput=${(value) => setValues({ ...values, [name]: value })}
    />
  `;
  return html`
    <form class="question" onSubmit=${submit}>
      <div class="fields">
        ${field("id", "CVE or advisory", "All, or an ID like CVE-2024-6387")}
        ${field("hosts", "Hosts", "All, or a selector like env:Production")}
      </div>
      <button class="btn">Look up</button>
    </form>
  `;
}

/** Counts shows how many hosts have each verdict, and the age of the advisories. */
function Counts({ report, counts }) {
  const shown = [...counts, ["offline", report.unknown.length, "unknown"]].filter(([, hosts]) => hosts > 0);
  return html`
    ${report.warnings?.map((warning) => html`<p class="notice drift">${sentence(warning)}</p>`)}
    <div class="keys question">
      ${shown.map(
        ([kind, hosts, text]) =>
          html`<span class="status ${kind}"><strong>${count(hosts, "host")}</strong> ${text}</span>`,
      )}
      <span class="muted">
        ${
          report.updated
            ? html`Advisories updated <${Time} value=${report.updated} />`
            : "No advisories cover these hosts."
        }
      </span>
    </div>
  `;
}

function UnknownHosts({ org, report }) {
  if (!report?.unknown.length) return null;
  const columns = [...hostColumns(org), { title: "Reason", value: (row) => sentence(row.reason) }];
  const more = report.unknown.length - maxUnknownShown;
  const selector = report.id ? "vulns:unknown,uncovered" : "vulns:unknown";
  return html`
    <${Card} title="Unknown" note="These hosts can't be judged, so they may be affected.">
      <${Table}
        label="Unknown hosts"
        rows=${report.unknown.slice(0, maxUnknownShown)}
        columns=${columns}
        rowKey=${rowKey}
      />
      ${more > 0 && html`<a class="more" href=${hostsURL(org, selector)}>${number(more)} more</a>`}
    <//>
  `;
}

function UncoveredPackages({ report }) {
  if (!report?.uncovered.length) return null;
  const columns = [
    { title: "Package", class: "name", value: (row) => row.package },
    { title: "Origin", value: (row) => row.origin },
    { title: "Hosts", value: (row) => row.hosts },
  ];
  return html`
    <${Card} title="Not covered" note="The distribution's advisories don't apply to these packages.">
      <${Table} label="Packages that are not covered" rows=${report.uncovered} columns=${columns} rowKey=${rowKey} />
    <//>
  `;
}

function Packages({ org }) {
  const query = { q: param("hosts"), package: param("package"), all: param("all") };
  const source = useData(withQuery(orgPath(org, "vulnerabilities", ""), query), polled);
  const report = source.data;
  const cveLinks = ({ cves }) => html`
    ${cves.slice(0, shownCVEs).map((id) => html`<a href=${pageURL(org, id)}>${id}</a>${" "}`)}
    ${cves.length > shownCVEs && `and ${number(cves.length - shownCVEs)} more`}
  `;
  const packageURL = (row) => pageURL(org, "", { package: row.package, all: query.all });
  const columns = [
    query.package
      ? { title: "CVE", class: "name nowrap", value: (row) => row.cves[0], href: (row) => pageURL(org, row.cves[0]) }
      : { title: "Package", class: "name", value: (row) => row.package, href: packageURL },
    severityColumn,
    { title: "Hosts", value: (row) => row.hosts },
    { title: "Remedy", facet: true, value: (row) => row.remedies, cell: (row) => sentence(row.remedies.join(", ")) },
    query.package
      ? { title: "Summary", class: "muted optional", value: (row) => row.summary }
      : { title: "CVEs", class: "optional", value: (row) => row.cves.join(" "), cell: cveLinks },
  ];
  const isIncomplete = report?.unknown.length > 0 || report?.uncovered.length > 0;
  const caveat = isIncomplete ? "Not all hosts and packages could be checked." : undefined;
  const emptyTitle = report?.hidden > 0 ? "Only unfixed or unimportant vulnerabilities" : "No known vulnerabilities";
  const empty = report?.updated
    ? html`<${EmptyState} title=${emptyTitle} text=${caveat} />`
    : html`
      <${EmptyState}
        title="No advisories"
        text="A cluster administrator can download them."
        command=${command("vuln", "update")}
      />
    `;
  const toggle = () => setParams({ all: query.all ? "" : "true" });
  const toggleText = query.all
    ? "Hide unfixed and unimportant CVEs"
    : `Show ${count(report?.hidden, "unfixed or unimportant CVE")}`;
  return html`
    <${Page}
      title=${query.package || "Vulnerabilities"}
      crumbs=${query.package ? [{ label: "Vulnerabilities", href: pageURL(org) }] : undefined}
      command=${command("vuln", "list", query.package, { all: Boolean(query.all), q: query.q, org })}
    >
      ${(query.all || report?.hidden > 0) && html`<button class="btn" onClick=${toggle}>${toggleText}</button>`}
    <//>
    <${Question} org=${org} key=${query.q} />
    ${
      report &&
      html`<${Counts} report=${report} counts=${[["none", report.hosts - report.unknown.length, "checked"]]} />`
    }
    <${List}
      source=${source}
      columns=${columns}
      rowKey=${rowKey}
      noun=${query.package ? "CVE" : "package"}
      empty=${empty}
    />
    <${UnknownHosts} org=${org} report=${report} />
    <${UncoveredPackages} report=${report} />
  `;
}

function Vulnerability({ org, id }) {
  const hosts = param("hosts");
  const source = useData(withQuery(orgPath(org, "vulnerabilities", id), { q: hosts }), polled);
  const report = source.data;
  const columns = [
    ...hostColumns(org),
    { title: "Package", value: (row) => row.package },
    { title: "Installed", class: "mono muted optional", value: (row) => row.installed },
    { title: "Fixed in", class: "mono optional", value: (row) => row.fixed },
    { ...severityColumn, facet: false },
    { title: "State", facet: true, value: (row) => row.state, cell: (row) => sentence(row.status) },
  ];
  const q = `${hosts && `(${hosts}) `}${term("cve", id)}`;
  const patch = () =>
    openScreenDialog("host-action", { org, action: "patch", q, preset: { cve: report.id, restart: true } });
  const counts = report && [
    ["error", report.affected, "affected"],
    ["ok", report.notAffected, "not affected"],
    ["none", report.noAdvisory, "with no advisory"],
  ];
  const empty = html`<${EmptyState} title="No host is known to be affected" />`;
  return html`
    <${Page}
      title=${report?.id ?? id}
      note=${report?.summary}
      crumbs=${[{ label: "Vulnerabilities", href: pageURL(org) }]}
      command=${command("vuln", "show", id, { q: hosts, org })}
    >
      ${
        report?.affected > 0 &&
        maySomewhere("operate", org) &&
        html`<button class="btn primary" onClick=${patch}>Patch</button>`
      }
    <//>
    <${Question} org=${org} id=${id} key=${id + hosts} />
    ${report && html`<${Counts} report=${report} counts=${counts} />`}
    <${List}
      source=${source}
      rows=${report?.findings}
      columns=${columns}
      rowKey=${rowKey}
      noun="finding"
      empty=${empty}
    />
    <${UnknownHosts} org=${org} report=${report} />
  `;
}

/** Vulnerabilities shows the vulnerable packages or, if the URL has an ID, the hosts that have that vulnerability. */
export default function Vulnerabilities({ org, id }) {
  return html`<${id ? Vulnerability : Packages} org=${org} id=${id} />`;
}
