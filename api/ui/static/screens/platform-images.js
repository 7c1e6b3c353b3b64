// The tab Images of a platform.
import { html } from "../vendor/preact.js";
import { useData } from "../live.js";
import { bytes, command } from "../text.js";
import { List } from "../parts/list.js";
import { EmptyState } from "../parts/page.js";

const columns = [
  { title: "Name", value: (image) => image.name, class: "truncate", width: "28%" },
  { title: "Description", value: (image) => image.description ?? "", class: "muted truncate" },
  { title: "Disks that use it", value: (image) => image.overlays ?? 0, class: "num", width: 140 },
  {
    title: "Size",
    value: (image) => image.size,
    cell: (image) => image.size > 0 && bytes(image.size),
    class: "num",
    width: 110,
  },
];

export default function PlatformImages({ org, path }) {
  const source = useData(`${path}/images`, { on: ["platform", "machine", "image", "machinework"] });
  const empty = html`
    <${EmptyState}
      title="No images yet"
      text="An image is a disk from which new machines start. Create one on a host's Machine tab."
      command=${command("machine", "image", "HOST", "NAME", { org })}
    />
  `;
  return html`<${List} source=${source} noun="image" columns=${columns} empty=${empty} />`;
}
