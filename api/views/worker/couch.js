// What CouchDB provides to the functions of a view, besides emit.

function sum(values) {
  return values.reduce((total, value) => total + value, 0);
}

function log() {}

var isArray = Array.isArray;
var toJSON = JSON.stringify;

function _count(keys, values) {
  return values.length;
}

// _sum adds numbers, and lists or objects of numbers member by member.
function _sum(keys, values) {
  function add(total, value) {
    if (typeof value === "number" && typeof total !== "object") {
      return (total || 0) + value;
    }
    if (typeof value !== "object" || value === null || typeof total === "number") {
      throw new TypeError("_sum needs numbers, not " + toJSON(value));
    }
    total = total || (isArray(value) ? [] : {});
    for (const key of Object.keys(value)) {
      total[key] = add(total[key], value[key]);
    }
    return total;
  }
  return values.reduce(add, undefined);
}

function _stats(keys, values) {
  if (values.some((value) => typeof value !== "number")) {
    throw new TypeError("_stats needs numbers");
  }
  return {
    sum: sum(values),
    count: values.length,
    min: values.reduce((a, b) => Math.min(a, b)),
    max: values.reduce((a, b) => Math.max(a, b)),
    sumsqr: sum(values.map((value) => value * value)),
  };
}

// _defineField adds a field to a document. It is parsed when it is first read, since most views read few fields.
function _defineField(doc, name, readText) {
  let value;
  Object.defineProperty(doc, name, {
    enumerable: true,
    get() {
      if (value === undefined) {
        value = JSON.parse(readText());
      }
      return value;
    },
  });
}
