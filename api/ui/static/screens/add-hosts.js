import { html, useState } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useFleet } from "../fleet.js";
import { useData } from "../live.js";
import { orgURL } from "../router.js";
import { may } from "../session.js";
import { command, count, sentence } from "../text.js";
import { CommandLine } from "../parts/copy.js";
import { Dialog } from "../parts/dialog.js";
import { ErrorMessage } from "../parts/error.js";
import { Field } from "../parts/field.js";
import { Status } from "../parts/status.js";
import { WriteForm } from "../parts/write.js";

function InstallLine({ org, token, before }) {
  const added = useFleet(org).total - before;
  return html`
    <div class="form">
      <p>Paste this line into a terminal on each machine. It works for a day, and is shown only now. Keep it secret.</p>
      <${CommandLine} text=${token.line ?? token.token} />
      ${token.warnings?.map((warning) => html`<p class="notice drift">${sentence(warning)}</p>`)}
      <p role="status">
        <${Status} kind=${added > 0 ? "ok" : "running"}>
          ${added > 0 ? `${count(added, "host")} added` : "Waiting for an agent to connect"}
        <//>
      </p>
    </div>
  `;
}

function FirstEnvironment({ org }) {
  const [name, setName] = useState("Production");
  const request = name ? { method: "POST", path: orgPath(org, "environments", ""), body: { name } } : null;
  return html`
    <${WriteForm} request=${request} verb="Create environment" command=${command("env", "create", name, { org })}>
      <${Field}
        label="Environment"
        help="Each host belongs to an environment. There is none yet."
        value=${name}
        onInput=${setName}
      />
    <//>
  `;
}

/** Enroll makes the command that turns existing machines into hosts. */
export function Enroll({ org }) {
  const { data, error } = useData(orgPath(org), { on: ["environment"] });
  const { total } = useFleet(org);
  const [chosen, setChosen] = useState("");
  const [observe, setObserve] = useState(false);
  const [ephemeral, setEphemeral] = useState("");
  const [created, setCreated] = useState(undefined);
  if (created) return html`<${InstallLine} org=${org} ...${created} />`;
  if (!data) return html`<${ErrorMessage} error=${error} />`;
  if (data.environments.length === 0 && may("edit", org)) return html`<${FirstEnvironment} org=${org} />`;
  const environments = data.environments.filter((name) => may("deploy", org, name));
  const env = chosen || environments[0];
  if (!env)
    return html`
      <p class="padded muted">
        To enroll an existing machine, ask someone who can deploy to the environment for the command.
      </p>
    `;
  const request = {
    method: "POST",
    path: orgPath(org, "environments", env, "enrolltokens", ""),
    body: { uses: 0, expires: "24h", observe, ephemeral },
  };
  return html`
    <${WriteForm}
      request=${request}
      verb="Create command"
      command=${command("token", "create", { observe, ephemeral, org, env })}
      onDone=${(answer) => setCreated({ token: answer.data, before: total })}
    >
      <${Field}
        label="Environment"
        help="One command installs the agent, and makes each machine a host of this environment."
        options=${environments}
        value=${env}
        onInput=${setChosen}
      />
      <${Field}
        type="checkbox"
        label="Only observe these hosts"
        help="Muster changes nothing on them, and reports each difference as drift."
        value=${observe}
        onInput=${setObserve}
      />
      <${Field}
        label="Retire when offline for"
        help="For machines that an autoscaler destroys, enter a time such as 15m. Leave it empty to keep offline hosts."
        value=${ephemeral}
        onInput=${setEphemeral}
      />
    <//>
  `;
}

/** AddHosts enrolls existing machines, or leads to provisioning. */
export default function AddHosts({ org, onClose }) {
  return html`
    <${Dialog} title="Add hosts" onClose=${onClose}>
      <p class="padded divided">
        Enroll existing machines below, or <a class="link" href=${orgURL(org, "hosts", "new")}>
          provision new ones on a platform
        </a>.
        Machines without a token can <a class="link" href=${orgURL(org, "hosts", "pending")}>wait to be accepted</a>.
      </p>
      <${Enroll} org=${org} />
    <//>
  `;
}
