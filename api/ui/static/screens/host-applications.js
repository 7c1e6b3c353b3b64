import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useData } from "../live.js";
import { orgURL } from "../router.js";
import { may } from "../session.js";
import { command, sentence } from "../text.js";
import { ErrorMessage } from "../parts/error.js";
import { Menu } from "../parts/menu.js";
import { Card, EmptyState } from "../parts/page.js";

const resourceTypes = ["packages", "files", "trees", "directories", "services", "users", "groups", "repositories"];

function Application({ org, name, hasMachine, act }) {
  const reads = may("read", org);
  const { data, error } = useData(reads && orgPath(org, "applications", name), { on: ["application"] });
  const handlers = data?.handlers?.filter((handler) => hasMachine && handler.name) ?? [];
  const runs = handlers.map((handler) => ({
    label: handler.name,
    run: () => act("handler", { application: name, handler: handler.name }),
  }));
  const actions = html`
    <${Menu} class="btn s" label="Run handler" items=${runs} />
    <button class="btn s" aria-label="Uninstall ${name}" onClick=${() => act("remove", { application: name })}>Uninstall</button>
  `;
  const lists = resourceTypes.filter((type) => data?.[type]?.length).map((type) => [type, data[type]]);
  lists.push(...Map.groupBy(data?.resources ?? [], (entry) => entry.collection));
  const resources = ([type, list]) => html`
    <div>
      <dt>${sentence(type)}</dt>
      <dd class="mono">${list.map((resource) => resource.path ?? resource.name).join(", ")}</dd>
    </div>
  `;
  const title = reads ? html`<a href=${orgURL(org, "applications", name)}>${name}</a>` : name;
  return html`
    <${Card} title=${title} note=${data?.description} actions=${act && actions}>
      <${ErrorMessage} error=${error} />
      ${!reads && html`<p class="padded muted">Its definition belongs to the organization, which you may not read.</p>`}
      ${data && html`<dl class="pairs">${lists.map(resources)}</dl>`}
    <//>
  `;
}

/** HostApplications shows what each application installs on a host. */
export default function HostApplications({ org, env, host, doc, act }) {
  if (!doc.applications?.length) {
    return html`
      <${Card}>
        <${EmptyState} title="No applications" text="An application puts packages, files and services on a host, and keeps them that way."
          command=${command("host", "install", host, "APPLICATION", { org, env })}>
          ${act && html`<button class="btn primary" onClick=${() => act("install")}>Install application</button>`}
        <//>
      <//>
    `;
  }
  const card = (name) => html`<${Application} key=${name} org=${org} name=${name} hasMachine=${doc.state !== "DEFINED"} act=${act} />`;
  return html`<div class="stack">${doc.applications.map(card)}</div>`;
}
