// The fields in which a resource states how the agent treats it.
import { formOf } from "../schema.js";

const argv = (pretty, description) => ({ type: "array", items: { type: "string" }, pretty, description });

const riskyDetails = formOf({
  timeout: { type: "integer", pretty: "Timeout", default: 60, minimum: 5, maximum: 3600, description: "In seconds." },
  check: argv("Check", "A program and its arguments, one per line. It must exit with status 0."),
  undo: argv("Undo", "A program and its arguments, one per line. It runs after the change was undone."),
});

/** The advanced fields drift and risky. */
export const handlingFields = {
  drift: {
    pretty: "Drift",
    advanced: true,
    select: true,
    enum: [undefined, "report", "enforce", "report-only"],
    enumNames: ["Inherited", "Report", "Enforce", "Report, never enforce"],
  },
  risky: {
    pretty: "Risky",
    advanced: true,
    select: true,
    description: "The agent undoes a risky change unless it can reconnect and the check passes.",
    enum: [undefined, false, true, { timeout: 60 }],
    enumNames: ["Inherited", "No", "Yes", "Yes, with timeout and check"],
    ...riskyDetails,
    clear: "Inherit instead",
  },
};
