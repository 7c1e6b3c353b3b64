import { html } from "../vendor/preact.js";
import { clock, number } from "../text.js";

const dayMs = 86400_000;
const [width, height] = [620, 84];

/**
 * TrendChart draws the number of drifted hosts in the last 24 hours. points are {time, value}, oldest first; current is
 * the value now.
 */
export function TrendChart({ points, current }) {
  const start = Date.now() - dayMs;
  const values = [...points.map((point) => point.value), current];
  const top = Math.max(...values, 4);
  const x = (time) => Math.min(Math.max(((Date.parse(time) - start) / dayMs) * width, 0), width - 6);
  const y = (value) => height - (value / top) * (height - 10);
  const from = points.length ? x(points[0].time) : width - 6;
  const steps = points.map((point) => `H${x(point.time)}V${y(point.value)}`).join("");
  const line = `M${from} ${from > 0 ? height : y(values[0])}${steps}H${width - 6}V${y(current)}H${width}`;
  const label = `Drifted hosts in the last 24 hours: between ${Math.min(...values)} and ${Math.max(...values)}, now ${current}`;
  return html`
    <figure class="plot">
      <div>
        <span>Drifted hosts, last 24 hours</span>
        <span><strong class=${current ? "differs" : ""}>${number(current)}</strong> now</span>
      </div>
      <svg viewBox="0 0 ${width} ${height}" preserveAspectRatio="none" role="img" aria-label=${label}>
        <path class="base" d="M0 ${height}H${width}" />
        <path class="area" d="${line}V${height}H${from}Z" />
        <path class="line" d=${line} />
      </svg>
      ${from > width * 0.7 && html`<p>History starts at ${clock(points[0]?.time ?? Date.now())}</p>`}
      <div aria-hidden="true">${[0, 1, 2, 3, 4].map((i) => html`<span>${clock(start + (i * dayMs) / 4)}</span>`)}</div>
    </figure>
  `;
}
