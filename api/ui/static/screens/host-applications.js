import { html } from "../vendor/preact.js";
import { apiPath, orgPath } from "../api.js";
import { isExpanded } from "../comodit.js";
import { roleURL } from "../levels.js";
import { useData } from "../live.js";
import { orgURL } from "../router.js";
import { may } from "../session.js";
import { command, sentence } from "../text.js";
import { ErrorMessage } from "../parts/error.js";
import { Menu } from "../parts/menu.js";
import { Card, EmptyState } from "../parts/page.js";
import { PlaybookCoverage } from "../parts/playbook.js";
import { usePreview } from "../parts/preview.js";
import { SiteTag } from "../parts/site.js";

const resourceTypes = ["packages", "files", "trees", "directories", "services", "users", "groups", "repositories"];

/** Returns the resources of an application by their type. Those that must not exist come last. */
function resourcesOf(app) {
  const absent = resourceTypes.flatMap((type) => app[type] ?? []).filter(({ ensure }) => ensure === "absent");
  const lists = resourceTypes.map((type) => [type, app[type]?.filter((resource) => !absent.includes(resource))]);
  return [...lists, ...Map.groupBy(app.resources ?? [], (entry) => entry.collection), ["absent", absent]].filter(
    ([, list]) => list?.length,
  );
}

/** Returns the application as the host has it, with its conditions and lists expanded. */
function useApplication(org, path, name, reads) {
  const stored = useData(reads && orgPath(org, "applications", name), { on: ["application"] });
  const expands = isExpanded(stored.data);
  const values = useData(expands && path + apiPath("applications", name, "explanations", ""));
  const expanded = usePreview(
    path,
    values.data && { application: name, expand: true },
    `${stored.etag} ${values.etag}`,
  );
  return expands ? expanded : stored;
}

function Application({ org, path, name, roles, keptRoles, site, hasMachine, mayInspect, act, refused }) {
  const reads = may("view", org);
  const { data, error } = useApplication(org, path, name, reads);
  const handlers = data?.handlers?.filter((handler) => hasMachine && handler.name) ?? [];
  const runs = handlers.map((handler) => ({
    label: handler.name,
    run: () => act("handler", { application: name, handler: handler.name }),
    refused,
  }));
  const origins = roles.map(
    (role) => html`<a class="tag on" href=${roleURL(org, role.name)}>From role ${role.name}</a>`,
  );
  // Uninstalling is how a host leaves a role that no longer matches its facts.
  const assigner = roles.find((role) => !keptRoles?.includes(role.name));
  const actions = html`
    <${Menu} class="btn s" label="Run handler" items=${runs} />
    <button
      class="btn s"
      aria-label="Uninstall ${name}"
      disabled=${Boolean(assigner)}
      title=${assigner && `To uninstall it, remove the application or this host from the role ${assigner.name}.`}
      onClick=${() => act("remove", { application: name })}
    >
      Uninstall
    </button>
  `;
  const resources = ([type, list]) => html`
    <div>
      <dt>${sentence(type)}</dt>
      <dd class="mono">${list.map((resource) => resource.path ?? resource.name).join(", ")}</dd>
    </div>
  `;
  const playbooks = (mayInspect && data?.resources?.filter((entry) => entry.collection === "playbooks")) || [];
  const title = reads ? html`<a href=${orgURL(org, "applications", name)}>${name}</a>` : name;
  return html`
    <${Card}
      title=${title}
      note=${data?.description}
      actions=${html`<${SiteTag} site=${site} />${origins}${act && actions}`}
    >
      <${ErrorMessage} error=${error} />
      ${!reads && html`<p class="padded muted">Its definition belongs to the organization, which you may not read.</p>`}
      ${data && html`<dl class="pairs">${resourcesOf(data).map(resources)}</dl>`}
      ${playbooks.map(
        (playbook) => html`<${PlaybookCoverage} key=${playbook.name} path=${path} name=${playbook.name} />`,
      )}
    <//>
  `;
}

/** HostApplications shows what each application installs on a host. */
export default function HostApplications({ org, env, host, path, doc, summary, act, refusal }) {
  const mayInspect = summary.agent === "online" && may("shell", org, env, host) && !refusal("files");
  const refused = refusal("changes");
  const roles = useData(doc.roles && may("view", org) && orgPath(org, "roles", ""), { on: ["role"] }).data?.items ?? [];
  const giving = (name) => roles.filter((role) => doc.roles.includes(role.name) && role.applications.includes(name));
  // Only a site that declares the host can declare its applications.
  const installations = useData(doc.site && `${path}/applications/?obfuscate=true`, { on: ["host"] }).data?.items ?? [];
  const siteOf = (name) => installations.find((installation) => installation.application === name)?.site;
  if (!doc.applications?.length) {
    return html`
      <${Card}>
        <${EmptyState}
          title="No applications"
          text="An application puts packages, files and services on a host, and keeps them that way."
          command=${command("app", "install", "APPLICATION", host, { org, env })}
        >
          ${
            act &&
            (refused ?? html`<button class="btn primary" onClick=${() => act("install")}>Install application</button>`)
          }
        <//>
      <//>
    `;
  }
  const card = (name) =>
    html`
      <${Application}
        key=${name}
        org=${org}
        path=${path}
        name=${name}
        roles=${giving(name)}
        keptRoles=${doc.keptRoles}
        site=${siteOf(name)}
        hasMachine=${doc.state !== "DEFINED"}
        mayInspect=${mayInspect}
        act=${act}
        refused=${refused}
      />
    `;
  return html`<div class="stack">${doc.applications.map(card)}</div>`;
}
