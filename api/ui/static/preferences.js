// The user's preferences for this browser.
import { effect, signal } from "./vendor/preact.js";

const key = "muster.preferences";

function stored() {
  const defaults = { theme: "system", density: "comfortable", shortcuts: true };
  try {
    return { ...defaults, ...JSON.parse(localStorage.getItem(key)) };
  } catch {
    return defaults;
  }
}

/**
 * preferences has theme (system, light, dark), density (comfortable, compact), shortcuts, and the last organization.
 */
export const preferences = signal(stored());

/** setPreference changes a preference in all tabs. */
export function setPreference(name, value) {
  if (preferences.peek()[name] === value) return;
  preferences.value = { ...preferences.peek(), [name]: value };
  try {
    localStorage.setItem(key, JSON.stringify(preferences.peek()));
  } catch {
    // Without storage, the choice lasts as long as the page.
  }
}

addEventListener("storage", (event) => event.key === key && (preferences.value = stored()));
effect(() => {
  const { theme, density } = preferences.value;
  Object.assign(document.documentElement.dataset, { theme, density });
});
