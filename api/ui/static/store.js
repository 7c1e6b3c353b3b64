// The live store. An event never carries data into it: it only outdates answers, which are then read again.
// So lost, repeated and reordered events cannot make it wrong.

/**
 * @typedef {{epoch: number, index: number}} Position in the log of the cluster
 * @typedef {{data?: any, etag?: string, error?: any, loading?: boolean}} State
 * @typedef {{on?: string[], every?: number, as?: any, reveal?: boolean}} Options
 */

/** reaches reports whether the state at position a includes that at position b. */
const reaches = (a, b) => Boolean(a && b) && (a.epoch === b.epoch ? a.index >= b.index : a.epoch > b.epoch);

/** Entry keeps the answer of one path current, with one request at a time. */
class Entry {
  /** @type {State} */
  state = { loading: true };
  listeners = new Set();
  #position;
  #wanted;
  #forced = true;
  #running = false;
  #abort = new AbortController();

  /**
   * @param {Store} store
   * @param {string} path
   * @param {Options} options
   */
  constructor(store, path, options) {
    this.store = store;
    this.path = path;
    this.options = options;
  }

  /** outdate reads again unless the answer includes the position. Without a position it always reads. */
  outdate(position) {
    if (!position) this.#forced = true;
    else if (!reaches(this.#wanted, position)) this.#wanted = position;
    this.run();
  }

  close() {
    this.#abort.abort();
  }

  get #due() {
    if (this.#abort.signal.aborted || (this.store.paused && !this.state.loading)) return false;
    return this.#forced || (this.#wanted && !reaches(this.#position, this.#wanted));
  }

  /** run reads until the answer is current. The pauses grow while events or errors keep coming. */
  async run() {
    if (this.#running) return;
    this.#running = true;
    for (let round = 1; this.#due; round++) {
      const retry = await this.#read();
      await this.store.sleep(retry ? Math.min(round * 500, 5000) : Math.min(round * 50, 750));
    }
    this.#running = false;
  }

  /** #read reads once, and reports whether that must be repeated. */
  async #read() {
    const wanted = this.#wanted;
    let retry;
    this.#forced = false;
    try {
      const answer = await this.store.read(this.path, {
        ...this.options,
        etag: this.state.etag,
        signal: this.#abort.signal,
      });
      this.#position = answer.position ?? wanted;
      retry = answer.stale;
      if (answer.status !== 304) this.#publish({ data: answer.data, etag: answer.etag });
      else if (this.state.error || this.state.loading) this.#publish({ data: this.state.data, etag: this.state.etag });
    } catch (error) {
      this.#position = wanted;
      retry = error.temporary || error.status >= 500;
      this.#publish(retry ? { ...this.state, loading: false, error } : { error });
    }
    this.#forced ||= retry;
    return retry;
  }

  #publish(state) {
    this.state = state;
    for (const listener of this.listeners) listener(state);
  }
}

/** Store holds the answers that a tab shows. */
export class Store {
  paused = false;
  /** @type {Map<string, Entry>} */
  #entries = new Map();

  /** read(path, {as, etag, signal}) returns {status, data, etag, position, stale}; sleep(ms) waits. */
  constructor(read, sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms))) {
    this.read = read;
    this.sleep = sleep;
  }

  /**
   * watch calls the listener with each state of a path, until stop is called.
   * @param {string} path @param {Options} options @param {(state: State) => void} listener
   */
  watch(path, options, listener) {
    const key = [path, options.on, options.as, options.reveal].join(" ");
    const entry = this.#entries.get(key) ?? new Entry(this, path, options);
    this.#entries.set(key, entry);
    entry.listeners.add(listener);
    if (!entry.state.loading) listener(entry.state);
    entry.run();
    const reload = () => entry.outdate();
    const timer = options.every && setInterval(reload, options.every);
    const stop = () => {
      clearInterval(timer);
      entry.listeners.delete(listener);
      if (entry.listeners.size > 0) return;
      entry.close();
      this.#entries.delete(key);
    };
    return { reload, stop };
  }

  /**
   * outdate handles events up to a position. Without types, anything may have changed.
   * @param {{position?: Position, types?: string[]}} events
   */
  outdate({ position, types } = {}) {
    for (const entry of this.#entries.values()) {
      const { on } = entry.options;
      if (!on || on.some((type) => !types || types.includes(type))) entry.outdate(position);
    }
  }

  /** pause stops or resumes reading. A hidden tab reads each path once only. */
  pause(paused) {
    this.paused = paused;
    for (const entry of this.#entries.values()) entry.run();
  }
}
