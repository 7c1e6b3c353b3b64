// All applications of an organization.
import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useData } from "../live.js";
import { navigate, orgURL } from "../router.js";
import { count } from "../text.js";
import { DefinitionList, usageURL } from "../parts/definition.js";
import { ApplicationTabs } from "../parts/library.js";
import { openScreenDialog } from "../parts/screen.js";
import { Status } from "../parts/status.js";

/** @param {import("../../types.js").Application} app */
function contents(app) {
  const lists = { package: app.packages, file: app.files, tree: app.trees, service: app.services, user: app.users };
  return Object.entries(lists)
    .filter(([, list]) => list?.length > 0)
    .map(([noun, list]) => count(list.length, noun))
    .join(", ");
}

const originText = (copy) =>
  copy ? (copy.canPull && "Update available") || (copy.edited ? "Edited" : "Up to date") : "";

export default function Applications({ org }) {
  const { data } = useData(`${orgPath(org, "drift", "")}?limit=1000`, { on: ["host"] });
  const drifted = (app) => data?.items.filter((resource) => resource.application === app.name).length ?? 0;
  const copies = useData(orgPath(org, "purchased", "applications", ""), { on: ["application"] }).data?.items ?? [];
  const origin = (app) => originText(copies.find(({ name }) => name === app.name));
  const columns = [
    copies.length > 0 && { title: "Library", value: origin, class: "muted truncate fit optional" },
    { title: "Contents", value: contents, class: "muted truncate fit optional" },
    {
      title: "Drift",
      value: drifted,
      class: "truncate fit",
      cell: (app) => drifted(app) > 0 && html`<${Status} kind="drift">${count(drifted(app), "resource")} drifted<//>`,
      href: (app) => usageURL(org, "application", app.name, "drift"),
    },
  ];
  const add = () =>
    openScreenDialog("application-add", { org, onDone: (name) => navigate(orgURL(org, "applications", name)) });
  const purpose =
    "An application describes packages, files and services, and Muster keeps hosts that way. Take one from the library, or write your own.";
  const tabs = html`<${ApplicationTabs} org=${org} current="applications" />`;
  return html`
    <${DefinitionList} org=${org} kind="application" purpose=${purpose} columns=${columns} onAdd=${add} tabs=${tabs} />
  `;
}
