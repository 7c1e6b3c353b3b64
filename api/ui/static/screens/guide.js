// The first-run guide. Each step completes itself when the server reports its result.
import { html, useEffect, useState } from "../vendor/preact.js";
import { hostPath, orgPath } from "../api.js";
import { asExpanded } from "../comodit.js";
import { onHosts, useFleet } from "../fleet.js";
import { useData } from "../live.js";
import { setPreference } from "../preferences.js";
import { hostURL, orgURL } from "../router.js";
import { command, sentence, shellWord } from "../text.js";
import { CommandLine } from "../parts/copy.js";
import { Icon } from "../parts/icon.js";
import { Page } from "../parts/page.js";
import { FileDiff } from "../parts/resource.js";
import { HostStatus, Status } from "../parts/status.js";
import { confirmWrite, WriteForm } from "../parts/write.js";
import { Enroll } from "./add-hosts.js";

const greeting = "/etc/muster-example/greeting";
const example = asExpanded({
  name: "example",
  description: "A greeting, and a script that edits it to show drift",
  parameters: [{ key: "greeting", value: "Hello", schema: { type: "string" } }],
  files: [
    {
      name: "greeting",
      path: greeting,
      mode: "644",
      content: "${greeting} from ${_host.name}.\nMuster keeps this file as it is.\n",
    },
    {
      name: "edit",
      path: "/etc/muster-example/edit",
      mode: "755",
      content: '#!/bin/sh\necho "Someone added this line." >> "$(dirname "$0")/greeting"\n',
    },
  ],
  handlers: [{ name: "edit", do: [{ action: "execute", resource: "file://edit" }] }],
});

function Step({ position, title, done, active, result, children }) {
  return html`
    <li class="card" aria-current=${active ? "step" : undefined}>
      <header>
        <span class="step-mark ${done ? "done" : ""}" role="img" aria-label=${done ? "Done" : `Step ${position}`}>
          ${done ? html`<${Icon} name="check" />` : position}
        </span>
        <h2>${title}</h2>
        <div class="r" role="status">${done && result}</div>
      </header>
      ${active && children}
    </li>
  `;
}

function Configure({ org, host }) {
  const applications = useData(orgPath(org, "applications", ""), { on: ["application"] }).data?.items;
  const exists = applications?.some((app) => app.name === example.name);
  if (host.applications.includes(example.name)) {
    return html`<p class="padded"><${HostStatus} status=${host.status} /> ${sentence(host.reason)}</p>`;
  }
  if (applications && !exists) {
    return html`
      <${WriteForm}
        key="create"
        verb="Create example"
        request=${{ method: "POST", path: orgPath(org, "applications", ""), body: example }}
      >
        <p>
          An application says what belongs on a machine. The example has two small files in <code>/etc/muster-example</code>.
        </p>
      <//>
    `;
  }
  const request = {
    method: "POST",
    path: hostPath(org, host.environment, host.name, "applications", ""),
    body: { application: example.name },
  };
  return html`
    <${WriteForm}
      key="install"
      verb="Install example"
      request=${exists ? request : null}
      command=${command("app", "install", example.name, host.name, { org, env: host.environment })}
    >
      <p>Every change shows its plan first. This one installs the example on ${host.name}.</p>
    <//>
  `;
}

function CauseDrift({ org, host }) {
  const { environment: env, name } = host;
  const properties = useData(hostPath(org, env, name, "instance", ""), { on: [] }).data?.properties;
  // the root directory of an agent, or "true" on a platform
  const simulated = properties?.find(({ key }) => key === "simulated")?.value;
  if (simulated) {
    const hasRoot = simulated.startsWith("/");
    const file = hasRoot ? shellWord(simulated + greeting) : `muster-dev/machines/*/root${greeting}`;
    return html`
      <div class="form">
        <p>
          This machine is simulated, so it runs no script.${" "}
          ${
            hasRoot
              ? "Edit its file:"
              : html`Its files are in the directory <code>muster-dev</code>, or that of <code>--data</code>. Edit one:`
          }
        </p>
        <${CommandLine} text=${`echo 'Someone added this line.' | tee -a ${file}`} />
        <${Status} kind="running">The agent is watching the file<//>
      </div>
    `;
  }
  const edit = () =>
    confirmWrite({
      title: "Edit the file with a script",
      verb: "Run script",
      request: {
        method: "PUT",
        path: hostPath(org, env, name, "applications", example.name, "handler", "edit", "_run"),
      },
      command: command("app", "run-handler", example.name, "edit", name, { org, env }),
    });
  return html`
    <p class="padded">
      Edit <code>${greeting}</code> on ${name} by hand, or let the example's script add a line to it.
    </p>
    <div class="form-footer">
      <button class="btn primary" onClick=${edit}>Edit it for me</button>
      <${Status} kind="running">The agent is watching the file<//>
    </div>
  `;
}

