// Numbers, times and commands as text.

const months = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split(" ");

/** number groups digits: 1,204. */
export const number = (n) => String(n ?? 0).replace(/\B(?=(\d{3})+$)/g, ",");

/** count returns a number with its noun: "1 host", "3 hosts". */
export const count = (n, noun, plural = `${noun}s`) => `${number(n)} ${n === 1 ? noun : plural}`;

/** sentence capitalizes a string, unless its first word looks like a name or a path. */
export const sentence = (text) => (text ?? "").replace(/^[a-z](?=[a-z]*( |$))/, (letter) => letter.toUpperCase());

/** bytes returns a size in binary units. */
export function bytes(n) {
  const power = Math.min(Math.floor(Math.log2(n || 1) / 10), 4);
  return `${Number((n / 1024 ** power).toFixed(1))} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** duration returns milliseconds in their largest unit. */
export function duration(ms) {
  const seconds = ms / 1000;
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  if (seconds < 60) return `${Math.floor(seconds)} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  return seconds < 86400 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86400)} d`;
}

/** clock returns the local time of day: 14:02. */
export const clock = (time) => new Date(time).toTimeString().slice(0, 5);

/**
 * timeText is relative up to one day, and a date after that. The form "age" omits "ago"; "clock" gives the time of day.
 */
export function timeText(time, now, form = "") {
  const date = new Date(time);
  const age = now - date.getTime();
  if (Math.abs(age) >= 86400_000) {
    const year = date.getFullYear() === new Date(now).getFullYear() ? "" : ` ${date.getFullYear()}`;
    return `${date.getDate()} ${months[date.getMonth()]}${year}`;
  }
  if (form === "clock") return clock(date);
  if (Math.abs(age) < 60_000) return form === "age" ? "now" : "just now";
  if (age < 0) return `in ${duration(-age)}`;
  return form === "age" ? duration(age) : `${duration(age)} ago`;
}

/**
 * shellWord quotes a word for a POSIX shell. Backslashes stand outside the quotes, because fish reads them inside.
 * Control characters are spelled out, because a terminal obeys them when they are pasted.
 */
export function shellWord(word) {
  if (word !== "--" && /^[\w@%+=:,./-]+$/.test(word)) return word;
  const spell = (control) => `'"$(printf '\\${control.charCodeAt(0).toString(8)}')"'`;
  const escaped = String(word).replace(/['\\]/g, "'\\$&'");
  return `'${escaped.replace(/[\0-\t\v-\x1f\x7f]/g, spell)}'`;
}

/** OFF is the value of a flag that turns something off, as in --locked=false. */
export const OFF = Symbol("off");

/**
 * flags returns the flags of a command line, each after a space. Empty values are omitted, and true gives the flag
 * alone.
 */
function flags(values) {
  const spelled = { q: "-l", f: "-f", application: "--app" };
  const argument = (value) => (value === true ? "" : value === OFF ? "=false" : ` ${shellWord(value)}`);
  return Object.entries(values)
    .filter(([, value]) => value || value === 0)
    .map(([name, value]) => ` ${spelled[name] ?? `--${name}`}${argument(value)}`)
    .join("");
}

/** command returns a command line of words and objects with flags. A word that looks like a flag comes after "--". */
export function command(...words) {
  const isFlags = (word) => typeof word === "object";
  const join = (parts) => parts.map((word) => (isFlags(word) ? flags(word) : ` ${shellWord(word)}`)).join("");
  const given = words.filter((word) => word || word === 0);
  const dashed = given.findIndex((word) => !isFlags(word) && /^-[^]/.test(word));
  if (dashed < 0) return `muster${join(given)}`;
  const rest = given.splice(dashed);
  return `muster${join(given)}${join(rest.filter(isFlags))} --${join(rest.filter((word) => !isFlags(word)))}`;
}

/** commandOf returns the command that manages a kind of object, such as "app" for "application". */
export const commandOf = (kind) => ({ application: "app", environment: "env" })[kind] ?? kind;

/**
 * definitionCommand returns a command for an application, platform or distribution, which `owner` names as
 * {org, KIND: name}.
 */
export function definitionCommand(verb, { org, ...owner }, values = {}) {
  const [[kind, name]] = Object.entries(owner);
  return command(commandOf(kind), verb, name, { ...values, org });
}

/**
 * apiCommand returns the command line for a request that has no command of its own. `fields` are the strings of its
 * body.
 */
export function apiCommand(method, path, fields = {}, values = {}) {
  const given = Object.entries(fields).filter(([, value]) => value);
  return command("api", method, path.slice(1), ...given.map(([key, value]) => ({ field: `${key}=${value}` })), values);
}

/** withFlags adds flags to a command line, before its "--" if it has one. */
export const withFlags = (line, values) =>
  line.replace(/^('[^']*'|\\.|[^'\\])*?(?= -- |$)/, (head) => head + flags(values));

/** csv returns rows of values as CSV. Text that a spreadsheet would run as a formula gets a leading apostrophe. */
export function csv(rows) {
  const field = (value) => {
    // In many languages, a spreadsheet also begins a cell at a semicolon.
    const text =
      typeof value === "number" ? String(value) : String(value ?? "").replace(/(^|;)([ "]*[=+\-@\t\r])/g, "$1'$2");
    return /[",\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
  };
  return rows.map((row) => row.map(field).join(",") + "\n").join("");
}
