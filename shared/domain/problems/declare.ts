/**
 * How a problem is declared. Each is one row of a table in this folder. From the row come the type of its code and facts,
 * what `ls`, the API and the page say, and its entry in docs/reference/. `shared/core/cluster/problems/` detects them.
 */
import type { MemberName } from "../names.ts";

export type Facts = Readonly<Record<string, string | number | boolean | null | readonly string[]>>;

/**
 * `critical`: clients cannot write, or acknowledged writes are lost. Somebody is paged.
 * `warning`: clients can write, and somebody should act before the next failure.
 * `info`: an operator has asked for it, or it ends by itself.
 */
export const SEVERITIES = ["critical", "warning", "info"] as const;
export type Severity = (typeof SEVERITIES)[number];

export interface Problem {
  /** The member concerned; null if it is the whole dataservice. */
  member: MemberName | null;
  /** A stable identifier. */
  code: string;
  severity: Severity;
  /** What is wrong, as a sentence. */
  detail: string;
  /** What to type or do about it; empty if it resolves by itself. */
  remedy: string;
  /** The commands of the console that the remedy names, in its order. Some are alternatives. */
  commands: string[];
  /** What the sentences were made from. */
  facts: Facts;
}

/** Whether a problem keeps clients from writing. An older coordinator reports no severity. */
export function isOutage({ code, severity }: { code: string; severity?: Severity | undefined }): boolean {
  return severity === "critical" && code !== "writes-lost";
}

/** A text, with the commands of the console that it names. */
export interface Remedy {
  text: string;
  commands: string[];
}

/** A command of the console, for `say`. */
export function rex(line: string): Remedy {
  return { text: `\`${line}\``, commands: [line] };
}

/** A template that collects the commands of its values. */
export function say(texts: TemplateStringsArray, ...values: (Remedy | string)[]): Remedy {
  const parts = values.map(remedyOf);
  return {
    text: texts.map((text, index) => text + (parts[index]?.text ?? "")).join(""),
    commands: parts.flatMap(({ commands }) => commands),
  };
}

export function remedyOf(value: Remedy | string): Remedy {
  return typeof value === "string" ? { text: value, commands: [] } : value;
}

export interface Row<F extends Facts = never> {
  severity: Severity | ((facts: F) => Severity);
  detail: (facts: F) => string;
  /** Left out where the problem resolves by itself. */
  remedy?: (facts: F) => Remedy | string;
  /** For the manual: what is at risk, and what the remedy does not say. */
  note: string;
  /** For the manual: facts with which to show the sentences. */
  example: Facts;
}

/** Makes rows whose facts have the type of `example`. A row can replace some of them in its own example. */
export function rowsWith<F extends Facts>(example: F) {
  return (row: Omit<Row<F>, "example">, own: Partial<F> = {}): Row<F> => ({ ...row, example: { ...example, ...own } });
}

/** The problem of a row. The fact `member` says whom it concerns. */
export function problemOf<Code extends string, F extends Facts>(
  table: Readonly<Record<NoInfer<Code>, Row<NoInfer<F>>>>,
  code: Code,
  facts: F,
): Problem {
  const row = table[code];
  const { text, commands } = remedyOf(row.remedy?.(facts) ?? "");
  const member = typeof facts["member"] === "string" ? facts["member"] : null;
  const severity = typeof row.severity === "string" ? row.severity : row.severity(facts);
  return { member, code, severity, detail: row.detail(facts), remedy: text, commands, facts };
}

/** What an agent or a tool has said may lack its full stop. */
export function sentence(text: string): string {
  return /[.!?]$/.test(text) ? text : `${text}.`;
}

/** `a`, `a and b`, `a, b and c`. */
export function listed(words: readonly string[]): string {
  const last = words.at(-1) ?? "nobody";
  return words.length < 2 ? last : `${words.slice(0, -1).join(", ")} and ${last}`;
}
