// The output of a rollout's commands and checks.
import { html, useEffect, useLayoutEffect, useRef, useState } from "../vendor/preact.js";
import { orgPath, send } from "../api.js";
import { changeKind, onChanges } from "../fleet.js";
import { useData } from "../live.js";
import { maySomewhere } from "../session.js";
import { count, sentence } from "../text.js";
import { saveFile, showFailure } from "./admin-form.js";
import { CopyButton } from "./copy.js";
import { ErrorMessage } from "./error.js";
import { worstFirst } from "./host-grid.js";
import { Card } from "./page.js";
import { Status } from "./status.js";

const pollMs = 400;
const maxLive = 64 * 1024;
const namedHosts = 8;

const nameOf = (host) => host.split("/").at(-1);

/** useLive returns the newest lines of the running commands, each after its host if there are several. */
function useLive(path, running, several) {
  const [text, setText] = useState("");
  const after = useRef("");
  useEffect(() => {
    if (!running) return;
    const abort = new AbortController();
    let timer;
    const named = ({ host, text }) =>
      several ? text.replace(/[^\n]*\n|[^\n]+/g, (line) => `${nameOf(host)}: ${line}`) : text;
    async function poll() {
      try {
        if (!document.hidden) {
          const { data } = await send({ path, query: { after: after.current }, reveal: true, signal: abort.signal });
          after.current = data.cursor;
          setText((old) => (old + (data.lines ?? []).map(named).join("")).slice(-maxLive));
        }
      } catch (error) {
        if (!error.temporary) return; // the results say why
      }
      if (!abort.signal.aborted) timer = setTimeout(poll, pollMs);
    }
    poll();
    return () => {
      clearTimeout(timer);
      abort.abort();
    };
  }, [path, running]);
  return text;
}

/** Live follows the end of its text unless the user has scrolled away. */
function Live({ text }) {
  const [element, atEnd] = [useRef(null), useRef(true)];
  useLayoutEffect(() => void (atEnd.current && element.current.scrollTo(0, element.current.scrollHeight)), [text]);
  const scrolled = ({ target }) => (atEnd.current = target.scrollHeight - target.scrollTop - target.clientHeight < 24);
  return html`
    <pre class="code" ref=${element} tabindex="0" role="group" aria-label="Live output" onScroll=${scrolled}>
      ${text || "No output yet."}
    </pre>
  `;
}

/** FullOutput offers the output that a host has kept as a download. Each host's own result offers it too. */
function FullOutput({ path, step, host }) {
  const [isPartial, setPartial] = useState(false);
  async function download() {
    const { data } = await send({ path, query: { host, full: step }, reveal: true });
    const group = data.groups.find((group) => group.step === step);
    setPartial(group.truncated);
    saveFile(group.output, `${nameOf(host)}.log`);
  }
  return html`
    <div class="row wrap padded">
      <span class="muted grow">
        ${isPartial ? "The host has kept only the beginning of the output." : "A part of this output is omitted."}
      </span>
      <button class="link" onClick=${() => download().catch(showFailure)}>
        Download full output of ${nameOf(host)}
      </button>
    </div>
  `;
}

function Group({ group, namesHosts = true }) {
  const { step, state, reason, output, truncated, path } = group;
  const hosts = namesHosts ? group.hosts : [];
  const [all, setAll] = useState(false);
  const shown = all ? hosts : hosts.slice(0, namedHosts);
  return html`
    <div class="result">
      <div class="row wrap padded">
        <${Status} kind=${changeKind(state)}>
          ${step === "command" ? sentence(state) : `${sentence(step)} ${state}`}
          ${hosts.length > 0 && ` on ${count(hosts.length, "host")}`}
        <//>
        <b class="anywhere">${shown.map(nameOf).join(", ")}</b>
        ${
          shown.length < hosts.length &&
          html`<button class="link" onClick=${() => setAll(true)}>and ${hosts.length - shown.length} more</button>`
        }
        <span class="muted grow anywhere">${reason}</span>
        ${output && html`<${CopyButton} text=${output} />`}
      </div>
      ${output && html`<pre class="code" tabindex="0" role="group" aria-label="Output">${output}</pre>`}
      ${truncated && html`<${FullOutput} path=${path} step=${step} host=${group.hosts[0]} />`}
    </div>
  `;
}

/** useOutput reads the results of a rollout that has a check, or that has no changes and so may be a command. */
export function useOutput(org, rollout, hosts) {
  const executes =
    rollout?.waves?.check || rollout?.workflow || (hosts.length > 0 && hosts.every((row) => !row.changes?.length));
  const path = rollout && executes && maySomewhere("shell", org) && orgPath(org, "rollouts", rollout.id, "output");
  const { data, error, reload } = useData(path, { ...onChanges, reveal: true });
  const groups = (data?.groups ?? []).map((group) => ({ ...group, path }));
  return { reload, command: data?.command, groups, error: error?.status === 403 ? undefined : error };
}

/** HostOutput shows the results of one host. */
export const HostOutput = ({ groups, host }) =>
  groups.map((group) => html`<${Group} key=${group.id} group=${{ ...group, hosts: [host] }} namesHosts=${false} />`);

/** Output shows lines while hosts run, and then equal results once. Failures come first. */
export function Output({ org, rollout, output: { command, groups: all, error } }) {
  const [limit, setLimit] = useState(20);
  const rank = (group) => worstFirst.indexOf(group.state);
  const byStep = (a, b) => (a.step ?? "").localeCompare(b.step ?? "", "en", { numeric: true });
  const groups = all.toSorted((a, b) => rank(a) - rank(b) || b.hosts.length - a.hosts.length || byStep(a, b));
  const running = groups.some((group) => group.state === "running");
  const live = useLive(orgPath(org, "rollouts", rollout.id, "live"), running, rollout.hosts > 1);
  if (groups.length === 0) return html`<${ErrorMessage} error=${error} />`;
  return html`
    <${Card} title="Output" note=${command && html`<code class="anywhere">${command}</code>`}>
      ${running && html`<div class="result"><${Live} text=${live} /></div>`}
      ${groups.slice(0, limit).map((group) => html`<${Group} key=${group.id} group=${group} />`)}
      ${
        groups.length > limit &&
        html`<button class="more" onClick=${() => setLimit(limit + 100)}>Show more results</button>`
      }
    <//>
  `;
}
