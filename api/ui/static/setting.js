// Translates between a setting and the value of its form.
import { isTemplate } from "./application.js";
import { formOf, hasSecrets, isSecret, MASK, textField, toText, typeOf } from "./schema.js";
import { OFF } from "./text.js";

const FORMATS = {
  Text: { type: "string" },
  "Long text": { type: "string", multiline: true },
  Number: { type: "number" },
  JSON: {},
};

// The parameter's schema describes the combined value, so it doesn't apply to this field.
const ADDITION = {
  pretty: "Value",
  code: true,
  description: "A list or a map in JSON. It extends the value of the less specific levels.",
};

const LENGTH = {
  type: "integer",
  pretty: "Length",
  default: 32,
  minimum: 8,
  maximum: 256,
  description: "Random letters and digits.",
};

/** Reports whether Muster supplies the value of a form. */
const isSupplied = (form) => ["Generated secret", "List of hosts"].includes(form.source);

/**
 * Returns the form's value for a setting. A new one begins with the `inherited` value, unless that is masked or
 * computed.
 */
export function toForm(setting, schema, inherited) {
  const value = setting
    ? setting.value
    : toText(inherited).includes(MASK) || isTemplate(toText(inherited))
      ? undefined
      : inherited;
  return {
    value: value?.$setting ? undefined : value,
    reference: value?.$setting,
    source:
      (setting?.add && "Addition") ||
      (value?.$setting && "Reference") ||
      (setting?.link && "Link") ||
      (setting?.property && "Property") ||
      (setting?.hosts && "List of hosts") ||
      "Value",
    wasAddition: setting?.add,
    hosts: setting?.hosts,
    publicKey: setting?.publicKey,
    link: setting?.link,
    property: setting?.property,
    format: { string: "Text", number: "Number" }[typeOf(value ?? "")] ?? "JSON",
    secret: isSecret(schema),
    final: schema.final === true,
  };
}

/**
 * Returns the schema of the form, given the schema of the setting's value. With `keys` it asks for the key, and
 * suggests these.
 */
export function formSchema(form, schema, keys) {
  const withKey = Boolean(keys);
  const hasReferences = toText(form.value).includes('"$setting"'); // the schema describes the value that a host gets
  const typed = !hasReferences && (schema.type || schema.enum);
  const secret = !hasReferences && (form.secret || (withKey && isSecret(schema)));
  const value = {
    ...(!hasReferences && schema),
    ...(!typed && FORMATS[form.format]),
    code: true,
    advanced: false,
    secret,
  };
  const required = (pretty, description) => textField(pretty, { required: true, code: true, description });
  const option = (pretty, more) => ({ pretty, advanced: true, ...more });
  const source = option("Source", {
    enum: ["Value", "Addition", "Generated secret", "Reference", "List of hosts", "Link", "Property"],
    advanced: !withKey && !form.wasAddition,
  });
  const hasValue = ["Value", "Link"].includes(form.source);
  return formOf({
    ...(withKey && { key: { ...required("Key"), examples: keys }, source }),
    ...(form.source === "Generated secret" && { length: LENGTH }),
    ...(form.source === "List of hosts" && {
      hosts: required(
        "Selector",
        "A selector, such as role:web env:Prod. Muster keeps the value up to date with the list of matching hosts.",
      ),
      publicKey: textField("Public key", {
        code: true,
        description: "To list each host's public key, name a parameter that generates SSH keys: APPLICATION:PARAMETER.",
      }),
    }),
    ...(form.source === "Reference" && {
      reference: required("Other key", "Each host uses the value that this key has there."),
    }),
    ...(form.source === "Link" && {
      link: required("Link", "The path of another setting: organizations/NAME/settings/KEY."),
    }),
    ...(form.source === "Property" && { property: required("Property", "A property of the machine, like ip.eth0.") }),
    ...(form.source === "Addition" && { value: ADDITION }),
    ...(hasValue && {
      value: { ...value, pretty: form.source === "Link" ? "Value if the link's target is missing" : "Value" },
    }),
    source,
    ...(!typed && hasValue && { format: option("Type", { enum: Object.keys(FORMATS) }) }),
    ...(!isSupplied(form) && {
      secret: option("Secret", {
        type: "boolean",
        description: "Masked on screens, in plans and in logs.",
        advanced: !withKey,
      }),
    }),
    final: option("Final", { type: "boolean", description: "More specific levels cannot override it." }),
  });
}

/** Returns the setting to send. It has a schema of its own only if its parameter's schema doesn't fit. */
export function fromForm(key, form, schema, existing) {
  const generates = form.source === "Generated secret";
  const secret = isSupplied(form) ? generates : form.secret;
  const marksChanged = secret !== isSecret(existing?.schema) || form.final !== (existing?.schema?.final === true);
  const partlySecret = !existing && form.source !== "Addition" && hasSecrets(schema) && !isSecret(schema);
  const marks = { secret, password: undefined, final: form.final };
  const value = form.source === "Reference" ? { $setting: form.reference } : form.value;
  return {
    key,
    value: isSupplied(form) ? undefined : form.source === "Property" ? null : value,
    add: form.source === "Addition" || (existing?.add ? false : undefined),
    generate: generates ? (form.length ?? LENGTH.default) : undefined,
    hosts: form.source === "List of hosts" ? form.hosts : existing?.hosts && "",
    publicKey: (form.source === "List of hosts" && form.publicKey) || (existing?.publicKey && ""),
    link: form.source === "Link" ? form.link : "",
    property: form.source === "Property" ? form.property : "",
    schema: marksChanged || partlySecret ? { ...(partlySecret ? schema : existing?.schema), ...marks } : undefined,
  };
}

/** Returns the words of the command that writes a setting. A secret is never an argument. */
export function settingWords(setting, schema) {
  if (setting.add === undefined) return valueWords(setting, schema);
  // An addition contains no secret, whatever its parameter says.
  const words = valueWords(setting, setting.add ? {} : schema);
  if (words[0] === "secret") return ["setting", "set", setting.key, { f: "setting.yaml" }];
  return [...words, { add: setting.add || OFF }];
}

function valueWords(setting, schema) {
  const { key = "KEY", value, generate, hosts, publicKey } = setting;
  if (generate && !setting.schema?.final)
    return ["secret", "set", key, { generate: true, length: generate !== LENGTH.default && generate }];
  if (hosts && !setting.schema) return ["setting", "set", key, { hosts, "public-key": publicKey || undefined }];
  if (value?.$setting && !setting.schema) return ["setting", "set", key, { ref: value.$setting }];
  const assignment = (text) => (key.includes("=") ? [key, text] : [`${key}=${text}`]);
  const isText = typeof value === "string";
  const isPlainValue = !setting.link && !setting.property && !generate && !hosts;
  const isAllSecret = isSecret(setting.schema ?? schema) && !setting.schema?.final;
  if (isPlainValue && isAllSecret) return ["secret", "set", key, "-", { json: !isText }];
  if (!isPlainValue || setting.schema) return ["setting", "set", key, { f: "setting.yaml" }];
  if (hasSecrets(schema)) return ["setting", "set", key, "-", { string: isText, json: !isText }];
  if (isText && value !== "-") return ["setting", "set", ...assignment(value), { string: true }];
  return ["setting", "set", ...assignment(JSON.stringify(value ?? null)), { json: true }];
}
