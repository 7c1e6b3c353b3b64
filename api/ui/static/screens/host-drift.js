import { html, useState } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { useData } from "../live.js";
import { orgURL, param, urlWith } from "../router.js";
import { may } from "../session.js";
import { count, sentence } from "../text.js";
import { ErrorMessage } from "../parts/error.js";
import { Icon } from "../parts/icon.js";
import { write } from "../parts/notification.js";
import { Card, EmptyState } from "../parts/page.js";
import { usePlan } from "../parts/plan.js";
import { PlaybookDiffs } from "../parts/playbook.js";
import { FileDiff, parseResource } from "../parts/resource.js";
import { openScreenDialog } from "../parts/screen.js";
import { Time } from "../parts/time.js";
import { revokeWaiver } from "./drift-waivers.js";

const icons = {
  services: "rollouts",
  packages: "applications",
  users: "users",
  groups: "organization",
  repos: "distributions",
};
const unlisted = ["path", "name", "creationTime", "modificationTime", "content", "unhealthy"];

/** describe joins a resource that is not in sync with its drift, if it has any. */
function describe(resource, errors) {
  const parts = parseResource(resource.id);
  const notApplied = resource.sync === "NOT_APPLIED";
  const found = notApplied ? undefined : errors.find((error) => error.resource === resource.id);
  const path = found?.expectedState?.path;
  return {
    ...resource,
    ...parts,
    found,
    notApplied,
    key: `${resource.id ?? "other"}${notApplied ? " not applied" : ""}`,
    title:
      (path && ["ini", "lines", "blocks"].includes(parts.type) ? `${path}: ${parts.name}` : path) ||
      parts.name ||
      "Other resources",
    short: found?.differences?.join(", ") || resource.message,
  };
}

/** The API reports a user with ComodIT's names. These are the names in an application. */
const userAttributes = { dir: "home", gecos: "fullName", gid: "loginGroup", passwordHash: "password" };

/** Attributes shows the attributes that differ. */
function Attributes({ type, expected, actual }) {
  const text = (value) => (typeof value === "object" ? JSON.stringify(value) : String(value ?? "–"));
  // The agent reports a secret only if it differs, and masks both values.
  const differs = (name) => text(expected[name]) !== text(actual[name]) || /^\*{3,}$/.test(text(actual[name]));
  const isUser = type === "users";
  const hidden = isUser ? [...unlisted, "group", "home"] : unlisted; // gid and dir repeat these
  const matters = (name) => !hidden.includes(name) && name in actual && expected[name] !== "" && differs(name);
  const names = Object.keys(expected).filter(matters);
  const line = (name) => html`
    <tr>
      <td>${(isUser && userAttributes[name]) || name}</td>
      <td class="mono">${text(expected[name])}</td>
      <td class="mono differs">${text(actual[name])}</td>
    </tr>
  `;
  if (names.length === 0) return null;
  return html`
    <div class="attributes">
      <table class="fixed">
        <thead><tr><th>Attribute</th><th>Expected</th><th>Actual</th></tr></thead>
        <tbody>${names.map(line)}</tbody>
      </table>
    </div>
  `;
}

/** Reapply has its plan beside its button; the diff is above. */
function Reapply({ host, path, item, online, children }) {
  const request = { method: "PUT", path: `${path}/drift/_reapply`, query: { resource: item.id } };
  const { plan, error, renewing, renew } = usePlan(request);
  const [saving, setSaving] = useState(false);
  const [failure, setFailure] = useState(undefined);
  const tasks = plan?.hosts.flatMap((entry) => entry.changes).flatMap((change) => change.tasks) ?? [];
  const describe = (task) =>
    item.type === "files"
      ? task.description.replace(`file ${item.name}`, () => `file ${item.title}`)
      : task.description;
  const steps = tasks.map((task) => describe(task) + (task.error ? ` (would fail: ${task.error}).` : "."));
  const ready = steps.length > 0 && !renewing && !saving;
  async function reapply() {
    if (!ready) return;
    setSaving(true);
    setFailure(undefined);
    await write({ ...request, query: { ...request.query, plan: plan.id } }, `Reapply ${item.title} on ${host}`).catch(
      (refusal) => {
        setFailure(refusal);
        renew();
      },
    );
    setSaving(false);
  }
  return html`
    <div class="footer-actions">
      <button
        class="btn primary"
        aria-disabled=${!ready}
        data-saving=${saving ? "Saving" : undefined}
        onClick=${reapply}
      >
        <span>Reapply</span>
      </button>
      ${children}
      <span class="muted" role="status">
        ${plan && `Plan: ${steps.join(" ") || "nothing to do."}`} ${!online && "It waits for the agent."}
      </span>
      <${ErrorMessage} error=${failure ?? error} />
    </div>
  `;
}

