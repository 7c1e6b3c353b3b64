// All distributions of an organization.
import { html } from "../vendor/preact.js";
import { useData } from "../live.js";
import { formOf, textField } from "../schema.js";
import { command, sentence } from "../text.js";
import { DefinitionList } from "../parts/definition.js";
import { ErrorMessage } from "../parts/error.js";
import { namedFields } from "../parts/named.js";

const needsImage = (flavor) => flavor === "cloud-init" || flavor === "windows";

/** @param {import("../../types.js").Flavor[]} flavors */
function schemaOf(flavors, { flavor }) {
  const names = flavors.map(({ name }) => name);
  const about = sentence(flavors.find(({ name }) => name === flavor)?.description).replace(/\.$/, "");
  const description = about
    ? `${about}. Its settings and templates are filled in for you.`
    : "You add settings and templates yourself.";
  const image = textField("Image", {
    code: true,
    description: "The URL of a cloud image, or the name of an image on the platform.",
  });
  return formOf({
    ...namedFields,
    flavor: { pretty: "Flavor", enum: [...names, ""], enumNames: [...names, "None"], description },
    ...(needsImage(flavor) && { image }),
  });
}

function toRequest({ name, description, flavor, image }) {
  const settings = image && needsImage(flavor) ? [{ key: "image", value: image }] : [];
  return { query: { flavor }, body: { name, description, settings } };
}

/** Returns the form that adds a distribution. */
export function distributionForm(org, flavors) {
  return {
    toRequest,
    initial: { flavor: "debian" },
    schema: (value) => schemaOf(flavors, value),
    command: ({ name, description, flavor, image }) =>
      command("distribution", "create", name, { description, flavor, setting: image && `image=${image}`, org }),
  };
}

export default function Distributions({ org }) {
  const { data, error } = useData("/flavors/", { on: [] });
  if (!data) return html`<${ErrorMessage} error=${error} />`;
  const columns = [
    {
      title: "Files",
      value: (row) => row.files.map((file) => file.name),
      class: "muted truncate optional",
      width: "24%",
    },
  ];
  const purpose = "A distribution says how a new machine gets its operating system: from an image, or by an installer.";
  return html`
    <${DefinitionList}
      org=${org}
      kind="distribution"
      purpose=${purpose}
      columns=${columns}
      adding=${distributionForm(org, data.items)}
    />
  `;
}
