// The tab Machines of a platform: what exists there, and whose it is.
import { html } from "../vendor/preact.js";
import { apiPath, hostPath } from "../api.js";
import { useData } from "../live.js";
import { hostURL } from "../router.js";
import { formOf, textField } from "../schema.js";
import { may } from "../session.js";
import { bytes, command, sentence } from "../text.js";
import { menuColumn } from "../parts/definition.js";
import { confirmDelete, openEdit } from "../parts/edit-form.js";
import { List } from "../parts/list.js";
import { EmptyState } from "../parts/page.js";
import { Status } from "../parts/status.js";

const OWNERSHIP = {
  used: { kind: "ok", word: "In use" },
  orphan: { kind: "drift", word: "Orphan" },
  foreign: { kind: "none", word: "Foreign" },
};

export default function PlatformMachines({ org, name, path }) {
  const source = useData(`${path}/machines/`, { on: ["platform", "machine"] });
  const adopt = (machine) =>
    openEdit({
      title: `Adopt ${machine.name}`,
      verb: "Adopt",
      path,
      schema: formOf({
        env: textField("Environment", { required: true }),
        host: textField("Host", { required: true, description: "A host of this platform that has no machine." }),
      }),
      toRequest: ({ env, host }) => ({
        method: "PUT",
        path: hostPath(org, env, host, "machine", "_adopt"),
        query: { machine: machine.id },
        body: undefined,
      }),
      command: ({ env, host }) => command("machine", "adopt", host, machine.id, { org, env }),
    });
  const remove = (object) =>
    confirmDelete({
      title: `Delete ${object.kind} ${object.name}`,
      text: "No host uses it. It is deleted from the platform with all its data.",
      typeName: object.name,
      path: path + apiPath("machines", object.id),
      command: command("platform", "clean", name, { org }),
    });
  const actions = (object) => [
    object.adoptable && { label: "Adopt", run: () => adopt(object) },
    object.status === "orphan" && { label: "Delete", run: () => remove(object), danger: true },
  ];
  const hostOf = (object) => {
    const [env, host] = object.host.split("/");
    return hostURL(org, env, host, "machine");
  };
  const columns = [
    { title: "Name", value: (object) => object.name, class: "truncate" },
    { title: "Kind", value: (object) => sentence(object.kind), facet: true },
    {
      title: "Use",
      value: ({ status }) => OWNERSHIP[status].word,
      facet: true,
      cell: ({ status }) => html`<${Status} kind=${OWNERSHIP[status].kind}>${OWNERSHIP[status].word}<//>`,
    },
    { title: "Host", value: (object) => object.host ?? "", href: hostOf, class: "truncate" },
    { title: "Power", value: (object) => sentence(object.state?.toLowerCase()) },
    { title: "Size", value: (object) => object.size, cell: (object) => object.size > 0 && bytes(object.size), class: "num" },
    may("operate", org) && menuColumn(actions),
  ];
  const empty = html`<${EmptyState} title="No machines yet" text="Machines and disks on this platform appear here, also those that no host uses." />`;
  return html`<${List} source=${source} noun="machine" columns=${columns} empty=${empty} />`;
}
