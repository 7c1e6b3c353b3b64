import { html, signal, useLayoutEffect, useRef } from "../vendor/preact.js";
import { Icon } from "./icon.js";

const opened = signal([]);

/** openDialog shows a component until it calls its property onClose, or the screen changes. */
export function openDialog(Component, props = {}) {
  const onClose = () => (opened.value = opened.value.filter((other) => other !== dialog));
  const dialog = html`<${Component} key=${Math.random()} ...${props} onClose=${onClose} />`;
  opened.value = [...opened.value, dialog];
}

/** closeDialogs closes all that openDialog has opened. */
export const closeDialogs = () => void (opened.value = []);

/** Dialogs is the place of the open dialogs in the page. */
export const Dialogs = () => opened.value;

/**
 * Dialog is a modal dialog. Without onClose the user cannot close it. The focus returns to the element that opened it.
 */
export function Dialog({ title, onClose, wide, class: kind = "", children }) {
  const element = useRef(null);
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog.showModal();
    (
      dialog.querySelector("input:not([readonly]), select, textarea") ?? dialog.querySelector(".primary:not(.danger)")
    )?.focus();
    return () => dialog.close();
  }, []);
  const closed = ({ target }) => target.isConnected && (onClose ? onClose() : target.showModal());
  return html`
    <dialog ref=${element} class="${kind} ${wide ? "wide" : ""}" aria-label=${title} onclose=${closed}>
      <div class="dialog-head">
        <h2>${title}</h2>
        ${
          onClose &&
          html`
            <button type="button" class="btn quiet s" aria-label="Close" onClick=${onClose}>
              <${Icon} name="close" />
            </button>
          `
        }
      </div>
      ${children}
    </dialog>
  `;
}
