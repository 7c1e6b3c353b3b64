import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { fleetPath, hostsURL, onHosts } from "../fleet.js";
import { levelAt } from "../levels.js";
import { useData } from "../live.js";
import { term } from "../query.js";
import { textField } from "../schema.js";
import { may } from "../session.js";
import { command, count } from "../text.js";
import { button, menuColumn, textColumn } from "../parts/admin.js";
import { deletion, editDocument, openForm } from "../parts/admin-form.js";
import { List } from "../parts/list.js";
import { EmptyState, Page } from "../parts/page.js";
import { siteColumn } from "../parts/site.js";

const choices = (pretty, description, names, enumNames = names) => ({
  type: "array",
  uniqueItems: true,
  items: { type: "string", enum: names, enumNames },
  pretty,
  description,
});

const union = (known, chosen = []) => [...new Set([...known, ...chosen])].sort();

/** applicationChoices offers the organization's applications, and then the ones that only the library has. */
function applicationChoices({ applications, library }, chosen = []) {
  const onlyInLibrary = library.filter((name) => !applications.includes(name));
  const own = union(applications, chosen).filter((name) => !onlyInLibrary.includes(name));
  const labels = [...own, ...onlyInLibrary.map((name) => `${name} (library)`)];
  const description =
    "They are installed in the order in which you select them. Library applications are copied to your organization.";
  return { ...choices("Applications", description, [...own, ...onlyInLibrary], labels), numbered: true };
}

/** Returns the fields of a role's form for its current values. `known` has the names that it offers. */
const fieldsOf = (known) => (value) => ({
  name: textField("Name", { required: true }),
  description: textField("Description"),
  q: textField("Selector", {
    required: true,
    code: true,
    description: "The hosts that have this role, such as tier=web env:Prod.",
  }),
  applications: applicationChoices(known, value.applications),
  after: {
    ...choices("After", "Roles whose hosts receive changes first.", union(known.roles, value.after)),
    when: ({ after = [] }) => known.roles.length + after.length > 0,
  },
  priority: {
    type: "integer",
    pretty: "Priority",
    description: "If two roles of a host set the same key, the higher priority wins.",
  },
});

const toForm = ({ name, description, q, applications, after = [], priority }) => ({
  name,
  description,
  q,
  applications,
  after,
  priority,
});
const toDocument = ({ applications = [], after = [], priority = 0, ...value }) => ({
  ...value,
  priority,
  applications,
  after,
});

const query = { library: true }; // lets a role name an application that only the library has

const repeated = (flag, values) => values.map((value) => ({ [flag]: value }));

function addRole(org, known) {
  openForm({
    title: "Add role",
    verb: "Add role",
    fields: fieldsOf(known),
    request: (value) => ({ method: "POST", path: orgPath(org, "roles", ""), query, body: toDocument(value) }),
    command: ({ name, q, applications = [], after = [], description, priority }) => {
      const flags = [...repeated("app", applications), ...repeated("after", after)];
      return command("role", "create", name, ...flags, { q, description, priority, org });
    },
  });
}

function actionsOf(org, { name }, known) {
  const path = orgPath(org, "roles", name);
  const line = (verb) => command("role", verb, name, { org });
  return [
    {
      label: "Edit",
      run: () =>
        editDocument({
          title: `Edit ${name}`,
          path,
          fields: fieldsOf({ ...known, roles: known.roles.filter((other) => other !== name) }),
          query,
          toForm,
          toDocument,
          command: () => line("edit"),
        }),
    },
    deletion({
      what: `role ${name}`,
      text: "Its hosts lose the applications that no other role assigns to them.",
      path,
      command: line("delete"),
    }),
  ];
}

/** Roles lists the roles, each with its hosts and what it assigns to them. */
export default function Roles({ org }) {
  const roles = useData(orgPath(org, "roles", ""), { on: ["role", "setting", "application"] });
  const applications = useData(orgPath(org, "applications", ""), { on: ["application"] });
  const library = useData(may("edit", org) && "/store/applications/", { on: [] });
  const usage = useData(fleetPath(org, { group: "role", limit: 1 }), onHosts).data;
  const hosts = (role) => usage?.groups?.find((group) => group.value === role.name)?.count ?? 0;
  const namesOf = (source) => source.data?.items.map(({ name }) => name) ?? [];
  const known = { applications: namesOf(applications), library: namesOf(library), roles: namesOf(roles) };
  const add = may("edit", org) &&
    roles.data &&
    applications.data &&
    library.data && { label: "Add role", run: () => addRole(org, known) };
  const hostsOf = (role) => hostsURL(org, term("role", role.name));
  const columns = [
    textColumn("Role", "name", { class: "name", href: hostsOf }),
    {
      title: "Hosts",
      value: hosts,
      cell: (role) => usage && count(hosts(role), "host"),
      href: hostsOf,
      class: "nowrap",
      width: 110,
    },
    textColumn("Selector", "q", { class: "mono truncate" }),
    { title: "Applications", value: (role) => role.applications.join(", "), class: "truncate" },
    roles.data?.items.some((role) => role.after) && {
      title: "After",
      value: (role) => (role.after ?? []).join(", "),
      class: "truncate",
    },
    roles.data?.items.some((role) => role.priority) && { title: "Priority", value: (role) => role.priority ?? 0 },
    {
      title: "Settings",
      value: (role) => count(role.settings.length, "setting"),
      href: (role) => levelAt(org, "roles", role.name).url,
    },
    textColumn("Description", "description", { class: "muted truncate optional" }),
    siteColumn(roles.data?.items),
    add && menuColumn((role) => actionsOf(org, role, known)),
  ];
  const example = command("role", "create", "web", { q: "tier=web", app: "nginx", org });
  const text =
    "A role assigns applications and settings to every host that matches its selector, including hosts that you add later.";
  const empty = html`<${EmptyState} text=${text} command=${example}>${button(add)}<//>`;
  return html`
    <${Page} title="Roles" command=${command("role", "list", { org })}>${button(add, "primary")}<//>
    <${List} source=${roles} noun="role" columns=${columns} empty=${empty} />
  `;
}
