/**
 * `rex agent continue`: lets the primary keep accepting writes while the coordinator and a member are both down.
 * Spec: ALONE-9
 */
import { type ContinueResult, formatContinueCommand, type ContinueRefusal } from "#shared/domain/continuing.ts";
import { failure, usageFailure } from "../failure.ts";
import type { Session } from "../session.ts";
import type { CommandCall, CommandSpec, OptionSpec } from "./command.ts";
import { optionText, parseName } from "./operands.ts";

export type ContinueMain = (config: string, without: string[]) => Promise<ContinueResult>;

export const WITHOUT_OPTION: OptionSpec = {
  flags: "--without <members>",
  summary: "continue: the members that you know to be down, comma-separated",
};

export const CONFIG_OPTION: OptionSpec = {
  flags: "--config <file>",
  summary: "the agent's configuration, if it is not /etc/interrex/agent.toml",
};

export const CONTINUE_HELP: Partial<CommandSpec> = {
  operands: "continue",
  summary: "let the primary write while the coordinator and a member are both gone",
  details: [
    "",
    "Run it on the primary's host, before or after its server has stopped writing. Without --without it names the members",
    "that are missing, and lets the primary write if none is. The order ends when they or the coordinator answer again.",
    "With `degrade`, commits stop waiting for the named members once the coordinator has been silent for two minutes.",
    "",
    "You guarantee that no member which you name has been promoted, or can be: its host is down, or the coordinator is down",
    "for everybody. If only this host is cut off from them, the command causes a split brain.",
  ],
  example: formatContinueCommand(["db2"]),
  options: [WITHOUT_OPTION, CONFIG_OPTION],
};

const USAGE = "agent continue [--without MEMBER,MEMBER] [--config FILE]";

const REFUSALS: Record<ContinueRefusal, (members: string[]) => [detail: string, remedy: string]> = {
  "coordinator-answers": () => ["the coordinator answers this agent, and decides", "see `rex ls`"],
  "not-the-primary": () => [
    "this host is a replica or a router, or a former primary that may lack data",
    "run it on the primary's host, which `rex agent status` names. Only a coordinator can promote another member",
  ],
  "in-maintenance": () => [
    "in MAINTENANCE a primary needs no promises, and only the coordinator opens one",
    "bring the coordinator back if the server is read-only",
  ],
  "server-not-ready": () => [
    "an earlier order is under way, or the server is stopped or starting",
    "try again in a few seconds. `rex agent status` says what the agent is waiting for",
  ],
  "too-many-epochs": () => ["the server was opened too often without a coordinator", "bring the coordinator back"],
  "unknown-member": (members) => [
    `--without has a name that is misspelled, or not needed: the primary needs promises of ${members.join(", ") || "nobody"}`,
    "run `rex agent continue` without it, to see who is missing",
  ],
  "promise-missing": (members) => [
    `there is no promise of ${members.join(", ")}`,
    `make sure that no other member has been promoted or can be, then run \`${formatContinueCommand(members)}\``,
  ],
  "reign-superseded": (members) => [
    `according to ${members.join(", ")}, the coordinator has begun to replace this primary`,
    "do not open this server: look for the new primary, or bring the coordinator back",
  ],
  "member-has-more": (members) => [
    `this server lacks log that ${members.join(", ")} ${members.length === 1 ? "has" : "have"}, so its disk may be an older image`,
    "do not open this server: bring the coordinator back, which promotes the member with the most log",
  ],
  "promotion-failed": () => ["the server could not be opened", "see the agent's log, and run the command again"],
};

export function parseContinue(call: CommandCall): string[] {
  if (call.operands.length > 1 || Object.keys(call.options).some((name) => name !== "without" && name !== "config"))
    throw usageFailure("'agent continue' takes only --without and --config", USAGE);
  return (
    optionText(call, "without")
      ?.split(",")
      .map((name) => parseName(name.trim(), "--without")) ?? []
  );
}

export async function runContinue(session: Session, sendOrder: () => Promise<ContinueResult>): Promise<number> {
  if (!session.json) session.screen.write("Asking the other members ...\n");
  const response = await sendOrder().catch(rethrowAsUnreachable);
  if (!response.ok) throw failure(response.code, ...REFUSALS[response.code](response.members));
  const { ok: _, ...result } = response;
  session.screen.write(`${session.json ? JSON.stringify(result) : formatResult(response).join("\n")}\n`);
  return 0;
}

export function rethrowAsUnreachable(error: NodeJS.ErrnoException): never {
  const remedy =
    "run the command as root on a host whose agent runs: see `systemctl status interrex-agent`, and check --config";
  throw failure("unreachable", `this host's agent cannot be asked: ${error.code ?? error.message}`, remedy);
}

function formatResult(result: ContinueResult & { ok: true }): string[] {
  const { epoch, without, isReopened, commitsWait, releaseInMs, uncompared } = result;
  const names = without.join(", ");
  const when = releaseInMs ? `wait for another ${Math.ceil(releaseInMs / 1_000)} s, and then go on` : "go on";
  return [
    isReopened
      ? `The server is the primary again, in epoch ${epoch}.`
      : `The server stays the primary of epoch ${epoch}.`,
    names === ""
      ? "No promise is missing: all members that could replace it have given theirs."
      : `It needs no promise of ${names} for now. Do not let ${names} reach the coordinator while this host cannot.`,
    uncompared &&
      `WARNING: its log could not be compared with that of ${uncompared.join(", ")}. If this disk is an older image, commits are missing.`,
    releaseInMs === undefined
      ? commitsWait && `WARNING: commits wait for a synchronous replica. Bring ${names} or the coordinator back.`
      : `WARNING: commits ${when} without ${names}. They are lost if this host is lost before a replica has caught up.`,
  ].filter((line) => typeof line === "string");
}
