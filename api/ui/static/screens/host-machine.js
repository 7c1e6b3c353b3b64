// The tab Machine of a host: provisioning with its timeline, and the consoles.
import { html, useEffect } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useData } from "../live.js";
import { hostURL, param, urlWith } from "../router.js";
import { formOf, textField } from "../schema.js";
import { may } from "../session.js";
import { command, duration, sentence } from "../text.js";
import { Display, SerialConsole } from "../parts/console.js";
import { openDialog } from "../parts/dialog.js";
import { EditDialog, openEdit } from "../parts/edit-form.js";
import { ErrorMessage } from "../parts/error.js";
import { Card, EmptyState, Tabs } from "../parts/page.js";
import { Status } from "../parts/status.js";
import { Time } from "../parts/time.js";
import { confirmWrite, WriteForm } from "../parts/write.js";

const RESULTS = {
  running: ["running", "Running"],
  done: ["ok", "Succeeded"],
  failed: ["error", "Failed"],
  canceled: ["offline", "Canceled"],
  warning: ["drift", "Warning"],
  note: ["none", ""],
};

const provisioning = ({ org, env, host, path }) => ({
  title: `Provision ${host}`,
  verb: "Provision",
  request: { method: "POST", path: `${path}/instance/`, body: {} },
  command: command("machine", "provision", host, { org, env }),
});

/** @param {import("../../types.js").MachineEntry} entry */
function step(entry) {
  const [kind, word] = RESULTS[entry.result] ?? RESULTS.note;
  const remarks = [
    word,
    entry.durationMs > 0 && duration(entry.durationMs),
    entry.attempt > 1 && `attempt ${entry.attempt}`,
    entry.actor,
  ];
  return html`
    <li key=${entry.number}>
      <div class="row">
        <${Status} kind=${kind}>${sentence(entry.step)}<//>
        <span class="muted small grow truncate">${remarks.filter(Boolean).join(" · ")}</span>
        <span class="muted small"><${Time} value=${entry.start} /></span>
      </div>
      ${entry.text && html`<p class=${kind === "error" ? "removed" : "muted"}>${sentence(entry.text)}</p>`}
    </li>
  `;
}

const Timeline = ({ entries }) => html`
  <${Card} title="Timeline">
    <div class="machine-steps" tabindex="0" role="log" aria-label="Timeline"><ol>${entries.map(step)}</ol></div>
  <//>
`;

function AttachDialog({ org, env, host, path, kind, onClose }) {
  const { data, loading } = useData(may("view", org) && orgPath(org, `${kind}s`, ""), { on: [kind] });
  const field = textField(sentence(kind), { required: true, select: true, enum: data?.items.map(({ name }) => name) });
  if (loading) return null;
  return html`
    <${EditDialog}
      title="Choose the ${kind} of ${host}"
      verb="Save"
      path="${path}/${kind}/"
      schema=${formOf({ [kind]: field })}
      command=${(value) => command("host", "edit", host, { [kind]: value[kind], org, env })}
      onClose=${onClose}
    />
  `;
}

function Provision(props) {
  const { org, env, host, doc } = props;
  if (!may("operate", org, env, host)) return html`<${Card}><${EmptyState} text="This host has no machine." /><//>`;
  const choice = (kind) => html`
    <dt>${sentence(kind)}</dt>
    <dd>
      ${doc[kind]}
      <button type="button" class="link" onClick=${() => openDialog(AttachDialog, { ...props, kind })}>
        ${doc[kind] ? "Change" : "Choose"} ${kind}
      </button>
    </dd>
  `;
  const write = provisioning(props);
  return html`
    <${Card} class="workbench" title="Provision a machine">
      <${WriteForm}
        key="${doc.platform}/${doc.distribution}"
        ...${write}
        request=${doc.platform && doc.distribution ? write.request : null}
      >
        <dl class="machine-choices">
          ${choice("platform")}${choice("distribution")}
          <dt>Size and network</dt>
          <dd><a class="link" href=${hostURL(org, env, host, "settings")}>Review the settings</a></dd>
        </dl>
      <//>
    <//>
  `;
}

function Actions(props) {
  const { org, env, host, path, instance } = props;
  const image = () =>
    openEdit({
      title: `Create an image of ${host}`,
      verb: "Create image",
      path: `${path}/instance/_create_image`,
      schema: formOf({
        name: textField("Name", { required: true }),
        createDistribution: {
          type: "boolean",
          pretty: "Also add a distribution",
          description: "New hosts can then start from this image.",
        },
      }),
      toRequest: () => ({ method: "PUT" }),
      command: ({ name }) => command("machine", "image", host, name, { org, env }),
    });
  return html`
    <div class="tab-actions">
      ${
        instance.state === "ERROR" &&
        html`<button class="btn" onClick=${() => confirmWrite(provisioning(props))}>Provision again</button>`
      }
      ${
        ["RUNNING", "STOPPED"].includes(instance.state) &&
        instance.synapseState !== "None" &&
        html`<button class="btn" onClick=${image}>Create image</button>`
      }
    </div>
  `;
}

function Consoles({ org, env, host, path, instance }) {
  const seesScreen = may("shell", org, env, host);
  const current = seesScreen && param("view") === "screen" ? "screen" : "serial";
  const tab = (id, label) => ({ id, label, href: urlWith({ view: id }) });
  return html`
    <${Card} class="consoles">
      <${Tabs}
        label="Consoles"
        current=${current}
        tabs=${[tab("serial", "Serial console"), seesScreen && tab("screen", "Screen")]}
      />
      <${current === "screen" ? Display : SerialConsole}
        key=${instance.uuid}
        path="${path}/machine/"
        state=${`${instance.state} ${instance.waiting}`}
      />
    <//>
  `;
}

export default function HostMachine(props) {
  const { org, env, host, path, doc } = props;
  const defined = doc.state === "DEFINED";
  const { data: instance } = useData(!defined && `${path}/instance/`);
  const timeline = useData(`${path}/machine/timeline`);
  const entries = timeline.data?.items ?? [];
  const working = doc.state === "PROVISIONING" || entries.some((entry) => entry.result === "running");
  useEffect(() => {
    const timer = working && setInterval(timeline.reload, 1000); // progress within a step causes no event
    return () => clearInterval(timer);
  }, [working]);
  const operates = instance && may("operate", org, env, host);
  if (!defined && !doc.platform) {
    return html`
      <${Card}>
        <${EmptyState} text="This machine was enrolled, not created by a platform, so Muster has no console for it." />
      <//>
    `;
  }
  return html`
    ${operates && html`<${Actions} ...${props} instance=${instance} />`}
    <${ErrorMessage} error=${instance?.error || timeline.error} />
    <div class=${entries.length > 0 && (defined || operates) ? "cols machine" : ""}>
      ${entries.length > 0 && html`<${Timeline} entries=${entries} />`}
      ${
        defined
          ? html`<${Provision} ...${props} />`
          : operates && html`<${Consoles} ...${props} instance=${instance} />`
      }
    </div>
  `;
}
