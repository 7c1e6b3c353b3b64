// The only module that knows how the API tells ComodIT's applications from Muster's.

/** Reports whether a definition is a template that is expanded for each host, as Muster's applications are. */
export const isExpanded = (doc) => doc?.format === 2;

/** Returns a new application with the field that keeps the API from reading it as ComodIT's. */
export const asExpanded = (doc) => ({ format: 2, ...doc }); // words:allow

/** Returns an application for its YAML, which states the format only if it is ComodIT's. */
export function forYAML(doc) {
  const { format, ...fields } = doc;
  return isExpanded(doc) ? fields : { format: 1, ...fields };
}

/** Reports whether an application can have an attribute of the resource type with the given schema. */
export const supports = (doc, schema, key) => isExpanded(doc) || schema["x-comodit"].includes(key);

export const CANNOT_CONVERT = "Remove the line format: 1. This page cannot convert an application to ComodIT's format.";
