/** The description of a command. The command line, the shell, scripts, completion and help all use it. */
import type { Session } from "../session.ts";

export interface OptionSpec {
  /** In commander's notation: `--after <n>`. */
  flags: string;
  summary: string;
  isRequired?: true;
}

/** What was typed after the command's name. An option without a value is `true`. */
export interface CommandCall {
  operands: string[];
  options: Record<string, string | true>;
}

export interface CommandSpec {
  name: string;
  aliases: string[];
  /** The heading under which help lists it. The command table sets this. */
  group?: string;
  /** The operands after the name: `[to MEMBER]`. */
  operands: string;
  summary: string;
  /** Sentences for `help NAME`. */
  details: string[];
  /** A complete example line, or empty if the command needs none. */
  example: string;
  options: OptionSpec[];
  /** Whether it asks for confirmation outside expert mode. */
  isExpert: boolean;
  /** Where the command is available. Some commands need a session, and others run as a process of their own. */
  availability: "anywhere" | "session" | "command-line";
  /** Returns the completions that can follow the words in `before`. */
  complete: (before: readonly string[], members: readonly string[]) => readonly string[];
  /**
   * Returns the help of the subcommand that `operand` names, for `help NAME OPERAND`. Returns null if there is no such
   * subcommand.
   */
  findSubcommand?: (
    operand: string,
  ) =>
    | (Pick<CommandSpec, "operands" | "summary" | "details" | "example"> & Partial<Pick<CommandSpec, "options">>)
    | null;
  /**
   * Runs the command, or throws a Failure. A returned number is the exit status, and means that the command has printed
   * its own result.
   */
  run: (call: CommandCall, session: Session) => Promise<number | void>;
}

export const COMMAND_DEFAULTS = {
  aliases: [],
  operands: "",
  details: [],
  example: "",
  options: [],
  isExpert: false,
  availability: "anywhere",
  complete: () => [],
} satisfies Partial<CommandSpec>;

/** The usage line: `failover [to MEMBER]`. */
export function formatUsage(spec: CommandSpec): string {
  const options = spec.options.map(({ flags, isRequired }) => (isRequired ? flags : `[${flags}]`)).join(" ");
  return [spec.name, spec.operands, options].filter(Boolean).join(" ");
}
