import { carryOut, FORCE, forceOf } from "../order.ts";
import { ORDINARY, type CommandSpec } from "./command.ts";
import { expectNoOperands } from "./operands.ts";

/** Makes this coordinator the one that members obey. */
export const TAKEOVER: CommandSpec = {
  ...ORDINARY,
  name: "takeover",
  summary: "make this coordinator the one that decides, in place of any copy of it",
  details: [
    "It decides nothing until the primary and every possible successor have confirmed it. The primary writes on meanwhile.",
    "A coordinator that is started on another host, or in another folder, does this by itself.",
    "With force it waits for nobody: you vouch that no other coordinator of this dataservice runs.",
  ],
  example: "takeover",
  options: [FORCE],
  isExpert: true,
  run: async (call, session) => {
    expectNoOperands(call, TAKEOVER);
    const command = { command: "coordinator-takeover", ...forceOf(call, session) } as const;
    await carryOut(session, { words: "takeover", isExpert: true, command });
    if (!session.json) session.screen.write("this coordinator takes over: `ls` names the members that it waits for\n");
  },
};
