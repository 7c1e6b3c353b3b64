import { html, useLayoutEffect, useMemo, useRef, useState } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { hostStates, inWords, reasonText, updatesText } from "../fleet.js";
import { useData } from "../live.js";
import { term, valuesOf } from "../query.js";
import { hostURL, orgURL, param, remember, setParams, urlWith } from "../router.js";
import { may, maySomewhere } from "../session.js";
import { command, count, number, sentence } from "../text.js";
import { CopyButton } from "../parts/copy.js";
import { ErrorMessage } from "../parts/error.js";
import { Facets, facetTerms } from "../parts/facets.js";
import { readHosts, useHostRows, useSelection, windowOffset } from "../parts/host-rows.js";
import { NoMatches, SelectionBar, SortAgain, toCSV } from "../parts/list-controls.js";
import { Menu } from "../parts/menu.js";
import { EmptyState, Page } from "../parts/page.js";
import { QueryField } from "../parts/query-field.js";
import { openScreenDialog } from "../parts/screen.js";
import { HostStatus } from "../parts/status.js";
import { Time } from "../parts/time.js";
import { VirtualTable } from "../parts/virtual-table.js";

/**
 * lastVisit has the order and the row that the user opened, so that Back leads to the same row even if its state has
 * changed.
 */
let lastVisit;

function columnsOf(org) {
  const since = (row) => row.since ?? row.lastChange?.time;
  const updates = ({ updates }) =>
    html`
      <span class=${updates?.security || updates?.unfinished || updates?.reboot ? "differs" : "muted"}>
        ${updatesText(updates)}
      </span>
    `;
  const labels = (row) => Object.entries(row.labels ?? {}).map(([key, value]) => `${key}=${value}`);
  return [
    {
      title: "Name",
      class: "host-name truncate",
      value: (row) => row.name,
      href: (row) => hostURL(org, row.environment, row.name),
    },
    {
      title: "Status",
      key: "state",
      class: "host-state",
      value: (row) => hostStates[row.status].word,
      cell: HostStatus,
    },
    { title: "Reason", class: "host-reason muted truncate", value: reasonText },
    {
      title: "Roles and labels",
      unsorted: true,
      class: "host-roles truncate",
      value: (row) => [...(row.roles ?? []), ...labels(row)].join(", "),
    },
    {
      title: "Updates",
      unsorted: true,
      class: "host-updates truncate",
      value: (row) => updatesText(row.updates),
      cell: updates,
    },
    { title: "Environment", class: "host-environment muted truncate", value: (row) => row.environment },
    { title: "Address", class: "host-address mono muted truncate", value: (row) => row.address },
    {
      title: "Last change",
      key: "lastChange",
      class: "host-change muted truncate",
      value: (row) => inWords(row.lastChange?.description),
    },
    {
      title: "Age",
      key: "since",
      class: "host-age num muted",
      value: since,
      cell: (row) => html`<${Time} value=${since(row)} form="age" />`,
    },
  ];
}

/** hostFacets describes the facets of an answer for Facets. */
export const hostFacets = (facets) =>
  [
    { key: "state", title: "Status", label: (status) => HostStatus({ status }) },
    { key: "environment", title: "Environment" },
    { key: "updates", title: "Updates", label: sentence },
    { key: "reboot", title: "Reboot", label: sentence },
    { key: "application", title: "Application" },
    { key: "os", title: "Operating system", label: sentence },
    { key: "platform", title: "Platform" },
  ].map((facet) => ({ ...facet, values: facets?.[facet.key] ?? [] }));

/** HostQuery edits the selector in the URL, and shows what the server has to say about it. */
export function HostQuery({ org, facets, error, warnings }) {
  const hint = error?.status === 400 ? error.message : warnings?.join("; ");
  const change = (q) => setParams({ q });
  return html`
    <div class="toolbar host-query">
      <${QueryField}
        label="Filter hosts"
        value=${param("q")}
        onChange=${change}
        suggestions=${facetTerms(facets)}
        suggestPath=${orgPath(org, "hosts", "_suggest")}
      />
      <p class="hint small differs" role="status">${sentence(hint)}</p>
    </div>
    <${ErrorMessage} error=${error?.status !== 400 && error} />
  `;
}

