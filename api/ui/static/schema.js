// Values and their JSON Schemas. These checks help while typing; the server has the last word.

/** What the API shows in place of a secret. Sent back, it keeps the secret. */
export const MASK = "********";

/** A number as JSON writes it. */
export const NUMBER = /^-?(0|[1-9]\d*)(\.\d+)?([eE][-+]?\d+)?$/;

/**
 * Returns the number that JSON writes with exactly these digits, or the string if it is not a number.
 * @param {string} text
 */
export function toNumber(text) {
  if (!NUMBER.test(text)) return text;
  return String(Number(text)) === text ? Number(text) : (JSON.rawJSON?.(text) ?? text);
}

/**
 * Parses JSON, and keeps the digits of numbers.
 * @param {string} text
 */
export function parseExact(text) {
  return JSON.parse(text, (_, value, context = undefined) =>
    typeof value === "number" && context ? toNumber(context.source) : value,
  );
}

/** Returns a string as it is, and any other value as JSON. */
export function toText(value) {
  if (value == null) return "";
  return typeof value === "string" ? value : JSON.stringify(value);
}

/** Reports whether two values have the same JSON. */
export const same = (a, b) => JSON.stringify(a) === JSON.stringify(b);

/** Reports whether a schema marks its whole value as secret. */
export const isSecret = (schema) => schema?.secret === true || schema?.password === true;

/** Reports whether a schema, or a document with schemas, marks anything as secret. */
export const hasSecrets = (schema) => /"(secret|password)":true/.test(JSON.stringify(schema ?? null));

/** Reports whether a property of an object is required. */
export function isRequired(schema, key) {
  return schema.properties[key]?.required === true || (Array.isArray(schema.required) && schema.required.includes(key));
}

/** Returns a property of a value. One named "constructor" is not the inherited function. */
export const propertyOf = (value, key) => (Object.hasOwn(value ?? {}, key) ? value[key] : undefined);

/** Returns the JSON type of a value. */
export function typeOf(value) {
  if (Array.isArray(value)) return "array";
  return JSON.isRawJSON?.(value) ? "number" : typeof value;
}

/** Returns the kind of field that edits a value. What no other field can hold without loss is edited as JSON. */
export function fieldKind(schema, value) {
  const { type, items } = schema;
  const is = (...types) => value == null || types.includes(typeOf(value));
  const scalar = is("string", "number", "boolean");
  if (value?.$unparsed !== undefined) return "json";
  if (isSecret(schema) && value === MASK) return "mask";
  if (Array.isArray(schema.enum) && scalar) return "choice";
  if (type === "boolean" && scalar) return "switch";
  if (["integer", "number"].includes(type) && scalar) return "number";
  if (type === "string" && scalar) return schema.multiline || toText(value).includes("\n") ? "multiline" : "text";
  if (type === "object" && schema.properties && is("object")) return "group";
  if (type !== "array" || !items || !is("array")) return "json";
  if (fieldKind(items) === "group") return "table";
  if (Array.isArray(items.enum) && schema.uniqueItems && (value ?? []).every((item) => items.enum.includes(item)))
    return "checks";
  const fitsLine = (item) =>
    item !== "" && item !== null && ["text", "number", "choice"].includes(fieldKind(items, item));
  return [undefined, ...(value ?? [])].every(fitsLine) ? "lines" : "json";
}

function limits(min, max) {
  if (min != null && max != null) return `${toText(min)} to ${toText(max)}`;
  if (min != null) return `at least ${toText(min)}`;
  return max != null ? `at most ${toText(max)}` : "";
}

/** Describes a schema in a few words, like "integer, 1 to 65535". */
export function describe(schema) {
  const words = [
    toText(schema?.type),
    limits(schema?.minimum, schema?.maximum),
    isSecret(schema) && "secret",
    schema?.final && "final",
  ];
  return words.filter(Boolean).join(", ");
}

