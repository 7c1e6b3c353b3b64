// What browsers have, and TypeScript's library lacks.
interface JSON {
  rawJSON(text: string): object;
  isRawJSON(value: unknown): boolean;
}

// The pages select HTML elements only.
interface ParentNode {
  querySelector(selectors: `a${string}`): HTMLAnchorElement | null;
  querySelector(selectors: string): HTMLElement | null;
  querySelectorAll(selectors: string): NodeListOf<HTMLElement>;
}