/** withCode shows the parts of a text between backquotes as code. */
const withCode = (text) => text.split("`").map((part, i) => (i % 2 ? html`<span class="mono">${part}</span>` : part));

/** Handling says what happens about a drifted resource: its waiver, its mode, and its likely cause. */
function Handling({ path, found }) {
  const { waiver, likelyCause, correction } = found;
  const { data } = useData(`${path}/enforcement?resources=true`);
  const rule = data?.resources.find(({ id }) => id === found.resource);
  const paused = rule?.drift === "enforce" && (data.pause || data.localPause) && "the host is in a maintenance window";
  const obstacle = rule?.note || paused || (found.currentState.unhealthy && "Muster restarts no running service");
  const exceeded = found.sync !== "WAIVED" && "It has changed again since it was waived. ";
  return html`
    ${
      waiver &&
      html`
        <p class="notice anywhere">
          ${exceeded}Waived by ${waiver.by} until <${Time} value=${waiver.until} form="clock" />: ${waiver.reason}
        </p>
      `
    }
    ${likelyCause && html`<p class="anywhere">Likely cause: ${withCode(likelyCause)}</p>`}
    <p class="anywhere ${correction ? "removed" : "muted"}">
      Drift mode: ${rule && `${rule.drift}, ${rule.from === "default" ? "by default" : `set on the ${rule.from}`}. `}
      ${obstacle && `Not corrected: ${obstacle}.`}
    </p>
  `;
}

function Detail({ org, env, host, path, summary, act, refusal, item }) {
  const { id, found, notApplied, application, name } = item;
  const everywhere = useData(found && withQuery(orgPath(org, "drift", ""), { resource: id }), { on: ["drift"] });
  const others = everywhere.data?.items[0]?.hosts - (item.sync === "WAIVED" ? 0 : 1);
  const isFile = item.type === "files";
  const isPlaybook = item.type === "playbooks";
  const reason = found?.currentState.present === false && found.currentState.reason;
  const isUnhealthy = Boolean(found?.currentState.unhealthy);
  const inWords = !found || item.sync === "CANNOT_BE_CHECKED" || isUnhealthy;
  const definition = withQuery(orgURL(org, "applications", application, isFile ? "files" : "resources"), {
    file: isFile ? name : "",
  });
  const online = summary.agent === "online";
  const edit = isFile && may("edit", org) && html`<a class="btn" href=${definition}>Edit template</a>`;
  const adopt =
    !isPlaybook &&
    !isUnhealthy &&
    html`
      <button class="btn" onClick=${() => openScreenDialog("drift-adopt", { org, env, host, resource: id })}>
        Adopt
      </button>
    `;
  const answers = html`
    ${adopt}
    <button class="btn" onClick=${() => act("waive", { resource: id })}>Waive</button>
    ${
      found?.waiver &&
      html`
        <button class="btn" onClick=${() => revokeWaiver(org, { environment: env, host, resource: id })}>
          Revoke waiver
        </button>
      `
    }
  `;
  return html`
    <div class="split-detail">
      <div class="detail">
        <div class="row wrap">
          <h3 class="mono">${item.title}</h3>
          ${found && html`<span class="muted">drifted since <${Time} value=${found.since} form="clock" /></span>`}
          ${notApplied && html`<span class="tag drift">Not applied</span>`}
          <span class="links end">
            ${
              id &&
              may("view", org) &&
              html`
                <a class="link" href=${definition}>
                  View ${isFile ? `template ${name}` : `application ${application}`}
                </a>
              `
            }
            ${
              others > 0 &&
              html`
                <a class="link" href=${withQuery(orgURL(org, "drift"), { open: id })}>
                  Same drift on ${count(others, "more host")}
                </a>
              `
            }
          </span>
        </div>
        ${inWords && html`<p class="anywhere">${sentence((found ?? item).message)}</p>`}
        ${
          !inWords &&
          (reason || ["sudoers", "hostname"].includes(item.type)) &&
          html`<p class="anywhere">${item.short}</p>`
        }
        ${
          !inWords &&
          isPlaybook &&
          item.short.split(" | ").map((difference) => html`<p class="anywhere">${difference}</p>`)
        }
        ${found && html`<${Handling} path=${path} found=${found} />`}
        ${
          found &&
          !reason &&
          !isPlaybook &&
          html`<${Attributes} type=${item.type} expected=${found.expectedState} actual=${found.currentState} />`
        }
        ${isFile && !online && html`<p class="muted">The lines are shown when the agent is online again.</p>`}
        ${
          isFile &&
          online &&
          html`<${FileDiff} org=${org} env=${env} host=${host} resource=${id} version=${JSON.stringify(item)} />`
        }
        ${
          !inWords &&
          isPlaybook &&
          online &&
          may("shell", org, env, host) &&
          html`<${PlaybookDiffs} path=${path} name=${name} version=${item.short} />`
        }
      </div>
      ${act && found && summary.observed && html`<div class="footer-actions">${answers}${edit}</div>`}
      ${
        act &&
        found &&
        !summary.observed &&
        html`<${Reapply} host=${host} path=${path} item=${item} online=${online}>${answers}${edit}<//>`
      }
      ${!act && found && may("edit", org) && html`<div class="footer-actions">${adopt}</div>`}
      ${
        act &&
        !found &&
        html`
          <div class="footer-actions">
            <button class="btn primary" disabled=${Boolean(refusal("changes"))} onClick=${() => act("reapply")}>
              Reapply configuration
            </button>
            ${edit}
            ${refusal("changes")}
          </div>
        `
      }
    </div>
  `;
}

function NoDrift({ summary }) {
  const texts = {
    online: "The agent watches every resource, and reports a difference as soon as it appears.",
    offline: "Nothing had drifted when the agent was last connected.",
    none: "This host has no machine with an agent yet.",
  };
  if (summary.status === "no-agent") {
    return html`<${Card}><${EmptyState} title="Drift is unknown" text="Only an agent can check a machine." /><//>`;
  }
  return html`<${Card}><${EmptyState} title="No drift" text=${texts[summary.agent]} /><//>`;
}

