/** The operations on the whole dataservice: switch, failover, recover, restart, cancel. */
import { submitAndFollow, FORCE, parseForce } from "../submit.ts";
import { COMMAND_DEFAULTS, type CommandSpec, formatUsage, type CommandCall } from "./command.ts";
import { Failure, usageFailure } from "../failure.ts";
import { parseName, expectNoOperands } from "./operands.ts";
import { fetchStatus } from "../status.ts";
import { cancelJob } from "./jobs.ts";
import { failOver } from "../failover.ts";
import { LISTED_JOB_KINDS } from "#shared/domain/wire/limits.ts";

/** Moves the primary role to another member in a planned switch. */
export const SWITCH: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "switch",
  operands: "[to MEMBER | to site SITE]",
  summary: "move the primary to a replica, losing no commit",
  details: [
    "Without a target the most caught-up replica takes over. Clients that connect meanwhile wait and see no error.",
    "Long transactions are named, and waited for while other writes continue (transaction_wait_ms). Then they are terminated.",
    "It prints how the target's configuration differs, and is refused without force if logins would be refused.",
    "It names the logical replication slots that the target lacks, and asks first on a terminal.",
    "A MariaDB or MySQL primary keeps running as a replica, unless a restart is pending or safety requires one.",
    "A switch that fails before the choice of the new primary is final is undone: the prior primary continues.",
    "The transcript appears as it happens; the operation continues when this console ends.",
  ],
  example: "switch to db2",
  options: [{ flags: "--no-kill", summary: "give the switch up instead of terminating an open transaction" }, FORCE],
  complete: completeTarget,
  run: async (call, session) => {
    const to = parseTarget(call, SWITCH);
    const noKill = call.options["noKill"] === true;
    await submitAndFollow(session, {
      label: "switch",
      command: { command: "switch", ...to, ...parseForce(call, session), ...(noKill && { noKill }) },
    });
  },
};

/** Starts a manual failover. */
export const FAILOVER: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "failover",
  operands: "[to MEMBER | to site SITE]",
  summary: "promote a replica in place of a FAILED primary",
  details: [
    "Without a target the most advanced eligible replica is promoted; a named one first fetches what it lacks.",
    "Not needed in AUTOMATIC. A healthy primary is moved with `switch`.",
    "With force you guarantee that an unreachable primary is dead, and the failover does not wait for its lease to expire.",
    "A failover to another site first says what it may lose, unless that is nothing.",
  ],
  example: "failover to db2",
  options: [FORCE, { flags: "--accept-loss", summary: "continue although acknowledged writes may be lost" }],
  isExpert: true,
  complete: completeTarget,
  run: async (call, session) => {
    const to = parseTarget(call, FAILOVER);
    const acceptLoss = call.options["acceptLoss"] === true;
    await failOver(session, {
      command: "failover",
      ...to,
      ...parseForce(call, session),
      ...(acceptLoss && { acceptLoss }),
    });
  },
};

/** Parses the member or site that the operator named. The result is empty if the coordinator is to choose. */
export function parseTarget({ operands }: CommandCall, spec: CommandSpec): { to?: string; site?: string } {
  if (operands.length === 0) return {};
  const [to, member, site = ""] = operands;
  if (operands.length === 3 && to === "to" && member === "site") return { site: parseName(site, "the site") };
  if (operands.length !== 2 || to !== "to" || member === undefined) {
    throw usageFailure(`'${operands.join(" ")}' is not understood after '${spec.name}'`, formatUsage(spec));
  }
  return { to: parseName(member, "the member") };
}

/** Completes the operands `to MEMBER`. */
export function completeTarget(before: readonly string[], members: readonly string[]): readonly string[] {
  if (before.length === 0) return ["to"];
  return before.length === 1 && before[0] === "to" ? members : [];
}

/** Recovers all members that are out of service. */
export const RECOVER: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "recover",
  summary: "bring every FAILED or SHUNNED datasource back as a replica",
  details: [
    "Needs a primary that is ONLINE. `datasource MEMBER recover` brings back one.",
    "A datasource with writes that the primary lacks is rebuilt only where its host allows that.",
  ],
  example: "recover",
  run: async (call, session) => {
    expectNoOperands(call, RECOVER);
    await submitAndFollow(session, { label: "recover", command: { command: "recover" } });
  },
};

/** Restarts all servers of a dataservice one by one, while it keeps serving clients. */
export const RESTART: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "restart",
  summary: "restart all servers, one after the other, while clients are served",
  details: [
    "For a new minor version, and for settings that need a restart. Each replica is ONLINE again before the next one is",
    "restarted. Then one of them takes over by a switch, which restarts the server of the old primary.",
    "`datasource MEMBER restart` restarts one replica.",
  ],
  example: "restart --rolling",
  options: [
    { flags: "--rolling", summary: "one after the other; there is no other way", isRequired: true },
    { flags: "--pending", summary: "only servers with settings that wait for a restart" },
  ],
  run: async (call, session) => {
    expectNoOperands(call, RESTART);
    if (call.options["rolling"] !== true) {
      throw usageFailure("say which: `datasource MEMBER restart` restarts one server", formatUsage(RESTART));
    }
    const command = { command: "restart", onlyPending: call.options["pending"] === true } as const;
    await submitAndFollow(session, { label: "restart --rolling", command });
  },
};

/** Cancels the running operation. */
export const CANCEL: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "cancel",
  operands: "[backup | verify]",
  summary: "end the operation under way, if it can still be undone",
  details: [
    "A switch is undone up to the moment at which the old primary is stopped.",
    "A provision ends its copy, and the old data directory stays as it is. A recovery or restart goes no further.",
    "`backup` and `verify` end the backup or the verification under way. So does `cancel` alone if there is no operation.",
  ],
  example: "cancel",
  complete: (before) => (before.length === 0 ? LISTED_JOB_KINDS : []),
  run: async (call, session) => {
    const job = LISTED_JOB_KINDS.find((kind) => kind === call.operands.join(" "));
    if (job) return cancelJob(session, job);
    expectNoOperands(call, CANCEL);
    const command = { command: "cancel" } as const;
    try {
      await submitAndFollow(session, { label: "cancel", command, expectedCode: "cancelled" });
    } catch (error) {
      const isIdle = error instanceof Failure && error.parts.code === "wrong-state";
      const backups = isIdle ? (await fetchStatus(session)).backups : undefined;
      if (!backups?.runningOn && !backups?.verification?.runningOn) throw error;
      await cancelJob(session, backups.runningOn ? "backup" : "verify");
    }
  },
};
