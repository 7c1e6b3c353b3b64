// A terminal for output that a machine controls. It needs the policy of the pages that hasTerminal (router.js) names.
import { FitAddon, styles, Terminal } from "../vendor/xterm.js";

/** maxSize bounds the columns and rows of a terminal, and so its memory. */
export const maxSize = 1000;

const sheet = new CSSStyleSheet();
sheet.replaceSync(styles);
document.adoptedStyleSheets.push(sheet);
await document.fonts.load('13px "JetBrains Mono"').catch(() => {}); // the terminal measures its characters once

/** openTerminal shows a terminal in an element, and returns it with a function that fits it into that element. */
export function openTerminal(element, options) {
  const terminal = new Terminal({
    fontFamily: '"JetBrains Mono", ui-monospace, monospace',
    fontSize: 13,
    scrollback: 5000,
    minimumContrastRatio: 4.5,
    theme: { background: "#101317", foreground: "#e6e9ee" },
    logLevel: "off", // it would log each byte that it cannot parse
    ...options,
  });
  const { parser } = terminal;
  // Output makes no links (OSC 8). Without add-ons and window options it cannot reach the clipboard, the title or the
  // window.
  parser.registerOscHandler(8, () => true);
  // These sequences loop as often as their parameter says: scroll, insert and delete lines, tabulate, repeat. Billions
  // would block the tab.
  for (const final of "STLMIZb") parser.registerCsiHandler({ final }, ([times]) => times > maxSize);
  const fitting = new FitAddon();
  terminal.loadAddon(fitting);
  terminal.open(element);
  return { terminal, fit: () => fitting.fit() };
}
