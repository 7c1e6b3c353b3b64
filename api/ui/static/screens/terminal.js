// A shell on the machine of a host. api/terminal_handler.go describes the messages.
import { html, useEffect, useRef, useState } from "../vendor/preact.js";
import { hostPath, send, withQuery } from "../api.js";
import { hostURL, param, setParams } from "../router.js";
import { may } from "../session.js";
import { command, sentence } from "../text.js";
import { useAllowed } from "../parts/allowed.js";
import { ErrorMessage } from "../parts/error.js";
import { Field } from "../parts/field.js";
import { write } from "../parts/notification.js";
import { Card, EmptyState, Page } from "../parts/page.js";
import { Status } from "../parts/status.js";
import { maxSize, openTerminal } from "../parts/terminal.js";

const maxMessage = 16 * 1024;

/** connect joins a terminal to a new session, and returns the function that ends it. onEnd gets {text, failed}. */
function connect(terminal, path, onReady, onEnd) {
  const size = () => ({ columns: Math.min(terminal.cols, maxSize), rows: Math.min(terminal.rows, maxSize) });
  const socket = new WebSocket(`${location.origin.replace("http", "ws")}/api${withQuery(path, size())}`);
  socket.binaryType = "arraybuffer";
  let opened, end, disconnectRetry;
  const post = (message) => socket.readyState === WebSocket.OPEN && socket.send(message);
  const resize = () => post(JSON.stringify(size()));
  const type = (bytes) => {
    for (let i = 0; i < bytes.length; i += maxMessage) post(bytes.subarray(i, i + maxMessage));
  };
  const listeners = [
    terminal.onData((text) => type(new TextEncoder().encode(text))),
    terminal.onBinary((text) => type(Uint8Array.from(text, (character) => character.charCodeAt(0)))),
    terminal.onResize(resize),
  ];
  socket.onopen = () => (opened = true);
  socket.onmessage = ({ data }) => {
    if (typeof data !== "string")
      return terminal.write(new Uint8Array(data), () => post(JSON.stringify({ shown: true })));
    const message = JSON.parse(data);
    if (message.ready) onReady(resize());
    else end = message;
  };
  socket.onclose = async () => {
    listeners.forEach((listener) => listener.dispose());
    if (end || opened) return onEnd(end ?? { text: "the connection to the server was lost", failed: true });
    // A WebSocket does not say why it failed. A plain request does; 426 means that the server would accept one.
    let confirmed = false;
    const { status, message, kind } = await send({ path, reveal: true, onConfirmed: () => (confirmed = true) }).catch(
      (error) => error,
    );
    if (end) return onEnd(end);
    if (confirmed && status === 426) return void (disconnectRetry = connect(terminal, path, onReady, onEnd));
    onEnd({
      text: status === 426 ? "no WebSocket reaches the server: check the proxy in front of it" : message,
      kind,
      failed: true,
    });
  };
  return () => {
    end ??= { text: "you ended the session" };
    socket.close();
    disconnectRetry?.();
  };
}

/** useTerminal returns the terminal in an element, which follows the size of that element. */
function useTerminal(element, onRelease) {
  const [terminal, setTerminal] = useState(undefined);
  useEffect(() => {
    const { terminal, fit } = openTerminal(element.current, {});
    terminal.attachCustomKeyEventHandler((event) => {
      if (event.ctrlKey && event.altKey && event.shiftKey) onRelease();
      return !terminal.options.disableStdin; // without a session, Tab moves on
    });
    const observer = new ResizeObserver(fit);
    observer.observe(element.current);
    fit();
    setTerminal(terminal);
    return () => {
      observer.disconnect();
      terminal.dispose();
    };
  }, []);
  return terminal;
}

function Shell({ path, account, refused, requestAccess }) {
  const [element, button, disconnect] = [useRef(null), useRef(null), useRef(undefined)];
  const terminal = useTerminal(element, () => button.current.focus());
  const [{ state, end }, set] = useState({ state: "closed", end: undefined });
  const [reader, setReader] = useState(false);
  const closed = state === "closed";
  useEffect(() => () => disconnect.current?.(), []);
  useEffect(() => {
    if (terminal) terminal.options = { disableStdin: state !== "open", screenReaderMode: reader };
  }, [terminal, state, reader]);
  useEffect(() => {
    if (state !== "open") return;
    terminal.focus();
    const ask = (event) => event.preventDefault();
    addEventListener("beforeunload", ask);
    return () => removeEventListener("beforeunload", ask);
  }, [state]);

  function submit(event) {
    event.preventDefault();
    if (!closed) return disconnect.current();
    if (refused || !terminal) return;
    terminal.reset();
    set({ state: "opening" });
    const ended = (end) => set({ state: "closed", end });
    disconnect.current = connect(terminal, withQuery(path, { account }), () => set({ state: "open" }), ended);
  }
  const [kind, word] = {
    closed: ["none", "Not connected"],
    opening: ["running", "Connecting"],
    open: ["ok", "Connected"],
  }[state];
  const ask = () =>
    requestAccess().catch((error) => set({ state: "closed", end: { text: error.message, failed: true } }));
  const hint = closed ? "What the terminal shows is recorded." : "Ctrl Alt Shift releases the keyboard.";
  return html`
    ${refused && closed && html`<p class="notice drift">${refused}</p>`}
    <${ErrorMessage} error=${end?.failed && end.text} />
    ${
      end?.failed &&
      end.kind === "needs_approval" &&
      html`<p><button class="btn" onClick=${ask}>Ask for approval</button></p>`
    }
    <${Card} class="consoles">
      <form class="form-footer controls" onSubmit=${submit}>
        <${Field}
          label="Account"
          value=${param("account")}
          placeholder="root"
          disabled=${!closed}
          autocapitalize="off"
          spellcheck=${false}
          onInput=${(account) => setParams({ account })}
        />
        <button
          class="btn ${closed ? "primary" : ""}"
          ref=${button}
          aria-disabled=${closed && Boolean(refused || !terminal)}
        >
          ${closed ? "Connect" : "Disconnect"}
        </button>
        <span role="status"><${Status} kind=${kind}>${end && !end.failed ? sentence(end.text) : word}<//></span>
        <span class="muted grow">${hint}</span>
        <${Field} type="checkbox" label="Screen reader" value=${reader} onInput=${setReader} />
      </form>
      <div class="console terminal-box"><div ref=${element}></div></div>
    <//>
  `;
}

/** HostTerminal opens a session only after a click, so that a link cannot open one. */
export default function HostTerminal({ org, env, host }) {
  const account = param("account") || "root";
  const path = hostPath(org, env, host);
  const { refusal } = useAllowed(org, env, host);
  const requestAccess = () => write({ method: "PUT", path: `${path}/ssh/_request` });
  return html`
    <${Page}
      title="Terminal"
      note=${host}
      command=${command("ssh", `${account}@${host}`, { org, env })}
      crumbs=${[{ label: host, href: hostURL(org, env, host) }]}
    />
    ${
      may("shell", org, env, host)
        ? html`
          <${Shell}
            path="${path}/terminal"
            account=${account}
            refused=${refusal("sessions")}
            requestAccess=${requestAccess}
          />
        `
        : html`<${Card}><${EmptyState} text="You don't have permission to open a terminal on this host." /><//>`
    }
  `;
}
