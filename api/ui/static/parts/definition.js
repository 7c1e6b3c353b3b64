// The list and the page of a definition: an application, a platform or a distribution. All three have files and
// parameters.
import { html } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { useData } from "../live.js";
import { term } from "../query.js";
import { orgURL } from "../router.js";
import { may, maySomewhere } from "../session.js";
import { apiCommand, command, commandOf, definitionCommand, number, sentence, OFF } from "../text.js";
import { chooseUpload, useDocument } from "./edit-form.js";
import { ErrorMessage } from "./error.js";
import { List } from "./list.js";
import { Menu, MenuItems } from "./menu.js";
import { addNamed, namedActions } from "./named.js";
import { EmptyState, Page, Tabs } from "./page.js";
import { siteColumn, SiteTag } from "./site.js";
import { openScreenDialog, Screen } from "./screen.js";
import { Thumbnail } from "./thumbnail.js";
import { confirmWrite } from "./write.js";

/** Returns the URL of the hosts that have an application, platform, environment or the like. */
export const usageURL = (org, key, name, screen = "hosts") => withQuery(orgURL(org, screen), { q: term(key, name) });

/**
 * Lists the definitions of a kind. `adding` overrides the form that adds one, and `onAdd` replaces it. `tabs` follows
 * the heading.
 */
export function DefinitionList({ org, kind, purpose, columns, adding, onAdd, tabs }) {
  const source = useData(orgPath(org, `${kind}s`, ""), { on: [kind] });
  const usage = useData(withQuery(orgPath(org, "hosts", ""), { group: kind, limit: 1 }), { on: ["host"] });
  const hosts = (row) => usage.data?.groups?.find((group) => group.value === row.name)?.count ?? 0;
  const urlOf = (name) => orgURL(org, `${kind}s`, name);
  const nameCell = ({ name, locked }) => html`
    <div class="row">
      <${Thumbnail} name=${name} path=${kind !== "platform" && orgPath(org, `${kind}s`, name)} />
      <a class="name truncate" href=${urlOf(name)}>${name}</a>
      ${locked && html`<span class="tag">Locked</span>`}
    </div>
  `;
  const all = [
    { title: "Name", value: (row) => row.name, cell: nameCell, class: "truncate", width: "22%" },
    { title: "Description", value: (row) => row.description ?? "", class: "muted main-text optional" },
    ...columns,
    siteColumn(source.data?.items),
    {
      title: "Hosts",
      value: hosts,
      cell: (row) => usage.data && number(hosts(row)),
      href: (row) => usageURL(org, kind, row.name),
      class: "num",
      width: 88,
    },
  ];
  const add =
    may("edit", org) &&
    html`
      <button class="btn primary" onClick=${onAdd ?? (() => addNamed(org, kind, urlOf, adding))}>Add ${kind}</button>
    `;
  const empty = html`
    <${EmptyState}
      title="No ${kind}s yet"
      text=${purpose}
      command=${command(commandOf(kind), "create", { f: `${kind}.yaml`, org })}
    >
      ${add}
    <//>
  `;
  return html`
    <${Page} title=${sentence(`${kind}s`)} command=${command(commandOf(kind), "list", { org })}>
      ${source.data?.items.length > 0 && add}
    <//>
    ${tabs}
    <${List} source=${source} noun=${kind} columns=${all} empty=${empty} />
  `;
}

/** The button that brings a definition to hosts. */
export function AddToHosts({ org, kind, name, class: style = "btn" }) {
  if (!maySomewhere("edit", org)) return null;
  if (kind !== "application")
    return html`<a class=${style} href=${withQuery(orgURL(org, "hosts", "new"), { [kind]: name })}>Add host</a>`;
  return html`
    <button class=${style} onClick=${() => openScreenDialog("application-install", { org, application: name })}>
      Install on hosts
    </button>
  `;
}

function Siblings({ org, kind, name: current }) {
  const all = useData(orgPath(org, `${kind}s`, ""), { on: [kind] }).data?.items ?? [{ name: current }];
  return html`
    <${MenuItems}
      items=${all.map(({ name }) => ({ label: name, href: orgURL(org, `${kind}s`, name), current: name === current }))}
    />
  `;
}

function actionsOf({ org, kind, name, path, doc }) {
  const refused = doc.locked ? "Unlock it first." : "";
  const named = namedActions({ org, kind, name, refused, urlOf: (other) => orgURL(org, `${kind}s`, other) });
  if (kind === "platform") return named;
  const action = doc.locked ? "unlock" : "lock";
  const lock = () =>
    confirmWrite({
      title: `${sentence(action)} ${name}`,
      text: `Nobody can change or delete a locked ${kind}.`,
      verb: sentence(action),
      request: { method: "POST", path: `${path}/${action}` },
      command: command(commandOf(kind), "edit", name, { locked: !doc.locked || OFF, org }),
    });
  const picture = () =>
    chooseUpload({
      title: `Picture of ${name}`,
      path: `${path}/thumb`,
      command: apiCommand("POST", `${path}/thumb`, {}, { upload: "picture.png" }),
    });
  return named.toSpliced(
    -1,
    0,
    { label: "Upload picture", run: picture, refused },
    { label: sentence(action), run: lock },
  );
}

/**
 * The page of a definition. `tabs` maps each tab to its file in screens/, which gets org, kind, name, the API's path,
 * the document as doc and source, the flags that name it on the command line, and whether it is writable. So does
 * `Note`, beside the title.
 */
export function DefinitionPage({ org, kind, name, tab, tabs, Note }) {
  const path = orgPath(org, `${kind}s`, name);
  const source = useDocument(path, { on: [kind, "setting"] });
  const doc = source.data;
  const current = Object.hasOwn(tabs, tab) ? tab : Object.keys(tabs)[0];
  const props = {
    org,
    kind,
    name,
    path,
    doc,
    source,
    flags: { [kind]: name, org },
    writable: may("edit", org) && !doc?.locked,
  };
  const links = Object.keys(tabs).map((id) => ({ id, label: sentence(id), href: orgURL(org, `${kind}s`, name, id) }));
  const line =
    current === "settings"
      ? command("setting", "list", props.flags)
      : definitionCommand(["images", "machines"].includes(current) ? current : "show", props.flags);
  const note = html`
    ${doc?.driver?.name && html`<span class="tag">${doc.driver.name}</span>`} ${
      doc?.locked && html`<span class="tag">Locked</span>`
    }
    <${SiteTag} site=${doc?.site} /> ${doc && Note && html`<${Note} ...${props} />`}
  `;
  return html`
    <${Page}
      title=${name}
      note=${note}
      siblings=${html`<${Siblings} ...${props} />`}
      command=${current === "hosts" ? command("host", "list", term(kind, name), { org }) : line}
    >
      ${doc && html`<${AddToHosts} ...${props} />`}
      ${doc && may("edit", org) && html`<${Menu} items=${actionsOf(props)} />`}
    <//>
    ${doc?.description && html`<p class="meta above-tabs">${doc.description}</p>`}
    ${(doc || !source.error) && html`<${Tabs} tabs=${links} current=${current} />`}
    <${ErrorMessage} error=${source.error} />
    ${doc && html`<${Screen} key=${current} file=${tabs[current]} props=${props} />`}
  `;
}

/** Returns the column with a menu for each row. */
export const menuColumn = (itemsOf) => ({
  title: "",
  class: "num",
  width: 56,
  cell: (row) =>
    html`<${Menu} class="btn quiet s" name="Actions for ${row.name ?? "this row"}" items=${itemsOf(row)} />`,
});
