/** What a command is. The command line, the shell, scripts, completion and help all read this one description. */
import type { Session } from "../session.ts";

export interface OptionSpec {
  /** In commander's notation: `--after <n>`. */
  flags: string;
  summary: string;
  isRequired?: true;
}

/** What was typed after the command's name. An option without a value is `true`. */
export interface Call {
  operands: string[];
  options: Record<string, string | true>;
}

export interface CommandSpec {
  name: string;
  aliases: string[];
  /** Its heading in the help text, which the table of commands sets. */
  group?: string;
  /** The operands after the name: `[to MEMBER]`. */
  operands: string;
  summary: string;
  /** Sentences for `help NAME`. */
  details: string[];
  /** One line as it is typed; empty if the command needs no example. */
  example: string;
  options: OptionSpec[];
  /** Whether it asks for confirmation outside expert mode. */
  isExpert: boolean;
  /** Where it works. Some commands need a session, others run as a process of their own. */
  place: "anywhere" | "session" | "command-line";
  /** What can follow the words `before`, for completion. */
  next: (before: readonly string[], members: readonly string[]) => readonly string[];
  /** The part of the command that a first operand names, for `help NAME OPERAND`; null if it names none. */
  partOf?: (
    operand: string,
  ) =>
    | (Pick<CommandSpec, "operands" | "summary" | "details" | "example"> & Partial<Pick<CommandSpec, "options">>)
    | null;
  /** Carries out the command, or throws a Failure. A number is the exit status of a process that reports by itself. */
  run: (call: Call, session: Session) => Promise<number | void>;
}

/** The defaults of a command. */
export const ORDINARY = {
  aliases: [],
  operands: "",
  details: [],
  example: "",
  options: [],
  isExpert: false,
  place: "anywhere",
  next: () => [],
} satisfies Partial<CommandSpec>;

/** The usage line: `failover [to MEMBER]`. */
export function usageOf(spec: CommandSpec): string {
  const options = spec.options.map(({ flags, isRequired }) => (isRequired ? flags : `[${flags}]`)).join(" ");
  return [spec.name, spec.operands, options].filter(Boolean).join(" ");
}
