/** What the users of MediaWiki, Zabbix and PowerDNS notice of switches and failovers: see `--help`. */
import { copyFileSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { parseArgs } from "node:util";
import { buildAgent } from "../../support/harness/build-agent.ts";
import { DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import { median } from "../../support/harness/figures.ts";
import { parseEngineOption, parseSelection, parseWholeNumber } from "../../support/harness/options.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { prepareUpgrade, superviseAgents } from "../../support/harness/upgradable.ts";
import { NEW } from "../../support/harness/upgrade-versions.ts";
import { type ActionFigures, carryOut } from "./applications/actions.ts";
import { Load, type UserFigures } from "./applications/load.ts";
import { MEDIAWIKI } from "./applications/mediawiki.ts";
import { POWERDNS } from "./applications/powerdns.ts";
import { Site, startCluster } from "./applications/site.ts";
import { ZABBIX } from "./applications/zabbix.ts";

const APPLICATIONS = { mediawiki: MEDIAWIKI, zabbix: ZABBIX, powerdns: POWERDNS };
/** How long the users work undisturbed before and after each action. */
const REST_MS = 3_000;
/** Each action releases all users at once. A fixed rest would make the next action meet them at the same point. */
const REST_JITTER_MS = 1_500;

const HELP = `Usage: npm run -s bench:applications -- [OPTIONS]

Runs Debian's MediaWiki, Zabbix and PowerDNS under light load through a connector with keep_sessions, on three members
with synchronous durability. Then it switches, kills the primary's server, and reports what the users saw. A pause is the
longest time in one switch or failover that a user waited for a success, including the request's usual duration.
The exit status is 1 if an acknowledged write is missing, a switch failed, or a user saw an error outside a failover.
\`.ci/install --all\` unpacks the applications.

  --engine LIST       of postgres and mariadb (default: both)
  --only LIST         of mediawiki, zabbix and powerdns (default: all)
  --switches N        the number of switches (default 20)
  --kills N           the number of killed servers after them (default 5)
  --upgrade           make the first switch a major upgrade of PostgreSQL
  --no-keep-sessions  turn keep_sessions off
  --logs DIRECTORY    save the events, and the logs of applications, servers and agents
  --json              print one line of JSON for each engine
  --help              this text
`;

interface Result {
  engine: string;
  keepsSessions: boolean;
  applications: ({ name: string; loggedErrors: number } & UserFigures)[];
  actions: ActionFigures[];
}

async function measure(cluster: RealCluster): Promise<Result> {
  const starts = names.map(async (name) => {
    const [site, application] = [new Site(name, cluster), APPLICATIONS[name]];
    sites.push(site);
    await site.createDatabase();
    return { site, application, users: await application.start(site) };
  });
  // If one start fails, the others must not start processes after the cleanup.
  await Promise.allSettled(starts);
  const installed = await Promise.all(starts);
  const running = installed.map(({ site, application, users }) => ({ site, application, load: new Load(users) }));
  const rest = async (): Promise<void> => {
    const sinceMs = performance.now();
    await pause(REST_MS + Math.random() * REST_JITTER_MS);
    await until("a success for every user", { everyMs: 200 }, () => {
      const failing = running.find(({ load }) => !load.isServed(sinceMs));
      const errors = failing?.load.summarize([], new Set()).messages;
      return !failing || notYet(`${failing.site.name}: ${errors?.at(-1)?.message ?? "no response"}`);
    });
  };
  const actions: ActionFigures[] = [];
  try {
    await rest();
    for (const kind of ["switch", "kill"] as const)
      for (let run = 0; run < counts[kind]; run += 1) {
        const action = await carryOut(cluster, kind, values.upgrade && actions.length === 0 ? NEW.major : undefined);
        console.error(formatAction(action, actions.push(action) - 1).join(" | "));
        await rest();
      }
  } finally {
    await Promise.all(running.map(({ load }) => load.stop()));
  }
  const applications: Result["applications"] = [];
  for (const { site, application, load } of running) {
    const log = readFileSync(site.logFile, "utf8").split("\n");
    const loggedErrors = log.filter((line) => application.loggedError.test(line)).length;
    await site.stop();
    const stored = new Set((await site.sql(application.storedSql)).split("\n").map(Number));
    applications.push({ name: site.name, loggedErrors, ...load.summarize(actions, stored) });
  }
  return { engine: cluster.database.engine, keepsSessions, applications, actions };
}

async function saveLogs(cluster: RealCluster, directory: string): Promise<void> {
  mkdirSync(directory, { recursive: true });
  const save = (file: string, name: string): void => copyFileSync(file, join(directory, `${name}.log`));
  for (const { name, plan } of cluster.hosts.values()) {
    save(join(plan.directory, "agent.log"), `${name}-agent`);
    if (plan.server) save(plan.server.member.logFile, name);
  }
  let lines = "";
  for (let after: number | undefined = 0; after !== undefined;) {
    const { events } = await cluster.client.events(DATASERVICE, after);
    lines += events.map((event) => `${JSON.stringify(event)}\n`).join("");
    after = events.at(-1)?.id;
  }
  writeFileSync(join(directory, "events.jsonl"), lines);
  for (const { logFile, name } of sites) save(logFile, name);
}

const formatSeconds = (ms: number): string => `${(ms / 1_000).toFixed(2)} s`;
const formatPauses = (all: number[]): string =>
  all.length === 0 ? "" : `${formatSeconds(median(all))} / ${formatSeconds(Math.max(...all))}`;

function formatAction({ kind, durationMs, failure, terminated, moved, cut }: ActionFigures, index: number): string[] {
  const reasons = cut.map(({ count, reason }) => `${count} ${reason}`).join(", ") || "0";
  const sessions = kind === "kill" && moved === 0 ? ["", "", ""] : [String(terminated), String(moved), reasons];
  return [`${index + 1}: ${failure === null ? kind : "FAILED switch"}`, formatSeconds(durationMs), ...sessions];
}

function formatTable(head: string, rows: (string | number)[][]): string {
  return [head, head.replaceAll(/[^|]+/g, "---"), ...rows.map((cells) => `| ${cells.join(" | ")} |`)].join("\n");
}

function formatResult({ engine, applications, actions }: Result): string {
  const users = formatTable(
    `| ${engine} | requests | usual duration | errors in switches | in failovers: under way | begun later | pause in a switch: median / longest | in a failover | writes | lost | errors in its log |`,
    applications.map(({ name, requests, usualMs, errors, pausesMs, acknowledged, lost, loggedErrors }) => {
      const failed = [errors.switch, errors.underWayAtKill, errors.begunAfterKill];
      const pauses = [formatPauses(pausesMs.switch), formatPauses(pausesMs.kill)];
      return [name, requests, formatSeconds(usualMs), failed, pauses, acknowledged, lost.length, loggedErrors].flat();
    }),
  );
  const head = "| action | duration | transactions terminated | sessions moved | cut |";
  const errors = applications.flatMap(({ name, messages }) =>
    messages.map(({ action, occasion, message }) => `${name}, action ${action}, ${occasion}: ${message}`),
  );
  const details = [...actions.flatMap(({ failure }) => failure ?? []), ...new Set(errors)].join("\n");
  return `${[users, formatTable(head, actions.map(formatAction)), details].join("\n\n").trimEnd()}\n`;
}

function hasFailed({ applications, actions }: Result): boolean {
  const isNoticed = applications.some(({ errors, lost }) => errors.before + errors.switch + lost.length > 0);
  return isNoticed || actions.some(({ failure }) => failure !== null);
}

const { values } = parseArgs({
  options: {
    engine: { type: "string" },
    only: { type: "string" },
    switches: { type: "string", default: "20" },
    kills: { type: "string", default: "5" },
    "no-keep-sessions": { type: "boolean", default: false },
    upgrade: { type: "boolean", default: false },
    logs: { type: "string" },
    json: { type: "boolean", default: false },
    help: { type: "boolean", default: false },
  },
});
if (values.help) {
  process.stdout.write(HELP);
  process.exit(0);
}
const databases = parseSelection(values.upgrade ? "postgres" : values.engine, ["postgres", "mariadb"]).map(
  parseEngineOption,
);
const names = parseSelection(values.only, ["mediawiki", "zabbix", "powerdns"]);
const counts = {
  switch: parseWholeNumber("switches", values.switches, 0),
  kill: parseWholeNumber("kills", values.kills, 0),
};
const keepsSessions = !values["no-keep-sessions"];
buildAgent();
const sites: Site[] = [];
let stage: Stage | undefined;
let agents: { stop: () => Promise<void> } | undefined;
async function endAll(): Promise<void> {
  await agents?.stop();
  await Promise.all(sites.map((site) => site.stop()));
  sites.length = 0;
  for (const left of (await stage?.end()) ?? []) console.error(`left behind: ${left}`);
}
// The handler stays, because npm passes on a signal that the whole process group has already got.
for (const name of ["SIGINT", "SIGTERM"] as const) process.on(name, () => void endAll().then(() => process.exit(1)));
for (const database of databases) {
  stage = await Stage.open(console.error, database);
  let cluster: RealCluster | undefined;
  try {
    cluster = await startCluster(stage, keepsSessions, values.upgrade ? await prepareUpgrade(stage) : {});
    if (values.upgrade) agents = superviseAgents(cluster);
    const result = await measure(cluster);
    console.log(values.json ? JSON.stringify(result) : formatResult(result));
    if (hasFailed(result)) process.exitCode = 1;
  } finally {
    if (cluster && values.logs) await saveLogs(cluster, join(values.logs, database.engine)).catch(console.error);
    await endAll();
  }
}
