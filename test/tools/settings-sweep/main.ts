/** `npm run -s sweep`: see `HELP`. */
import { execFileSync } from "node:child_process";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Command, InvalidArgumentError, Option } from "commander";
import type { Database } from "../../support/harness/database.ts";
import { Stage } from "../../support/harness/stage.ts";
import { ALL_DATABASES } from "../../support/harness/databases.ts";
import { batchesOf, type Change, type Plan, sampleOf, shown } from "./plan.ts";
import { type Finding, Sweep, type Verdict, withoutLogs } from "./sweep.ts";
import { oneMemberPlan, type Outcome, sweepOneMember } from "./one-member.ts";
import type { Setting } from "./settings.ts";

const VERDICTS: Verdict[] = ["works", "ignored", "named", "refused", "broken", "untried"];

const ABOUT = `Tries the settings that a server lists: every value of each boolean and enumerated one, each number at its
minimum, limits also at 1, and timeouts also at their maximum. With a value, a real dataservice must bootstrap,
fail over, recover, switch and provision without losing an acknowledged row, or \`rex agent --check\` must fail
and name the setting. Many values are tried at once, and a batch that fails is bisected.`;

const HELP = `
What becomes of a value:
  works     the dataservice did everything with it
  ignored   the same, but the server kept its former value
  named     --check fails and names the setting
  refused   the server itself does not start with it
  broken    the dataservice fails and --check does not say so: fix the agent, or add a check
  untried   its batch failed, and no culprit was found or looked for: read the logs

The exit status is 1 if a value is broken or untried, or if a server lists a setting that is neither swept nor
left out. Give that one values in test/tools/settings-sweep/values.ts, or a reason in test/tools/settings-sweep/left-out.ts.

Examples:
  npm run -s sweep                                          everything
  npm run -s sweep -- --engine mariadb --batch 2            one batch
  npm run -s sweep -- --engine mariadb --set autocommit=OFF one value
  npm run -s sweep -- --one-member                          whether members are compared in every setting
  npm run -s sweep -- --engine postgres --list              the batches, and what is left out

INTERREX_POSTGRES_BIN, INTERREX_MARIADB_BIN and INTERREX_MYSQL_BIN choose the servers.`;

interface Flags {
  engine?: string[];
  seed: number;
  batch?: number[];
  sample?: number;
  set?: string[];
  list?: true;
  oneMember?: true;
  bisect: boolean;
  logs: string;
}

function whole(text: string): number {
  if (!/^\d+$/.test(text)) throw new InvalidArgumentError("Give a whole number.");
  return Number(text);
}

const flags = new Command("npm run -s sweep --")
  .description(ABOUT)
  .addOption(new Option("--engine <name...>", "only these engines").choices(ALL_DATABASES.map(({ engine }) => engine)))
  .option("--seed <n>", "decides which values share a batch", whole, 1)
  .option("--batch <n...>", "only these batches, counted from 1", (text, all?: number[]) => [
    ...(all ?? []),
    whole(text),
  ])
  .addOption(
    new Option("--sample <n>", "one batch of n settings, and the values that once broke the agent")
      .argParser(whole)
      .conflicts("batch"),
  )
  .addOption(new Option("--set <name=value...>", "one batch of these values").conflicts(["batch", "sample"]))
  .addOption(
    new Option("--one-member", "change each setting on one replica alone: `validate` must name it").conflicts([
      "batch",
      "sample",
      "set",
    ]),
  )
  .option("--list", "print the batches and what is left out, and try nothing")
  .option("--no-bisect", "end a batch with its first failed dataservice")
  .option(
    "--logs <directory>",
    "where the logs of failed dataservices go",
    join(tmpdir(), `interrex-sweep-${process.pid}`),
  )
  .addHelpText("after", HELP)
  .parse()
  .opts<Flags>();

const say = (text: string) => void process.stdout.write(`${text}\n`);

function changeOf(text: string, { swept }: Plan): Change {
  const [, name = "", value] = /^([^=]+)=(.*)$/s.exec(text) ?? [];
  const known = swept.flat().find((change) => change.name === name.toLowerCase());
  if (!known || value === undefined)
    throw new Error(`--set ${text}: give NAME=VALUE, with a name that --list shows in a batch`);
  return { ...known, value };
}

