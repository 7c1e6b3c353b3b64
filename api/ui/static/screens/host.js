import { html, useLayoutEffect } from "../vendor/preact.js";
import { hostPath, withQuery } from "../api.js";
import { fleetPath, hostStates, hostsURL, onHosts, reasonText, updatesText, useFleet } from "../fleet.js";
import { roleURL } from "../levels.js";
import { useData } from "../live.js";
import { preferences } from "../preferences.js";
import { term } from "../query.js";
import { hostURL, navigate, orgURL } from "../router.js";
import { may } from "../session.js";
import { command, sentence } from "../text.js";
import { useAllowed } from "../parts/allowed.js";
import { ErrorMessage } from "../parts/error.js";
import { FactReview } from "../parts/fact-review.js";
import { Icon } from "../parts/icon.js";
import { Menu, MenuItems } from "../parts/menu.js";
import { Facts, Page, Tabs } from "../parts/page.js";
import { SiteTag } from "../parts/site.js";
import { HostRevisions } from "../parts/revisions.js";
import { openScreenDialog, Screen } from "../parts/screen.js";
import { Status, StatusTag } from "../parts/status.js";
import { Time } from "../parts/time.js";

/** tabCommands has the tabs in their order, each with the words of its command. */
const tabCommands = {
  drift: (host) => ["drift", "list", host, { diff: true }],
  applications: (host) => ["app", "list", { host }],
  settings: (host) => ["setting", "list", { host, effective: true }],
  changes: (host) => ["rollout", "list", { host }],
  updates: (host) => ["inventory", "packages", { updates: true, q: term("name", host) }],
  facts: (host) => ["host", "facts", host],
  files: (host) => ["host", "inspect", host, "PATH"],
  machine: (host) => ["machine", "show", host],
  timeline: (host) => ["host", "timeline", host],
};

const observedRefusal = "The host is observed.";

function OtherEnvironments({ org, env }) {
  const items = useFleet(org).environments.map(({ value, q }) => ({
    label: value,
    href: hostsURL(org, q),
    current: value === env,
  }));
  return html`<${MenuItems} items=${items} />`;
}

function OtherHosts({ org, env, host }) {
  const q = term("environment", env);
  const rows = useData(fleetPath(org, { q, limit: 15 }), onHosts).data?.items ?? [];
  const items = rows.map(({ name }) => ({ label: name, href: hostURL(org, env, name), current: name === host }));
  return html`<${MenuItems} items=${[{ label: `All hosts of ${env}`, href: hostsURL(org, q) }, ...items]} />`;
}

function Actions({ org, doc, summary, act, refusal }) {
  const hasMachine = doc.state !== "DEFINED";
  const locked = summary.locked && "The machine is locked. Unlock it first.";
  const item = (label, action, more = {}) => ({ label, run: () => act(action), ...more });
  const power = (label, verb, refused) => doc.platform && { label, run: () => act("power", { verb }), refused };
  const agentless = summary.status === "no-agent";
  const running = summary.power === "RUNNING";
  const hasAgent = hasMachine && summary.agent !== "none";
  const executes = hasAgent && may("shell", org, doc.environment, doc.name);
  const unchangeable = refusal("changes");
  const noTerminal = refusal("sessions") ?? (summary.agent === "offline" && "The agent is offline.");
  const terminal = orgURL(org, "terminal", doc.environment, doc.name);
  const machine = [
    executes && item("Run command", "command", { refused: refusal("commands") }),
    executes && noTerminal && { label: "Terminal", refused: noTerminal },
    hasAgent && item("Install updates", "patch", { refused: refusal("patch") }),
    hasAgent && item("Reboot", "reboot", { refused: refusal("patch") ?? locked }),
    doc.pause ? item("Resume changes", "resume") : item("Pause changes", "pause"),
    !agentless && item("Upgrade agent", "upgrade", { refused: unchangeable ?? (doc.observed && observedRefusal) }),
    !running && power("Start", summary.power === "PAUSED" ? "resume" : "start"),
    running && power("Reboot through the platform", "reboot", locked),
    running && power("Shut down", "stop", locked),
    running && power("Power off", "off", locked),
    locked ? item("Unlock", "unlock") : item("Lock", "lock"),
    item("Forget machine", "forget", { danger: true, refused: locked }),
    doc.platform && item("Destroy machine", "destroy", { danger: true, refused: locked }),
  ];
  const leave = () => navigate(hostsURL(org), { replace: true });
  const driftMode = async () => {
    const { editDriftMode } = await import("../parts/drift-mode.js");
    editDriftMode(doc.name, hostPath(org, doc.environment, doc.name), { host: doc.name, org, env: doc.environment });
  };
  const change = (label, action) => !agentless && item(label, action, { refused: unchangeable });
  const changes = [
    change("Install application", "install"),
    hasMachine && change("Reapply configuration", "reapply"),
  ].filter(Boolean);
  const items = [
    ...(unchangeable ? changes : []),
    !agentless && !doc.observed && item("Observe", "observe"),
    item("Label", "label"),
    { label: "Drift mode", run: driftMode },
    { label: "Move", run: () => act("move", {}, leave) },
    ...(hasMachine ? machine : []),
    hasMachine
      ? item("Retire host", "retire", { danger: true, refused: locked })
      : { label: "Delete host", danger: true, run: () => act("delete", {}, leave) },
  ];
  return html`
    ${doc.observed && html`<button class="btn" onClick=${() => act("manage")}>Manage</button>`}
    ${executes && !noTerminal && html`<a class="btn" href=${terminal}>Terminal</a>`}
    ${!unchangeable && changes.map(({ label, run }) => html`<button class="btn" onClick=${run}>${label}</button>`)}
    <${Menu} items=${items} />
  `;
}

