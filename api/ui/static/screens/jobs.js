import { html } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { useFleet } from "../fleet.js";
import { useData } from "../live.js";
import { hostURL } from "../router.js";
import { textField } from "../schema.js";
import { TableCard, textColumn, timeColumn } from "../parts/admin.js";
import { Collection } from "../parts/collection.js";
import { Page } from "../parts/page.js";
import { Status } from "../parts/status.js";

const actions = {
  REBUILD_HOST: "Apply configuration",
  RUN_HANDLER: "Run handler",
  PROVISION_HOST: "Provision",
  START_HOST: "Start machine",
  STOP_HOST: "Shut down machine",
  POWEROFF_HOST: "Power off machine",
  PAUSE_HOST: "Pause machine",
  RESUME_HOST: "Resume machine",
  DELETE_INSTANCE: "Delete machine",
  DELETE_HOST: "Delete host",
};

const runsHandler = (job) => job.action === "RUN_HANDLER";
const isEnabled = (job) => String(job.enabled).toLowerCase() === "true";

/** targetOf returns the names in the path that a job acts on. */
function targetOf(job) {
  const names = job.input
    .split("/")
    .filter(Boolean)
    .filter((_, i) => i % 2 === 1);
  const [, env = "", host = "", application, handler] = names;
  return { env, host, application, handler };
}

/** NextRuns asks the server, so that the page needs no second implementation of cron. */
function NextRuns({ org, cron, date }) {
  const { data } = useData((cron || date) && withQuery(orgPath(org, "_schedule"), { cron, date }), { on: ["job"] });
  const inWords = (timeZone) => (run) => new Date(run).toLocaleString("en-GB", { dateStyle: "full", timeStyle: "short", timeZone });
  const columns = [
    { title: "UTC", value: inWords("UTC") },
    { title: "Your time", value: inWords(undefined) },
  ];
  return data && html`<${TableCard} title="Next runs" rows=${data.runs} columns=${columns} empty="It does not run again." />`;
}

const formOfJob = (org, environments) => ({
  fields: {
    name: textField("Name", { required: true }),
    action: textField("Action", { enum: Object.keys(actions), enumNames: Object.values(actions) }),
    env: textField("Environment", { required: true, half: true, examples: environments }),
    host: textField("Host", { required: true, half: true }),
    application: textField("Application", { required: true, when: runsHandler }),
    handler: textField("Handler", { required: true, when: runsHandler }),
    cron: textField("Cron expression", { code: true, description: "Minute, hour, day, month and weekday, in UTC: 0 3 * * mon-fri." }),
    date: textField("Date", { description: "Once at this time, or by the cron expression from then on: 2030-01-31T22:00:00Z." }),
    enabled: { type: "boolean", pretty: "Enabled" },
    description: textField("Description", { advanced: true }),
  },
  initial: { action: "REBUILD_HOST", enabled: true },
  note: ({ cron, date }) => html`<${NextRuns} org=${org} cron=${cron} date=${date} />`,
  toForm: (job) => ({ ...job, ...targetOf(job), enabled: isEnabled(job) }),
  toDocument({ env, host, application = "", handler = "", ...job }) {
    const rest = runsHandler(job) ? `/applications/${application}/handlers/${handler}` : "";
    return { ...job, input: `organizations/${org}/environments/${env}/hosts/${host}${rest}` };
  },
});

function stateOf(job) {
  if (job.lastError) return { kind: "error", children: "Failed" };
  return isEnabled(job) ? { kind: "ok", children: "Enabled" } : { kind: "offline", children: "Disabled" };
}

const kind = {
  noun: "job",
  type: "job",
  purpose: "A job acts on a host at a set time, once or regularly.",
  run: { label: "Run now", word: "run", text: "The job runs once, with your rights." },
  columns: [
    { title: "State", value: (job) => stateOf(job).children, cell: (job) => html`<${Status} ...${stateOf(job)} />`, facet: true },
    { title: "Action", value: (job) => actions[job.action] ?? job.action, facet: true },
    { title: "Host", value: (job) => targetOf(job).host, href: (job) => hostURL(job.organization, targetOf(job).env, targetOf(job).host) },
    textColumn("Cron", "cron", { class: "mono nowrap" }),
    timeColumn("Next run", "nextRun", "None"),
    timeColumn("Last run", "lastRun", "Never"),
    textColumn("Error", "lastError"),
  ],
  Header: (props) => html`<${Page} title="Jobs" ...${props} />`,
  Details: ({ org, doc }) => isEnabled(doc) && html`<${NextRuns} org=${org} cron=${doc.cron} date=${doc.date} />`,
};

/** Jobs shows what runs by the clock. */
export default function Jobs(props) {
  const environments = useFleet(props.org).environments.map(({ value }) => value);
  return html`<${Collection} kind=${{ ...kind, form: formOfJob(props.org, environments) }} ...${props} />`;
}
