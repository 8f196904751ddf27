import type { Failure } from "../failure.ts";
import { renderCommandHelp, renderHelp } from "../render/help.ts";
import { writeJson, type Session } from "../session.ts";
import { COMMAND_DEFAULTS, formatUsage, type CommandSpec } from "./command.ts";

/** Where a command is given: on the command line, or in a session, which is a prompt or a script. */
export type CommandContext = "command-line" | "session";

/** The part of the command table that help needs. */
export interface CommandTable {
  listCommands: (context: CommandContext) => CommandSpec[];
  findCommand: (word: string, context: CommandContext) => CommandSpec | null;
  noSuchCommand: (word: string, context: CommandContext) => Failure;
}

/** Lists the commands, or explains one. */
export function helpCommand(table: CommandTable): CommandSpec {
  return {
    ...COMMAND_DEFAULTS,
    name: "help",
    operands: "[COMMAND]",
    summary: "list the commands, or explain one",
    example: "help switch",
    complete: (before) => (before.length === 0 ? table.listCommands("session").map(({ name }) => name) : []),
    run: async ({ operands }, session) => {
      const [word, operand] = operands;
      const context = getContext(session);
      if (word === undefined) return showAll(session, table.listCommands(context));
      const command = table.findCommand(word, context);
      const topic = command
        ? (findSubcommandHelp(command, operand) ?? command)
        : findSubcommandHelp(table.findCommand("set", context), word);
      if (!topic) throw table.noSuchCommand(word, context);
      if (session.json) writeJson(session, describeCommand(topic));
      else session.screen.write(renderCommandHelp(topic));
    },
  };
}

function findSubcommandHelp(command: CommandSpec | null, word: string | undefined): CommandSpec | null {
  const part = word !== undefined && command?.findSubcommand?.(word.toLowerCase());
  return command && part ? { ...command, ...part } : null;
}

function showAll(session: Session, commands: CommandSpec[]): void {
  if (session.json) writeJson(session, { commands: commands.map(describeCommand) });
  else session.screen.write(renderHelp(commands, getContext(session)));
}

function getContext(session: Session): CommandContext {
  return session.input === "command-line" ? "command-line" : "session";
}

function describeCommand(spec: CommandSpec): object {
  const { name, aliases, summary, details, example, options, isExpert } = spec;
  return { name, aliases, usage: formatUsage(spec), summary, details, example, options, isExpert };
}
