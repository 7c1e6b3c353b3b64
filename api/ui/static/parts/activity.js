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
  read: "read secrets of",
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

/** describeRecord turns an audit record into words, such as ["created setting", "port", "in Prod"]. */
export function describeRecord(record) {
  if (!record.verb) return [record.message];
  if (record.action === "login.code") return ["signed in with a link"];
  const words = record.title ? describeWork(record) : describeSubject(record);
  if (!words) return [record.message];
  words[words.findLastIndex(Boolean)] += record.note ?? "";
  return words;
}

function describeWork({ verb, title, object }) {
  const [, workflow] = object.match(/\/(?:workflows|orchestrations)\/([^/]+)\/_run$/) ?? [];
  return workflow && verb === "started" ? ["ran workflow", workflow] : [verb, title];
}

function describeSubject({ verb, subject, read }) {
  if (!subject?.includes("/")) return undefined;
  const [, host, file] = subject.match(/^environments\/[^/]+\/hosts\/([^/]+)\/instance\/files(\/.*)$/) ?? [];
  if (file && read) return ["read file", file, `on ${host}`];
  const levels = [];
  for (const parts = subject.split("/"); parts.length > 0;) {
    const type = parts.shift();
    const single = ["instance", "machine", "platform", "distribution"].includes(type);
    if (!["compliance", "drift", "inventory", "content"].includes(type))
      levels.push({ type, name: single ? undefined : parts.shift() });
  }
  if (levels.length === 0) return undefined;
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
    const [what, name, place] = describeRecord(record);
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
