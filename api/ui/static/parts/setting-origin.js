import { html, useState } from "../vendor/preact.js";
import { apiPath, hostPath, orgPath, send, withQuery } from "../api.js";
import { useData } from "../live.js";
import { param, setParams } from "../router.js";
import { brief, hasSecrets, parseExact, toText } from "../schema.js";
import { may } from "../session.js";
import { ErrorMessage } from "./error.js";
import { SchemaForm } from "./form.js";
import { shareSecret } from "./shares.js";
import { Time } from "./time.js";

/** The parameters of the URL that close the form of a setting. */
export const closed = { key: "", add: "", level: "", of: "" };

/** The events that change settings or their schemas. */
export const onSettings = { on: ["setting", "application"] };

/** Returns the path of a setting in the API. */
export const settingPath = (level, key) => level.path + apiPath("settings", key);

/** Names a level in a sentence: "role web". */
export const levelText = (level) => `${level.label.split(" (")[0].toLowerCase()} ${level.name}`;

/** Returns the level that the URL names, or else the preferred one. */
export const chosenLevel = (levels, preferred = levels.at(-1)) =>
  levels.find(({ kind, name }) => param("level") === `${kind}:${name}`) ?? preferred;

/** Says who wrote a setting last, if the audit log still knows. */
function Author({ level, name }) {
  const { org, env, host } = level.flags;
  const log = host ? hostPath(org, env, host) : env ? orgPath(org, "environments", env) : orgPath(org);
  const object = decodeURIComponent(settingPath(level, name)).split("/").slice(3).join("/"); // within the organization
  const { data } = useData(
    withQuery(`${log}/audit/`, { object, kind: "setting", order: "newest", limit: 1 }),
    onSettings,
  );
  const record = data?.items[0];
  return record && html` by ${record.username}, <${Time} value=${record.timestamp} />`;
}

const maxHosts = 20;

/** Returns the first hosts of a list, one per line. */
function hostLines(hosts) {
  const line = ({ environment, name, address, publicKey = "" }) => `${environment}/${name} ${address} ${publicKey}`;
  const lines = hosts.slice(0, maxHosts).map((host) => line(host).trimEnd());
  return [...lines, ...(hosts.length > maxHosts ? [`and ${hosts.length - maxHosts} more`] : [])].join("\n");
}

/** Says what a level has, and reveals a secret on request. */
export function Origin({ level, setting, verb }) {
  const [revealed, setRevealed] = useState({ data: undefined, error: undefined });
  const { org, env, host } = level.flags;
  const reveal = () =>
    send({ path: settingPath(level, setting.key), reveal: true, as: parseExact })
      .catch((error) => ({ error }))
      .then(setRevealed);
  const mayReveal = hasSecrets(setting.schema) && may("secrets", org, env, host) && !revealed.data;
  const mayShare = hasSecrets(setting.schema) && may("secrets", org, env, host) && !setting.link;
  return html`
    <p class="origin">
      ${verb} ${setting.add && "the addition of "}${setting.link || setting.property || brief(setting.value)}, set on${" "}
      <a href=${withQuery(level.url, { key: setting.key })}>${levelText(level)}</a>
      <${Author} level=${level} name=${setting.key} />. ${
        mayReveal && html`<button type="button" class="link" onClick=${reveal}>Reveal</button>`
      }
      ${
        mayShare &&
        html` <button type="button" class="link" onClick=${() => shareSecret(level, setting.key)}>Share</button>`
      }
    </p>
    ${
      setting.site &&
      html`
        <p class="origin">
          Site ${setting.site} owns this setting, and its next apply undoes edits that you make here.
        </p>
      `
    }
    ${
      setting.sealed &&
      html`
        <p class="origin">
          This secret is sealed in a site. If you change it here, the next <code>muster apply</code> restores the sealed value.
        </p>
      `
    }
    ${setting.generated && html`<p class="origin">Muster generated it for this host.</p>`}
    ${setting.hosts && setting.value?.length > 0 && html`<pre class="code boxed">${hostLines(setting.value)}</pre>`}
    <${ErrorMessage} error=${setting.problem} />
    ${revealed.data && html`<pre class="code boxed">${toText(revealed.data.value)}</pre>`}
    <${ErrorMessage} error=${revealed.error} />
  `;
}

/** Chooses the level of a setting, in the URL. */
export function LevelChoice({ levels, level }) {
  const id = ({ kind, name }) => `${kind}:${name}`;
  const schema = {
    enum: levels.map(id),
    enumNames: levels.map(({ kind, label, name }) =>
      ["role", "hostgroup"].includes(kind) ? `${label} ${name}` : label,
    ),
  };
  const choose = (chosen) => setParams({ level: chosen });
  return (
    levels.length > 1 &&
    html`<${SchemaForm} label="Set at level" schema=${schema} value=${id(level)} onChange=${choose} />`
  );
}
