// All platforms of an organization.
import { html } from "../vendor/preact.js";
import { formOf, textField } from "../schema.js";
import { command } from "../text.js";
import { DefinitionList } from "../parts/definition.js";
import { namedFields } from "../parts/named.js";

const CLASS_PREFIX = "com.guardis.cortex.server.driver.";
const PROGRAM = "program";
const DRIVERS = {
  LibvirtDriver: {
    label: "libvirt",
    text: "Creates virtual machines or containers on a hypervisor. Its settings and templates are filled in for you.",
    setting: [
      "libvirt.connectUrl",
      "Address of the hypervisor",
      "Like qemu+ssh://root@hv1.example.org/system. You can set it later.",
    ],
  },
  SynapseAgentDriver: {
    label: "Agent",
    text: "Uses libvirt on one of your hosts through its agent, without an inbound port. The host needs hypervisor: in its agent.yaml, and you must be its administrator.",
    setting: ["agent.host", "Host of the hypervisor", "Like Prod/hv1. You can set it later."],
  },
  AmazonEc2Driver: {
    label: "EC2",
    text: "Creates instances on Amazon EC2. Afterward, set ec2.accessKey and ec2.secretKey on the platform.",
    setting: ["ec2.region", "Region", "Like eu-west-1. You can set it later."],
  },
  PxeDriver: {
    label: "PXE",
    text: "Installs physical machines that boot from the network. Afterward, set mac_address on each host. A cluster administrator must allow it.",
  },
  [PROGRAM]: { label: "Program", text: "Creates machines with a program that a cluster administrator has installed." },
  FreeDriver: {
    label: "Free",
    text: "Creates no machine. You install it yourself, and its agent enrolls with the host's token.",
  },
};

function schema({ driver }) {
  const { text, setting: [key, title, description] = [] } = DRIVERS[driver] ?? {};
  const program = textField("Name of the program", { code: true, required: true, description: "Like lxd." });
  const enumNames = Object.values(DRIVERS).map(({ label }) => label);
  return formOf({
    ...namedFields,
    driver: { pretty: "Driver", enum: Object.keys(DRIVERS), enumNames, description: text },
    ...(key && { [driver]: textField(title, { code: true, description }) }),
    ...(driver === PROGRAM && { program }),
  });
}

// Each driver's setting has a field of its own, so that a value does not move to another driver.
function settingsOf(values) {
  const key = DRIVERS[values.driver]?.setting?.[0];
  return key && values[values.driver] ? [{ key, value: values[values.driver] }] : [];
}

function toRequest(values) {
  const { name, description, driver, program } = values;
  const className = driver === PROGRAM ? `${PROGRAM}.${program}` : CLASS_PREFIX + driver;
  return { query: { default: true }, body: { name, description, settings: settingsOf(values), driver: { className } } };
}

/** Returns the form that adds a platform. */
export function platformForm(org) {
  return {
    schema,
    toRequest,
    initial: { driver: "LibvirtDriver" },
    command: (values) =>
      command("platform", "create", values.name, {
        description: values.description,
        driver:
          values.driver === PROGRAM
            ? `${PROGRAM}.${values.program ?? "NAME"}`
            : DRIVERS[values.driver]?.label.toLowerCase(),
        setting: settingsOf(values).map(({ key, value }) => `${key}=${value}`)[0],
        org,
      }),
  };
}

export default function Platforms({ org }) {
  const columns = [
    { title: "Driver", value: ({ driver }) => driver.name || driver.className.split(".").at(-1), width: 200 },
  ];
  const purpose =
    "A platform is where Muster creates machines, such as a hypervisor. Machines that exist already need none.";
  return html`
    <${DefinitionList} org=${org} kind="platform" purpose=${purpose} columns=${columns} adding=${platformForm(org)} />
  `;
}
