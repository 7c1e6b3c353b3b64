import { html } from "../vendor/preact.js";

const circle = (x, y, r) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;
const sheet = "M3.5 2.5h9v11h-9zM5.8 5.5h4.4M5.8 8h4.4M5.8 10.5h2.4";

const paths = {
  overview: "M2.5 7 8 2.5 13.5 7v6.5h-4v-4h-3v4h-4z",
  hosts: "M2.5 2.5h11V7h-11zM2.5 9h11v4.5h-11zM5 4.75h.01M5 11.25h.01",
  drift: "M8 2 14 8 8 14 2 8zM8 5.6v2.8M8 10.4h.01",
  rollouts: "M2 8h3l2-5 3 10 2-5h2",
  approvals: circle(8, 8, 5.8) + "M5.5 8.2l1.8 1.8 3.2-3.8",
  inventory: "M2.5 3h11v3h-11zM3.5 6v7.5h9V6M6.5 8.8h3",
  vulnerabilities: "M8 2 13 4v4c0 3-2 5-5 6-3-1-5-3-5-6V4z",
  applications: "M8 2 13.5 5v6L8 14l-5.5-3V5zM2.7 5.1 8 8l5.3-2.9M8 8v6",
  roles: "M2.5 2.5h5l6 6-5 5-6-6zM5.5 5.5h.01",
  settings: "M2.5 4.5h6M11.5 4.5h2M2.5 11.5h2M7.5 11.5h6" + circle(10, 4.5, 1.5) + circle(6, 11.5, 1.5),
  platforms: "m8 2.5 6 3-6 3-6-3zM2 8.5l6 3 6-3M2 11l6 3 6-3",
  distributions: circle(8, 8, 5.8) + circle(8, 8, 1.6),
  workflows: circle(8, 8, 5.8) + "M8 4.8V8l2.2 1.5",
  sessions: "M2 3h12v10H2zM4.8 6l2 2-2 2M8.5 10h2.7",
  audit: sheet,
  reports: "M2.5 13.5h11M4.5 11V8M8 11V3M11.5 11V6",
  file: sheet,
  organization:
    circle(6, 5.5, 2.3) +
    "M2 13c.3-2.4 1.8-3.7 4-3.7s3.7 1.3 4 3.7M10.5 3.5a2.2 2.2 0 0 1 0 4M11.7 9.7c1.3.5 2.1 1.6 2.3 3.3",
  users: circle(8, 5.2, 2.5) + "M3.5 13.5c.3-2.6 2-4 4.5-4s4.2 1.4 4.5 4",
  cluster:
    circle(8, 3.5, 1.7) + circle(3.5, 11.5, 1.7) + circle(12.5, 11.5, 1.7) + "M7.2 5l-2.8 5M8.8 5l2.8 5M5.2 11.5h5.6",
  search: circle(7, 7, 4.3) + "M10.2 10.2l3.3 3.3",
  close: "m4.5 4.5 7 7m0-7-7 7",
  check: "m3.5 8.5 3 3 6-7",
  more: circle(3.5, 8, 0.3) + circle(8, 8, 0.3) + circle(12.5, 8, 0.3),
  copy: "M5.5 5.5h8v8h-8zM10.5 3.5v-1h-8v8h1",
  undo: "M5.5 3 2.5 6l3 3M2.5 6h7a3.5 3.5 0 0 1 0 7H6",
  lock: "M3.5 7h9v6.5h-9zM5.5 7V5a2.5 2.5 0 0 1 5 0v2",
  link: "M6.5 9.5 11 5M7 4.5h4.5V9",
  terminal: "m3 4.5 3.5 3.5L3 11.5M8.5 11.5H13",
  right: "m6.5 4.5 3.5 3.5-3.5 3.5",
  pending: circle(8, 8, 3.5),
};

/** Icon decorates a word. Screen readers skip it. */
export const Icon = ({ name }) =>
  html`<svg class="i" viewBox="0 0 16 16" aria-hidden="true"><path d=${paths[name]} /></svg>`;

/** Brand is the logo with the product's name. */
export const Brand = () => html`
  <div class="brand">
    <svg viewBox="0 0 20 20" aria-hidden="true">
      <rect x="1" y="1" width="18" height="18" rx="5" />
      <path d="M5.5 14V6.5L10 11l4.5-4.5V14" />
    </svg>
    Muster
  </div>
`;
