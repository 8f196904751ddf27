/** Parses arguments into a command, by building a commander program from the command table. */
import { Command, CommanderError } from "commander";
import type { CommandCall, CommandSpec, OptionSpec } from "./commands/command.ts";
import type { CommandContext } from "./commands/help.ts";
import { listCommands, noSuchCommand } from "./commands/table.ts";
import { failure, usageFailure } from "./failure.ts";
import { COMMON_OPTIONS, renderCommandHelp, renderHelp } from "./render/help.ts";
import type { CommonFlags } from "./settings.ts";
import packageJson from "../package.json" with { type: "json" };

/** What the arguments request. */
export type ParsedArgs =
  | { kind: "command"; spec: CommandSpec; call: CommandCall; flags: CommonFlags }
  /** No command was given, so a session starts, or the script of `-e` runs. */
  | { kind: "session"; script: string | null; flags: CommonFlags }
  /** The help or the version, which only needs to be printed. */
  | { kind: "text"; text: string };

const EXECUTE = { flags: "-e, --execute <commands>", summary: "run the commands, separated by ; or lines" };

/** Parses the arguments of one command. Throws a Failure if they are not a valid command. */
export function parseCommandArgs(args: readonly string[], context: CommandContext): ParsedArgs {
  let parsed: ParsedArgs | null = null;
  let text = "";
  const program = buildProgram(context, (found) => (parsed = found));
  const quiet = { writeOut: (out: string) => void (text += out), writeErr: () => {} };
  for (const command of [program, ...program.commands]) command.configureOutput(quiet).exitOverride();
  try {
    program.parse(args, { from: "user" });
  } catch (error) {
    if (!(error instanceof CommanderError)) throw error;
    if (error.exitCode === 0) return { kind: "text", text };
    const [detail = "", guess] = error.message.replace(/^error: /, "").split(/\n\(Did you mean (.*)\)$/);
    throw failure("usage", detail, `${guess ? `did you mean ${guess} ` : ""}\`help COMMAND\` shows the options`);
  }
  return parsed ?? { kind: "text", text };
}

function buildProgram(context: CommandContext, onParsed: (parsed: ParsedArgs) => void): Command {
  // Positional options: `rex agent --config F` sets the agent's option, `rex --config F ls` the console's.
  const program = new Command("rex")
    .enablePositionalOptions()
    .allowUnknownOption()
    .helpCommand(false)
    .argument("[words...]");
  program.configureHelp({ formatHelp: () => renderHelp(listCommands(context), context) });
  addOptions(program, context === "command-line" ? [...COMMON_OPTIONS, EXECUTE] : COMMON_OPTIONS);
  if (context === "command-line") program.version(packageJson.version, "-V, --version");
  program.action((rest: string[], options: CommonFlags & { execute?: string }) => {
    const [word] = rest;
    if (word?.startsWith("-")) throw usageFailure(`unknown option '${word}'`, "rex [options] [COMMAND ...]");
    if (word !== undefined) throw noSuchCommand(word, context);
    const { execute, ...flags } = options;
    onParsed({ kind: "session", script: execute ?? null, flags });
  });
  for (const spec of listCommands(context)) addCommand(program, spec, onParsed);
  return program;
}

function addCommand(program: Command, spec: CommandSpec, onParsed: (parsed: ParsedArgs) => void): void {
  const names = [spec.name, ...spec.aliases];
  const aliases = [...spec.aliases, ...names.flatMap(otherCases)];
  const command = program.command(spec.name).aliases(aliases).argument("[operands...]");
  command.configureHelp({
    formatHelp: ({ args }) => renderCommandHelp({ ...spec, ...spec.findSubcommand?.(args[0]?.toLowerCase() ?? "") }),
  });
  const normalizeKeyword = createKeywordNormalizer(spec);
  const own = new Set(spec.options.map(({ flags }) => longName(flags)));
  const common = COMMON_OPTIONS.filter(({ flags }) => !own.has(longName(flags)));
  addOptions(command, [...spec.options, ...common]);
  command.action((operands: string[], options: Record<string, string | true>) => {
    const isOwn = ([key]: [string, unknown]) => own.has(key);
    const call = {
      operands: operands.map(normalizeKeyword),
      options: Object.fromEntries(Object.entries(options).filter(isOwn)),
    };
    const flags = {
      ...program.opts(),
      ...Object.fromEntries(Object.entries(options).filter((entry) => !isOwn(entry))),
    };
    onParsed({ kind: "command", spec, call, flags });
  });
}

/**
 * Returns the upper-case and capitalized spellings, because operators who are used to SQL also type `LS` and `Switch`.
 */
function otherCases(name: string): string[] {
  return [name.toUpperCase(), name.charAt(0).toUpperCase() + name.slice(1)];
}

/** Returns a function that converts the command's keywords to lower case, and leaves names and values unchanged. */
function createKeywordNormalizer(spec: CommandSpec): (word: string) => string {
  const keywords = new Set(spec.operands.match(/\b[a-z]+(?:-[a-z]+)*\b/g));
  return (word) => (keywords.has(word.toLowerCase()) ? word.toLowerCase() : word);
}

function addOptions(command: Command, options: readonly OptionSpec[]): void {
  for (const { flags, summary } of options) {
    const option = command.createOption(flags, summary);
    // `--no-kill` is a flag like any other, and not the negation of `--kill`.
    option.negate = false;
    command.addOption(option);
  }
}

/** An option's name as commander gives it: `after` for `--after <n>`, `tokenFile` for `--token-file <file>`. */
function longName(flags: string): string {
  const name = /--([a-z-]+)/.exec(flags)?.[1] ?? flags;
  return name.replaceAll(/-([a-z])/g, (_, letter: string) => letter.toUpperCase());
}