function numberFault(schema, text) {
  const whole = schema.type === "integer";
  const number = Number(text);
  const bound = (name) => parseFloat(toText(schema[name]));
  if (
    !NUMBER.test(text) ||
    (whole && !Number.isInteger(number)) ||
    number < bound("minimum") ||
    number > bound("maximum")
  ) {
    const range = limits(schema.minimum, schema.maximum);
    return `Enter a ${whole ? "whole " : ""}number${range && `, ${range}`}.`;
  }
  return "";
}

/**
 * Returns what is wrong with a value, apart from its properties, or "". Patterns are left to the server: in a browser
 * the pattern of another user could run for hours.
 */
export function fault(schema, value, required = false) {
  if (value == null || value === "") return required ? "This is required." : "";
  const kind = fieldKind(schema, value);
  const text = toText(value);
  if (kind === "json") return value.$unparsed === undefined ? "" : "This is not JSON. Put strings in double quotes.";
  if (kind === "number") return numberFault(schema, text);
  if (kind === "choice" && !schema.enum.map(toText).includes(text))
    return `Choose one of ${schema.enum.map(toText).join(", ")}.`;
  if (kind === "text" || kind === "multiline") {
    const { length } = [...text];
    if (length < schema.minLength || length > schema.maxLength)
      return `Enter ${limits(schema.minLength, schema.maxLength)} characters.`;
  }
  if (Array.isArray(value) && (value.length < schema.minItems || value.length > schema.maxItems)) {
    return `Enter ${limits(schema.minItems, schema.maxItems)} items.`;
  }
  const wrong = kind === "lines" ? value.findIndex((item) => fault(schema.items, item)) : -1;
  return wrong < 0 ? "" : `Item ${wrong + 1}: ${fault(schema.items, value[wrong])}`;
}

/**
 * Returns all that is wrong with a value, [] if nothing.
 * @returns {string[]}
 */
export function validate(schema, value, required = false) {
  const faults = [fault(schema, value, required)];
  const kind = value == null ? "" : fieldKind(schema, value);
  if (kind === "table") faults.push(...value.flatMap((item) => validate(schema.items, item)));
  if (kind === "group") {
    for (const [key, part] of Object.entries(schema.properties)) {
      faults.push(...validate(part, propertyOf(value, key), isRequired(schema, key)));
    }
  }
  return faults.filter(Boolean);
}

/** Returns a value without its secrets. A value that cannot be taken apart is omitted entirely. */
export function withoutSecrets(schema, value) {
  if (value == null || value === MASK || !hasSecrets(schema)) return value;
  if (isSecret(schema) || hasSecrets({ ...schema, properties: null, items: null })) return undefined;
  const kind = fieldKind(schema, value);
  if (kind === "table") return value.map((item) => withoutSecrets(schema.items, item));
  if (kind !== "group") return undefined;
  return Object.fromEntries(
    Object.entries(value).map(([key, part]) => [key, withoutSecrets(schema.properties[key], part)]),
  );
}

/** Returns a value in a form that fits a table cell. */
export function brief(value) {
  if (value === MASK) return "••••••";
  if (value === "") return '""';
  if (value?.$setting) return `!ref ${value.$setting}`;
  if (!Array.isArray(value)) return toText(value).slice(0, 200);
  if (value.length === 0) return "[ ]";
  return value.length === 1 ? "1 item" : `${value.length} items`;
}

/** Returns the schema of a text field. */
export const textField = (pretty, more = {}) => ({ type: "string", pretty, ...more });

/** Returns the schema of a form with these fields. */
export const formOf = (properties) => ({ type: "object", properties });

/** Returns the fields of an object that differ from its base. */
export function changedFields(base, value) {
  const changed = Object.keys({ ...base, ...value }).filter((key) => !same(value[key], base[key]));
  return Object.fromEntries(changed.map((key) => [key, value[key]]));
}
