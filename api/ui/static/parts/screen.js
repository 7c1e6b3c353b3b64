import { html, useErrorBoundary, useLayoutEffect, useState } from "../vendor/preact.js";
import { openDialog } from "./dialog.js";
import { ErrorMessage } from "./error.js";

const loaded = new Map();

/** Screen loads a file of screens/ and shows its default export. */
export function Screen({ file, props }) {
  const [, setLoaded] = useState("");
  const [crash] = useErrorBoundary((error) => reportError(error));
  useLayoutEffect(() => {
    const show = (module) => {
      loaded.set(file, module.default);
      setLoaded(file);
    };
    // During an upgrade the request may reach a node of another version, which does not have the file.
    const fail = (error) =>
      error instanceof TypeError ? dispatchEvent(new Event("muster:outdated")) : reportError(error);
    if (!loaded.has(file)) import(`../screens/${file}.js`).then(show, fail);
  }, [file]);
  if (crash) return html`<${ErrorMessage} error=${`This screen failed: ${crash.message}. Reload the page.`} />`;
  return loaded.has(file) && html`<${loaded.get(file)} ...${props} />`;
}

const ScreenDialog = ({ file, ...props }) => html`<${Screen} file=${file} props=${props} />`;

/** openScreenDialog loads a file of screens/ and opens its default export, which is a dialog. */
export const openScreenDialog = (file, props = {}) => openDialog(ScreenDialog, { ...props, file });
