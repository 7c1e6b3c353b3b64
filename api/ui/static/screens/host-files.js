import { html, useEffect, useState } from "../vendor/preact.js";
import { apiPath, orgPath, send, withQuery } from "../api.js";
import { useData } from "../live.js";
import { param, setParams, urlWith } from "../router.js";
import { may } from "../session.js";
import { CopyButton } from "../parts/copy.js";
import { ErrorMessage } from "../parts/error.js";
import { Field } from "../parts/field.js";
import { Icon } from "../parts/icon.js";
import { Card } from "../parts/page.js";

const maxShown = 200_000;

function Content({ data, error }) {
  if (data === undefined) return html`<${ErrorMessage} error=${error} />`;
  if (data.includes("\0")) return html`<p class="muted">This is a binary file.</p>`;
  return html`
    <div class="content">
      <pre class="code" tabindex="0">${data.slice(0, maxShown) || "(empty)"}</pre>
      <${CopyButton} text=${data} />
    </div>
    ${data.length > maxShown && html`<p class="muted">Only the beginning is shown. Copy includes the whole file.</p>`}
  `;
}

function Rendered({ path, file, readsMachine }) {
  const result = useData(path + apiPath("applications", file.application, "files", file.name), { as: "text" });
  return html`
    <div class="row wrap">
      <h3 class="mono">${file.path}</h3>
      <span class="muted">expected content</span>
      ${
        readsMachine &&
        html`<a class="link end" href=${urlWith({ file: "machine", path: file.path })}>Read from the machine</a>`
      }
    </div>
    <${Content} ...${result} />
  `;
}

/** OnMachine reads a file only on request, because it may show secrets and is audited. */
function OnMachine({ path }) {
  const [result, setResult] = useState({});
  function read(event) {
    event.preventDefault();
    /** @type {import("../api.js").Request} */
    const request = { path: withQuery(`${path}/instance/files`, { path: param("path") }), as: "text", reveal: true };
    send(request).then(setResult, (error) => setResult({ error }));
  }
  return html`
    <form class="stack" onSubmit=${read}>
      <${Field}
        label="Path"
        class="in mono"
        placeholder="/etc/hosts"
        required
        value=${param("path")}
        onInput=${(text) => setParams({ path: text })}
        help="The file is shown as it is, with any secrets. The audit log records each time that you read it."
      />
      <p><button class="btn primary">Read file</button></p>
    </form>
    <${Content} ...${result} />
  `;
}

function Preview({ path, doc }) {
  const [template, setTemplate] = useState("${_host.name}");
  const [application, setApplication] = useState("");
  const [result, setResult] = useState({});
  useEffect(() => {
    const abort = new AbortController();
    const request = {
      method: "POST",
      path: `${path}/_preview`,
      query: { obfuscate: true },
      body: { template, application },
      signal: abort.signal,
    };
    const timer = setTimeout(
      () => send(request).then(setResult, (error) => abort.signal.aborted || setResult({ error })),
      300,
    );
    return () => {
      clearTimeout(timer);
      abort.abort();
    };
  }, [template, application]);
  const options = [{ value: "", label: "The host" }, ...doc.applications];
  return html`
    <${Field} label="Settings of" options=${options} value=${application} onInput=${setApplication} />
    <${Field} label="Template" class="in mono" multiline spellcheck=${false} value=${template} onInput=${setTemplate} />
    <${Content} ...${result} />
  `;
}

/** HostFiles shows the expected content of managed files, any file of the machine, and the result of any template. */
export default function HostFiles({ org, env, host, path, doc, summary, refusal }) {
  const { data, loading } = useData(may("shell", org, env, host) && orgPath(org, "applications", ""), {
    on: ["application"],
  });
  const readsMachine = may("shell", org, env, host) && summary.agent === "online" && !refusal("files");
  const installed = data?.items.filter((app) => doc.applications.includes(app.name)) ?? [];
  const files = installed.flatMap((app) => (app.files ?? []).map((file) => ({ ...file, application: app.name })));
  const entries = [
    ...files.map((file) => ({
      id: `${file.application}/${file.name}`,
      title: file.path,
      text: `file of ${file.application}`,
      View: Rendered,
      file,
    })),
    readsMachine && {
      id: "machine",
      icon: "search",
      title: "Any file of the machine",
      text: "its actual content",
      View: OnMachine,
    },
    { id: "template", icon: "terminal", title: "Try a template", text: "its result on this host", View: Preview },
  ].filter(Boolean);
  const current = entries.find(({ id }) => id === param("file")) ?? entries[0];
  const item = ({ id, icon = "file", title, text }) => html`
    <li key=${id} data-row tabindex="-1">
      <a href=${urlWith({ file: id })} data-replace aria-current=${id === current.id || undefined}>
        <${Icon} name=${icon} /><b class="truncate">${title}</b><small>${text}</small>
      </a>
    </li>
  `;
  if (loading) return null;
  return html`
    <${Card} title="Files" note=${refusal("files")}>
      <div class="split">
        <ul>${entries.map(item)}</ul>
        <div class="detail">
          <${current.View} path=${path} doc=${doc} file=${current.file} readsMachine=${readsMachine} />
        </div>
      </div>
    <//>
  `;
}
