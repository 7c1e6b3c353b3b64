import { html } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { useData } from "../live.js";
import { term } from "../query.js";
import { command, sentence } from "../text.js";
import { List } from "../parts/list.js";
import { EmptyState, Facts } from "../parts/page.js";
import { Time } from "../parts/time.js";
import { updateColumns } from "../parts/updates.js";
import { confirmWrite } from "../parts/write.js";

const columns = [{ title: "Package", class: "name", value: (row) => row.name }, ...updateColumns("installed")];

/** HostUpdates shows the pending updates of a machine, and why it needs a reboot. */
export default function HostUpdates({ org, host, doc, summary, act, refusal }) {
  const q = term("id", doc.uuid);
  const path = withQuery(orgPath(org, "inventory", "documents", ""), { command: "updates", path: ".", q });
  const source = useData(path, { on: ["host", "machine", "run"], every: 10_000 });
  const updates = source.data?.items[0]?.value ?? {};
  const unknown = (summary.updates?.state ?? "unknown") === "unknown";
  const why =
    updates.error ?? (summary.updates ? "the machine has reported no recent list" : "this host has no machine");
  const refresh = () =>
    confirmWrite({
      title: `Refresh the updates of ${host}`,
      text: "The machine reads its repositories. It installs nothing.",
      verb: "Refresh",
      request: { method: "POST", path: orgPath(org, "inventory", "runs", ""), body: { command: "updates", q } },
      command: command("inventory", "run", "updates", { q, org }),
    });
  const refused = refusal("patch");
  const facts = [
    ["Package manager", updates.manager],
    ["Refreshed", updates.refreshed && html`<${Time} value=${updates.refreshed} />`],
    ["Services that run old code", updates.restart?.join(", ")],
    ["Also stale, but never restarted", updates.spared?.join(", ")],
  ];
  const empty = html`<${EmptyState} title=${unknown ? "No list of updates" : "No pending updates"} />`;
  return html`
    ${source.data && unknown && html`<p class="notice drift">The updates are unknown: ${why}</p>`}
    ${
      updates.unclassified &&
      html`<p class="notice drift">The security updates are unknown: ${updates.unclassified}</p>`
    }
    ${
      updates.broken?.length > 0 &&
      html`<p class="notice drift">Broken since a patch or reboot: ${updates.broken.join(", ")}</p>`
    }
    ${updates.reboot?.length > 0 && html`<p class="notice drift">Needs a reboot: ${updates.reboot.join("; ")}</p>`}
    <div class="row wrap question">
      <div class="grow"><${Facts} items=${facts} /></div>
      ${
        act &&
        summary.updates &&
        html`
          <span class="muted">${sentence(refused)}</span>
          <button class="btn" onClick=${refresh}>Refresh</button>
          <button class="btn" disabled=${Boolean(refused)} onClick=${() => act("reboot")}>Reboot</button>
          <button class="btn primary" disabled=${Boolean(refused)} onClick=${() => act("patch")}>
            Install updates
          </button>
        `
      }
    </div>
    <${List}
      source=${source}
      rows=${source.data && (updates.packages ?? [])}
      columns=${columns}
      noun="update"
      empty=${empty}
    />
  `;
}
