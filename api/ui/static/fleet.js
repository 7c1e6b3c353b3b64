// The words for states, and the reads of the fleet that several screens share.
import { orgPath, withQuery } from "./api.js";
import { useData } from "./live.js";
import { orgURL } from "./router.js";
import { sentence } from "./text.js";

/** hostStates has the kind and the word of each state of a host, exceptions first. */
export const hostStates = {
  failed: { kind: "error", word: "Failed" },
  drifted: { kind: "drift", word: "Drifted" },
  updating: { kind: "running", word: "Updating" },
  offline: { kind: "offline", word: "Offline" },
  "not-applied": { kind: "unapplied", word: "Not applied" },
  "in-sync": { kind: "ok", word: "In sync" },
  "no-agent": { kind: "none", word: "No agent" },
  "not-provisioned": { kind: "none", word: "Not provisioned" },
};

/** changeKind returns the kind of Status for the state of a change, of a rollout, or of a host within one. */
export const changeKind = (state) =>
  ({
    succeeded: "ok",
    failed: "error",
    stopped: "error",
    missed: "error",
    running: "running",
    paused: "unapplied",
    blocked: "unapplied",
    pending: "pending",
  })[state] ?? "none";

/** inWords is like sentence, and turns an id like applications/web/files/site into "file site of web". */
export const inWords = (text) =>
  sentence(
    text?.replace(/(^| )applications\/([^/]+)\/(file|service|package|user|group)s\/([^\s,]+)/g, "$1$3 $4 of $2"),
  );

/** updatesText says what a host's summary has about updates: the most urgent count, and whether it needs a reboot. */
export function updatesText(updates) {
  if (!updates) return "";
  const { state, security, pending, held, unclassified, reboot } = updates;
  const counts = { security: `${security} security`, any: `${pending} pending`, held: `${held} held` };
  return (counts[state] ?? sentence(state)) + (unclassified ? ", security unknown" : "") + (reboot ? ", reboot" : "");
}

/** The options of useData for lists of hosts, and of changes. */
export const onHosts = { on: ["host", "environment", "drift", "setting", "role", "hostgroup", "group"] };
export const onChanges = { on: ["change", "rollout", "host", "presence"] };

/** useOutcome reads whether the hosts of a rollout have its change, as the command line does. */
export const useOutcome = (org, rollout) =>
  useData(rollout && withQuery(orgPath(org, "outcome"), { rollout }), onChanges).data;

/** shownState returns the state of a rollout. It has succeeded only if its outcome agrees. */
export const shownState = (rollout, outcome) =>
  rollout?.state === "succeeded" ? (outcome?.state ?? rollout.state) : rollout?.state;

/** fleetPath returns the path that lists the hosts of an organization. */
export const fleetPath = (org, query) => withQuery(orgPath(org, "hosts", ""), query);

/** hostsURL returns the URL of the hosts that match a query. */
export const hostsURL = (org, q) => withQuery(orgURL(org, "hosts"), { q });

/** useFleet returns the number of hosts, their counts by state, and the environments with theirs. */
export function useFleet(org) {
  const { data, error } = useData(org && fleetPath(org, { limit: 1, group: "environment" }), onHosts);
  const states = Object.fromEntries(data?.facets.state?.map(({ value, count }) => [value, count]) ?? []);
  return { total: data?.total, first: data?.items[0], states, environments: data?.groups ?? [], error };
}

/** useOpenRollouts reads the rollouts that are running, paused or stopped. */
export const useOpenRollouts = (org) =>
  useData(org && withQuery(orgPath(org, "rollouts", ""), { state: "open" }), onChanges);

/** The options of useData for approvals. */
export const onApprovals = { on: ["storedrequest"] };

/** useWaitingApprovals returns the requests that wait for someone to approve them. */
export const useWaitingApprovals = (org) =>
  useData(org && withQuery(orgPath(org, "requests", ""), { state: "waiting" }), onApprovals).data?.items ?? [];

/**
 * failureText says what failed on a host, without the error.
 * @param {import("../types.js").Failure} failure
 */
export const failureText = (failure) => `${sentence(failure.summary)} failed`;

/** reasonText explains the status of a host in a list. For a failure, it includes the error. */
export const reasonText = ({ failure, reason }) =>
  failure ? [failureText(failure), failure.error].filter(Boolean).join(": ") : sentence(reason);

/** finished returns the number of hosts on which a rollout has ended. */
export const finished = ({ hosts, counts }) => hosts - (counts.pending ?? 0) - (counts.running ?? 0);
