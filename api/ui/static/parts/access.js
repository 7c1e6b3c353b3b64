// The groups, and the owners of things that act later.
import { html } from "../vendor/preact.js";

/** groups says what the members of each group can do, with the least permissions first. */
export const groups = {
  readonly: "Can read everything except secrets.",
  authors: "Can edit the desired state. Changes that reach hosts wait for approval.",
  operators: "Can patch, reboot, restart and reapply.",
  "secret-readers": "Can read everything, and read and share secrets.",
  "shell-users": "Can run commands and open shells.",
  deployers: "Can edit, operate and release changes to hosts.",
  users: "Can deploy, run commands and read secrets.",
  admin: "Can do everything, including managing members, API keys and gates.",
  "no access": "Can see nothing here, even if a higher level allows it.",
};

const rootGroups = ["shell-users", "deployers", "users", "admin"];

/** describeGroup says what the members of a group can do, and whether that amounts to root. */
export const describeGroup = (group) => groups[group] + (rootGroups.includes(group) ? " This is root." : "");

/** groupLabel returns our name for a group in a response. The API calls the deployers "auditors", as ComodIT does. */
export const groupLabel = (name) => (name === "auditors" ? "deployers" : name);

/** RootWarning warns if the members of a group can run their own code as root. */
export const RootWarning = ({ group }) =>
  rootGroups.includes(group) &&
  html`
    <p class="notice drift">
      Members of ${group} can run anything as root on these hosts. For read-only access, choose readonly.
    </p>
  `;

/** ownerColumn shows in whose name something acts, and why it has stopped. */
export const ownerColumn = {
  title: "Owner",
  value: (row) => row.owner ?? "",
  cell: ({ owner, ownerProblem }) =>
    ownerProblem ? html`<span class="removed" title=${ownerProblem}>Stopped: ${ownerProblem}</span>` : owner,
};