function chosenBatches({ engine }: Database, plan: Plan): [title: string, batch: Change[]][] {
  const { set, sample, seed } = flags;
  if (set) return [["the given values", set.map((text) => changeOf(text, plan))]];
  if (sample !== undefined) return [["a sample", sampleOf(engine, plan, { seed, count: sample })]];
  const batches = batchesOf(plan, seed);
  return (flags.batch ?? batches.map((_, index) => index + 1)).map((number) => {
    const batch = batches[number - 1];
    if (!batch) throw new Error(`--batch ${number}: ${engine} has the batches 1 to ${batches.length}`);
    return [`batch ${number} of ${batches.length}`, batch];
  });
}

function showFinding({ verdict, changes, detail }: Finding): void {
  const what = verdict === "works" || verdict === "untried" ? `${changes.length} values` : changes.map(shown).join(" ");
  say(`  ${verdict.padEnd(8)}${what}${detail && `: ${withoutLogs(detail)}`}`);
}

/** Whether all is well. */
async function sweepOn(database: Database, stage: Stage): Promise<boolean> {
  const sweep = new Sweep(stage, {
    logDirectory: flags.logs,
    bisects: flags.bisect,
    onFinding: showFinding,
    onProgress: (text) => say(`  ${text}`),
  });
  const plan = await sweep.plan();
  if (flags.oneMember) return sweepOnOneMember(database, stage, plan.settings);
  const { swept, leftOut, unknown } = plan;
  say(`${database.title}: ${swept.length} settings with ${swept.flat().length} values; ${leftOut.length} left out`);
  if (unknown.length > 0) say(`neither swept nor left out: ${unknown.join(" ")}`);
  const findings: Finding[] = [];
  for (const [title, batch] of chosenBatches(database, plan)) {
    say(`${title}: ${flags.list ? batch.map(shown).join(" ") : `${batch.length} values`}`);
    if (!flags.list) findings.push(...(await sweep.run(batch)));
  }
  const count = (verdict: Verdict) =>
    findings.filter((each) => each.verdict === verdict).flatMap(({ changes }) => changes).length;
  if (flags.list) showLeftOut(leftOut);
  else say(`${database.title}: ${VERDICTS.map((verdict) => `${count(verdict)} ${verdict}`).join(", ")}`);
  return unknown.length === 0 && count("broken") + count("untried") === 0;
}

function showLeftOut(leftOut: Plan["leftOut"]): void {
  for (const reason of new Set(leftOut.map((each) => each.reason)))
    say(`left out, ${reason}: ${leftOut.flatMap((each) => (each.reason === reason ? [each.name] : [])).join(" ")}`);
}

/** Whether `validate` has named every difference. */
async function sweepOnOneMember({ engine, title }: Database, stage: Stage, settings: Setting[]): Promise<boolean> {
  const { swept, leftOut } = oneMemberPlan(engine, settings);
  say(`${title}: ${swept.length} settings; ${leftOut.length} left out`);
  showLeftOut(leftOut);
  if (flags.list) return true;
  const outcomes = [...(await sweepOneMember(stage, swept, (text) => say(`  ${text}`)))];
  const having = (wanted: Outcome) => outcomes.flatMap(([name, outcome]) => (outcome === wanted ? [name] : []));
  const others = ["ignored", "refused", "missed"] as const;
  for (const outcome of others) if (having(outcome).length > 0) say(`${outcome}: ${having(outcome).join(" ")}`);
  say(
    `${title}: ${(["named", ...others] as const).map((outcome) => `${having(outcome).length} ${outcome}`).join(", ")}`,
  );
  return having("missed").length === 0;
}

// From their sources, agents and consoles take several times as long to start.
execFileSync(process.execPath, [join(import.meta.dirname, "../../../scripts/build.mjs")], { stdio: "inherit" });

for (const database of ALL_DATABASES.filter(({ engine }) => flags.engine?.includes(engine) ?? true)) {
  const stage = await Stage.open(say, database);
  const interrupt = () => void stage.end().finally(() => process.exit(130));
  process.once("SIGINT", interrupt).once("SIGTERM", interrupt);
  try {
    if (!(await sweepOn(database, stage))) process.exitCode = 1;
  } catch (error) {
    process.stderr.write(`${database.title}: ${error instanceof Error ? error.message : String(error)}\n`);
    process.exitCode = 1;
  } finally {
    await stage.end();
    process.off("SIGINT", interrupt).off("SIGTERM", interrupt);
  }
}