function Actions({ org, selection, answer }) {
  const { all, chosen } = selection;
  const size = all ? answer.total - chosen.size : chosen.size;
  const environments = answer.facets.environment ?? [];
  const allows = (right) =>
    all
      ? environments.some(({ value }) => may(right, org, value))
      : [...chosen.values()].every((row) => may(right, org, row.environment, row.name));
  const open = (action) => () =>
    openScreenDialog("host-action", { org, action, q: selection.selector(), onDone: selection.clear });
  const button = (action, label) => html`<button class="btn s" onClick=${open(action)}>${label}</button>`;
  const more = [
    { label: "Reapply configuration", run: open("reapply") },
    { label: "Reboot", run: open("reboot") },
    { label: "Uninstall application", run: open("remove") },
    { label: "Label", run: open("label") },
    { label: "Move", run: open("move") },
    { label: "Pause changes", run: open("pause") },
    { label: "Resume changes", run: open("resume") },
    { label: "Observe", run: open("observe") },
    { label: "Manage", run: open("manage") },
    { label: "Upgrade agent", run: open("upgrade") },
    { label: "Provision", run: open("provision") },
    { label: "Power", run: open("power") },
    { label: "Destroy machines", run: open("destroy"), danger: true },
    { label: "Retire hosts", run: open("retire"), danger: true },
    { label: "Delete hosts", run: open("delete"), danger: true },
  ];
  const buttons = html`
    ${button("reapply-drift", "Reapply")}${button("handler", "Run handler")}${button("install", "Install application")}
    ${button("set", "Change setting")}
    ${allows("shell") && button("command", "Run command")}
    ${button("patch", "Install updates")}
    <${Menu} class="btn s" items=${more} />
  `;
  return html`
    <${SelectionBar} size=${Math.max(size, 0)} onClear=${selection.clear}>
      ${
        size < answer.total &&
        html`<button class="link" onClick=${selection.selectAll}>Select all ${number(answer.total)}</button>`
      }
      ${
        ["operate", "edit", "shell"].some((permission) => allows(permission))
          ? buttons
          : html`<span class="muted">You may only read some of these hosts.</span>`
      }
    <//>
  `;
}

function Views({ org }) {
  const views = useData(may("view", org) && orgPath(org, "roles", ""), { on: ["role"] }).data?.items ?? [];
  const q = param("q");
  const save = () => openScreenDialog("save-view", { org, q });
  return html`
    <${Menu}
      label="Views"
      items=${views.map(({ name }) => ({ label: name, href: urlWith({ q: term("role", name) }) }))}
    />
    ${q && may("edit", org) && html`<button class="btn" onClick=${save}>Save view</button>`}
  `;
}

/**
 * PendingLink leads to the machines that waited to be accepted when the list was opened. Their arrival has no event.
 */
function PendingLink({ org }) {
  const path = maySomewhere("deploy", org) && orgPath(org, "discovered", "");
  const waiting = useData(path, { on: ["discovery"] }).data?.count ?? 0;
  return (
    waiting > 0 && html`<a class="btn" href=${orgURL(org, "hosts", "pending")}>${count(waiting, "pending machine")}</a>`
  );
}

/**
 * usePosition keeps the scroll position in the history, and returns to it and to the visited row once there are rows.
 */
function usePosition(hasRows, visit) {
  useLayoutEffect(() => {
    if (!hasRows) return;
    let timer;
    const save = () => {
      clearTimeout(timer);
      timer = setTimeout(() => remember({ scrollY }), 300);
    };
    const frame = requestAnimationFrame(() => {
      if (history.state?.scrollY) scrollTo(0, history.state.scrollY);
      if (visit) document.querySelector(`[data-row="${visit.row.uuid}"]`)?.focus({ preventScroll: true });
      addEventListener("scroll", save);
    });
    return () => {
      cancelAnimationFrame(frame);
      clearTimeout(timer);
      removeEventListener("scroll", save);
    };
  }, [hasRows]);
}

