// The player of a session's recording.
import { html, useEffect, useRef, useState } from "../vendor/preact.js";
import { orgPath, send } from "../api.js";
import { parseCast, Projector } from "../cast.js";
import { useData } from "../live.js";
import { command, count, sentence } from "../text.js";
import { download, showFailure } from "../parts/admin-form.js";
import { ErrorMessage } from "../parts/error.js";
import { Field } from "../parts/field.js";
import { Card, Facts, Page } from "../parts/page.js";
import { openTerminal } from "../parts/terminal.js";
import { Time } from "../parts/time.js";
import { EndSession } from "./sessions.js";

const tickMs = 40;
const longestPause = 2; // in seconds; longer ones are skipped
const speeds = [0.5, 1, 2, 4, 16].map((value) => ({ value, label: `${value}×` }));

const minutes = (seconds) => `${Math.floor(seconds / 60)}:${String(Math.floor(seconds % 60)).padStart(2, "0")}`;

function Events({ markers, onSeek }) {
  const [limit, setLimit] = useState(100);
  const item = ({ time, text }) => html`
    <li>
      <button class="link num" onClick=${() => onSeek(time)}>${minutes(time)}</button>
      <code class="anywhere">${text}</code>
    </li>
  `;
  return html`
    <${Card} title="Events" note="commands, files and forwarded ports">
      <ol class="activity">${markers.slice(0, limit).map(item)}</ol>
      ${
        markers.length > limit &&
        html`<button class="more" onClick=${() => setLimit(limit + 1000)}>Show more events</button>`
      }
    <//>
  `;
}

function Player({ cast }) {
  const [element, projector] = [useRef(null), useRef(undefined)];
  const [time, setTime] = useState(0);
  const [playing, setPlaying] = useState(false);
  const [speed, setSpeed] = useState(1);
  useEffect(() => {
    const { terminal } = openTerminal(element.current, { disableStdin: true, cursorInactiveStyle: "block" });
    terminal.attachCustomKeyEventHandler(() => false);
    // The size of the recorded terminal is given, so its letters shrink to fit the window.
    const fit = () => {
      const [width, height] = [element.current.parentElement.clientWidth - 16, Math.max(innerHeight - 266, 304)];
      terminal.options.fontSize = Math.max(
        Math.floor(Math.min(width / terminal.cols / 0.61, height / terminal.rows / 1.4, 13)),
        8,
      );
    };
    terminal.onResize(fit);
    projector.current = new Projector(terminal, cast);
    return () => terminal.dispose();
  }, []);
  useEffect(() => {
    projector.current.show(time);
    if (time >= cast.length) setPlaying(false);
  }, [time]);
  useEffect(() => {
    if (!playing) return;
    let last = performance.now();
    const timer = setInterval(() => {
      const passed = ((performance.now() - last) / 1000) * speed;
      last = performance.now();
      setTime((time) =>
        Math.min(Math.max(time + passed, projector.current.nextTime(time) - longestPause), cast.length),
      );
    }, tickMs);
    return () => clearInterval(timer);
  }, [playing, speed]);
  const toggle = () => {
    if (!playing && time >= cast.length) setTime(0);
    setPlaying(!playing && cast.length > 0);
  };
  const position = `${minutes(time)} of ${minutes(cast.length)}`;
  return html`
    ${
      cast.damaged > 0 &&
      html`<p class="notice drift">${count(cast.damaged, "line")} of the recording cannot be read.</p>`
    }
    <div class="stack">
      <${Card} class="consoles">
        <div class="form-footer controls">
          <button class="btn primary" onClick=${toggle}>${playing ? "Pause" : "Play"}</button>
          <input
            type="range"
            class="grow"
            aria-label="Position"
            aria-valuetext=${position}
            min="0"
            max=${Math.ceil(cast.length * 10)}
            value=${Math.ceil(time * 10)}
            onInput=${({ target }) => setTime(Math.min(target.value / 10, cast.length))}
          />
          <span class="num muted">${position}</span>
          <${Field} label="Speed" options=${speeds} value=${speed} onInput=${(value) => setSpeed(Number(value))} />
        </div>
        <div class="console terminal-box recorded" tabindex="0" role="group" aria-label="Recording">
          <div ref=${element}></div>
        </div>
      <//>
      ${cast.markers.length > 0 && html`<${Events} markers=${cast.markers} onSeek=${setTime} />`}
    </div>
  `;
}

/** Recording reads the recording once, because each read is audited. */
export default function Recording({ org, id }) {
  const request = { path: orgPath(org, "sessions", id, "recording"), reveal: true };
  const session = useData(orgPath(org, "sessions", "") + "?limit=1000").data?.items.find((item) => item.id === id);
  const [{ cast, error }, setRead] = useState({});
  useEffect(() => {
    send({ ...request, as: "text" }).then(
      ({ data }) => setRead({ cast: parseCast(data) }),
      (error) => setRead({ error }),
    );
  }, []);
  const started = session?.began;
  const facts = session && [
    ["User", session.user],
    ["From", session.address],
    ["Environment", session.environment],
    ["Started", html`<${Time} value=${started} />`],
    ["End", session.ended ? sentence(session.reason) : "Still open. Reload the page to see newer output."],
  ];
  return html`
    <${Page}
      title=${session ? `${session.account}@${session.host}` : "Recording"}
      command=${command("session", "play", id, { org })}
    >
      ${
        cast &&
        html`<button class="btn" onClick=${() => download(request, `${id}.cast`).catch(showFailure)}>Download</button>`
      }
      ${session && html`<${EndSession} org=${org} session=${session} />`}
    <//>
    ${facts && html`<${Facts} items=${facts} />`}
    <${ErrorMessage} error=${error} />
    ${cast && html`<${Player} cast=${cast} />`}
  `;
}