function Summary({ org, summary, roles = [], enforcement, allowed }) {
  const link = (type, name) => name && (may("view", org) ? html`<a href=${orgURL(org, type, name)}>${name}</a>` : name);
  const labels = Object.entries(summary.labels ?? {}).map(
    ([key, value]) => html`<a class="tag" href=${hostsURL(org, term(`label.${key}`, value))}>${key}: ${value}</a>`,
  );
  const agent = { online: "ok", offline: "offline" }[summary.agent] ?? "none";
  const items = [
    ["Agent", html`<${Status} kind=${agent}>${sentence(summary.agent)}<//>`],
    ["Ephemeral", summary.ephemeral && `retired after ${summary.ephemeral} offline`],
    ["Address", summary.address && html`<code>${summary.address}</code>`],
    ["Operating system", sentence(summary.os)],
    summary.updates && [
      "Updates",
      html`<a href=${hostURL(org, summary.environment, summary.name, "updates")}>${updatesText(summary.updates)}</a>`,
    ],
    ["Allows", allowed?.join(", ")],
    ["Platform", link("platforms", summary.platform)],
    roles.length > 0 && [
      "Roles",
      roles.map((name, i) => [
        i > 0 && ", ",
        may("view", org) ? html`<a href=${roleURL(org, name)}>${name}</a>` : name,
      ]),
    ],
    summary.applications?.length > 0 && [
      "Applications",
      summary.applications.map((name, i) => [i > 0 && ", ", link("applications", name)]),
    ],
    labels.length > 0 && ["Labels", html`<div class="row wrap">${labels}</div>`],
    enforcement &&
      enforcement.from !== "default" && ["On drift", `${sentence(enforcement.drift)}, set by the ${enforcement.from}`],
    summary.name && [
      "Revisions",
      html`
        <a href=${withQuery(orgURL(org, "revisions"), { host: `${summary.environment}/${summary.name}` })}>
          View history
        </a>
      `,
    ],
    ["Description", summary.description],
  ];
  return html`<${Facts} items=${items} />`;
}

/** Notices say why a host is not in sync, why its data is old, or what to do next. */
function Notices({ org, doc, summary, enforcement, tab, tabURL, act }) {
  const guided = useFleet(org).total === 1 && preferences.value.guide === org && summary.agent === "online";
  const provisions = act && doc.state === "DEFINED" && tab !== "machine";
  const unconfirmed = enforcement?.pause && !enforcement.pauseConfirmed && enforcement.agent !== "none";
  // The summary may be newer than the document.
  const details = summary.lastChange?.result === "failed" || doc.failedChanges?.length ? "changes" : "machine";
  const explains = summary.status === "failed" && tab !== details;
  return html`
    ${
      summary.agent === "offline" &&
      html`
        <p class="notice drift">
          Offline since <${Time}
            value=${summary.offlineSince}
            form="clock"
          />. The data below is from that time. Changes wait for the agent.
        </p>
      `
    }
    ${
      doc.pause &&
      html`
        <p class="notice">
          ${doc.pause.by} paused changes until <${Time}
            value=${doc.pause.until}
            form="clock"
          />. ${sentence(doc.pause.reason)}
        </p>
      `
    }
    ${
      doc.observed &&
      html`
        <p class="notice">This host is observed. Muster changes nothing on it, and reports each difference as drift.</p>
      `
    }
    ${doc.factReview && html`<${FactReview} org=${org} doc=${doc} />`}
    <${HostRevisions} org=${org} revisions=${doc.revisions} />
    ${
      summary.status === "no-agent" &&
      html`<p class="notice">This host has no agent, so it gets no applications and reports no drift.</p>`
    }
    ${
      unconfirmed &&
      html`<p class="notice drift">The agent has not confirmed the pause yet, and may still correct drift.</p>`
    }
    ${enforcement?.localPause && html`<p class="notice">${sentence(enforcement.localPause)}</p>`}
    ${
      provisions &&
      html`<p class="notice">This host has no machine yet. <a href=${tabURL("machine")}>Provision one</a></p>`
    }
    ${
      guided &&
      html`<p class="notice">Your first machine is connected. <a href=${orgURL(org)}>Continue the guide</a></p>`
    }
    ${
      explains &&
      html`
        <p class="notice error anywhere">
          ${reasonText(summary).replace(/\.?$/, ".")} <a href=${tabURL(details)}>View details</a>
        </p>
      `
    }
  `;
}

