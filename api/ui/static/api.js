// Requests to the REST API: paths, errors, conditions and retries.
import { signal } from "./vendor/preact.js";

/**
 * @typedef {object} Request
 * @property {string} path below the API root
 * @property {string} [method]
 * @property {Record<string, any>} [query]
 * @property {any} [body] sent as JSON, unless it is a string, FormData or a Blob
 * @property {string} [etag] of the version that the request replaces
 * @property {string} [key] the request's idempotency key; by default a new one
 * @property {Record<string, string>} [headers]
 * @property {"text" | "blob" | ((text: string) => any)} [as] how to decode the answer; default by its content type
 * @property {boolean} [reveal] read secrets in plaintext, which is audited
 * @property {boolean} [anonymous] needs no session: it is sent once, and 401 is an error
 * @property {AbortSignal} [signal]
 * @property {() => void} [onConfirmed] called when the request is repeated because the user has confirmed their login
 *
 * @typedef {{status: number, data: any, etag?: string, headers: Headers}} Answer
 */

const maxAttempts = 12;

/**
 * STRICT are the headers with which the server refuses a body of which a part would have no effect, such as an unknown
 * field.
 */
export const STRICT = { Prefer: "handling=strict" };

/** signInNeeded is true while requests wait for the user to sign in again. */
export const signInNeeded = signal(false);

/** confirmation is set while requests wait for the user to confirm their login. settle(true) repeats them. */
export const confirmation = signal(
  /** @type {{done: Promise<boolean>, settle: (ok: boolean) => void} | undefined} */ (undefined),
);

/** writes counts this tab's changes that the server has confirmed. */
export const writes = signal(0);

/** ApiError is a refused request. Its status is 0 if no answer came. */
export class ApiError extends Error {
  constructor(
    status,
    messages,
    headers = new Headers(),
    { code = "", paths = [], line = 0, kind = "", subject = "" } = {},
  ) {
    super(messages.join("; "));
    this.status = status;
    this.messages = messages;
    this.paths = paths;
    this.line = line;
    this.code = code;
    this.kind = kind;
    this.subject = subject;
    this.requestId = headers.get("X-Request-Id");
    this.retryAfter = Number(headers.get("Retry-After"));
    this.temporary = [0, 429, 502, 503, 504].includes(status);
  }
}

/** apiPath joins percent-encoded names. An empty last name gives the final slash of a collection. */
export const apiPath = (...parts) => "/" + parts.map(encodeURIComponent).join("/");

/** orgPath returns a path below an organization. */
export const orgPath = (org, ...parts) => apiPath("organizations", org, ...parts);

/** hostPath returns a path below a host. */
export const hostPath = (org, env, host, ...parts) => orgPath(org, "environments", env, "hosts", host, ...parts);

/** withQuery sets parameters of a path. Empty values remove theirs. */
export function withQuery(path, values = {}) {
  const [base, ...search] = path.split("?");
  const query = new URLSearchParams(search.join("?"));
  for (const [name, value] of Object.entries(values)) {
    if ((value ?? "") === "") query.delete(name);
    else query.set(name, value);
  }
  return query.size ? `${base}?${query}`.replaceAll("%3A", ":").replaceAll("%2C", ",") : base;
}

/**
 * parseJSON keeps a number that a double would change (3.10, 9007199254740993) as JSON.rawJSON, where the browser has
 * that.
 */
export function parseJSON(text) {
  if (!JSON.rawJSON || !/(^|[:,[])\s*-?(\d{16,}|\d+[.eE][\deE+-]+)\s*([,\]}]|$)/.test(text)) return JSON.parse(text);
  return JSON.parse(text, (_, value, { source }) =>
    typeof value === "number" && String(value) !== source ? JSON.rawJSON(source) : value,
  );
}

/** randomKey returns an idempotency key. Browsers have crypto.randomUUID only with TLS. */
export const randomKey = () => crypto.getRandomValues(new Uint32Array(6)).join("-");

/**
 * send performs a request. After a 401 it waits until the user has signed in, and sends it again.
 * It repeats a request under the same idempotency key while the cluster is unavailable.
 * @param {Request} request
 * @returns {Promise<Answer>}
 */
export async function send(request) {
  const { method = "GET", path, anonymous } = request;
  // The browser would resolve these, and send a request for the environment ".." to its organization.
  if (/\/\.\.?(\/|$)/.test(path.split("?")[0])) throw new ApiError(400, ['"." and ".." are not names']);
  const isWrite = method !== "GET" && !request.query?.dry_run && !/\/_(preview|yaml)$/.test(path) && !anonymous;
  let key = isWrite ? (request.key ?? randomKey()) : "";
  for (let attempt = 1; ; attempt++) {
    try {
      const answer = await sendOnce(request, key);
      if (isWrite) writes.value++;
      return answer;
    } catch (error) {
      if (error.code === "reauthenticate") {
        if (!(await confirmLogin())) throw error;
        request.onConfirmed?.();
      } else if (error.status === 401 && !anonymous) {
        await waitForSignIn();
      } else if (key && error.paths?.includes("Idempotency-Key")) {
        key = ""; // this route is not a transaction, and nothing was done
      } else if (key && error.temporary && attempt < maxAttempts) {
        await new Promise((resolve) => setTimeout(resolve, error.retryAfter * 1000 || attempt * 500));
      } else {
        throw error;
      }
    }
  }
}

/** confirmLogin asks the user to authenticate again, and resolves to whether they did. */
export function confirmLogin() {
  if (!confirmation.peek()) {
    let settle;
    const done = new Promise((resolve) => (settle = resolve)).finally(() => (confirmation.value = undefined));
    confirmation.value = { done, settle };
  }
  return confirmation.peek().done;
}

function waitForSignIn() {
  signInNeeded.value = true;
  return new Promise((resolve) => {
    const stop = signInNeeded.subscribe((needed) => needed || resolve(stop()));
  });
}

/** @param {Request} request */
async function sendOnce({ method = "GET", path, query, body, etag, headers, as, reveal, signal }, key) {
  headers = { ...headers };
  if (key) headers["Idempotency-Key"] = key;
  if (etag) headers["If-Match"] = etag;
  if (method === "GET" && !reveal) query = { ...query, obfuscate: true };
  if (body !== undefined && !(body instanceof FormData || body instanceof Blob)) {
    headers["Content-Type"] ??= "application/json";
    if (typeof body !== "string") body = JSON.stringify(body);
  }
  let response, data;
  try {
    response = await fetch("/api" + withQuery(path, query), { method, headers, body, signal });
    data = await (as === "blob" && response.ok ? response.blob() : response.text());
  } catch {
    signal?.throwIfAborted();
    throw new ApiError(0, ["the server cannot be reached"]);
  }
  const { status } = response;
  const isJSON = data && /[/+]json/.test(response.headers.get("Content-Type"));
  if (status >= 400) {
    const { error, ...details } = (isJSON && JSON.parse(data)) || {};
    const messages = Array.isArray(error) ? error : [`the server responded with status ${status}`];
    throw new ApiError(status, messages, response.headers, details);
  }
  if (typeof as === "function" && data) data = as(data);
  else if (isJSON && !as) data = parseJSON(data);
  return { status, data, etag: response.headers.get("ETag"), headers: response.headers };
}

/**
 * settingValue reads a number, boolean, list or object as JSON. Anything else is text, and so is a number that would
 * lose digits.
 */
export function settingValue(text) {
  try {
    const value = JSON.parse(text);
    return typeof value === "number" && String(value) !== text ? text : parseJSON(text);
  } catch {
    return text;
  }
}
