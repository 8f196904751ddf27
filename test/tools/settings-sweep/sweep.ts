/** Decides for each value of a batch what becomes of it. */
import { join } from "node:path";
import type { Stage } from "../../support/harness/stage.ts";
import { bisect } from "./bisect.ts";
import { type Change, type Plan, planOf, shown } from "./plan.ts";
import { type BareServer, withBareServer } from "./server.ts";
import { listSettings, readVariables, type Setting } from "./settings.ts";
import { runTrial } from "./trial.ts";
import type { CheckJson } from "../../../agent/engine/requirements.ts";

/**
 * - `works`: the dataservice did everything with it
 * - `ignored`: the same, but the server kept its former value
 * - `named`: `--check` fails, and names the setting
 * - `refused`: the server itself does not start with it
 * - `broken`: the dataservice fails with it, and `--check` does not say so
 * - `untried`: its batch failed, and no culprit was found or looked for
 */
export type Verdict = "works" | "ignored" | "named" | "refused" | "broken" | "untried";

export interface Finding {
  verdict: Verdict;
  changes: Change[];
  detail: string;
}

export interface SweepOptions {
  /** Where the logs of failed trials go. */
  logDirectory: string;
  /** Without it a batch ends with its first failed trial. */
  bisects: boolean;
  onFinding?: (finding: Finding) => void;
  onProgress?: (text: string) => void;
}

/** MySQL describes its variables in the performance schema. */
const FOR_LISTING = { name: "performance_schema", value: "ON", isOption: true };

export class Sweep {
  readonly #stage: Stage;
  readonly #options: SweepOptions;
  #defaults = new Map<string, string>();
  /** The checks that a server fails for being alone. */
  #usualFailures = new Set<string>();
  #trials = 0;

  constructor(stage: Stage, options: SweepOptions) {
    this.#stage = stage;
    this.#options = options;
  }

