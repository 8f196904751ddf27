/** The commands that concern the session itself. */
import { COMMAND_DEFAULTS, type CommandSpec } from "./command.ts";
import { expectNoOperands } from "./operands.ts";
import { confirmExpert } from "../submit.ts";

/** Ends a session. */
export const EXIT: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "exit",
  aliases: ["quit"],
  summary: "leave the console (also Ctrl-D)",
  example: "exit",
  availability: "session",
  run: async (call, session) => {
    expectNoOperands(call, EXIT);
    session.state.shouldExit = true;
  },
};

/** Expert mode: the session asks for no more confirmations. */
export const EXPERT: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "expert",
  summary: "enter expert mode: expert-level commands no longer ask",
  details: ["In a script it confirms the commands that follow."],
  example: "expert",
  availability: "session",
  run: async (call, session) => {
    expectNoOperands(call, EXPERT);
    if (session.input === "prompt") await confirmExpert(session, "expert");
    session.state.isExpert = true;
  },
};
