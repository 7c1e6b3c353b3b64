import { html, useRef, useState } from "../vendor/preact.js";
import { Icon } from "./icon.js";

/**
 * CopyButton copies a string, or what a function returns. Without TLS there is no clipboard API, so it selects the text
 * and copies that.
 */
export function CopyButton({ text, label }) {
  const [result, setResult] = useState("");
  const holder = useRef(null);
  async function copy() {
    try {
      const value = typeof text === "function" ? await text() : text;
      setResult((await copyText(value, holder.current)) ? "Copied" : "Press Ctrl C");
    } catch (error) {
      setResult(`Not copied: ${error.message}`);
    }
    setTimeout(() => setResult(""), 3000);
  }
  return html`
    <button
      type="button"
      class="btn quiet ${label ? "" : "s"}"
      aria-label=${result || label || "Copy"}
      aria-live="polite"
      onClick=${copy}
    >
      <${Icon} name=${result === "Copied" ? "check" : "copy"} />${result || label}
    </button>
    <span class="visually-hidden verbatim" aria-hidden="true" ref=${holder}></span>
  `;
}

async function copyText(text, holder) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    holder.textContent = text;
    getSelection().selectAllChildren(holder);
    const copied = document.execCommand("copy");
    if (copied) holder.textContent = "";
    return copied;
  }
}

/** CommandLine shows a command to copy. */
export const CommandLine = ({ text }) =>
  html`<div class="command"><code tabindex="0">${text}</code><${CopyButton} text=${text} /></div>`;
