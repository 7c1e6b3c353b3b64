// The parts that all screens for people without a session share.
import { html, useEffect, useState } from "../vendor/preact.js";
import { send } from "../api.js";
import { Brand } from "./icon.js";

/** post sends a request that needs no session. */
export const post = (path, body) => send({ method: "POST", path, body, anonymous: true });

/** GuestPage is the frame of such a screen. */
export const GuestPage = ({ children }) => html`
  <main class="gate">
    <${Brand} />
    <section class="card">${children}</section>
    <a class="link" href="/">Sign in</a>
  </main>
`;

/** Message takes the place of a form once it has been sent, or if it isn't offered. */
export const Message = ({ title, children }) =>
  html`<div class="form" role="status"><h1>${title}</h1><p>${children}</p></div>`;

/**
 * useLinkToken returns the token of the link that was opened, or "". The token is in the fragment, which no server
 * logs, and it is removed from the address so that the browser's history doesn't keep it.
 */
export function useLinkToken() {
  const inAddress = () => new URLSearchParams(location.hash.slice(1)).get("token") ?? "";
  const [token, setToken] = useState(inAddress);
  useEffect(() => {
    function take() {
      if (!inAddress()) return;
      setToken(inAddress());
      history.replaceState(history.state, "", location.pathname);
    }
    take();
    addEventListener("hashchange", take); // a link that opens in this tab doesn't load the page again
    return () => removeEventListener("hashchange", take);
  }, []);
  return token;
}
