// All applications of an organization.
import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useData } from "../live.js";
import { count } from "../text.js";
import { DefinitionList, usageURL } from "../parts/definition.js";
import { Status } from "../parts/status.js";

/** @param {import("../../types.js").Application} app */
function contents(app) {
  const lists = { package: app.packages, file: app.files, tree: app.trees, service: app.services, user: app.users };
  return Object.entries(lists)
    .filter(([, list]) => list?.length > 0)
    .map(([noun, list]) => count(list.length, noun))
    .join(", ");
}

export default function Applications({ org }) {
  const { data } = useData(`${orgPath(org, "drift", "")}?limit=1000`, { on: ["host"] });
  const drifted = (app) => data?.items.filter((resource) => resource.application === app.name).length ?? 0;
  const columns = [
    { title: "Contents", value: contents, class: "muted truncate optional", width: "24%" },
    {
      title: "Drift",
      value: drifted,
      width: 170,
      cell: (app) => drifted(app) > 0 && html`<${Status} kind="drift">${count(drifted(app), "resource")} drifted<//>`,
      href: (app) => usageURL(org, "application", app.name, "drift"),
    },
  ];
  const purpose = "An application describes packages, files and services. Install it on hosts, and Muster keeps them that way.";
  return html`<${DefinitionList} org=${org} kind="application" purpose=${purpose} columns=${columns} />`;
}