/**
 * Host shows one host. Its tabs also get its row of the host list as summary, refusal of useAllowed, and
 * act(action, preset) if the user may change it.
 */
export default function Host({ org, env, host, tab }) {
  const path = hostPath(org, env, host);
  const { data: doc, error } = useData(path);
  const enforcement = useData(doc && `${path}/enforcement?resources=false`).data;
  const q = `${term("environment", env)} ${term("name", host)}`;
  const summary = useData(fleetPath(org, { q }), onHosts).data?.items.find(
    (row) => row.name === host && row.environment === env,
  );
  const { allowed, refusal: ownersRefusal } = useAllowed(org, env, host);
  const refusal = (permission) =>
    doc?.observed && ["commands", "sessions", "patch"].includes(permission)
      ? observedRefusal
      : ownersRefusal(permission);
  const tabURL = (id) => hostURL(org, env, host, id);
  const known = Object.hasOwn(tabCommands, tab);
  useLayoutEffect(() => {
    if (known || !summary) return;
    const usual = summary.status === "no-agent" ? "machine" : "applications";
    navigate(tabURL(summary.drift > 0 || summary.status === "not-applied" ? "drift" : usual), { replace: true });
  }, [known, summary]);

  const open = (action, preset, onDone) =>
    openScreenDialog("host-action", { org, action, preset, onDone, q: term("id", doc.uuid) });
  const act = may("operate", org, env, host) && open;
  const loaded = doc && summary;
  const state = hostStates[summary?.status];
  const note = html`
    ${state && html`<span class="row" role="status"><${StatusTag} kind=${state.kind}>${state.word}<//></span>`}
    ${summary?.locked && html`<span class="tag"><${Icon} name="lock" />Locked</span>`}
    ${doc?.observed && html`<span class="tag">Observed</span>`}
    <${SiteTag} site=${doc?.site} />
    ${summary?.status === "updating" && html`<span class="muted truncate grow">${sentence(summary.reason)}</span>`}
  `;
  const badge = summary?.drift > 0 && html`<span class="tag drift">${summary.drift}</span>`;
  const tabs = Object.keys(tabCommands).map((id) => ({
    id,
    label: sentence(id),
    href: tabURL(id),
    badge: id === "drift" && badge,
  }));
  const words = known ? tabCommands[tab](host) : ["host", "show", host];
  return html`
    <${Page}
      title=${host}
      note=${note}
      command=${command(...words, { org, env })}
      crumbs=${[{ label: env, siblings: html`<${OtherEnvironments} org=${org} env=${env} />` }]}
      siblings=${html`<${OtherHosts} org=${org} env=${env} host=${host} />`}
    >
      ${loaded && act && html`<${Actions} org=${org} doc=${doc} summary=${summary} act=${act} refusal=${refusal} />`}
    <//>
    <${ErrorMessage} error=${error} />
    ${
      error?.status === 404 &&
      html`
        <p class="notice">
          A retired or deleted host keeps its history. <a href=${orgURL(org, "history", env, host)}>View timeline</a>
        </p>
      `
    }
    ${
      (doc || !error) &&
      html`
        <${Summary}
          org=${org}
          summary=${summary ?? {}}
          roles=${doc?.roles}
          enforcement=${enforcement}
          allowed=${allowed}
        />
        <${Tabs} tabs=${tabs} current=${tab} />
      `
    }
    ${
      loaded &&
      html`
        <${Notices}
          org=${org}
          act=${act}
          doc=${doc}
          summary=${summary}
          enforcement=${enforcement}
          tab=${tab}
          tabURL=${tabURL}
        />
      `
    }
    ${
      loaded &&
      known &&
      html`<${Screen} key=${tab} file="host-${tab}" props=${{ org, env, host, path, doc, summary, act, refusal }} />`
    }
  `;
}
