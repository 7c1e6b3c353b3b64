import { html, useEffect, useState } from "../vendor/preact.js";
import { useData } from "../live.js";

const SIGNATURES = {
  "image/png": /^\x89PNG/,
  "image/jpeg": /^\xff\xd8\xff/,
  "image/gif": /^GIF8/,
  "image/webp": /^RIFF.{4}WEBP/s,
};

/**
 * Returns a blob: URL for a picture of a format that cannot hold scripts, else "".
 * @param {Blob} blob
 */
async function pictureURL(blob) {
  const head = String.fromCharCode(...new Uint8Array(await blob.slice(0, 12).arrayBuffer()));
  const type = Object.keys(SIGNATURES).find((type) => SIGNATURES[type].test(head));
  return type ? URL.createObjectURL(new Blob([blob], { type })) : "";
}

/** Returns the URL that shows a blob, or "" if it is not a picture. */
export function usePicture(blob) {
  const [url, setURL] = useState("");
  useEffect(() => void pictureURL(blob ?? new Blob()).then(setURL), [blob]);
  useEffect(() => () => URL.revokeObjectURL(url), [url]);
  return url;
}

/** The picture of the application or distribution at a path, or else the first letter of its name. */
export function Thumbnail({ path, name }) {
  const url = usePicture(useData(path && `${path}/thumb?or_empty=true`, { as: "blob", on: [] }).data);
  return url
    ? html`<img class="thumbnail" src=${url} alt="" />`
    : html`<span class="thumbnail" aria-hidden="true" data-letter=${[...name][0]}></span>`;
}
