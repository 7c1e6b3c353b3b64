// The applications that come with Muster.
import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useData } from "../live.js";
import { navigate, orgURL } from "../router.js";
import { may } from "../session.js";
import { command, sentence } from "../text.js";
import { buttonColumn, textColumn } from "../parts/admin.js";
import { ApplicationTabs } from "../parts/library.js";
import { List } from "../parts/list.js";
import { Page } from "../parts/page.js";
import { openScreenDialog } from "../parts/screen.js";

/** Library lists the library's applications, and the organization's copies of each. */
export default function Library({ org }) {
  const library = useData("/store/applications/", { on: [] });
  const copies = useData(orgPath(org, "purchased", "applications", ""), { on: ["application"] }).data?.items ?? [];
  const copiesOf = (entry) => copies.filter((copy) => copy.library === entry.name).map(({ name }) => name);
  const link = (name, i) => html`${i > 0 && ", "}<a class="link" href=${orgURL(org, "applications", name)}>${name}</a>`;
  const onDone = (name) => navigate(orgURL(org, "applications", name));
  const add = ({ name }) => [
    { label: "Add", run: () => openScreenDialog("application-add", { org, initial: name, onDone }) },
  ];
  const columns = [
    textColumn("Name", "name", { class: "name nowrap", width: "18%" }),
    { title: "Description", value: (entry) => sentence(entry.description), class: "muted truncate optional" },
    { title: "Tested on", value: (entry) => entry.tested.join(", "), class: "muted optional", width: "14%" },
    {
      title: "Expected to work on",
      value: (entry) => entry.expected.join(", "),
      class: "muted optional",
      width: "22%",
    },
    { title: "Added as", value: copiesOf, cell: (entry) => copiesOf(entry).map(link), class: "truncate", width: "14%" },
    may("edit", org) && buttonColumn(add),
  ];
  return html`
    <${Page} title="Library" command=${command("library", "list")} />
    <${ApplicationTabs} org=${org} current="library" />
    <${List} source=${library} noun="application" columns=${columns} />
  `;
}
