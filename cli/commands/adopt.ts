import { submitAndFollow, parseForce } from "../submit.ts";
import { COMMAND_DEFAULTS, type CommandSpec } from "./command.ts";
import { expectNoOperands } from "./operands.ts";

/** `adopt`: starts managing a dataservice that has only been watched so far. */
export const ADOPT: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "adopt",
  summary: "begin to manage a dataservice that was created with --watch",
  details: [
    "The server that accepts writes becomes the primary as it is. No session is cut, and no server is restarted.",
    "It is refused while another manager acts on a member's host, while a member is silent or its host is not ready,",
    "and unless one server is writable and all others replicate from it. `validate` lists what is missing.",
    "It has succeeded when the primary holds its lease and every replica follows it.",
  ],
  example: "adopt",
  options: [
    {
      flags: "--force",
      summary: "guarantee that no other manager is active where agents cannot check; it overrides nothing else",
    },
  ],
  run: async (call, session) => {
    expectNoOperands(call, ADOPT);
    await submitAndFollow(session, {
      label: "adopt --force",
      command: { command: "adopt", ...parseForce(call, session) },
    });
  },
};