  /** Asks a server for its settings. Must come first. */
  async plan(): Promise<Plan & { settings: Setting[] }> {
    const { database, binDirectory } = await this.#stage.pristine();
    const { engine } = database;
    const listed = await this.#bare(engine === "mysql" ? [FOR_LISTING] : [], async ({ session, check }) => {
      this.#usualFailures = new Set((await check()).flatMap(({ ok, name }) => (ok ? [] : [name])));
      return session((ask) => listSettings(engine, ask, binDirectory));
    });
    if ("refused" in listed) throw new Error(`the server does not start: ${listed.refused}`);
    const settings = listed.result;
    for (const setting of settings) if (setting.name === FOR_LISTING.name) setting.value = "OFF";
    this.#defaults = new Map(settings.map(({ name, value }) => [name, value]));
    return { ...planOf(engine, settings), settings };
  }

  /** Every change of the batch is in exactly one finding. */
  async run(changes: readonly Change[]): Promise<Finding[]> {
    const batch = new Batch(changes, this.#options.onFinding);
    while (batch.left.length > 0) {
      const ignored = await this.#screen(batch);
      if (ignored !== null) await this.#try(batch, ignored);
    }
    return [...batch.findings, ...(batch.postponed.length > 0 ? await this.run(batch.postponed) : [])];
  }

  /** On one server alone, which is cheap. Null if that has taken something out; otherwise the values that it ignores. */
  async #screen(batch: Batch): Promise<Change[] | null> {
    const alone = await this.#bare(batch.left, (server) => this.#inspect(server, batch.left));
    if ("refused" in alone) {
      const culprit = await bisect(
        batch.left,
        alone.refused,
        (some) => this.#refusal(some),
        isMentionedIn(alone.refused),
      );
      const [first, ...others] = culprit?.items ?? [];
      if (!culprit || !first) batch.settle("untried", batch.left, alone.refused);
      // They exclude each other, and each may work without the others.
      else if (others.length > 0) batch.postpone(first);
      else batch.settle("refused", [first], culprit.failure);
      return null;
    }
    const { checks, ignored } = alone.result;
    if (batch.settleNamed(checks)) return null;
    if (checks.length === 0) return ignored;
    const culprit = await bisect(batch.left, textOf(checks), (some) => this.#complaint(some));
    if (!culprit?.items.length) return ignored;
    batch.settle("broken", culprit.items, `--check fails, and does not name it: ${culprit.failure}`);
    return null;
  }

  /** On a dataservice. Takes something out of the batch, or all. */
  async #try(batch: Batch, ignored: readonly Change[]): Promise<void> {
    const { failure, checks } = await this.#trial(batch.left);
    // Some checks need the other members.
    const isNamed = batch.settleNamed(checks);
    if (failure === null) {
      batch.settle(
        "ignored",
        batch.left.filter((change) => ignored.includes(change)),
      );
      return batch.settle("works", batch.left);
    }
    if (isNamed) return;
    const attempt = async (some: Change[]) => (await this.#trial(some)).failure;
    const bisects = this.#options.bisects || batch.left.length === 1;
    const culprit = bisects ? await bisect(batch.left, failure, attempt, isMentionedIn(withoutLogs(failure))) : null;
    if (culprit?.items.length) batch.settle("broken", culprit.items, culprit.failure);
    else batch.settle("untried", batch.left, culprit ? `it fails without any change too: ${culprit.failure}` : failure);
  }

  async #inspect({ session, check }: BareServer, changes: readonly Change[]) {
    const { engine } = (await this.#stage.pristine()).database;
    // PostgreSQL takes a value or does not start. A server that answers nobody is for the check to find.
    const values = engine === "postgres" ? null : await session(readVariables).catch(() => null);
    const ignored = changes.filter(({ name }) => values?.has(name) && values.get(name) === this.#defaults.get(name));
    return { ignored, checks: (await check()).filter(({ ok, name }) => !ok && !this.#usualFailures.has(name)) };
  }

  async #refusal(changes: readonly Change[]): Promise<string | null> {
    const started = await this.#bare(changes, () => Promise.resolve());
    return "refused" in started ? started.refused : null;
  }

  /** What `--check` holds against the server without naming a setting. */
  async #complaint(changes: readonly Change[]): Promise<string | null> {
    const alone = await this.#bare(changes, (server) => this.#inspect(server, changes));
    if ("refused" in alone) return null;
    return textOf(alone.result.checks.filter((check) => !changes.some((change) => names(check, change)))) || null;
  }

  async #bare<T>(changes: readonly Change[], work: (server: BareServer) => Promise<T>) {
    return withBareServer({ pristine: await this.#stage.pristine(), tempdir: this.#stage.tempdir }, changes, work);
  }

  async #trial(changes: readonly Change[]) {
    this.#trials += 1;
    const { engine } = (await this.#stage.pristine()).database;
    const logs = join(this.#options.logDirectory, `${engine}-${this.#trials}`);
    const beganMs = performance.now();
    const outcome = await runTrial(this.#stage, changes, logs);
    const what = changes.length === 1 ? changes.map(shown).join() : `${changes.length} values`;
    const end = outcome.failure === null ? "worked" : `failed at ${withoutLogs(outcome.failure)} (logs in ${logs})`;
    const seconds = Math.round((performance.now() - beganMs) / 1_000);
    this.#options.onProgress?.(`a dataservice with ${what}, ${seconds} s: ${end}`);
    for (const { name, detail } of outcome.checks) this.#options.onProgress?.(`  --check failed: ${name}: ${detail}`);
    return outcome;
  }
}

/** The values of a batch that have no verdict yet, and the verdicts of the others. */
class Batch {
  left: Change[];
  readonly postponed: Change[] = [];
  readonly findings: Finding[] = [];
  readonly #onFinding: SweepOptions["onFinding"];

  constructor(changes: readonly Change[], onFinding: SweepOptions["onFinding"]) {
    this.left = [...changes];
    this.#onFinding = onFinding;
  }

  settle(verdict: Verdict, changes: Change[], detail = ""): void {
    if (changes.length === 0) return;
    this.left = this.left.filter((change) => !changes.includes(change));
    this.findings.push({ verdict, changes, detail });
    this.#onFinding?.({ verdict, changes, detail });
  }

  /** Whether a check names any. */
  settleNamed(checks: readonly CheckJson[]): boolean {
    const before = this.left;
    for (const change of before) {
      const check = checks.find((each) => names(each, change));
      if (check) this.settle("named", [change], textOf([check]));
    }
    return this.left.length < before.length;
  }

  postpone(change: Change): void {
    this.left = this.left.filter((each) => each !== change);
    this.postponed.push(change);
  }
}

/** A wait that has run out appends the events and the ends of all logs to its message. */
export function withoutLogs(failure: string): string {
  return failure.split("\n--- ", 1).join("");
}

function textOf(checks: readonly CheckJson[]): string {
  return checks.map(({ name, detail }) => `${name}: ${detail}`).join("; ");
}

/** A name without an underscore, such as `old` or `flush`, may be a plain word in the text. */
function names({ name, detail }: CheckJson, change: Change): boolean {
  // MySQL has many variables under a former name, too.
  return (
    [change.name, change.name.replace("slave_", "replica_")].includes(name) ||
    (change.name.includes("_") && isMentionedIn(`${name} ${detail}`)(change))
  );
}

export function isMentionedIn(text: string): (change: Change) => boolean {
  const words = new Set(text.toLowerCase().replaceAll("-", "_").split(/\W+/));
  return ({ name }) => words.has(name) || words.has(`__${name}`);
}
