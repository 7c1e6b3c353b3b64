import { html, useEffect } from "../vendor/preact.js";
import { orgURL } from "../router.js";
import { account, loadAccount, organizations } from "../session.js";
import { command } from "../text.js";
import { button } from "../parts/admin.js";
import { CommandLine } from "../parts/copy.js";
import { Card, EmptyState, Page } from "../parts/page.js";
import { resumption } from "../parts/suspension.js";
import { Time } from "../parts/time.js";

const askEveryMs = 5000;

/**
 * Suspended shows the reason of a suspension. No events arrive during it, so it asks whether the suspension has ended.
 */
function Suspended({ organization, reason, since, mayExport }) {
  useEffect(() => {
    const timer = setInterval(() => document.hidden || loadAccount().catch(() => {}), askEveryMs);
    return () => clearInterval(timer);
  }, []);
  return html`
    <${Page} title="${organization} is suspended" command="muster org list" />
    <${Card}>
      <${EmptyState} title="Reason" text=${reason}>
        <div class="stack">
          <p class="muted">
            Suspended <${Time} value=${since} />. Its machines keep running, and its work waits until it is resumed.
          </p>
          ${
            mayExport &&
            html`
              <p class="muted">As its administrator, you can still export its configuration and secrets:</p>
              <${CommandLine} text=${command("export", "DIR", { org: organization, "with-secrets": true })} />
            `
          }
          ${button(account.value.admin && resumption(organization), "primary")}
          ${organizations.value.slice(0, 5).map((name) => html`<a class="btn" href=${orgURL(name)}>Go to ${name}</a>`)}
        </div>
      <//>
    <//>
  `;
}

/** NotFound stands in for a screen that does not exist, or whose organization the user cannot use. */
export default function NotFound({ org }) {
  const suspension = account.value.suspended?.find(({ organization }) => organization === org);
  if (suspension) return html`<${Suspended} ...${suspension} />`;
  return html`
    <${Page} title="Not found" />
    <${EmptyState} text="There is nothing at this address, or you have no access to it.">
      <a class="btn primary" href="/">Go to the overview</a>
    <//>
  `;
}
