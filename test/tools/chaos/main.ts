/** `npm run chaos`: docs/internals/testing.md describes it. */
import { randomInt } from "node:crypto";
import { mkdirSync, mkdtempSync, readdirSync } from "node:fs";
import { constants } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { Command, InvalidArgumentError, Option } from "commander";
import type { EngineName } from "#shared/domain/position.ts";
import { provide } from "../../support/harness/provide.ts";
import type { Check } from "./check.ts";
import { Dataservice, isQuickTiming, type Layout, whyNoChaos } from "./dataservice.ts";
import { entriesOf, readHistory, type Entry } from "./history.ts";
import { CALM_EPISODES, EPISODES, SITE_EPISODES } from "./plan.ts";
import { PLANTED, PLANTED_SEED, plantedCopy } from "./planted.ts";
import { reportOf, textOf } from "./report.ts";
import { Run } from "./run.ts";

interface Options extends Layout {
  engine: EngineName;
  minutes: number;
  seed: number;
  only?: string[];
  out?: string;
  check?: string;
  plant?: Check;
  strictReads?: true;
  json?: true;
  sources?: string;
}

const EVIDENCE_TIMEOUT_MS = 30_000;

function whole(text: string): number {
  if (!/^\d{1,9}$/.test(text)) throw new InvalidArgumentError("Give a whole number, such as 3.");
  return Number(text);
}

function episodes(text: string): string[] {
  let known = process.argv.includes("--sites") ? SITE_EPISODES : EPISODES;
  if (process.argv.includes("--disturbances")) known = CALM_EPISODES;
  const unknown = text.split(",").find((name) => !known.includes(name));
  if (unknown !== undefined) throw new InvalidArgumentError(`There is no episode '${unknown}': --help lists them.`);
  return text.split(",");
}

const typedPath = (path: string): string => resolve(process.env["INIT_CWD"] ?? ".", path);
const say = (text: string) => process.stderr.write(`${text}\n`);

const options = new Command("npm run chaos --")
  .description(
    "Installs the packages on six test hosts, injects faults while clients write and read, and checks the clients' history. It needs root. Exit status 1: a check has failed; 2: the run itself has.",
  )
  .addOption(
    new Option("--engine <name>", "the database server").choices(["postgres", "mariadb", "mysql"]).default("postgres"),
  )
  .option("--minutes <n>", "no episode but the first begins later", whole, 3)
  .addOption(new Option("--seed <n>", "decides the faults").argParser(whole).default(randomInt(1_000_000), "random"))
  .option("--only <episodes>", `these in turn, with commas between: ${EPISODES.join(", ")}`, episodes)
  .option("--sites", `four members in two sites, 40 ms apart, with these episodes: ${SITE_EPISODES.join(", ")}`)
  .addOption(
    new Option("--disturbances", `only the episodes that must be harmless: ${CALM_EPISODES.join(", ")}`).conflicts(
      "sites",
    ),
  )
  .addOption(
    new Option("--durability <mode>", "async may lose rows, if `incidents` says so")
      .choices(["sync", "async"])
      .default("sync"),
  )
  .option("--no-firewall", "with --disturbances: the members have no lease firewall")
  .addOption(
    new Option(
      "--timing <name>",
      "as `set timing`: economy only with --disturbances, fast and medium only without",
    ).choices(["fast", "medium", "default", "economy"]),
  )
  .option("--strict-reads", "a stale read fails even with sync and the timing fast or medium, which allow it")
  .option("--sources <checkout>", "make the packages of another version, after `npm ci` there", typedPath)
  .option("--out <directory>", "an empty one, for history and evidence (default: a new one in /var/tmp)", typedPath)
  .option("--check <history>", "run nothing, and check the history.jsonl of an earlier run", typedPath)
  .addOption(
    new Option("--plant <check>", "run a product with a fault that must fail this check")
      .choices(Object.keys(PLANTED))
      .conflicts(["engine", "minutes", "seed", "only", "check", "sites", "disturbances", "sources"]),
  )
  .option("--json", "print the report as JSON")
  .exitOverride(({ exitCode }) => process.exit(exitCode === 0 ? 0 : 2))
  .parse()
  .opts<Options>();

try {
  if (options.plant) Object.assign(options, PLANTED[options.plant], { seed: PLANTED_SEED });
  const history = options.check === undefined ? await chaos(options) : readHistory(options.check);
  if (options.strictReads) for (const start of entriesOf(history, "start")) start.mayReadStale = false;
  const report = reportOf(history);
  process.stdout.write(`${options.json ? JSON.stringify(report) : textOf(report)}\n`);
  process.exitCode = report.violations.length === 0 ? 0 : 1;
} catch (error) {
  say(`npm run chaos: ${error instanceof Error ? error.message : String(error)}`);
  // What was under way may still wait for hosts that are gone.
  process.exit(process.exitCode ?? 2);
}

async function chaos({ engine, seed, plant, ...rest }: Options): Promise<Entry[]> {
  if (!rest.disturbances && !rest.firewall) throw new Error("--no-firewall needs --disturbances");
  if (!rest.disturbances && rest.timing === "economy") throw new Error("--timing economy needs --disturbances");
  if (rest.disturbances && isQuickTiming(rest)) throw new Error("--disturbances needs the timing default or economy");
  const missing = whyNoChaos() ?? (engine === "mysql" ? provide(engine) : null);
  if (missing !== null) throw new Error(`no test hosts: ${missing}`);
  const out = rest.out ?? mkdtempSync("/var/tmp/interrex-chaos-");
  mkdirSync(out, { recursive: true });
  if (readdirSync(out).length > 0) throw new Error(`--out ${out} is not empty: name another directory`);
  const interrupted = new Promise<never>((_, reject) => {
    for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const)
      process.on(signal, () => {
        process.exitCode = 128 + constants.signals[signal];
        reject(new Error(`stopped by ${signal}`));
      });
  });
  // A reader that has gone must not prevent the clean-up.
  process.stderr.on("error", () => {});
  say(`${engine}, seed ${seed}. History and evidence: ${out}\nMaking the packages, and booting the hosts ...`);
  const service = new Dataservice(engine, rest);
  let run: Run | null = null;
  try {
    await Promise.race([
      interrupted,
      service.powerOn(plant ? plantedCopy(plant, join(service.hosts.share, "sources")) : rest.sources),
    ]);
    say("Installing ...");
    await Promise.race([interrupted, service.install()]);
    run = new Run(service, { ...rest, seed, out });
    await Promise.race([interrupted, run.complete()]);
    return run.history;
  } finally {
    run?.stop();
    say("Saving the journals, and removing the hosts ...");
    // A frozen host runs no command.
    await Promise.race([
      service.saveEvidence(join(out, "end")),
      pause(EVIDENCE_TIMEOUT_MS, null, { ref: false }),
    ]).catch((error: unknown) => say(`They were not saved: ${String(error)}`));
    await service.hosts.remove();
  }
}
