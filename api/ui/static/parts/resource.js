import { html, useLayoutEffect, useState } from "../vendor/preact.js";
import { hostPath, send } from "../api.js";
import { useData } from "../live.js";
import { MASK } from "../schema.js";
import { may } from "../session.js";
import { sentence } from "../text.js";
import { DiffBox } from "./diff.js";
import { ErrorMessage } from "./error.js";

const nouns = {
  directories: "directory",
  repos: "repository",
  hosts: "hosts entry",
  permissions: "permission rule",
  selinux: "SELinux rule",
  sshkeys: "SSH key",
  sudoers: "sudo rule",
};

/** parseResource returns the parts of an id like applications/web/files/site, and the noun for its type. */
export function parseResource(id = "") {
  const [, application, type = "", ...name] = id.split("/");
  const noun = nouns[type] ?? type.replace(/^(\w+)s$/, "$1");
  return { application, type, noun, name: name.join("/") };
}

/**
 * FileDiff shows the lines in which a file of a machine differs. The agent sends the file, and each reading is audited.
 * So it is read again only when version, any text, changes.
 */
export function FileDiff({ org, env, host, resource, version }) {
  const { application, name } = parseResource(resource);
  const allowed = may("shell", org, env, host);
  const path = hostPath(org, env, host, "applications", application, "files", name, "diff");
  // the server masks a diff unless the query says reveal
  const masked = useData(allowed && path, { on: [], reveal: true });
  const [revealed, setRevealed] = useState({ of: "", data: undefined, error: undefined });
  useLayoutEffect(() => masked.reload, [version]);
  const isRevealed = revealed.of === path + version;
  const { data, error } = isRevealed && revealed.data ? revealed : masked;
  const reveal = () =>
    send({ path, query: { reveal: true }, reveal: true })
      .then((answer) => setRevealed({ of: path + version, data: answer.data, error: undefined }))
      .catch((refusal) => setRevealed({ of: path + version, data: undefined, error: refusal }));
  if (!allowed)
    return html`
      <p class="muted">
        To see the lines, you need permission to run commands on this host, because a file may contain secrets.
      </p>
    `;
  if (error) return html`<p class="muted">The lines cannot be shown: ${error.message}</p>`;
  if (!data) return html`<p class="muted">Asking the agent for the file</p>`;
  if (!data.diff) return html`<p class="muted">${sentence(data.note ?? "the content is as expected")}.</p>`;
  const [from, to] = data.showsDrift ? ["expected", "actual"] : ["actual", "expected"];
  const mayReveal = data === masked.data && data.diff.includes(MASK) && may("secrets", org, env, host);
  return html`
    <${DiffBox} text=${data.diff} label="Difference of ${data.path}" from=${from} to=${to}>
      ${mayReveal && html`<button type="button" class="link" onClick=${reveal}>Show secrets</button>`}
    <//>
    <${ErrorMessage} error=${isRevealed && revealed.error} />
  `;
}
