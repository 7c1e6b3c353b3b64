// The waves in which writes reach the hosts of an organization or an environment by default.
import { textField } from "../schema.js";
import { count } from "../text.js";

/** Returns the fields of a form. `empty` says what happens without a batch. */
export const wavesFields = (empty) => ({
  batch: textField("Batch", { description: `How many hosts a rollout reaches at a time: 5 or 10%. ${empty}` }),
  maxFailures: { type: "integer", minimum: 0, pretty: "Stop after failures" },
  soak: textField("Soak", { description: "How long to watch each host before the next wave starts, such as 10m." }),
});

/** Describes waves in words. */
export function wavesText(waves) {
  const batches = waves?.batch && waves.batch !== "all" ? `In batches of ${waves.batch}` : "All hosts together";
  const limits = waves?.maxFailures ? `${batches}, until ${count(waves.maxFailures, "failure")}` : batches;
  if (!waves?.soak) return limits;
  // An environment with only a soak uses the organization's batches.
  return waves.batch || waves.maxFailures ? `${limits}, soak for ${waves.soak}` : `Soak for ${waves.soak}`;
}
