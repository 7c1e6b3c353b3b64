// Describes a host whose machine a platform will create. The next step, provisioning, is in the host's tab Machine.
import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useDraft } from "../draft.js";
import { useData } from "../live.js";
import { hostURL, navigate, orgURL, param } from "../router.js";
import { formOf, textField, validate } from "../schema.js";
import { may } from "../session.js";
import { command } from "../text.js";
import { SchemaForm } from "../parts/form.js";
import { addNamed, namedFields } from "../parts/named.js";
import { Card, EmptyState, Page } from "../parts/page.js";
import { WriteForm } from "../parts/write.js";
import { distributionForm } from "./distributions.js";
import { platformForm } from "./platforms.js";

/** Returns the names of the objects of a kind: undefined while they load, null if the user may not list them. */
function useNames(org, kind, allowed = true) {
  const { data, loading } = useData(allowed && orgPath(org, `${kind}s`, ""), { on: [kind] });
  return loading ? undefined : (data?.items.map(({ name }) => name) ?? null);
}

function Form({ org, environments, platforms, distributions, applications }) {
  const initial = {
    env: environments[0],
    platform: param("platform") || platforms?.[0],
    distribution: param("distribution") || distributions?.[0],
  };
  const mac = param("mac"); // of an unknown machine that has booted from the network
  const [value, setValue, discard] = useDraft(orgPath(org, "hosts", "new") + (mac ? `/${mac}` : ""), initial);
  const choice = (pretty, names, description) =>
    textField(pretty, { enum: names, select: true, required: true, description });
  const schema = formOf({
    ...namedFields,
    env: choice("Environment", environments),
    platform: choice("Platform", platforms, "Where the machine is created."),
    distribution: choice("Distribution", distributions, "Its operating system."),
    ...(applications?.length > 0 && {
      applications: { pretty: "Applications", type: "array", uniqueItems: true, items: { enum: applications } },
    }),
  });
  const { env, ...entered } = value;
  const body = mac ? { ...entered, settings: [{ key: "mac_address", value: mac }] } : entered;
  const { name, description, platform, distribution } = body;
  const request =
    validate(schema, value).length > 0
      ? null
      : { method: "POST", path: orgPath(org, "environments", env, "hosts", ""), body };
  const line = command("host", "create", name, {
    description,
    platform,
    distribution,
    app: body.applications?.join(","),
    setting: mac ? `mac_address=${mac}` : undefined,
    org,
    env,
  });
  const fields = (errors) =>
    html`<${SchemaForm} schema=${schema} value=${value} onChange=${setValue} errors=${errors} />`;
  const done = () => {
    discard();
    navigate(hostURL(org, env, name, "machine"));
  };
  return html`
    <${Card}
      class="single-form"
      title=${mac ? `Add a host for ${mac}` : "Describe the host"}
      note="Next you see the plan for its machine, and provision it."
    >
      <${WriteForm} request=${request} verb="Create host" command=${line} fields=${fields} onDone=${done} />
    <//>
  `;
}

/** Adds what a host needs without leaving the screen. */
function Missing({ org, kind, title, text, form = {} }) {
  const allowed = may("edit", org);
  const add = () => addNamed(org, kind, undefined, { ...form, onDone: undefined });
  return html`
    <${Card} class="single-form">
      <${EmptyState} title=${title} text=${allowed ? text : "There is none that you may use. Ask an administrator."}>
        ${allowed && html`<button class="btn primary" onClick=${add}>Add ${kind}</button>`}
      <//>
    <//>
  `;
}

function Content({ org }) {
  const environments = useNames(org, "environment")?.filter((env) => may("edit", org, env));
  const platforms = useNames(org, "platform", may("view", org));
  const distributions = useNames(org, "distribution", may("view", org));
  const applications = useNames(org, "application");
  const flavors = useData(distributions?.length === 0 && "/flavors/", { on: [] }).data?.items;
  const names = { environments, platforms, distributions, applications };
  if (Object.values(names).includes(undefined)) return null;
  if (environments.length === 0) {
    return html`
      <${Missing}
        org=${org}
        kind="environment"
        title="A host needs an environment"
        text="It groups hosts, like Production."
      />
    `;
  }
  if (platforms?.length === 0) {
    return html`
      <${Missing}
        org=${org}
        kind="platform"
        form=${platformForm(org)}
        title="A host needs a platform"
        text="That is where Muster creates its machine, such as a hypervisor."
      />
    `;
  }
  if (distributions?.length === 0) {
    return (
      flavors &&
      html`
        <${Missing}
          org=${org}
          kind="distribution"
          form=${distributionForm(org, flavors)}
          title="A host also needs a distribution"
          text="It says how the machine gets its operating system."
        />
      `
    );
  }
  return html`<${Form} org=${org} ...${names} />`;
}

export default function NewHost({ org }) {
  return html`
    <${Page}
      title="New host"
      crumbs=${[{ label: "Hosts", href: orgURL(org, "hosts") }]}
      command=${command("host", "create", "NAME", { org })}
    />
    <${Content} org=${org} />
  `;
}
