// Follows the events of organizations for all tabs. It runs as a shared worker, or in each tab if the browser has none.

const collectMs = 50;
const silenceMs = 40_000; // the server sends a line every 15 s

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/**
 * Stream follows one organization, and posts {status, position, types} to its ports. The status is "live", "lost" or
 * "refused". A message without types means that anything may have changed. One follows each connect, so no cursor can
 * be too old.
 */
class Stream {
  ports = new Set();
  last;
  #abort = new AbortController();
  #types = new Set();
  #timer;

  constructor(path, mayReadEvents) {
    this.path = "/api" + path;
    this.mayReadEvents = mayReadEvents;
  }

  async run() {
    for (let failures = 0; this.ports.size > 0; failures++) {
      this.#abort = new AbortController();
      const status = await (this.mayReadEvents ? this.#follow() : this.#poll()).catch(() => 0);
      if (this.last?.status === "live") failures = 0;
      if (status === 403) this.mayReadEvents = false;
      this.#post({ status: [401, 403, 404].includes(status) ? "refused" : "lost" });
      await sleep(Math.min(250 * 2 ** failures, 4000) * (1 + Math.random() / 4));
    }
  }

  close() {
    this.#abort.abort();
  }

  #post(message, types) {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#types.clear();
    this.last = message;
    for (const port of this.ports) port.postMessage({ ...message, types });
  }

  /** #follow reads server-sent events until they end, and returns the HTTP status. */
  async #follow() {
    const response = await this.#unlessSilent(this.#get("/events", { Accept: "text/event-stream" }));
    if (!response.ok) return response.status;
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = ""; ;) {
      const { value, done } = await this.#unlessSilent(reader.read());
      if (done) return response.status;
      const blocks = (rest + value).split("\n\n");
      rest = blocks.pop();
      for (const block of blocks) this.#collect(block);
    }
  }

  #collect(block) {
    const [, epoch, index, type] = block.match(/^id: (\d+)-(\d+).*(?:\nevent: (\w+))?/) ?? [];
    if (!epoch) return;
    const message = { status: "live", position: { epoch: Number(epoch), index: Number(index) } };
    if (this.last?.status !== "live") return this.#post(message);
    if (!type) return;
    this.last = message;
    this.#types.add(type);
    this.#timer ??= setTimeout(() => this.#post(this.last, [...this.#types]), collectMs);
  }

  /**
   * #poll serves users who see a part of the organization. It waits for their hosts to change; other data follows when
   * the wait ends. A wait for each visible answer would use up the six connections of the browser.
   */
  async #poll() {
    for (let wait = ""; ; await sleep(250)) {
      const response = await this.#unlessSilent(this.#get(`/hosts/?limit=1${wait}`));
      await response.text();
      if (!response.ok) return response.status;
      const position = positionOf(response.headers);
      this.#post({ status: "live", position });
      wait = `&index=${position.epoch}-${position.index}&wait=5s`;
    }
  }

  #get(path, headers) {
    return fetch(this.path + path, { headers, signal: this.#abort.signal });
  }

  #unlessSilent(promise) {
    const timer = setTimeout(() => this.close(), silenceMs);
    return promise.finally(() => clearTimeout(timer));
  }
}

/** positionOf returns the position of the state that an answer was read from, if it names one. */
export function positionOf(headers) {
  const index = Number(headers.get("X-Muster-Index"));
  return index ? { epoch: Number(headers.get("X-Muster-Epoch")), index } : undefined;
}

const streams = new Map();

/** serve connects a tab. The tab posts {path, mayReadEvents} to follow an organization, and {} to stop. */
export function serve(port) {
  port.onmessage = ({ data: { path, mayReadEvents } }) => {
    for (const [followed, stream] of streams) {
      if (followed === path) continue;
      stream.ports.delete(port);
      if (stream.ports.size > 0) continue;
      stream.close();
      streams.delete(followed);
    }
    if (!path) return;
    const stream = streams.get(path) ?? new Stream(path, mayReadEvents);
    stream.ports.add(port);
    if (stream.last) port.postMessage(stream.last);
    if (!streams.has(path)) stream.run();
    streams.set(path, stream);
  };
}

if ("onconnect" in globalThis) globalThis.onconnect = (event) => serve(event.ports[0]);
