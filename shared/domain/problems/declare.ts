/**
 * The types and helpers with which problems are declared. Each problem has a row in meanings.ts, and one with its texts
 * in another table of this folder. The latter yields the types of its facts, what `ls`, the API and the status page
 * show, and its entry in docs/reference/. Problems are detected in `shared/core/cluster/problems/`.
 *
 * The rows are kept apart from the detection because agents and the manual need them, and must not import the
 * coordinator's state machine.
 */
import { meaningOf, type ProblemCode, type ReceivedCode } from "./meanings.ts";
import type { MemberName } from "../names.ts";

export type ProblemFacts = Readonly<Record<string, string | number | boolean | null | readonly string[]>>;

/**
 * The severities of a problem.
 * - `critical`: clients cannot write, or acknowledged writes are lost. Somebody is paged.
 * - `warning`: clients can write, but somebody should act before the next failure.
 * - `info`: an operator caused the state on purpose, or it ends by itself.
 */
export const SEVERITIES = ["critical", "warning", "info"] as const;
export type Severity = (typeof SEVERITIES)[number];

export interface Problem {
  /** The member concerned; null if it is the whole dataservice. */
  member: MemberName | null;
  /** A stable identifier. */
  code: ReceivedCode;
  severity: Severity;
  /** What is wrong, as a sentence. */
  detail: string;
  /** What to type or do about it; empty if it resolves by itself. */
  remedy: string;
  /** The console commands that the remedy mentions, in the same order. Some may be alternatives. */
  commands: string[];
  /** The values from which `detail` and `remedy` were built. */
  facts: ProblemFacts;
}

/** Whether a problem keeps clients from writing. */
export function isOutage({ code, severity }: { code: ReceivedCode; severity?: Severity | undefined }): boolean {
  return severity === "critical" && meaningOf(code).writes !== "continue";
}

/** A text, with the console commands that it mentions. */
export interface Remedy {
  text: string;
  commands: string[];
}

/** Marks a console command inside an `advise` template. */
export function rex(line: string): Remedy {
  return { text: `\`${line}\``, commands: [line] };
}

/** A template tag that builds a remedy, and collects the commands of the interpolated values. */
export function advise(texts: TemplateStringsArray, ...values: (Remedy | string)[]): Remedy {
  const parts = values.map(toRemedy);
  return {
    text: texts.map((text, index) => text + (parts[index]?.text ?? "")).join(""),
    commands: parts.flatMap(({ commands }) => commands),
  };
}

export function toRemedy(value: Remedy | string): Remedy {
  return typeof value === "string" ? { text: value, commands: [] } : value;
}

export interface ProblemRow<F extends ProblemFacts = never> {
  severity: Severity | ((facts: F) => Severity);
  detail: (facts: F) => string;
  /** Left out where the problem resolves by itself. */
  remedy?: (facts: F) => Remedy | string;
  /** For the manual: what is at risk. It is shown beside the detail, without the remedy. */
  note: string;
  /** For the manual: example facts with which to render the texts. */
  example: ProblemFacts;
}

/**
 * Returns a function that declares rows whose facts have the type of `example`. Its second argument overrides example
 * facts for one row.
 */
export function defineRows<F extends ProblemFacts>(example: F) {
  return (row: Omit<ProblemRow<F>, "example">, overrides: Partial<F> = {}): ProblemRow<F> => ({
    ...row,
    example: { ...example, ...overrides },
  });
}

/** Builds the problem for a row of a table. The fact `member` says which member it concerns. */
export function buildProblem<Code extends ProblemCode, F extends ProblemFacts>(
  table: Readonly<Record<NoInfer<Code>, ProblemRow<NoInfer<F>>>>,
  code: Code,
  facts: F,
): Problem {
  return buildFromRow(table[code], code, facts);
}

/** For a code that may have no row in any table, because a later release has sent or stored it. */
export function buildFromRow<F extends ProblemFacts>(
  row: ProblemRow<NoInfer<F>>,
  code: ReceivedCode,
  facts: F,
): Problem {
  const { text, commands } = toRemedy(row.remedy?.(facts) ?? "");
  const member = typeof facts["member"] === "string" ? facts["member"] : null;
  const severity = typeof row.severity === "string" ? row.severity : row.severity(facts);
  return { member, code, severity, detail: row.detail(facts), remedy: text, commands, facts };
}

/** Adds a full stop if the text has none, as messages from an agent or a tool often do not. */
export function withFullStop(text: string): string {
  return /[.!?]$/.test(text) ? text : `${text}.`;
}

/** `a`, `a and b`, `a, b and c`. */
export function joinWithAnd(items: readonly string[]): string {
  const last = items.at(-1) ?? "nobody";
  return items.length < 2 ? last : `${items.slice(0, -1).join(", ")} and ${last}`;
}
