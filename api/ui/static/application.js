// What screens need to know about the documents of applications.
import { isExpanded } from "./comodit.js";
import { formOf, propertyOf, textField, toText, typeOf } from "./schema.js";

/** Reports whether a value is a string that computes something. */
export const isTemplate = (value) => typeof value === "string" && /\$\{|<#/.test(value);

const SET_BY_SERVER = [
  "uuid",
  "version",
  "organization",
  "site",
  "locked",
  "canPull",
  "canPush",
  "publishedAs",
  "purchasedAs",
];
const LISTS = "parameters repositories packages groups users directories files trees resources services handlers".split(
  " ",
);
const FIRST = "format collection key name description compatibility when each on path".split(" ");
const LAST = [...LISTS, "do", "attributes", "content"];

/** Returns an application, file or parameter without the fields that the server sets. */
export const authored = (object) =>
  Object.fromEntries(Object.entries(object).filter(([key]) => !SET_BY_SERVER.includes(key)));

const rank = (key) => (FIRST.includes(key) ? FIRST.indexOf(key) - FIRST.length : LAST.indexOf(key) + 1);
const sorted = (entries) => Object.fromEntries(entries.sort(([a], [b]) => rank(a) - rank(b)));

function writtenPart(list, part) {
  const fields = Object.entries(["files", "parameters"].includes(list) ? authored(part) : part);
  const implied = (key, value) => (key === "name" && value === part.key) || (key === "description" && value === "");
  return sorted(fields.filter(([key, value]) => !implied(key, value)));
}

/** Returns an application as a person writes it: in the order of reading, and without what the server adds. */
export function written(doc) {
  const stated = Object.entries(authored(doc)).filter(([, value]) => value?.length !== 0);
  return sorted(
    stated.map(([key, value]) => [key, LISTS.includes(key) ? value?.map((part) => writtenPart(key, part)) : value]),
  );
}

/**
 * Returns the form of a stored value in which fields of other types than text may hold templates. These are edited as
 * JSON.
 */
export function allowTemplates(schema, ...values) {
  const { pretty, advanced, half, items, properties } = schema;
  if (values.some(isTemplate) && (schema.type !== "string" || schema.enum) && !schema.secret) {
    return { pretty, advanced, half, description: "A template in double quotes, or a value, as JSON." };
  }
  const inner = ([key, field]) => [key, allowTemplates(field, ...values.map((value) => propertyOf(value, key)))];
  return {
    ...schema,
    ...(items && !items.enum && { items: allowTemplates(items, ...values.filter(Array.isArray).flat()) }),
    ...(properties && { properties: Object.fromEntries(Object.entries(properties).map(inner)) }),
  };
}

const ENSURE = { pretty: "Ensure", enum: ["present", "absent"], enumNames: ["Present", "Absent"], default: "present" };
const WHEN = textField("Only if", { code: true, description: "A condition, like ${_facts.osFamily == 'debian'}." });
const EACH = textField("For each", {
  code: true,
  description: "A list or an object, like ${sites}. Templates then read ${item}.",
});

/** Returns the form of a part in a list of an application, with the fields that decide where it is declared. */
export function partForm(doc, list, { properties }, part) {
  if (!isExpanded(doc)) return formOf(properties);
  const added = {
    ...(list === "files" && { ensure: ENSURE }),
    when: WHEN,
    ...(!["trees", "handlers"].includes(list) && { each: EACH }),
  };
  const folded = Object.entries(added).map(([key, field]) => [key, { ...field, advanced: part?.[key] === undefined }]);
  return allowTemplates(formOf({ ...properties, ...Object.fromEntries(folded) }), part);
}

/** Returns the part for the value of its form. */
export function fromPartForm({ when, each, ...part }) {
  return {
    ...part,
    when: when === "" ? undefined : (propertyOf({ true: true, false: false }, when) ?? when),
    each: each || undefined,
  };
}

/** Says on which hosts, and how often, a part is declared: "absent, for each ${sites}, if ${tls}". */
export function conditionText({ ensure, each, when }) {
  const state = ensure && ensure !== "present" && toText(ensure);
  const items = each !== undefined && `for each ${typeOf(each) === "string" ? each : `of ${toText(each)}`}`;
  return [state, items, when !== undefined && `if ${toText(when)}`].filter(Boolean).join(", ");
}

/** Returns the column of a table that shows conditionText, or false if no part has a condition. */
export const conditionColumn = (parts) =>
  parts.some(conditionText) && { title: "Condition", value: conditionText, class: "mono muted truncate", width: "30%" };
