// The tab Machines of a platform: what exists there, and whose it is.
import { html } from "../vendor/preact.js";
import { apiPath, hostPath, withQuery } from "../api.js";
import { useData } from "../live.js";
import { hostURL, orgURL } from "../router.js";
import { formOf, textField } from "../schema.js";
import { may } from "../session.js";
import { bytes, command, sentence } from "../text.js";
import { CommandLine } from "../parts/copy.js";
import { menuColumn } from "../parts/definition.js";
import { confirmDelete, openEdit } from "../parts/edit-form.js";
import { ErrorMessage } from "../parts/error.js";
import { List } from "../parts/list.js";
import { Card, EmptyState } from "../parts/page.js";
import { Status } from "../parts/status.js";
import { Time } from "../parts/time.js";

const OWNERSHIP = {
  used: { kind: "ok", word: "In use" },
  orphan: { kind: "drift", word: "Orphan" },
  foreign: { kind: "none", word: "Foreign" },
  unknown: { kind: "pending", word: "Unknown" },
};

export default function PlatformMachines(props) {
  return html`
    <${props.doc.driver?.className?.endsWith(".PxeDriver") ? PhysicalMachines : VirtualMachines} ...${props} />
  `;
}

function hostColumn(org) {
  const href = (object) => {
    const [env, host] = object.host.split("/");
    return hostURL(org, env, host, "machine");
  };
  return { title: "Host", value: (object) => object.host ?? "", href, class: "truncate" };
}

const useColumn = {
  title: "Use",
  value: ({ status }) => OWNERSHIP[status].word,
  facet: true,
  cell: ({ status }) => html`<${Status} kind=${OWNERSHIP[status].kind}>${OWNERSHIP[status].word}<//>`,
};

function DHCP({ org, name, path }) {
  const { data, error } = useData(`${path}/dhcp`, { on: ["platform"], every: 5000 });
  const lines = (server) =>
    html`<details><summary>${server.name}: ${server.place}</summary><${CommandLine} text=${server.lines} /></details>`;
  return html`
    <${Card} title="Lines for your DHCP server" note="You need none if a node runs with --pxe-dhcp proxy.">
      <div class="form">
        <${ErrorMessage} error=${error} />
        ${data?.servers.map(lines)}
        ${
          data?.nodes.length > 1 &&
          html`
            <p class="muted">The lines name ${data.nodes[0]}. You can also name ${data.nodes.slice(1).join(" or ")}.</p>
          `
        }
        ${data && html`<${CommandLine} text=${command("platform", "show", name, { dhcp: true, org })} />`}
      </div>
    <//>
  `;
}

function PhysicalMachines({ org, name, path }) {
  const source = useData(`${path}/machines/`, { on: ["platform", "machine"], every: 3000 });
  const claim = (title, field, more) => ({
    title,
    value: ({ boot }) => boot?.[field] ?? "",
    class: "truncate",
    ...more,
  });
  const create = ({ id, boot }) =>
    boot &&
    html`<a class="btn s" href=${withQuery(orgURL(org, "hosts", "new"), { platform: name, mac: id })}>Create host</a>`;
  const columns = [
    { title: "MAC address", value: (object) => object.id, class: "mono nowrap" },
    useColumn,
    hostColumn(org),
    claim("Serial number", "serial"),
    claim("Vendor", "vendor", { facet: true }),
    claim("Product", "product"),
    claim("Last boot", "seen", { class: "nowrap", cell: ({ boot }) => boot && html`<${Time} value=${boot.seen} />` }),
    may("deploy", org) && { title: "", class: "num nowrap", width: 120, cell: create },
  ];
  const empty = html`
    <${EmptyState}
      title="No machines yet"
      text="Boot a machine from the network, and it appears here. Its disks are not touched."
    />
  `;
  return html`
    <div class="stack">
      <div><${List} source=${source} noun="machine" columns=${columns} empty=${empty} /></div>
      ${!source.error && html`<${DHCP} org=${org} name=${name} path=${path} />`}
    </div>
  `;
}

function VirtualMachines({ org, name, path }) {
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
  const columns = [
    { title: "Name", value: (object) => object.name, class: "truncate" },
    { title: "Kind", value: (object) => sentence(object.kind), facet: true },
    useColumn,
    hostColumn(org),
    { title: "Power", value: (object) => sentence(object.state?.toLowerCase()) },
    {
      title: "Size",
      value: (object) => object.size,
      cell: (object) => object.size > 0 && bytes(object.size),
      class: "num",
    },
    may("deploy", org) && menuColumn(actions),
  ];
  const empty = html`
    <${EmptyState}
      title="No machines yet"
      text="Machines and disks on this platform appear here, also those that no host uses."
    />
  `;
  return html`<${List} source=${source} noun="machine" columns=${columns} empty=${empty} />`;
}
