import { html } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { useData } from "../live.js";
import { orgURL } from "../router.js";
import { Card } from "./page.js";
import { Time } from "./time.js";

const nouns = {
  applicationkeys: "API key",
  enrolltokens: "an enrollment token",
  hostgroups: "host group",
  instance: "the machine",
  machine: "the machine",
  rollouts: "a rollout",
  roles: "role",
};
const pastTense = {
  cancel: "canceled",
  clone: "cloned",
  reapply: "reapplied",
  pause: "paused",
  restart: "restarted",
  resume: "resumed",
  retry: "retried",
  revert: "reverted",
  run: "ran",
  start: "started",
  stop: "shut down",
  update: "reapplied",
};

const phrases = { "set the machine": "provisioned the machine", "set file": "edited file" };
const phrasesOnHosts = { "created application": "installed", "deleted application": "uninstalled" };

/**
 * describeRecord turns "created environments/Prod/settings/port" into ["created setting", "port", "in Prod"]. Other
 * messages stay.
 */
export function describeRecord(message) {
  if (message === "code login/code") return ["signed in with a link"];
  const [, host, file] =
    message.match(/^read secrets of environments\/[^/]+\/hosts\/([^/]+)\/instance\/files(\/.*)$/) ?? [];
  if (file) return ["read file", file, `on ${host}`];
  const [, request] = message.match(/^stored request \w+, which has not run yet: (.*)$/) ?? [];
  if (request) return ["requested", request];
  const [, workflow] = message.match(/^rollout \w+: Workflow (.*)$/) ?? [];
  if (workflow) return ["ran workflow", workflow];
  const [, verb, path] = message.match(/^(read secrets of|[a-z_]+) ([a-z]+\/.*)$/) ?? [];
  const [, title] = message.match(/^rollout \w+: (.*)$/) ?? [];
  if (!path) return title ? ["started", title] : [message];
  const levels = [];
  for (const parts = path.split("/"); parts.length > 0;) {
    const type = parts.shift();
    const single = ["instance", "machine", "platform", "distribution"].includes(type);
    if (!["compliance", "drift", "inventory", "content"].includes(type))
      levels.push({ type, name: single ? undefined : parts.shift() });
  }
  if (levels.length === 0) return [message];
  const { type, name } = levels.pop();
  const noun = nouns[type] ?? (name ? type.replace(/s$/, "") : type);
  const owner = levels.find((level) => level.type === "hosts") ?? levels.findLast((level) => level.name);
  const place = owner && `${{ environments: "in", hosts: "on" }[owner.type] ?? "of"} ${owner.name}`;
  const what = `${pastTense[verb] ?? verb} ${noun}`;
  return [
    (owner?.type === "hosts" && phrasesOnHosts[what]) || phrases[what] || what,
    /^an? /.test(noun) ? undefined : name,
    place,
  ];
}

/** Activity lists the newest writes of an organization in words. */
export function Activity({ org }) {
  const records = useData(
    withQuery(orgPath(org, "audit", ""), { order: "newest", read: false, refused: false, limit: 8 }),
  ).data?.items;
  const audit = orgURL(org, "audit");
  const entry = (record) => {
    const [what, name, place] = describeRecord(record.message);
    return html`
      <li key=${record.cursor}>
        <${Time} value=${record.timestamp} form="clock" />
        <a href=${withQuery(audit, { q: record.request })}>${record.username} ${what} <b>${name}</b> ${place}</a>
      </li>
    `;
  };
  return html`
    <${Card} title="Recent activity" actions=${html`<a class="link" href=${audit}>Audit log</a>`}>
      <ol class="activity">${records?.map(entry)}</ol>
    <//>
  `;
}
