// All screens, and the entries of the navigation.
import { computed } from "./vendor/preact.js";
import { preferences } from "./preferences.js";
import { match, orgURL, pathname } from "./router.js";
import { account, may, maySomewhere, organizations } from "./session.js";

/** Each route has its URL, its file in screens/, and the entry of the navigation that it belongs to. */
const routes = [
  ["/", "home"],
  ["/o/:org", "overview", "Overview"],
  ["/o/:org/hosts", "hosts", "Hosts"],
  ["/o/:org/hosts/new", "host-new", "Hosts"],
  ["/o/:org/hosts/pending", "pending", "Hosts"],
  ["/o/:org/hosts/:env/:host/:tab?", "host", "Hosts"],
  ["/o/:org/terminal/:env/:host", "terminal", "Hosts"],
  ["/o/:org/drift", "drift", "Drift"],
  ["/o/:org/rollouts", "rollouts", "Rollouts"],
  ["/o/:org/rollouts/:rollout", "rollout", "Rollouts"],
  ["/o/:org/revisions", "revisions", "Rollouts"],
  ["/o/:org/revisions/:revision", "revision", "Rollouts"],
  ["/o/:org/promotion", "promotion", "Rollouts"],
  ["/o/:org/approvals/:id?", "approvals", "Approvals"],
  ["/o/:org/inventory/:tab?", "inventory", "Inventory"],
  ["/o/:org/vulnerabilities/:id?", "vulnerabilities", "Vulnerabilities"],
  ["/o/:org/applications", "applications", "Applications"],
  ["/o/:org/applications/:app/:tab?", "application", "Applications"],
  ["/o/:org/library", "library", "Applications"],
  ["/o/:org/roles", "roles", "Roles"],
  ["/o/:org/settings", "settings", "Settings"],
  ["/o/:org/platforms", "platforms", "Platforms"],
  ["/o/:org/platforms/:name/:tab?", "platform", "Platforms"],
  ["/o/:org/distributions", "distributions", "Distributions"],
  ["/o/:org/distributions/:name/:tab?", "distribution", "Distributions"],
  ["/o/:org/workflows/:name?/:run?", "workflows", "Workflows"],
  ["/o/:org/sessions", "sessions", "Sessions"],
  ["/o/:org/sessions/:id", "recording", "Sessions"],
  ["/o/:org/audit", "audit", "Audit"],
  ["/o/:org/reports/:tab?", "reports", "Reports"],
  ["/o/:org/history/:env/:host", "reports", "Reports"],
  ["/o/:org/quota", "organization", "Organization"],
  ["/o/:org/people", "people", "Organization"],
  ["/o/:org/keys", "keys", "Organization"],
  ["/o/:org/webhooks/:name?", "webhooks", "Organization"],
  ["/o/:org/notifications/:name?", "notifications", "Organization"],
  ["/account/cli", "account-cli"],
  ["/account/enroll", "account-enroll"],
  ["/account/:tab?", "account"],
  ["/cluster", "cluster", "Cluster"],
  ["/users/:name?", "users", "Users"],
  ["/organizations", "organizations", "Users"],
  ["/organizations/new", "organization-new"],
  ["/audit", "audit", "Users"],
  ["/api/docs", "documentation"],
  ["/register", "register"],
  ["/confirm", "register"],
  ["/reset-password", "reset-password"],
];

/** These screens need no session. */
const publicScreens = ["register", "reset-password", "documentation"];

/** route is {screen, section, params, isPublic} of the current URL. An unknown URL has no screen. */
export const route = computed(() => {
  for (const [pattern, screen, section] of routes) {
    const params = match(pattern, pathname.value);
    if (params) return { screen, section, params, isPublic: publicScreens.includes(screen) };
  }
  return { params: {} };
});

/** organization is the one in the URL, or else the last one that the user saw. */
export const organization = computed(() => {
  const names = organizations.value;
  return [route.value.params.org, preferences.value.organization, names[0]].find((name) => names.includes(name));
});

/** sections returns the entries of the navigation that the user has access to, with daily work first. */
export function sections(org) {
  const reads = may("view", org);
  const entry = (group, label, shown, href = orgURL(org, label.toLowerCase())) => shown && { group, label, href };
  return [
    entry("Fleet", "Overview", org, orgURL(org)),
    entry("Fleet", "Hosts", org),
    entry("Fleet", "Drift", org),
    entry("Fleet", "Rollouts", org),
    entry("Fleet", "Approvals", org),
    entry("Configure", "Roles", reads),
    entry("Configure", "Applications", reads),
    entry("Configure", "Settings", org),
    entry("Configure", "Workflows", reads),
    entry("Operate", "Inventory", org),
    entry("Operate", "Vulnerabilities", org),
    entry("Operate", "Sessions", maySomewhere("shell", org)),
    entry("Operate", "Reports", org),
    entry("Operate", "Audit", reads),
    entry("Provision", "Platforms", reads),
    entry("Provision", "Distributions", reads),
    entry("Administer", "Organization", reads, orgURL(org, "quota")),
    entry("Administer", "Users", account.value.admin, "/users"),
    entry("Administer", "Cluster", account.value.admin, "/cluster"),
  ].filter(Boolean);
}
