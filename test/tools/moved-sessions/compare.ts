/** Runs a history directly on the server, and again through the connector with moves between its steps. Spec: KEEP-1, KEEP-3 */
import { readFileSync, statSync } from "node:fs";
import { isDeepStrictEqual } from "node:util";
import { seededRandom } from "../../sim/simulator/random.ts";
import { type Disturbance, DISTURBANCES } from "./disturbances.ts";
import type { Answer, Subject } from "./history.ts";

export type Verdict<Step = unknown> = { moves: number } & (
  | { kind: "same" }
  /** At least one move was refused. Up to the session's end its answers were the same. */
  | { kind: "cut"; reason: string }
  /** A statement failed in a way that the manual lists. */
  | { kind: "error"; reason: string }
  | { kind: "different"; step: Step; expected: Answer; got: Answer }
);

/** A snapshot that meets a lock makes PostgreSQL log one error. */
const MAX_MORE_LOGGED = 8;

export function historyOf<Step>(subject: Subject<Step>, seed: number, { isHarmless }: Disturbance): Step[] {
  const random = seededRandom(seed);
  return isHarmless && seed % 2 === 0 ? subject.generateWorkload(random) : subject.generate(random);
}

export async function compare<Step>(
  subject: Subject<Step>,
  history: Step[],
  disturbance = DISTURBANCES.switch,
): Promise<Verdict<Step>> {
  const steps = [...history, ...subject.probes(history)];
  const { logFile } = subject.server;
  const before = statSync(logFile).size;
  const answers = await directAnswers(subject, history, steps);
  const between = statSync(logFile).size;
  const verdict = await compareWith(subject, { history, steps, answers }, disturbance);
  const [step] = history;
  if (!disturbance.isHarmless || verdict.kind !== "same" || step === undefined) return verdict;
  const log = readFileSync(logFile);
  const listErrors = (from: number, to?: number): string[] =>
    log.toString("latin1", from, to).match(/(?:ERROR|FATAL|WARNING)\b.*/gi) ?? [];
  const [direct, through] = [listErrors(before, between), listErrors(between)];
  if (through.length <= direct.length + MAX_MORE_LOGGED) return verdict;
  const got = { value: `${through.length} errors are logged, such as ${through[Math.floor(through.length / 2)]}` };
  return { kind: "different", step, expected: { value: `${direct.length} errors are logged` }, got, moves: 0 };
}

async function compareWith<Step>(
  subject: Subject<Step>,
  { history, steps, answers }: { history: Step[]; steps: Step[]; answers: Answer[] },
  disturbance: Disturbance,
): Promise<Verdict<Step>> {
  const { rig } = subject;
  const run = await subject.open(rig.port, history);
  let verdict: Verdict<Step> = { kind: "same", moves: 0 };
  try {
    await disturbance.afterLogin?.(rig);
    for (const [index, step] of steps.entries()) {
      const cuts = rig.cuts;
      const [expected, got] = [answers[index], await run.take(step)];
      const moves: number = verdict.moves;
      const isProbe = index >= history.length;
      if (!expected || ("lost" in expected && "lost" in got)) break;
      if (!isDeepStrictEqual(expected, got)) {
        if (disturbance.isHarmless) return { kind: "different", step, expected, got, moves };
        if ("lost" in got && rig.cuts > cuts) return { kind: "cut", reason: "lost at a later statement", moves };
        if (!("error" in got) || !subject.isListed(step, got.error))
          return { kind: "different", step, expected, got, moves };
        if (verdict.kind === "same") verdict = { kind: "error", reason: got.error, moves };
        // The later steps would differ because this one has failed.
        if (!isProbe) break;
      }
      if (isProbe || run.isInTransaction) continue;
      const move = await disturbance.afterStep(rig, {
        step,
        isFirst: index === 0,
        isLast: index === history.length - 1,
      });
      if (move === null) continue;
      if (move.kind === "moved") verdict.moves += 1;
      else if (verdict.kind === "same") verdict = { kind: "cut", reason: move.reason, moves };
      if (move.kind === "ended") break;
    }
    return verdict;
  } finally {
    await run.end();
    await rig.untilEmpty();
  }
}

