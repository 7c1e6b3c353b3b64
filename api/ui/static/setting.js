// Translates between a setting and the value of its form.
import { isTemplate } from "./format2.js";
import { formOf, hasSecrets, isSecret, MASK, textField, toText, typeOf } from "./schema.js";

const FORMATS = {
  Text: { type: "string" },
  "Long text": { type: "string", multiline: true },
  Number: { type: "number" },
  JSON: {},
};

/** Returns the form's value for a setting. A new one begins with the `inherited` value, unless that is masked or computed. */
export function toForm(setting, schema, inherited) {
  const value = setting ? setting.value : toText(inherited).includes(MASK) || isTemplate(toText(inherited)) ? undefined : inherited;
  return {
    value,
    source: setting?.link ? "Link" : setting?.property ? "Property" : "Value",
    link: setting?.link,
    property: setting?.property,
    format: { string: "Text", number: "Number" }[typeOf(value ?? "")] ?? "JSON",
    secret: isSecret(schema),
    final: schema.final === true,
  };
}

/** Returns the schema of the form, given that of the setting's value. With `keys` it asks for the key, and suggests these. */
export function formSchema(form, schema, keys) {
  const withKey = Boolean(keys);
  const typed = schema.type || schema.enum;
  const secret = form.secret || (withKey && isSecret(schema));
  const value = { ...schema, ...(!typed && FORMATS[form.format]), code: true, advanced: false, secret };
  const required = (pretty, description) => textField(pretty, { required: true, code: true, description });
  const option = (pretty, more) => ({ pretty, advanced: true, ...more });
  return formOf({
    ...(withKey && { key: { ...required("Key"), examples: keys } }),
    ...(form.source === "Link" && { link: required("Link", "The path of another setting: organizations/NAME/settings/KEY.") }),
    ...(form.source === "Property" && { property: required("Property", "A property of the machine, like ip.eth0.") }),
    ...(form.source !== "Property" && {
      value: { ...value, pretty: form.source === "Link" ? "Value if the link leads nowhere" : "Value" },
    }),
    source: option("Source", { enum: ["Value", "Link", "Property"] }),
    ...(!typed && { format: option("Type", { enum: Object.keys(FORMATS) }) }),
    secret: option("Secret", { type: "boolean", description: "Masked on screens, in plans and in logs.", advanced: !withKey }),
    final: option("Final", { type: "boolean", description: "More specific levels cannot override it." }),
  });
}

/** Returns the setting to send. It has a schema of its own only where that of its parameter would not do. */
export function fromForm(key, form, schema, existing) {
  const marksChanged = form.secret !== isSecret(existing?.schema) || form.final !== (existing?.schema?.final === true);
  const partlySecret = !existing && hasSecrets(schema) && !isSecret(schema);
  const marks = { secret: form.secret, password: undefined, final: form.final };
  return {
    key,
    value: form.source === "Property" ? null : form.value,
    link: form.source === "Link" ? form.link : "",
    property: form.source === "Property" ? form.property : "",
    schema: marksChanged || partlySecret ? { ...(partlySecret ? schema : existing?.schema), ...marks } : undefined,
  };
}

/** Returns the arguments of `muster setting` that write a setting. A secret is never an argument. */
export function settingArguments(setting, schema, existing) {
  if (setting.link || setting.property || setting.schema) return [existing ? "update" : "create", setting.key, { f: "setting.yaml" }];
  const isText = typeof setting.value === "string";
  if (hasSecrets(schema)) return ["set", setting.key, "-", { string: isText, json: !isText }];
  if (isText && /^[^-]/.test(setting.value)) return ["set", setting.key, setting.value, { string: true }];
  return ["set", setting.key, JSON.stringify(setting.value ?? null), { json: true }];
}
