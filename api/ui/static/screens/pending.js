import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useData } from "../live.js";
import { orgURL } from "../router.js";
import { textField } from "../schema.js";
import { may } from "../session.js";
import { command, count, sentence } from "../text.js";
import { button, buttonColumn, Option, textColumn, timeColumn } from "../parts/admin.js";
import { openForm } from "../parts/admin-form.js";
import { CommandLine } from "../parts/copy.js";
import { ErrorMessage } from "../parts/error.js";
import { List } from "../parts/list.js";
import { Card, EmptyState, Page } from "../parts/page.js";
import { confirmWrite } from "../parts/write.js";

/** maxCodes is how many machines one request takes. */
const maxCodes = 200;

const discoveryPath = (org, env, ...verb) => orgPath(org, "environments", env, "discovery", ...verb);

const observeField = {
  type: "boolean",
  pretty: "Only observe",
  description: "Muster changes nothing on an observed host.",
};

function acceptOne(org, { code, name, environment: env, duplicate }, onDone) {
  const description = `It calls itself ${name}${duplicate ? `, and ${duplicate}` : ""}. A host that you name here is taken over, with its secrets.`;
  openForm({
    title: `Accept ${code}`,
    verb: "Accept machine",
    fields: { host: textField("Host", { description }), observe: observeField },
    note: () => html`<p>Compare the code with the one that the machine shows. A machine can claim any name.</p>`,
    request: ({ host, observe }) => ({
      method: "POST",
      path: discoveryPath(org, env, "_accept"),
      body: { codes: [code], host, observe },
    }),
    command: ({ host, observe }) => command("agent", "accept", code, { host, observe, org, env }),
    onDone,
  });
}

/** decision returns the item of a menu that accepts or rejects machines of one environment. */
function decision(org, verb, machines, onDone) {
  const [word, env] = [verb.toLowerCase(), machines[0].environment];
  const codes = machines.map(({ code }) => code);
  const run = () =>
    openForm({
      title: `${verb} ${count(codes.length, "machine")} in ${env}`,
      verb: `${verb} ${count(codes.length, "machine")}`,
      danger: verb === "Reject",
      fields: verb === "Accept" ? { observe: observeField } : {},
      note: () => html`<p>${machines.map(({ code, name }) => `${name} (${code})`).join(", ")}</p>`,
      request: ({ observe }) => ({
        method: "POST",
        path: discoveryPath(org, env, `_${word}`),
        body: { codes, observe },
      }),
      command: ({ observe }) => command("agent", word, ...codes, { observe, org, env }),
      onDone,
    });
  return { label: verb, run };
}

function bulkButtons(org, selected, onDone) {
  if (selected.length > maxCodes || selected.some(({ environment }) => environment !== selected[0].environment)) {
    return html`<span class="muted">Select at most ${maxCodes} machines of one environment.</span>`;
  }
  const unique = selected.filter(({ duplicate }) => !duplicate);
  return html`
    ${
      unique.length > 0 && button({ ...decision(org, "Accept", unique, onDone), label: `Accept ${unique.length}` }, "s")
    }
    ${button({ ...decision(org, "Reject", selected, onDone), label: `Reject ${selected.length}` }, "s")}
    ${
      unique.length < selected.length &&
      html`<span class="muted">Accept machines with duplicate names one at a time.</span>`
    }
  `;
}

