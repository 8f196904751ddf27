/** Sends a command to the coordinator, after any confirmation that it needs, and follows its operation. */
import type { OperationStatus, Status, CommandRequest } from "#shared/protocol/api.ts";
import type { CommandCall, OptionSpec } from "./commands/command.ts";
import { followOperation } from "./follow.ts";
import { getClient, requireService, type Session } from "./session.ts";
import { failure } from "./failure.ts";
import { findCommandRow } from "#shared/domain/commands.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

/** A command for the coordinator. `label` names it in confirmation questions and errors. */
export interface CommandSubmission {
  label: string;
  command: CommandRequest;
  /** An operation that ends with this code counts as a success, such as `cancelled` for `cancel`. */
  expectedCode?: string;
}

/** The flag of commands that can be forced. */
export const FORCE: OptionSpec = {
  flags: "--force",
  summary: "override this command's guards, as `set force true` does",
};

/**
 * Sends the command, follows its operation to the end, and prints the transcript as it grows. With --json it prints
 * only the final operation. Throws a Failure if the coordinator refuses the command, or if the operation fails. Forced
 * commands are expert-level.
 */
export async function submitAndFollow(session: Session, submission: CommandSubmission): Promise<void> {
  await followOperation(session, await submitCommand(session, submission), submission.expectedCode);
}

/** Asks for any confirmation that is needed, sends the command, and returns its operation. */
export async function submitCommand(session: Session, { label, command }: CommandSubmission): Promise<OperationStatus> {
  const service = requireService(session);
  const isForced = session.state.isForced || ("force" in command && command.force === true);
  const isInPlace = "inPlace" in command && command.inPlace === true;
  if (isInPlace) await confirmExpert(session, `${label} --in-place`, IN_PLACE_WARNING);
  else if (findCommandRow(command.command)?.isExpert || isForced) await confirmExpert(session, label);
  if (maySwitch(command)) await confirmSlotLoss(session, { label, command });
  return getClient(session).command(service, command);
}

/**
 * Asks before a switch that would lose logical replication slots, but only on a terminal. A script finds the same
 * warning in the transcript.
 */
async function confirmSlotLoss(session: Session, { label, command }: CommandSubmission): Promise<void> {
  const { ask, write } = session.screen;
  if (!ask || session.json || session.isAssumingYes || session.state.isExpert) return;
  const status = await getClient(session).status(requireService(session));
  const warning = slotWarning(status, command.command === "switch" ? command.to : undefined);
  if (warning === null) return;
  write(`\n${warning}\n\n`);
  if (!isYes(await ask(QUESTION))) throw failure("not-confirmed", `'${label}' was not carried out`, "");
}

/** Returns the `force` field of a command. It is absent unless --force or the session's `set force` is on. */
export function parseForce(call: CommandCall, session: Session): { force?: true } {
  return session.state.isForced || call.options["force"] === true ? { force: true } : {};
}

const QUESTION = "Do you want to continue? (y/n)> ";
const WARNING = `
WARNING: This is an expert-level command:
Incorrect use may cause data corruption
or make the cluster unavailable.

`;

const IN_PLACE_WARNING = `
WARNING: --in-place overwrites or deletes this member's data
before the repair is complete, even if the disk has room for a copy.

`;

/**
 * Returns in expert mode, with --yes, or if the operator agrees. Otherwise it throws a Failure, also if there is no
 * terminal to ask on.
 */
export async function confirmExpert(session: Session, what: string, warning = WARNING): Promise<void> {
  if (session.state.isExpert || session.isAssumingYes) return;
  const { ask, write } = session.screen;
  if (!ask) {
    throw failure(
      "needs-confirmation",
      `'${what}' is an expert-level command and there is no terminal to confirm it`,
      "add --yes, or put `expert` first in the script",
    );
  }
  write(warning);
  const answer = await ask(QUESTION);
  if (!isYes(answer)) throw failure("not-confirmed", `'${what}' was not carried out`, "");
}

export function isYes(answer: string | null): boolean {
  return ["y", "yes"].includes((answer ?? "").trim().toLowerCase());
}

function maySwitch(command: CommandRequest): boolean {
  return (
    command.command === "switch" || command.command === "restart" || ("restart" in command && command.restart === true)
  );
}

/**
 * Warns that a switch would lose logical replication slots, or returns null if the target has them all.
 * Without a target, any ONLINE replica may be chosen.
 */
function slotWarning({ primary, datasources }: Status, target: string | undefined): string | null {
  const slots = datasources.find(({ member }) => member === primary)?.logicalSlots ?? [];
  const lines = datasources
    .filter(({ member, state }) => (target === undefined ? state === "online" : member === target))
    .flatMap(({ member, logicalSlots: copies = slots }) => {
      const missing = slots.filter((slot) => !copies.includes(slot));
      return missing.length === 0 ? [] : `  ${sanitize(`${member} lacks ${missing.join(", ")}`)}`;
    });
  if (lines.length === 0) return null;
  return [
    "WARNING: A switch loses the logical replication slots that the new primary lacks:",
    ...lines,
    "Their consumers would miss changes, and must copy their tables again. `validate` says how to keep a slot.",
  ].join("\n");
}
