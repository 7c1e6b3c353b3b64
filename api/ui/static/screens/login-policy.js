// The login policy of an organization, or of the cluster administrators.
import { html } from "../vendor/preact.js";
import { apiPath, orgPath } from "../api.js";
import { useData } from "../live.js";
import { textField } from "../schema.js";
import { command } from "../text.js";
import { Option } from "../parts/admin.js";
import { openForm, showOnce } from "../parts/admin-form.js";
import { changeLogin } from "../parts/credentials.js";
import { ErrorMessage } from "../parts/error.js";
import { Card } from "../parts/page.js";

const rules = { any: "Any login", mfa: "A second factor", oidc: "The identity provider" };

function editPolicy(path, org, policy) {
  const emergency = ({ login, emergencyAccount }) => (login !== "any" && emergencyAccount) || "";
  const words = org ? ["org", "login-policy"] : ["cluster", "login-policy"];
  openForm({
    title: "Change the login policy",
    verb: "Save",
    initial: policy,
    fields: {
      login: textField("Require", {
        required: true,
        enum: Object.keys(rules),
        enumNames: Object.values(rules),
        description: "Your own login must satisfy it.",
      }),
      emergencyAccount: {
        ...textField("Emergency account", {
          description: "May always use a password and a one-time code. Each use sends an alert.",
        }),
        when: ({ login }) => login !== "any",
      },
    },
    request: (value) => ({ method: "PUT", path, body: { login: value.login, emergencyAccount: emergency(value) } }),
    command: (value) => command(...words, value.login, { "emergency-account": emergency(value), org }),
  });
}

function createLink() {
  changeLogin({
    title: "Create a link for one-time codes",
    verb: "Create link",
    fields: { username: textField("User name", { required: true }) },
    request: ({ username }) => ({ method: "POST", path: apiPath("users", username, "totp", "_link") }),
    command: command("user", "mfa-link", "NAME"),
    onDone: ({ data }) =>
      showOnce(
        "Link for one-time codes",
        { Link: `${location.origin}/account/enroll#token=${data.token}` },
        "Send it to the user. It works once, within 3 days.",
      ),
  });
}

/** LoginPolicy shows the policy of an organization, or without org the one for cluster administrators. */
export default function LoginPolicy({ org = "", manages }) {
  const path = org ? orgPath(org, "login-policy") : "/login-policy";
  const { data: policy, error } = useData(path);
  const edit = manages && policy && { label: "Change policy", run: () => editPolicy(path, org, policy) };
  const link = { label: "Create link", run: createLink };
  return html`
    <${Card} title=${org ? "Login policy" : "Login policy for administrators"}>
      <${Option} title="Required" action=${edit}><${ErrorMessage} error=${error} />${rules[policy?.login]}<//>
      ${policy?.emergencyAccount && html`<${Option} title="Emergency account">${policy.emergencyAccount}<//>`}
      ${
        manages &&
        html`<${Option} title="One-time codes" action=${link}>Lets a user without a second factor set one up.<//>`
      }
    <//>
  `;
}
