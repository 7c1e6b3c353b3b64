// The levels that own settings.
import { apiPath, withQuery } from "./api.js";
import { term } from "./query.js";
import { hostURL, orgURL } from "./router.js";
import { may } from "./session.js";
import { apiCommand, command } from "./text.js";

/**
 * @typedef {object} Level
 * @property {string} kind default, definition, organization, environment, role, hostgroup, host or context
 * @property {string} label its heading, like "Host (web)"
 * @property {string} name
 * @property {string} path in the API
 * @property {string} url of its screen
 * @property {Record<string, string>} flags name it on the command line
 * @property {boolean} writable
 */

/** Returns the URL of a role in the list of roles. */
export const roleURL = (org, name) => withQuery(orgURL(org, "roles"), { q: term("role", name) });

/**
 * Returns the level at a path below an organization, given as names.
 * @returns {Level}
 */
export function levelAt(org, ...parts) {
  const [collection, name, , host, context, app] = parts;
  const env = collection === "environments" ? name : undefined;
  const level = {
    name,
    path: apiPath("organizations", org, ...parts),
    flags: { org, env, host },
    writable: may("edit", org, env, host),
  };
  const screen = (query) => withQuery(orgURL(org, "settings"), query);
  if (context) {
    const flags = { ...level.flags, [app ? "application" : context]: app ?? "any" };
    return {
      ...level,
      kind: "context",
      label: `Host (${app ?? context})`,
      name: host,
      flags,
      url: hostURL(org, env, host, "settings"),
    };
  }
  if (host) return { ...level, kind: "host", label: "Host", name: host, url: hostURL(org, env, host, "settings") };
  if (env) return { ...level, kind: "environment", label: "Environment", url: screen({ env }) };
  if (!collection) return { ...level, kind: "organization", label: "Organization", name: org, url: screen() };
  const flags = { org, [collection.slice(0, -1)]: name };
  if (collection === "hostgroups")
    return { ...level, kind: "hostgroup", label: "Host group", flags, url: screen({ group: name }) };
  if (collection === "roles") return { ...level, kind: "role", label: "Role", flags, url: screen({ role: name }) };
  const label = collection === "platforms" ? "Platform" : "Distribution";
  return { ...level, kind: "definition", label, flags, url: orgURL(org, collection, name, "settings") };
}

/** Returns the command line for the settings of a level. Host groups have no commands, so theirs sends the request. */
export function levelCommand(level, words, { method, path = `${level.path}/settings/` }) {
  if (level.kind !== "hostgroup") return command(...words, level.flags);
  return apiCommand(method, path, {}, { f: ["POST", "PUT"].includes(method) && "request.yaml" });
}

/**
 * Returns the level of a candidate in an explanation.
 * @param {import("../types.js").Candidate} candidate
 * @returns {Level}
 */
export function levelOf(candidate) {
  const [, org, ...parts] = candidate.from.split("/").slice(0, -2);
  const level = levelAt(org, ...parts);
  if (candidate.kind !== "default") return level;
  return {
    ...level,
    kind: "default",
    label: "Default",
    path: "",
    writable: false,
    url: orgURL(org, ...parts, "parameters"),
  };
}
