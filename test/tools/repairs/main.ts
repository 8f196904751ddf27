/** `npm run repairs`: see `ABOUT`. */
import { execFileSync } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";
import { Command, InvalidArgumentError, Option } from "commander";
import type { Database } from "../../support/harness/database.ts";
import { NEWEST_POSTGRES, provide } from "../../support/harness/provide.ts";
import { BUNDLED_VARIABLE } from "../../support/harness/rex.ts";
import { ALL_DATABASES } from "../../support/harness/databases.ts";
import { layOutRex } from "../../support/runner/packaged.ts";
import type { Case } from "./case.ts";
import { Checker, loadCases, type Result } from "./checker.ts";
import type { Shape } from "./shape.ts";

const ABOUT = `Injects faults into real dataservices, and has each repaired by an operator who types only what \`ls\` prints.
\`ls\` must name the injected cause. Within three commands every member must be ONLINE, a switch must work, and all
members must have equal data and their own configuration.`;

const EXAMPLES = `
Examples:
  npm run -s repairs                                             every case on every engine, on the pair if it can
  npm run -s repairs -- --members 3                              on three members
  npm run -s repairs -- --list                                   their names
  npm run -s repairs -- --engine mysql --only disk/              one family
  npm run -s repairs -- --engine postgres --only sigterm --show  with what the operator sees and types

The exit status is 1 if a case has failed. Cases that mount a file system need root.`;

interface Flags {
  engine?: string[];
  only?: string[];
  seed: number;
  drawn?: true;
  members?: string;
  durability?: Shape["durability"];
  archive?: string;
  list?: true;
  show?: true;
  logs: string;
}

function parseSeed(text: string): number {
  if (!/^\d+$/.test(text)) throw new InvalidArgumentError("Give a whole number.");
  return Number(text);
}

const flags = new Command("npm run -s repairs --")
  .description(ABOUT)
  .addOption(new Option("--engine <name...>", "only these engines").choices(ALL_DATABASES.map(({ engine }) => engine)))
  .option("--only <text...>", "only the cases whose names contain one of these texts")
  .option("--drawn", "default settings and a router host instead of the recommended pair")
  .option("--seed <n>", "with --drawn: draws the number of members, the durability and the archive", parseSeed, 1)
  .addOption(new Option("--members <n>", "3 implies --drawn").choices(["2", "3"]))
  .addOption(new Option("--durability <mode>", "instead of the pair's or the seed's").choices(["async", "sync"]))
  .addOption(new Option("--archive <state>", "instead of the pair's or the seed's").choices(["on", "off"]))
  .option("--list", "print the names of the cases, and run none")
  .option("--show", "print each case's transcript while it runs")
  .option("--logs <directory>", "where the transcripts go", join(tmpdir(), `interrex-repairs-${process.pid}`))
  .addHelpText("after", EXAMPLES)
  .parse()
  .opts<Flags>();

const print = (text: string): void => void process.stdout.write(`${text}\n`);

function chosenShape({ drawn, members, durability, archive }: Flags): Partial<Shape> {
  return {
    ...(drawn && { isPair: false }),
    ...(members && { members: members === "2" ? 2 : 3 }),
    ...(durability && { durability }),
    ...(archive && { archive: archive === "on" }),
  };
}

function report(title: string, { failure, shape, commands, cloned, transcript }: Result, seconds: number): void {
  const file = join(flags.logs, `${title.replaceAll(/[ /]/g, "-")}.txt`);
  writeFileSync(file, transcript);
  const facts = [shape, `${seconds} s`, ...commands, ...cloned.map((member) => `${member} cloned`)];
  print(`${failure === null ? "ok    " : "FAILED"} ${title} (${facts.join("; ")})`);
  if (failure !== null) print(`  ${failure}\n  see ${file}`);
}

/** Returns how many cases have failed. */
async function runOn(database: Database, cases: Case[]): Promise<number> {
  const checker = new Checker(database, flags.seed, chosenShape(flags));
  const interrupt = (): void => void checker.end().finally(() => process.exit(130));
  process.once("SIGINT", interrupt).once("SIGTERM", interrupt);
  let failed = 0;
  for (const each of cases) {
    const startMs = performance.now();
    const result = await checker.run(each, flags.show && print);
    report(`${database.engine} ${each.name}`, result, Math.round((performance.now() - startMs) / 1_000));
    if (result.failure !== null) failed += 1;
  }
  for (const leftover of await checker.end()) print(`left behind: ${leftover}`);
  process.off("SIGINT", interrupt).off("SIGTERM", interrupt);
  return failed;
}

const chosen = (await loadCases()).filter(({ name }) => flags.only?.some((text) => name.includes(text)) ?? true);
const plan = ALL_DATABASES.filter(({ engine }) => flags.engine?.includes(engine) ?? true)
  .map((database) => ({ database, cases: chosen.filter(({ engines }) => engines.includes(database.engine)) }))
  .filter(({ cases }) => cases.length > 0);

process.env["PATH"] = [process.env["PATH"], NEWEST_POSTGRES].join(delimiter);
const missing = flags.list ? [] : plan.flatMap(({ database }) => provide(database.engine) ?? []);

if (plan.length === 0) {
  process.stderr.write("No case has such a name on these engines: --list shows them all.\n");
  process.exitCode = 2;
} else if (flags.list) {
  for (const { database, cases } of plan) for (const { name } of cases) print(`${database.engine} ${name}`);
} else if (missing.length > 0) {
  process.stderr.write(`${missing.join("\n")}\n`);
  process.exitCode = 2;
} else {
  // From their sources, agents and consoles take several times as long to start.
  execFileSync(process.execPath, [join(import.meta.dirname, "../../../scripts/build.mjs")], { stdio: "inherit" });
  process.env[BUNDLED_VARIABLE] = layOutRex();
  mkdirSync(flags.logs, { recursive: true });
  let failed = 0;
  for (const { database, cases } of plan) failed += await runOn(database, cases);
  print(`${plan.flatMap(({ cases }) => cases).length - failed} passed, ${failed} failed`);
  process.exitCode = failed === 0 ? 0 : 1;
}
