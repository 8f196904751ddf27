/** The commands for a coordinator that was restored or copied: `restored` and `takeover`. */
import { waitForTakeover } from "../copies/takeover.ts";
import { submitAndFollow, FORCE, parseForce } from "../submit.ts";
import { COMMAND_DEFAULTS, type CommandSpec } from "./command.ts";
import { expectNoOperands } from "./operands.ts";

/** Tells the coordinator that its storage was restored, which it cannot always find out by itself. */
export const RESTORED: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "restored",
  summary: "say that the coordinator's storage was restored from a backup",
  details: [
    "It then promotes and commands nothing until every member has reported, and comes back in MANUAL.",
    "The coordinator detects a restore when a member reports a newer state; this command tells it earlier.",
    "With force it stops waiting for members that have not reported: you guarantee that those servers are dead.",
  ],
  example: "restored",
  options: [FORCE],
  isExpert: true,
  run: async (call, session) => {
    expectNoOperands(call, RESTORED);
    const command = { command: "coordinator-restored", ...parseForce(call, session) } as const;
    await submitAndFollow(session, { label: "restored", command });
    if (session.json) return;
    session.screen.write("all members must report first, and then the policy is MANUAL: `ls` shows the progress\n");
  },
};

const TAKEOVER_STARTED = "this coordinator takes over: `ls` names the members that it waits for";

/** Makes this coordinator the one that members obey. */
export const TAKEOVER: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "takeover",
  summary: "make this coordinator the active one, in place of any other",
  details: [
    "It decides nothing until the primary and every possible successor have confirmed it. Writes continue meanwhile.",
    "A coordinator that is started on another host, or in another folder, does this automatically.",
    "So does a standby when the coordinator is lost. On the standby, this command swaps their roles.",
    "The command ends when this coordinator is active. It fails after --wait seconds, and the takeover continues.",
    "With force it waits for no member: you guarantee that no other coordinator of this dataservice runs.",
  ],
  example: "takeover",
  options: [FORCE, { flags: "--detach", summary: "only begin it, as when agents must still be given this address" }],
  isExpert: true,
  run: async (call, session) => {
    expectNoOperands(call, TAKEOVER);
    const command = { command: "coordinator-takeover", ...parseForce(call, session) } as const;
    const pinned = { ...session.settings(), isPinned: true } as const;
    const pinnedSession = { ...session, settings: () => pinned };
    await submitAndFollow(pinnedSession, { label: "takeover", command });
    const outcome = call.options["detach"] === true ? TAKEOVER_STARTED : await waitForTakeover(pinnedSession);
    if (!session.json) session.screen.write(`${outcome}\n`);
  },
};
