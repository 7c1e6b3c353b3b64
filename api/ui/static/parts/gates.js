// The gates of an environment.
import { formOf, textField } from "../schema.js";
import { command, count } from "../text.js";
import { openEdit } from "./edit-form.js";

/**
 * gatesTexts returns a sentence for each gate.
 * @param {import("../../types.js").Gates} gates
 */
export function gatesTexts({ approvalAbove, maxHosts, windows } = {}) {
  const texts = [
    approvalAbove === 0 && "Approval for every change",
    approvalAbove > 0 && `Approval above ${count(approvalAbove, "host")}`,
    maxHosts && `At most ${maxHosts} in progress`,
    ...(windows ?? []).map((window) => `Window ${window}`),
  ];
  return texts.filter(Boolean);
}

const fields = {
  approvalAbove: {
    type: "integer",
    minimum: 0,
    pretty: "Approval above",
    description:
      "Requires approval when one person changes more than this many hosts in an hour. 0 also covers sessions. Leave it empty for no approval.",
  },
  maxHosts: textField("Hosts in progress", {
    description: "How many hosts may change at a time across all rollouts, such as 5 or 25%.",
  }),
  windows: {
    type: "array",
    items: { type: "string" },
    pretty: "Windows",
    description: "Waves only start during these windows. One per line, such as sat 02:00-06:00 Europe/Brussels.",
  },
};

/** editGates opens the form for the gates of an environment. */
export function editGates(org, { name, path }) {
  openEdit({
    title: `Gates of ${name}`,
    path,
    schema: formOf(fields),
    pick: ({ gates }) => gates ?? {},
    toRequest: (gates) => ({ body: { gates } }),
    command: ({ approvalAbove, maxHosts, windows = [] }) =>
      command(
        "env",
        "gates",
        name,
        { "approval-above": approvalAbove, "max-hosts": maxHosts },
        ...windows.map((window) => ({ window })),
        { org },
      ),
  });
}
