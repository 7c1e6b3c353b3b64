// All platforms of an organization.
import { html } from "../vendor/preact.js";
import { formOf, textField } from "../schema.js";
import { command } from "../text.js";
import { DefinitionList } from "../parts/definition.js";
import { namedFields } from "../parts/named.js";

const CLASS_PREFIX = "com.guardis.cortex.server.driver.";
const DRIVERS = {
  LibvirtDriver: "Creates virtual machines or containers on a hypervisor. Its settings and templates are filled in for you.",
  FreeDriver: "Creates no machine. You install it yourself, and its agent enrols with the host's token.",
};

function schema({ driver }) {
  const address = textField("Address of the hypervisor", {
    code: true,
    description: "Like qemu+ssh://root@hv1.example.org/system. You can set it later.",
  });
  return formOf({
    ...namedFields,
    driver: { pretty: "Driver", enum: Object.keys(DRIVERS), enumNames: ["libvirt", "Free"], description: DRIVERS[driver] },
    ...(driver === "LibvirtDriver" && { address }),
  });
}

function toRequest({ name, description, driver, address }) {
  const settings = address && driver === "LibvirtDriver" ? [{ key: "libvirt.connectUrl", value: address }] : [];
  return { query: { default: true }, body: { name, description, settings, driver: { className: CLASS_PREFIX + driver } } };
}

/** Returns the form that adds a platform. */
export function platformForm(org) {
  return {
    schema,
    toRequest,
    initial: { driver: "LibvirtDriver" },
    command: ({ name, description, driver, address }) =>
      command("platform", "create", name, {
        description,
        driver: driver.replace("Driver", "").toLowerCase(),
        setting: address && `libvirt.connectUrl=${address}`,
        org,
      }),
  };
}

export default function Platforms({ org }) {
  const columns = [{ title: "Driver", value: ({ driver }) => driver.name || driver.className.split(".").at(-1), width: 200 }];
  const purpose = "A platform is where Muster creates machines, such as a hypervisor. Machines that exist already need none.";
  return html`<${DefinitionList} org=${org} kind="platform" purpose=${purpose} columns=${columns} adding=${platformForm(org)} />`;
}
