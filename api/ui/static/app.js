// The entry point: it shows the screen of the URL in the layout.
import { html, render, signal, useLayoutEffect } from "./vendor/preact.js";
import { confirmation, signInNeeded } from "./api.js";
import { startKeyboard } from "./keyboard.js";
import { startLive } from "./live.js";
import { setPreference } from "./preferences.js";
import { startRouter } from "./router.js";
import { organization, route } from "./routes.js";
import { account, expiresSoon, followSignInLink, signInLink, startSession, takeSignInLink } from "./session.js";
import { closeDialogs, Dialogs } from "./parts/dialog.js";
import { ErrorMessage } from "./parts/error.js";
import { Layout } from "./parts/layout.js";
import { Notifications, notify } from "./parts/notification.js";
import { Screen } from "./parts/screen.js";
import { SignIn, SignInDialog } from "./parts/sign-in.js";

const startError = signal(undefined);

function App() {
  const { screen, params, isPublic } = route.value;
  const key = JSON.stringify([screen, { ...params, tab: undefined }]);
  const found = screen && (!params.org || params.org === organization.value);
  useLayoutEffect(() => {
    if (found && params.org) setPreference("organization", params.org);
    return () => {
      closeDialogs();
      scrollTo(0, 0);
    };
  }, [key, found]);

  if (account.value === undefined) return html`<main class="gate"><${ErrorMessage} error=${startError.value} /></main>`;
  if (isPublic) return html`<${Screen} key=${key} file=${screen} props=${params} />`;
  if (!account.value) return html`<${SignIn} />`;
  return html`
    <${Layout}>
      ${account.value.unmetPolicies && html`<${Screen} file="unmet-policies" />`}
      <${Screen} key=${key + found} file=${found ? screen : "not-found"} props=${params} />
    <//>
    <${Dialogs} />
    <${Notifications} />
    ${confirmation.value && html`<${Screen} file="confirm-login" />`}
    ${(signInNeeded.value || expiresSoon.value) && html`<${SignInDialog} />`}
  `;
}

/** reportSignIn tells a signed-in user what came of a sign-in link. */
function reportSignIn() {
  if (!account.value) return; // the sign-in page shows it
  const { username, error } = signInLink.value;
  if (error) notify(error);
  else if (username === account.value.username)
    followSignInLink(); // renews the session, and uses the code up
  else if (username)
    notify(
      `This link leads to the account ${username}. You are signed in as ${account.value.username}: sign out first.`,
    );
}

function connect() {
  startSession().then(reportSignIn, (error) => {
    startError.value = error;
    setTimeout(connect, 2000);
  });
}

takeSignInLink().then(connect);
startRouter();
startKeyboard();
startLive(organization);
render(html`<${App} />`, document.getElementById("app"));
