import { html, useEffect, useMemo, useState } from "../vendor/preact.js";
import { randomKey } from "../api.js";
import { organization } from "../routes.js";
import { maySomewhere } from "../session.js";
import { withFlags } from "../text.js";
import { CommandLine } from "./copy.js";
import { Dialog, openDialog } from "./dialog.js";
import { ErrorMessage } from "./error.js";
import { Field } from "./field.js";
import { write } from "./notification.js";
import { affectedHosts, Plan, usePlan } from "./plan.js";

/**
 * Waves edits how a rollout reaches many hosts. planned is what the server would do, which includes the organization's
 * default.
 */
function Waves({ waves, planned = /** @type {Record<string, string>} */ ({}), gated, noWaves, onChange }) {
  const field = (name, label, placeholder) => html`
    <${Field}
      label=${label}
      placeholder=${placeholder}
      value=${waves[name] ?? ""}
      onInput=${(text) => onChange({ ...waves, [name]: text })}
    />
  `;
  const passage = html`
    <div class="fields">
      ${field("at", "Run later, at", "sat 02:00 Europe/Brussels")}
      ${gated && field("emergency", "Emergency", "reason for bypassing the gates")}
    </div>
  `;
  if (noWaves) return html`<details class="waves"><summary>Time and gates</summary>${passage}</details>`;
  const batches = planned.batch && planned.batch !== "all" ? `in batches of ${planned.batch}` : "all hosts together";
  const parts = [
    planned.canary && `${planned.canary} first`,
    batches,
    planned.maxFailures && `stop after ${planned.maxFailures} failed`,
    planned.check && "with a check",
    planned.soak && `soak for ${planned.soak}`,
    waves.at && `at ${waves.at}`,
    waves.emergency && "as an emergency",
  ];
  return html`
    <details class="waves">
      <summary>Rollout: ${parts.filter(Boolean).join(", ")}</summary>
      <div class="fields">
        ${field("batch", "Batch", "5, 10% or all")}
        ${field("max_failures", "Stop after failures", planned.maxFailures)}
        ${field("canary", "Canary", "host that goes first")}
      </div>
      <div class="fields">
        ${maySomewhere("shell", organization.value) && field("check", "Check", "command that must succeed")}
        ${field("soak", "Soak", "time to watch a host, like 10m")}
      </div>
      ${passage}
    </details>
  `;
}

/**
 * WriteForm shows its children, the plan of a request, and the button that sends it once that plan is on the screen.
 * typeName is a string that the user must type first. onError also gets the errors of the plan. buttons are additional
 * buttons, or a function that makes them of {ready, submit(query)}. noWaves hides the options of a rollout, and checked
 * shows them for one host, too. known has fields that complete the plan. fields makes children that show the messages
 * of invalid input themselves.
 */
export function WriteForm({
  request,
  title,
  verb = "Save",
  command,
  danger,
  typeName,
  noWaves,
  checked,
  known,
  buttons,
  fields,
  children,
  ...handlers
}) {
  const { onDone, onError, onCancel } = handlers;
  const [waves, setWaves] = useState({});
  const [typed, setTyped] = useState("");
  const [saving, setSaving] = useState(false);
  const [failure, setFailure] = useState(undefined);
  const { plan, error, current, renewing, renew } = usePlan(
    request && { ...request, query: { ...request.query, ...waves } },
  );
  // A request whose responses were all lost may have succeeded. So the next click on the same plan sends the same key.
  const attempt = useMemo(() => ({ key: randomKey() }), [plan]);
  const ready = current && !renewing && !error && !saving && (!typeName || typed === typeName);
  useEffect(() => void (error && onError?.(error)), [error]);
  useEffect(() => void (current || setFailure(undefined)), [current]);

  // Other parameters make a request that the plan is not of, such as one that changes no host.
  async function submit(query = { plan: plan?.id }) {
    if (!ready) return;
    setSaving(true);
    setFailure(undefined);
    try {
      // An action runs on the hosts that its plan has shown, also if its query matches others by now.
      const body =
        plan.selected && request.body?.q ? { ...request.body, q: undefined, hosts: plan.selected } : request.body;
      const answer = await write(
        { ...request, body, key: attempt.key, query: { ...request.query, ...waves, ...query } },
        title,
      );
      attempt.key = randomKey();
      await onDone?.(answer);
    } catch (refusal) {
      setFailure(refusal);
      if (refusal.status === 409) renew();
      onError?.(refusal);
    }
    setSaving(false);
  }
  const onSubmit = (event) => {
    event.preventDefault();
    submit();
  };

  const problem = failure ?? error;
  const withPath = (message, i) => ({ message, path: problem.paths[i] ?? "" });
  const atFields = fields && problem?.status === 400 ? problem.messages.map(withPath) : undefined;
  const waits = plan?.gates?.length > 0;
  const offersWaves =
    (!noWaves && plan && affectedHosts(plan) > (checked ? 0 : 1)) || waits || Object.keys(waves).length > 0;
  const gated = (waits || "emergency" in waves) && maySomewhere("admin", organization.value);
  const waveFlags = Object.fromEntries(Object.entries(waves).map(([name, value]) => [name.replace("_", "-"), value]));
  return html`
    <form class="write" onSubmit=${onSubmit}>
      <div class="write-body" aria-busy=${Boolean(request) && !current}>
        <div class="form">
          ${fields?.(atFields)}
          ${children}
          ${
            typeName
              ? html`<${Field} label="Type “${typeName}” to confirm" value=${typed} onInput=${setTyped} />`
              : null
          }
        </div>
        ${
          request && !plan && !current
            ? html`<div class="plan"><p class="muted">Computing the plan</p></div>`
            : html`<${Plan} plan=${plan && { ...plan, ...(known?.hosts && plan.hosts.length > 0 ? {} : known) }} />`
        }
      </div>
      <${ErrorMessage} error=${!atFields && problem} />
      ${
        offersWaves &&
        html`<${Waves} waves=${waves} planned=${plan?.waves} gated=${gated} noWaves=${noWaves} onChange=${setWaves} />`
      }
      ${
        request &&
        command &&
        html`<details><summary>Command line</summary><${CommandLine} text=${withFlags(command, waveFlags)} /></details>`
      }
      <div class="form-footer">
        <button
          class="btn primary ${danger ? "danger" : ""}"
          aria-disabled=${!ready}
          data-saving=${saving ? "Saving" : undefined}
        >
          <span>${verb}</span>
        </button>
        ${typeof buttons === "function" ? buttons({ ready, submit }) : buttons}
        ${
          onCancel &&
          html`
            <button type="button" class="btn quiet" onClick=${onCancel}>
              ${verb.startsWith("Cancel") ? "Back" : "Cancel"}
            </button>
          `
        }
      </div>
    </form>
  `;
}

/**
 * WriteDialog is a WriteForm in a dialog, which closes when the server confirms the request. onDismiss is for Esc and
 * the cross.
 */
export function WriteDialog({ onClose, onDismiss = onClose, onDone, wide, ...form }) {
  const done = (answer) => {
    onClose();
    return onDone?.(answer);
  };
  return html`
    <${Dialog} title=${form.title} wide=${wide} onClose=${onDismiss}>
      <${WriteForm} ...${form} onDone=${done} onCancel=${onClose} />
    <//>
  `;
}

/** confirmWrite opens a WriteDialog for a request that needs no input. text says what it does. */
export const confirmWrite = ({ text = "", ...props }) =>
  openDialog(WriteDialog, { children: text ? html`<p>${text}</p>` : null, ...props });
