import { html, useEffect, useLayoutEffect, useRef, useState } from "../vendor/preact.js";

const THEME = {
  "&": { height: "100%", maxHeight: "inherit", color: "var(--text)" },
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { font: "12px/20px var(--mono)", fontVariantLigatures: "none" },
  ".cm-content": { padding: "8px 0" },
  ".cm-gutters": { background: "var(--surface)", color: "var(--muted)", border: "0 !important", paddingLeft: "8px" },
  ".cm-activeLine, .cm-activeLineGutter": { background: "none" },
  ".cm-cursor": { borderColor: "var(--text)" },
  ".cm-selectionBackground": { background: "color-mix(in srgb, var(--accent) 22%, transparent) !important" },
  ".cm-panels, .cm-tooltip, .cm-button, .cm-textfield": { background: "var(--raised)", color: "var(--text)" },
  ".cm-collapsedLines": { background: "var(--sunken) !important", color: "var(--muted) !important" },
  ".cm-collapsedLines::before, .cm-collapsedLines::after": { display: "none" },
  ".cm-deletedChunk": { background: "var(--error-soft)" },
  ".cm-changedLine": { background: "var(--add-soft) !important" },
  // the policy forbids data: URLs
  ".cm-lintRange-error": { backgroundImage: "none", textDecoration: "underline wavy var(--error)" },
  ".cm-template, .cm-template *": { color: "var(--accent)", fontWeight: 600 },
  ".cm-line:has(.cm-lintRange-error, .cm-lintPoint-error)": { background: "var(--error-soft)" },
};

/** Returns the highlighting for a file. */
function language(cm, path, text) {
  if (/\.ya?ml$|user-data$/.test(path)) return cm.yaml();
  if (path.endsWith(".json")) return cm.json();
  if (/\.(xml|html)\b/.test(path)) return cm.StreamLanguage.define(cm.xml);
  if (path.endsWith(".sh") || text.startsWith("#!")) return cm.StreamLanguage.define(cm.shell);
  if (path.includes("nginx")) return cm.StreamLanguage.define(cm.nginx);
  if (/\.(ini|cfg|cnf|conf|service|properties|toml)$/.test(path)) return cm.StreamLanguage.define(cm.properties);
  return [];
}

/** Returns the colors of the syntax, and of the parts that a template computes. */
function colors(cm) {
  const marks = new cm.MatchDecorator({
    regexp: /\$\{[^}]{0,200}\}|<\/?#[^>]{0,200}>/g,
    decoration: cm.Decoration.mark({ class: "cm-template" }),
  });
  const style = cm.HighlightStyle.define([
    { tag: cm.tags.comment, color: "var(--muted)" },
    { tag: cm.tags.string, color: "var(--add-text)" },
    { tag: [cm.tags.keyword, cm.tags.propertyName, cm.tags.tagName], color: "var(--drift)" },
  ]);
  return [cm.syntaxHighlighting(style), cm.EditorView.decorations.of((view) => marks.createDeco(view))];
}

/** Types over a selection. Chromium would keep its colors with a style attribute, which the policy forbids. */
function typeOver(event, view) {
  const { state } = view;
  if (event.inputType !== "insertText" || !event.data || state.selection.main.empty || state.readOnly) return false;
  view.dispatch(state.replaceSelection(event.data), { userEvent: "input.type", scrollIntoView: true });
  return true;
}

function diagnostics(doc, error, number) {
  if (!error || !number) return [];
  const { from, to } = doc.line(Math.min(number, doc.lines));
  return [{ from, to, severity: "error", message: error }];
}

/**
 * Edits a string; without `onChange` it only shows it. An `error` marks its `line`.
 * With `original` it marks the differences from that text.
 * CodeMirror runs in a shadow root, because only there it needs no style element, which the policy forbids.
 * @param {{
 *   value: string,
 *   label: string,
 *   onChange?: (text: string) => void,
 *   path?: string,
 *   error?: string,
 *   line?: number,
 *   original?: string
 * }} props
 */
export function Editor({ value, label, onChange, path = "", error, line, original }) {
  const [cm, setLibrary] = useState(null);
  const element = useRef(null);
  const view = useRef(null);
  const latest = useRef(null);
  latest.current = onChange;
  const crlf = value.includes("\r\n") && !/(^|[^\r])\n/.test(value);

  useEffect(() => {
    import("../vendor/codemirror.js").then(setLibrary, () => dispatchEvent(new Event("muster:outdated")));
  }, []);

  useLayoutEffect(() => {
    if (!cm) return;
    const root = element.current.shadowRoot ?? element.current.attachShadow({ mode: "open" });
    const report = ({ docChanged, state, transactions }) => {
      if (docChanged && !transactions[0].isUserEvent("outside")) latest.current?.(state.sliceDoc());
    };
    const extensions = [
      cm.basicSetup,
      colors(cm),
      original === undefined
        ? []
        : cm.unifiedMergeView({ original, mergeControls: false, gutter: false, collapseUnchanged: {} }),
      language(cm, path, value),
      crlf ? cm.EditorState.lineSeparator.of("\r\n") : [],
      cm.EditorState.readOnly.of(!onChange),
      cm.EditorView.theme(THEME),
      cm.EditorView.contentAttributes.of({ "aria-label": label, tabindex: "0" }),
      cm.EditorView.domEventHandlers({ beforeinput: typeOver }),
      cm.EditorView.updateListener.of(report),
    ];
    view.current = new cm.EditorView({ doc: value, extensions, root, parent: root });
    return () => view.current.destroy();
  }, [cm, path, label, crlf, original, !onChange]);

  useLayoutEffect(() => {
    const state = view.current?.state;
    if (!state || state.sliceDoc() === value) return;
    view.current.dispatch({ changes: { from: 0, to: state.doc.length, insert: value }, userEvent: "outside" });
  }, [value]);

  useLayoutEffect(() => {
    const state = view.current?.state;
    if (state) view.current.dispatch(cm.setDiagnostics(state, diagnostics(state.doc, error || undefined, line)));
  }, [cm, error, line]);

  return html`<div class="editor" ref=${element}></div>`;
}
