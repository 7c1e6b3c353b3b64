// Recordings of sessions, in the format asciicast v2. The machine controls their content.

const maxColumns = 500;
const maxRows = 200;
const piece = 1024; // the terminal lets the page respond between two writes, but not within one
const batch = 64 * piece;

const within = (n, most) => Math.min(Math.max(Math.floor(Number(n)) || 0, 2), most);
const sizeOf = (columns, rows) => [within(columns, maxColumns), within(rows, maxRows)];

function parseLine(line) {
  try {
    return JSON.parse(line);
  } catch {
    return undefined;
  }
}

/**
 * parseCast returns the first size, the frames {time, text or size}, the markers {time, text}, and the number of lines
 * that it cannot read.
 */
export function parseCast(source) {
  const [header, ...lines] = source.split("\n").filter(Boolean).map(parseLine);
  const cast = {
    size: sizeOf(header?.width || 80, header?.height || 24),
    frames: [],
    markers: [],
    length: 0,
    damaged: 0,
  };
  for (const line of lines) {
    if (!Array.isArray(line) || !Number.isFinite(line[0]) || typeof line[2] !== "string") {
      cast.damaged++;
      continue;
    }
    const [, kind, text] = line;
    const time = (cast.length = Math.max(cast.length, line[0]));
    if (kind === "m") cast.markers.push({ time, text });
    else if (kind === "r") cast.frames.push({ time, size: sizeOf(...text.split("x")) });
    else if (kind === "o")
      for (let i = 0; i < text.length; i += piece) cast.frames.push({ time, text: text.slice(i, i + piece) });
  }
  return cast;
}

/** Projector makes a terminal show a recording as it was at a time. */
export class Projector {
  #next = 0; // the first frame that is not shown
  #time = 0;
  #drawing = false;

  constructor(terminal, cast) {
    this.terminal = terminal;
    this.cast = cast;
    terminal.resize(...cast.size);
  }

  /** nextTime returns when the screen changes next, if it shows the given time. */
  nextTime(time) {
    if (this.#drawing || time !== this.#time) return time;
    return this.cast.frames[this.#next]?.time ?? this.cast.length;
  }

  /** show draws the frames up to a time. A later call replaces the time of one that is still drawing. */
  async show(time) {
    this.#time = time;
    if (this.#drawing) return;
    this.#drawing = true;
    const { terminal, cast } = this;
    const write = (text) => new Promise((resolve) => terminal.write(text, resolve));
    const due = () => cast.frames[this.#next]?.time <= this.#time && cast.frames[this.#next];
    for (;;) {
      if (cast.frames[this.#next - 1]?.time > this.#time) {
        await write("\x18"); // ends an escape sequence that has started
        terminal.reset();
        terminal.resize(...cast.size);
        this.#next = 0;
      }
      if (!due()) break;
      if (due().size) terminal.resize(...cast.frames[this.#next++].size);
      for (let sent = 0; due().text && sent < batch; this.#next++) {
        sent += due().text.length;
        terminal.write(due().text);
      }
      await write("");
    }
    this.#drawing = false;
  }
}