/** HostDrift lists the resources that are not in sync, with their expected and actual state. */
export default function HostDrift(props) {
  const { path, summary, act } = props;
  const sync = useData(`${path}/sync`);
  const errors = useData(`${path}/compliance/`, { on: ["drift", "host", "application", "waiver"] });
  const failure = html`<${ErrorMessage} error=${sync.error ?? errors.error} />`;
  if (!sync.data || !errors.data) return failure;
  const items = sync.data.resources.map((resource) => describe(resource, errors.data.items));
  if (items.length === 0) return html`${failure}<${NoDrift} summary=${summary} />`;

  const current = items.find((item) => item.key === param("resource")) ?? items[0];
  const drifted = items.filter((item) => item.found && !item.found.waiver).length;
  const all =
    act &&
    drifted > 1 &&
    html`
      <button class="btn s" onClick=${() => act("reapply-drift")}><${Icon} name="undo" />Reapply all ${drifted}</button>
    `;
  const entry = (item) => html`
    <li key=${item.key} data-row tabindex="-1">
      <a href=${urlWith({ resource: item.key })} data-replace aria-current=${item === current || undefined}>
        <${Icon} name=${icons[item.type] ?? "file"} /><b class="truncate">${item.title.split("/").at(-1)}</b>
        <span class="muted"><${Time} value=${item.found?.since} form="age" /></span>
        <small>
          ${item.sync === "WAIVED" && "Waived · "}
          ${item.id && `${item.noun} of ${item.application}: `}
          ${item.short}
        </small>
      </a>
    </li>
  `;
  const source = summary.agent === "online" ? "reported live by the agent" : "as last reported by the agent";
  return html`
    ${failure}
    <${Card}
      title=${drifted ? "Drifted resources" : "Resources that are not in sync"}
      note=${drifted > 0 && source}
      actions=${all}
    >
      <div class="split drifted">
        <ul>${items.map(entry)}</ul>
        <${Detail} key=${current.key} ...${props} item=${current} />
      </div>
    <//>
  `;
}