function Discovery({ org, env }) {
  const path = discoveryPath(org, env);
  const { data, error } = useData(path, { on: ["discovery"] });
  if (!data) return html`<${ErrorMessage} error=${error} />`;
  const line = (...words) => command("agent", "discovery", ...words, { org, env });
  const state = data.enabled ? "off" : "on";
  const toggle = () =>
    confirmWrite({
      title: `Turn discovery ${state} in ${env}`,
      verb: `Turn discovery ${state}`,
      text: data.enabled
        ? "This also deletes the rules."
        : "Any machine that reaches the cluster can then put itself on the waiting list.",
      request: { method: "PUT", path, body: { enabled: !data.enabled } },
      command: line(state),
    });
  const description =
    "One per line, like 10.1.0.0/16. Do not include a proxy or load balancer: all machines behind it have its address.";
  const editRules = () =>
    openForm({
      title: `Accept automatically in ${env}`,
      fields: { autoAccept: { type: "array", items: { type: "string" }, pretty: "Networks", description } },
      initial: { autoAccept: data.autoAccept },
      request: ({ autoAccept = [] }) => ({ method: "PUT", path, body: { autoAccept } }),
      command: ({ autoAccept = [] }) => line({ "auto-accept": autoAccept.join(",") || "none" }),
    });
  const editMode = () =>
    openForm({
      title: `Mode of accepted machines in ${env}`,
      fields: { observe: observeField },
      initial: { observe: data.observe },
      request: ({ observe = false }) => ({ method: "PUT", path, body: { observe } }),
      command: ({ observe = false }) => line({ [`observe=${observe}`]: true }),
    });
  const undo = () =>
    openForm({
      title: `Let a rejected machine ask again in ${env}`,
      verb: "Undo rejection",
      fields: {
        code: textField("Code", {
          required: true,
          description: `The last ones: ${data.rejected.slice(-5).join(", ")}.`,
        }),
      },
      request: ({ code }) => ({
        method: "POST",
        path: discoveryPath(org, env, "_reject"),
        body: { codes: [code], undo: true },
      }),
      command: ({ code }) => command("agent", "reject", code, { undo: true, org, env }),
    });
  const details = html`
    <div class="form">
      <p>Paste this line into a terminal on each machine. It has no secret.</p>
      <${CommandLine} text=${data.line ?? `muster-agent run --discover ${data.discover} --trust ${data.trust}`} />
      ${data.warnings?.map((warning) => html`<p class="notice drift">${sentence(warning)}</p>`)}
    </div>
    <${Option} title="Accepted automatically" action=${{ label: "Edit networks", run: editRules }}>
      ${data.autoAccept.join(", ") || "None"}
    <//>
    <${Option} title="Mode of new hosts" action=${{ label: "Change", run: editMode }}>
      ${data.observe ? "Observed" : "Managed"}
    <//>
    <${Option} title="Rejected" action=${data.rejected.length > 0 && { label: "Undo", run: undo }}>
      ${count(data.rejected.length, "machine")}
    <//>
  `;
  return html`
    <${Card} title="Discovery in ${env}" actions=${button({ label: `Turn ${state}`, run: toggle }, "s")}>
      ${data.enabled ? details : html`<p class="padded muted">Only machines with an enrollment token can join.</p>`}
    <//>
  `;
}

/** Pending lists the machines that ask to join without a token, and says where they may ask. */
export default function Pending({ org }) {
  const machines = useData(orgPath(org, "discovered", ""), { on: ["discovery", "agent"], every: 3000 });
  const environments = useData(orgPath(org), { on: ["environment"] }).data?.environments ?? [];
  const done = () => machines.reload();
  const columns = [
    textColumn("Code", "code", { class: "mono nowrap" }),
    textColumn("Name", "name", { class: "name truncate" }),
    textColumn("Environment", "environment"),
    textColumn("Address", "address", { class: "mono muted" }),
    textColumn("System", "os", { class: "muted truncate" }),
    timeColumn("Last request", "seen"),
    { title: "Duplicate", value: (machine) => sentence(machine.duplicate), class: "differs" },
    buttonColumn((machine) => [
      { label: "Accept", run: () => acceptOne(org, machine, done) },
      decision(org, "Reject", [machine], done),
    ]),
  ];
  const text = "A machine without a token waits here until someone who can deploy to its environment accepts it.";
  return html`
    <${Page}
      title="Pending machines"
      crumbs=${[{ label: "Hosts", href: orgURL(org, "hosts") }]}
      command=${command("agent", "list", { org })}
    />
    <div class="stack">
      <div>
        <${List}
          source=${machines}
          noun="machine"
          columns=${columns}
          rowKey=${({ environment, code }) => `${environment}/${code}`}
          empty=${html`<${EmptyState} text=${text} />`}
          actions=${(selected) => bulkButtons(org, selected, done)}
        />
      </div>
      ${environments.map((env) => may("deploy", org, env) && html`<${Discovery} key=${env} org=${org} env=${env} />`)}
    </div>
  `;
}
