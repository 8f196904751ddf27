/** `npm run -s histories`: see `ABOUT`. */
import { Command, InvalidArgumentError, Option } from "commander";
import { Stage } from "../../support/harness/stage.ts";
import { compare, differenceText, historyOf, shrink, Tally } from "./compare.ts";
import { type Disturbance, DISTURBANCES } from "./disturbances.ts";
import type { Subject } from "./history.ts";
import { SUBJECTS } from "./subjects.ts";

const PROGRESS_MS = 10_000;

const ABOUT = `Generates histories of a session, and runs each twice on a real server: directly, and through a connector
that moves the session between its steps. Then it compares everything that the session can read.

In a switch the session is saved first. In a failover it loses its server's connection without warning, and continues
from its last snapshot. The same server then plays the new primary.

With \`--by snapshots\` nothing fails, and a snapshot follows each step. Every other history then has locks of others,
procedures, hundreds of statements, a connection limit or an idle timeout. A cut counts as a difference, and so do
more than a few additional errors in the server's log.`;

const HELP = `
What becomes of a history:
  same       every answer was the same
  cut        the connector refused a move; until then, and if the session stayed, every answer was the same
  error      a statement failed in a way that the manual lists
  different  another value or another error: a fault. It is shrunk to a few steps, and the exit status is 1

Examples:
  npm run -s histories -- --runs 20000                              all engines
  npm run -s histories -- --engine mysql --seed 17 --runs 1 --show  one history

INTERREX_POSTGRES_BIN, INTERREX_MARIADB_BIN and INTERREX_MYSQL_BIN choose the servers.`;

function whole(text: string): number {
  if (!/^\d+$/.test(text)) throw new InvalidArgumentError("Give a whole number.");
  return Number(text);
}

const flags = new Command("npm run -s histories --")
  .description(ABOUT)
  .addOption(new Option("--engine <name...>", "only these engines").choices(Object.keys(SUBJECTS)))
  .addOption(new Option("--by <event...>", "only these events between the steps").choices(Object.keys(DISTURBANCES)))
  .option("--seed <n>", "the first history", whole, 1)
  .option("--runs <n>", "how many histories on each engine, for each way", whole, 200)
  .option("--shrink <n>", "how many differences to shrink and print; the others are counted", whole, 10)
  .option("--show", "print each history and its result")
  .addHelpText("after", HELP)
  .parse()
  .opts<{ engine?: string[]; by?: string[]; seed: number; runs: number; shrink: number; show?: true }>();

const say = (text: string) => void process.stdout.write(`${text}\n`);

/** Whether nothing differs. */
async function runOn(engine: string, subject: Subject, disturbance: Disturbance): Promise<boolean> {
  const [tally, { snapshots }] = [new Tally(), subject.rig];
  const progress = setInterval(() => say(`${engine} so far: ${tally.text}`), PROGRESS_MS);
  try {
    for (let seed = flags.seed; seed < flags.seed + flags.runs; seed += 1) {
      const history = historyOf(subject, seed, disturbance);
      const verdict = await compare(subject, history, disturbance).catch((cause: unknown) => {
        throw new Error(`${engine}, seed ${seed}: ${String(cause)}`, { cause });
      });
      tally.add(verdict);
      const result = `seed ${seed}: ${verdict.kind}${"reason" in verdict ? ` (${verdict.reason})` : ""}`;
      if (flags.show) say([result, ...history.map((step) => subject.show(step))].join("\n  "));
      if (verdict.kind !== "different" || tally.counts.different > flags.shrink) continue;
      say(`${result}\n${differenceText(subject, await shrink(subject, { history, verdict }, disturbance))}`);
    }
  } finally {
    clearInterval(progress);
    say([`${engine}: ${tally.text}, ${subject.rig.snapshots - snapshots} snapshots`, ...tally.reasons].join("\n  "));
  }
  return tally.counts.different === 0;
}

for (const [engine, start] of Object.entries(SUBJECTS)) {
  if (flags.engine && !flags.engine.includes(engine)) continue;
  const stage = await Stage.open(say);
  const interrupt = () => void stage.end().finally(() => process.exit(130));
  process.once("SIGINT", interrupt).once("SIGTERM", interrupt);
  try {
    const subject = await start(stage);
    try {
      for (const [event, disturbance] of Object.entries(DISTURBANCES)) {
        if (flags.by && !flags.by.includes(event)) continue;
        if (!(await runOn(`${engine}, ${event}`, subject, disturbance))) process.exitCode = 1;
      }
    } finally {
      await subject.close();
    }
  } finally {
    await stage.end();
    process.off("SIGINT", interrupt).off("SIGTERM", interrupt);
  }
}
