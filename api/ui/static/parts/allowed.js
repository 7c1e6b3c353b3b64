// The operations that a machine's owner allows the server to perform.
import { orgPath, withQuery } from "../api.js";
import { useData } from "../live.js";
import { term } from "../query.js";

/**
 * useAllowed returns the permissions that a host has reported, and a function that says why its machine will refuse
 * one, if it will.
 */
export function useAllowed(org, env, host) {
  const query = { command: "facts", path: "allow", q: `${term("environment", env)} ${term("name", host)}` };
  const { data } = useData(withQuery(orgPath(org, "inventory", "documents", ""), query), {
    on: ["machine", "presence"],
    every: 30_000,
  });
  const allowed = data?.items.find((item) => item.host === host && item.environment === env)?.value?.split?.(",");
  const refusal = (permission) =>
    allowed?.includes(permission) === false
      ? `The machine does not allow ${permission}: see allow in its agent.yaml.`
      : undefined;
  return { allowed, refusal };
}
