// YAML for documents of the API. Only what JSON calls a number is one, and it keeps its digits: 3.10 stays 3.10, and 0644 is a text.
import { parse, parseDocument, stringify } from "./vendor/yaml.js";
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

/** Returns {value}, or {error} with the line of the first fault. @param {string} text */
export function fromYAML(text) {
  try {
    const value = parse(text, { customTags, logLevel: "error" });
    JSON.stringify(value); // throws if an alias contains itself
    return { value };
  } catch (error) {
    return { error: error.message.split("\n")[0].replace(/:$/, "") };
  }
}

/**
 * Returns the line of what a path leads to, or of the last step that exists; 0 if there is none. `inner` is a line within a literal block.
 * @param {string} text @param {(string | number)[]} path
 */
export function lineOf(text, path, inner = 0) {
  let node = parseDocument(text, { logLevel: "error" }).contents;
  let offset = -1;
  for (const step of path) {
    const item = typeof step === "number" ? node?.items?.[step] : node?.items?.find((pair) => pair.key?.value === step);
    if (!item) break;
    offset = (item.key ?? item).range[0];
    node = item.key ? item.value : item;
  }
  return offset < 0 ? 0 : text.slice(0, offset).split("\n").length + (node?.type === "BLOCK_LITERAL" ? inner : 0);
}
