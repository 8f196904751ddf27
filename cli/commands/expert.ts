import { confirmExpert } from "../guard.ts";
import { ORDINARY, type CommandSpec } from "./command.ts";
import { expectNoOperands } from "./operands.ts";

/** Expert mode: the session asks for no more confirmations. */
export const EXPERT: CommandSpec = {
  ...ORDINARY,
  name: "expert",
  summary: "enter expert mode: expert-level commands no longer ask",
  details: ["In a script it confirms the commands that follow."],
  example: "expert",
  place: "session",
  run: async (call, session) => {
    expectNoOperands(call, EXPERT);
    if (session.input === "prompt") await confirmExpert(session, "expert");
    session.state.isExpert = true;
  },
};