/** Hosts finds any set of hosts and acts on it. */
export default function Hosts({ org }) {
  const [q, sort] = [param("q"), param("sort")];
  const [visit] = useState(() => (lastVisit && history.state?.opened === lastVisit.row.uuid ? lastVisit : undefined));
  const [offset, setOffset] = useState(visit?.order.offset ?? 0);
  const [hover, setHover] = useState(false);
  const [focus, setFocus] = useState(Boolean(visit));
  const selection = useSelection(q, readRange);
  const selecting = selection.all || selection.chosen.size > 0;
  const list = useHostRows(org, { q, sort, offset }, hover || focus || selecting, visit?.order);
  const { order, answer } = list;
  const nameLength = useRef(12);
  const view = useRef(q + sort);
  usePosition(order.rows.length > 0, visit);
  useLayoutEffect(() => {
    if (view.current === q + sort) return;
    view.current = q + sort;
    setOffset(0);
    scrollTo(0, 0);
  }, [q, sort]);
  useLayoutEffect(() => void (list.total === 0 && setOffset(0)), [list.total]);

  function readRange(from, to) {
    const isKnown = from >= order.offset && to <= order.offset + order.rows.length;
    return isKnown
      ? order.rows.slice(from - order.offset, to - order.offset)
      : readHosts(org, { q, sort, offset: from }, to - from);
  }
  function rememberRow({ target }) {
    const i = order.rows.findIndex((row) => row.uuid === target.closest("a")?.closest("tr")?.dataset.row);
    if (i < 0) return;
    lastVisit = { order, row: order.rows[i], index: order.offset + i };
    remember({ opened: lastVisit.row.uuid, scrollY });
  }

  const columns = columnsOf(org);
  const facets = useMemo(() => hostFacets(answer?.facets), [JSON.stringify(answer?.facets)]);
  const selects = ["operate", "edit", "shell"].some((permission) => maySomewhere(permission, org));
  const deploys = maySomewhere("deploy", org);
  const add =
    deploys &&
    html`<button class="btn primary" onClick=${() => openScreenDialog("add-hosts", { org })}>Add hosts</button>`;
  const empty = answer?.all === 0 && !q;
  const note = answer && (q ? `${number(answer.total)} of ${number(answer.all)}` : number(answer.all));
  const header = html`
    <${Page} title="Hosts" note=${note} command=${command("host", "list", { org, sort }, q || "*")}>
      <${PendingLink} org=${org} />
      ${
        !empty &&
        html`
          <${CopyButton} label="Copy as CSV" text=${async () => toCSV(await readHosts(org, { q, sort }), columns)} />
          <${Views} org=${org} />${add}
        `
      }
    <//>
  `;
  if (empty) {
    return html`
      ${header}
      <section class="card">
        <${EmptyState}
          title="No hosts yet"
          text="A host is a machine that Muster keeps in its configured state."
          command=${command("token", "create", { org })}
        >
          ${add}
        <//>
      </section>
    `;
  }
  const oneEnvironment = answer?.facets.environment?.length === 1 || valuesOf(q, "environment").length === 1;
  const hasFailures = answer?.facets.state?.some(({ value }) => value === "failed"); // their reasons need the space
  const hidden = [oneEnvironment && "Environment", hasFailures && "Last change"];
  const shown = columns.filter((column) => !hidden.includes(column.title));
  nameLength.current = Math.max(nameLength.current, ...order.rows.map((row) => row.name.length));
  const table = html`
    <${VirtualTable}
      label="Hosts"
      columns=${shown}
      rows=${order.rows}
      offset=${order.offset}
      total=${list.total ?? 0}
      sort=${sort || "state"}
      selection=${selects ? selection : undefined}
      initialFocus=${visit}
      onScroll=${(first) => setOffset(windowOffset(first))}
      editURL=${(row) => hostURL(org, row.environment, row.name, "settings")}
    >
      <${SortAgain} changed=${list.changed} onClick=${list.sortAgain} />
    <//>
  `;
  return html`
    ${header}
    <${HostQuery} org=${org} facets=${facets} error=${list.error} warnings=${answer?.warnings} />
    <div class="with-facets">
      <${Facets} facets=${facets} />
      <section
        class="card list hosts"
        aria-busy=${Boolean(list.loading)}
        style=${{ "--name-length": nameLength.current }}
        onClick=${rememberRow}
        onPointerEnter=${() => setHover(true)}
        onPointerLeave=${() => setHover(false)}
        onfocusin=${({ target }) => setFocus(Boolean(target.closest("tbody, .sort-again")))}
        onfocusout=${({ relatedTarget }) => setFocus(Boolean(relatedTarget?.closest("tbody, .sort-again")))}
      >
        ${list.total === 0 ? html`<${NoMatches} />` : table}
        ${selecting && answer && html`<${Actions} org=${org} selection=${selection} answer=${answer} />`}
      </section>
    </div>
  `;
}
