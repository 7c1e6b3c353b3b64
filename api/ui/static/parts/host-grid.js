import { h, html } from "../vendor/preact.js";

const maxSquares = 2000;

/** worstFirst are the states of a host within a rollout. */
export const worstFirst = ["failed", "running", "pending", "canceled", "succeeded", "skipped"];

/**
 * squares returns the host that each square shows. Above 2,000 hosts a square stands for several, and shows the worst.
 */
export function squares(hosts) {
  const size = Math.ceil(hosts.length / maxSquares);
  const worse = (a, b) => (worstFirst.indexOf(b.state) < worstFirst.indexOf(a.state) ? b : a);
  return Array.from({ length: Math.ceil(hosts.length / size) }, (_, i) =>
    hosts.slice(i * size, (i + 1) * size).reduce(worse),
  );
}

/**
 * HostGrid shows the progress of a rollout as squares. A click chooses a host, which the list below does for the
 * keyboard.
 */
export function HostGrid({ hosts, label, onChoose }) {
  const shown = squares(hosts);
  const choose = ({ target, currentTarget }) =>
    target !== currentTarget && onChoose(shown[[...currentTarget.children].indexOf(target)]);
  return html`
    <div class="grid ${shown.length > 600 ? "dense" : ""}" role="img" aria-label=${label} onClick=${choose}>
      ${shown.map((host) => h("i", { class: host.state, title: `${host.host}: ${host.state}` }))}
    </div>
    ${
      shown.length < hosts.length &&
      html`
        <p class="muted small">Each square shows the worst state of ${Math.ceil(hosts.length / maxSquares)} hosts.</p>
      `
    }
  `;
}
