import type { Failure } from "../failure.ts";
import { renderCommandHelp, renderHelp } from "../render/help.ts";
import { writeJson, type Session } from "../session.ts";
import { ORDINARY, usageOf, type CommandSpec } from "./command.ts";

/** Where a command is given: on the command line, or in a session, which is a prompt or a script. */
export type Place = "command-line" | "session";

/** The part of the command table that help needs. */
export interface Table {
  commandsIn: (place: Place) => CommandSpec[];
  findCommand: (word: string, place: Place) => CommandSpec | null;
  noSuchCommand: (word: string, place: Place) => Failure;
}

/** Lists the commands, or explains one. */
export function helpCommand(table: Table): CommandSpec {
  return {
    ...ORDINARY,
    name: "help",
    operands: "[COMMAND]",
    summary: "list the commands, or explain one",
    example: "help switch",
    next: (before) => (before.length === 0 ? table.commandsIn("session").map(({ name }) => name) : []),
    run: async ({ operands }, session) => {
      const [word, operand] = operands;
      const place = placeOf(session);
      if (word === undefined) return showAll(session, table.commandsIn(place));
      const whole = table.findCommand(word, place);
      const wanted = whole ? (partOf(whole, operand) ?? whole) : partOf(table.findCommand("set", place), word);
      if (!wanted) throw table.noSuchCommand(word, place);
      if (session.json) writeJson(session, described(wanted));
      else session.screen.write(renderCommandHelp(wanted));
    },
  };
}

function partOf(whole: CommandSpec | null, word: string | undefined): CommandSpec | null {
  const part = word !== undefined && whole?.partOf?.(word.toLowerCase());
  return whole && part ? { ...whole, ...part } : null;
}

function showAll(session: Session, commands: CommandSpec[]): void {
  if (session.json) writeJson(session, { commands: commands.map(described) });
  else session.screen.write(renderHelp(commands, placeOf(session)));
}

function placeOf(session: Session): Place {
  return session.input === "command-line" ? "command-line" : "session";
}

function described(spec: CommandSpec): object {
  const { name, aliases, summary, details, example, options, isExpert } = spec;
  return { name, aliases, usage: usageOf(spec), summary, details, example, options, isExpert };
}
