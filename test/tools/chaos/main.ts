/** `npm run chaos`: docs/internals/testing.md describes it. */
import { randomInt } from "node:crypto";
import { mkdirSync, mkdtempSync, readdirSync } from "node:fs";
import { constants } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { Command, InvalidArgumentError, Option } from "commander";
import type { EngineName } from "#shared/domain/position.ts";
import { ROOT } from "../../support/harness/hosts/page.ts";
import { provide } from "../../support/harness/provide.ts";
import type { Check } from "./check.ts";
import { Dataservice, isQuickTiming, type Layout, shapeOf, whyNoChaos } from "./dataservice.ts";
import { readHistory, type Entry } from "./history.ts";
import { listEpisodes, type Shape } from "./plan.ts";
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
  json?: true;
  sources?: string;
}

const EVIDENCE_TIMEOUT_MS = 30_000;

function whole(text: string): number {
  if (!/^\d{1,9}$/.test(text)) throw new InvalidArgumentError("Give a whole number, such as 3.");
  return Number(text);
}

const episodesOf = (shape: Shape): string[] => Object.values(listEpisodes(shape)).flat();
const PAIR_EPISODES = episodesOf("pair");
const formatDifference = (some: string[], others: string[]): string =>
  some.filter((name) => !others.includes(name)).join(", ");

const typedPath = (path: string): string => resolve(process.env["INIT_CWD"] ?? ".", path);
const say = (text: string) => process.stderr.write(`${text}\n`);

const options = new Command("npm run chaos --")
  .description(
    "Installs the packages on test hosts, injects faults while clients write and read, and checks the clients' history. It needs root. Exit status 1: a check has failed; 2: the run itself has.",
  )
  .addOption(
    new Option("--engine <name>", "the database server").choices(["postgres", "mariadb", "mysql"]).default("postgres"),
  )
  .option("--minutes <n>", "no episode but the first begins later", whole, 3)
  .addOption(new Option("--seed <n>", "decides the faults").argParser(whole).default(randomInt(1_000_000), "random"))
  .option("--only <episodes>", `these in turn, with commas between: ${PAIR_EPISODES.join(", ")}`, (text) =>
    text.split(","),
  )
  .addOption(
    new Option(
      "--members <n>",
      `2: the recommended pair. 3: with a standby coordinator and a router, and also the episodes ${formatDifference(episodesOf("three"), PAIR_EPISODES)}, but not ${formatDifference(PAIR_EPISODES, episodesOf("three"))}`,
    )
      .choices(["2", "3"])
      .default("2"),
  )
  .addOption(
    new Option(
      "--sites",
      `four members in two sites, 40 ms apart, with these episodes: ${episodesOf("sites").join(", ")}`,
    )
      .conflicts("members")
      .implies({ members: "3" }),
  )
  .addOption(
    new Option(
      "--disturbances",
      `only the episodes that must be harmless: ${listEpisodes("three").calm.join(", ")}`,
    ).conflicts("sites"),
  )
  .addOption(
    new Option(
      "--durability <mode>",
      "sync is that of `create` with no option. async may lose rows, if `incidents` says so",
    )
      .choices(["sync", "async"])
      .default("sync"),
  )
  .option("--no-firewall", "with --disturbances: the members have no lease firewall")
  .addOption(
    new Option(
      "--timing <name>",
      "as `set timing`; fast and medium not with --disturbances (default: economy for the pair)",
    ).choices(["fast", "medium", "default", "economy"]),
  )
  .option("--no-keep-sessions", "the pair's connectors do not read the sessions, like the router of three members")
  .option("--sources <checkout>", "make the packages of another version, after `npm ci` there", typedPath)
  .option("--out <directory>", "an empty one, for history and evidence (default: a new one in /var/tmp)", typedPath)
  .option("--check <history>", "run nothing, and check the history.jsonl of an earlier run", typedPath)
  .addOption(
    new Option("--plant <check>", "run a product with a fault that must fail this check")
      .choices(Object.keys(PLANTED))
      .conflicts(["engine", "minutes", "seed", "only", "members", "check", "sites", "disturbances", "sources"]),
  )
  .option("--json", "print the report as JSON")
  .exitOverride(({ exitCode }) => process.exit(exitCode === 0 ? 0 : 2))
  .parse()
  .opts<Options>();

try {
  if (options.plant) Object.assign(options, { members: "3", seed: PLANTED_SEED }, PLANTED[options.plant]);
  if (options.members === "2") options.timing ??= "economy";
  const history = options.check === undefined ? await chaos(options) : readHistory(options.check);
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
  const known = rest.disturbances ? listEpisodes(shapeOf(rest)).calm : episodesOf(shapeOf(rest));
  const unknown = rest.only?.find((name) => !known.includes(name));
  if (unknown !== undefined) throw new Error(`this run has no episode '${unknown}': --help lists them`);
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
    const checkout = plant ? plantedCopy(plant, join(service.hosts.share, "sources")) : (rest.sources ?? ROOT);
    await Promise.race([interrupted, service.powerOn(checkout)]);
    say("Installing ...");
    await Promise.race([interrupted, service.install()]);
    run = new Run(service, { ...rest, seed, out, checkout });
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
