// The serial console and the screen of a machine.
import { html, useEffect, useLayoutEffect, useRef, useState } from "../vendor/preact.js";
import { send } from "../api.js";
import { useData } from "../live.js";
import { sentence } from "../text.js";
import { Status } from "./status.js";
import { usePicture } from "./thumbnail.js";

const maxText = 256 * 1024;
const retryMs = 3000;

/**
 * Reads the console until the signal aborts. A hidden tab does not read, so that it holds none of the browser's few
 * connections.
 */
async function follow(path, signal, onText, onError) {
  const pause = () => new Promise((resolve) => setTimeout(resolve, retryMs));
  let after = "";
  while (!signal.aborted) {
    try {
      const { data } = await send({ path, query: { after, wait: after && "10s" }, signal });
      after = data.cursor;
      onText(data.text);
      onError(undefined);
      if (!data.text) await pause();
    } catch (error) {
      if (!signal.aborted) onError(error);
      if (!error.temporary) return;
      await pause();
    }
    while (document.hidden && !signal.aborted) await pause();
  }
}

/** The output of the serial console of the machine at a path. It follows the end unless the user has scrolled away. */
export function SerialConsole({ path, state }) {
  const [text, setText] = useState("");
  const [error, setError] = useState(undefined);
  const element = useRef(null);
  const atEnd = useRef(true);
  useEffect(() => {
    const abort = new AbortController();
    let all = "";
    follow(`${path}console`, abort.signal, (more) => setText((all = (all + more).slice(-maxText))), setError);
    return () => abort.abort();
  }, [path, state]);
  useLayoutEffect(() => void (atEnd.current && element.current.scrollTo(0, element.current.scrollHeight)), [text]);
  const scrolled = ({ target }) => (atEnd.current = target.scrollHeight - target.scrollTop - target.clientHeight < 24);
  return html`
    <pre class="console" ref=${element} tabindex="0" role="group" aria-label="Serial console" onScroll=${scrolled}>
      ${text || "No output yet."}
    </pre>
    ${error && html`<p class="form-footer muted">${sentence(error.message)}</p>`}
  `;
}

function Remote({ path, onEnd }) {
  const element = useRef(null);
  const [session, setSession] = useState(null);
  useEffect(() => {
    let connection;
    let left = false;
    const ended = async () => {
      connection = undefined;
      if (left) return;
      // A WebSocket does not say why it failed. A plain request does; 426 means that nothing is wrong now.
      let confirmed = false;
      const reason = await send({ path, reveal: true, onConfirmed: () => (confirmed = true) }).catch((error) => error);
      if (confirmed && reason.status === 426) return import("../vendor/novnc.js").then(connect);
      onEnd(reason.status === 426 ? "The connection has ended." : sentence(reason.message));
    };
    const connect = ({ RFB }) => {
      if (left) return;
      connection = new RFB(element.current, `${location.origin.replace("http", "ws")}/api${path}`);
      Object.assign(connection, { scaleViewport: true, background: "none" });
      connection.addEventListener("connect", () => setSession(connection));
      connection.addEventListener("disconnect", ended);
      connection.addEventListener("credentialsrequired", () =>
        connection.sendCredentials({ password: prompt("VNC password") ?? "" }),
      );
    };
    import("../vendor/novnc.js").then(connect, () => dispatchEvent(new Event("muster:outdated")));
    return () => {
      left = true;
      connection?.disconnect();
    };
  }, [path]);
  useEffect(() => session?.focus(), [session]);
  const release = (event) => event.ctrlKey && event.altKey && event.shiftKey && session?.blur();
  return html`
    <div class="console display" ref=${element} onKeyDownCapture=${release}></div>
    <div class="form-footer">
      <${Status} kind=${session ? "ok" : "running"}>${session ? "Connected" : "Connecting"}<//>
      <span class="muted grow">Ctrl Alt Shift releases the keyboard.</span>
      <button class="btn" disabled=${!session} onClick=${() => session.sendCtrlAltDel()}>Send Ctrl Alt Del</button>
      <button class="btn" onClick=${() => onEnd("")}>Disconnect</button>
    </div>
  `;
}

/** A picture of the screen of the machine at a path, and on request the screen itself, with keyboard and mouse. */
export function Display({ path }) {
  const [{ connected, reason }, setState] = useState({ connected: false, reason: "" });
  const screen = useData(!connected && `${path}screen`, { as: "blob", reveal: true, on: ["machine"] });
  const picture = usePicture(screen.data);
  if (connected)
    return html`<${Remote} path="${path}vnc/ws" onEnd=${(why) => setState({ connected: false, reason: why })} />`;
  return html`
    <div class="console display">${picture && html`<img src=${picture} alt="The screen of the machine" />`}</div>
    <div class="form-footer">
      <span class="muted grow" role="status">
        ${reason || sentence(screen.error?.message) || "This is a picture. Connect to use keyboard and mouse."}
      </span>
      <button class="btn" onClick=${screen.reload}>Refresh</button>
      <button class="btn primary" onClick=${() => setState({ connected: true, reason: "" })}>Connect</button>
    </div>
  `;
}
