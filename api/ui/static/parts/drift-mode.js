// The form that says whether drift is reported or corrected on a host, an application, an environment or the
// organization.
import { formOf } from "../schema.js";
import { command } from "../text.js";
import { openEdit } from "./edit-form.js";

const fields = {
  drift: {
    pretty: "On drift",
    enum: ["", "report", "enforce", "report-only"],
    enumNames: ["Inherit", "Report", "Enforce", "Report only"],
    default: "",
    description:
      "The most specific level wins: resource, application, host, environment, organization. Report only overrides all.",
  },
  driftAttempts: {
    type: "integer",
    minimum: 0,
    maximum: 1000,
    half: true,
    pretty: "Attempts",
    description: "Inherited, else 5.",
  },
  driftWait: {
    type: "integer",
    minimum: 0,
    maximum: 3600,
    half: true,
    pretty: "First wait",
    description: "Seconds. Inherited, else 5.",
  },
};

/**
 * Opens the form for the mode of the object at `path`. `flags` name it on the command line; with `org` alone it is the
 * organization.
 */
export function editDriftMode(name, path, flags) {
  openEdit({
    title: `Drift mode of ${name}`,
    path,
    schema: formOf(fields),
    pick: ({ drift = "", driftAttempts, driftWait }) => ({ drift, driftAttempts, driftWait }),
    toRequest: ({ drift = "", driftAttempts = 0, driftWait = 0 }) => ({ body: { drift, driftAttempts, driftWait } }),
    command: ({ drift, driftAttempts, driftWait }) =>
      command(
        "drift",
        "mode",
        drift || "inherit",
        { attempts: driftAttempts, backoff: driftWait && `${driftWait}s` },
        flags,
      ),
  });
}
