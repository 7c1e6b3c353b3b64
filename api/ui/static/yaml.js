// YAML for documents of the API. Only what JSON calls a number is one, and it keeps its digits: 3.10 stays 3.10, and
// 0644 is a string.
import { parse, stringify } from "./vendor/yaml.js";
import { NUMBER, toNumber, typeOf } from "./schema.js";

const exactNumber = {
  tag: "tag:yaml.org,2002:float",
  default: true,
  test: NUMBER,
  identify: (value) => typeOf(value) === "number",
  resolve: toNumber,
  stringify: (node) => JSON.stringify(node.value),
};
const customTags = (tags) => [exactNumber, ...tags.filter(({ tag }) => !/:(int|float)$/.test(tag))];

/** Returns a value as YAML. */
export const toYAML = (value) => stringify(value, { customTags, lineWidth: 0, compat: "core" });

/**
 * Returns {value}, or {error, line} for the first fault.
 * @param {string} text
 */
export function fromYAML(text) {
  try {
    const value = parse(text, { customTags, logLevel: "error" });
    JSON.stringify(value); // throws if an alias contains itself
    return { value };
  } catch (error) {
    return { error: error.message.split("\n")[0].replace(/:$/, ""), line: error.linePos?.[0].line };
  }
}