async function directAnswers<Step>(subject: Subject<Step>, history: Step[], steps: Step[]): Promise<Answer[]> {
  const run = await subject.open(subject.server.port, history);
  const answers: Answer[] = [];
  try {
    for (const step of steps) {
      const answer = await run.take(step);
      answers.push(answer);
      if ("lost" in answer) break;
    }
    return answers;
  } finally {
    await run.end();
  }
}

export interface Difference<Step = unknown> {
  history: Step[];
  verdict: Extract<Verdict<Step>, { kind: "different" }>;
}

/** Leaves steps out for as long as the history still differs. */
export async function shrink<Step>(
  subject: Subject<Step>,
  found: Difference<Step>,
  disturbance: Disturbance,
): Promise<Difference<Step>> {
  for (let index = found.history.length - 1; index >= 0; index -= 1) {
    const history = found.history.toSpliced(index, 1);
    const verdict = await compare(subject, history, disturbance);
    if (verdict.kind === "different") return shrink(subject, { history, verdict }, disturbance);
  }
  return found;
}

export function differenceText<Step>(subject: Subject<Step>, { history, verdict }: Difference<Step>): string {
  const [expected = "", got = ""] = [verdict.expected, verdict.got].map((answer) => JSON.stringify(answer));
  let common = 0;
  while (common < expected.length && expected[common] === got[common]) common += 1;
  const excerpt = (text: string): string => text.slice(Math.max(0, common - 80), common + 160);
  return [
    ...history.map((step) => `  ${subject.show(step).slice(0, 500)}`),
    `  differs in:    ${subject.show(verdict.step).slice(0, 240)}`,
    `  directly:      ${excerpt(expected)}`,
    `  by connector:  ${excerpt(got)}`,
    `  as data:       ${JSON.stringify(history)}`,
  ].join("\n");
}

export class Tally {
  readonly counts = { same: 0, cut: 0, error: 0, different: 0 };
  moves = 0;
  readonly #reasons = new Map<string, number>();

  add(verdict: Verdict): void {
    this.counts[verdict.kind] += 1;
    this.moves += verdict.moves;
    if (!("reason" in verdict)) return;
    const reason = `${verdict.kind} ${verdict.reason}`;
    this.#reasons.set(reason, (this.#reasons.get(reason) ?? 0) + 1);
  }

  get text(): string {
    const counts = Object.entries(this.counts).map(([kind, count]) => `${count} ${kind}`);
    return `${counts.join(", ")}; ${this.moves} moves`;
  }

  get reasons(): string[] {
    return [...this.#reasons].toSorted((a, b) => b[1] - a[1]).map(([reason, count]) => `${count} ${reason}`);
  }
}

/** For a test: `same`, or the kind and reason of another verdict, or the text of a difference. */
export async function describeOutcome<Step>(
  subject: Subject<Step>,
  history: Step[],
  disturbance: Disturbance,
): Promise<string> {
  const verdict = await compare(subject, history, disturbance);
  if (verdict.kind === "different") return differenceText(subject, { history, verdict });
  return "reason" in verdict ? `${verdict.kind} ${verdict.reason}` : verdict.kind;
}

/** For a test: the counts of these seeds, and each difference, shrunk, as text. */
export async function sample(
  subject: Subject,
  seeds: number,
  disturbance = DISTURBANCES.switch,
): Promise<{ tally: Tally; differences: string[] }> {
  const [tally, differences] = [new Tally(), [] as string[]];
  for (let seed = 1; seed <= seeds; seed += 1) {
    const history = historyOf(subject, seed, disturbance);
    const verdict = await compare(subject, history, disturbance);
    tally.add(verdict);
    if (verdict.kind !== "different") continue;
    differences.push(
      `seed ${seed}:\n${differenceText(subject, await shrink(subject, { history, verdict }, disturbance))}`,
    );
  }
  return { tally, differences };
}