const Unconnected = ({ org, host }) => html`
  <p class="padded row wrap">
    <b>${host.name}</b><${HostStatus} status=${host.status} /><span class="muted">${sentence(host.reason)}</span>
    <a class="btn primary end" href=${hostURL(org, host.environment, host.name, "machine")}>Open its machine</a>
  </p>
`;

function Reapply({ org, host }) {
  const { environment: env, name } = host;
  const request = { method: "PUT", path: hostPath(org, env, name, "drift", "_reapply") };
  const reapply = () =>
    confirmWrite({
      title: `Reapply on ${name}`,
      verb: "Reapply",
      request,
      command: command("drift", "reapply", name, { org, env }),
    });
  return html`
    <div class="detail">
      <p class="row"><${HostStatus} status="drifted" /> The agent has noticed the edit.</p>
      <${FileDiff}
        org=${org}
        env=${env}
        host=${name}
        resource="applications/example/files/greeting"
        version=${host.since}
      />
    </div>
    <div class="form-footer"><button class="btn primary" onClick=${reapply}>Reapply</button></div>
  `;
}

/** Guide leads from an empty organization to a repaired drift. */
export default function Guide({ org }) {
  const host = useFleet(org).first;
  const [seenDrift, setSeenDrift] = useState(false);
  const lastDrift = useData(orgPath(org, "drift", ""), onHosts).data?.lastDrift;
  const connected = Boolean(host) && host.agent !== "none";
  const installing = host?.lastChange?.result !== "succeeded" && host?.lastChange?.installs;
  const configured = connected && host.applications.includes(example.name) && !installing;
  const drifted = configured && host.drift > 0;
  const repaired = configured && !drifted && (seenDrift || Boolean(lastDrift));
  useEffect(() => setPreference("guide", org), []);
  useEffect(() => void (drifted && setSeenDrift(true)), [drifted]);

  const leave = () => setPreference("guide", "");
  const hostLink =
    host && html`<a class="link" href=${hostURL(org, host.environment, host.name)}>${host.name} is connected</a>`;
  return html`
    <div class="guide">
      <${Page} title="Get started" note="Three steps, about two minutes" command=${command("token", "create", { org })}>
        ${
          host &&
          html`
            <button class="btn ${repaired ? "primary" : "quiet"}" onClick=${leave}>
              ${repaired ? "Go to the overview" : "Skip the guide"}
            </button>
          `
        }
      <//>
      <ol class="stack">
        <${Step} position="1" title="Add a machine" done=${connected} active=${!connected} result=${hostLink}>
          <${host?.platform ? Unconnected : Enroll} org=${org} host=${host} />
        <//>
        <${Step}
          position="2"
          title="Configure it"
          done=${configured}
          active=${connected && !configured}
          result=${html`<a class="link" href=${orgURL(org, "applications", example.name)}>example is installed</a>`}
        >
          <${Configure} org=${org} host=${host} />
        <//>
        <${Step}
          position="3"
          title="See drift, and reapply the file"
          done=${repaired}
          active=${configured && !repaired}
          result="The file is as expected again"
        >
          <${drifted ? Reapply : CauseDrift} org=${org} host=${host} />
        <//>
      </ol>
      ${
        !host &&
        html`
          <p class="muted">
            No machine at hand? <a class="link" href=${orgURL(org, "hosts", "new")}>Provision one on a platform</a>.
          </p>
        `
      }
    </div>
  `;
}
