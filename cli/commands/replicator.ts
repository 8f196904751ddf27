import type { DatasourceStatus, Status } from "#shared/protocol/api.ts";
import { failure, usageFailure } from "../failure.ts";
import { FORCE, parseForce, submitCommand } from "../submit.ts";
import { withProgress } from "../progress.ts";
import { renderReplicator, summarizeReplicator } from "../render/replication.ts";
import { writeJson, type Session } from "../session.ts";
import { requireDatasource, fetchStatus, waitForStatus } from "../status.ts";
import { COMMAND_DEFAULTS, formatUsage, type CommandCall, type CommandSpec } from "./command.ts";
import { parseName } from "./operands.ts";

const SUBCOMMANDS = ["offline", "online", "status"] as const;

/** Stops, starts or shows the native replication of a member's server. */
export const REPLICATOR: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "replicator",
  operands: `MEMBER {${SUBCOMMANDS.join("|")}}`,
  summary: "stop or start the replication of one replica, or show it",
  details: [
    "offline  it receives nothing more, in every policy, and applies what it has. It serves no readers and is not elected",
    "online   it replicates from the primary again",
    "status   its state, upstream, positions and latency",
    "`offline` and `online` return when the member's agent has reported the new state, or fail after --wait.",
  ],
  example: "replicator db3 offline",
  options: [{ ...FORCE, summary: "`offline`: also if too few replicas are left for synchronous commits" }],
  complete: (before, members) => (before.length === 0 ? members : before.length === 1 ? SUBCOMMANDS : []),
  run: async (call, session) => {
    const [typed, verb, ...more] = call.operands;
    const subcommand = SUBCOMMANDS.find((each) => each === verb);
    if (typed === undefined || subcommand === undefined || more.length > 0)
      throw usageFailure(`'${["replicator", ...call.operands].join(" ")}' is not understood`, formatUsage(REPLICATOR));
    const member = parseName(typed, "the member");
    if (call.options["force"] === true && subcommand !== "offline")
      throw failure("usage", `there is nothing to force in 'replicator ${member} ${subcommand}'`, "leave --force out");
    if (subcommand !== "status") return change(session, call, { member, to: subcommand });
    const status = await withProgress(session, "asking the coordinator", fetchStatus(session));
    const replicator = summarizeReplicator(status, requireDatasource(status, member));
    if (session.json) writeJson(session, replicator);
    else session.screen.write(renderReplicator(replicator));
  },
};

interface ReplicatorChange {
  member: string;
  to: "offline" | "online";
}

async function change(session: Session, call: CommandCall, { member, to }: ReplicatorChange): Promise<void> {
  const command =
    to === "offline"
      ? ({ command: "replicator-offline", member, ...parseForce(call, session) } as const)
      : ({ command: "replicator-online", member } as const);
  await submitCommand(session, { label: `replicator ${member} ${to}`, command });
  const isDone = (status: Status) => hasReachedState(requireDatasource(status, member), to);
  // Without a primary there is nothing to replicate from, and so nothing to wait for.
  const isSettled = (status: Status) => isDone(status) || (to === "online" && !isPrimaryReporting(status));
  const seen = await waitForStatus(session, { what: `the replicator of ${member}`, isDone: isSettled });
  if (seen === null) {
    throw failure(
      "not-in-time",
      `the replicator of '${member}' is not ${to.toUpperCase()} after ${session.settings().followMs / 1_000} s; the request remains in effect`,
      `\`ls ${member}\` shows why`,
    );
  }
  if (session.json) return writeJson(session, summarizeReplicator(seen, requireDatasource(seen, member)));
  const waiting =
    seen.primary === null
      ? "goes ONLINE when there is a primary, and may be elected"
      : `goes ONLINE when '${seen.primary}' reports again. If that host is down for good, run \`failover --force\``;
  const state = isDone(seen) ? `is now ${to.toUpperCase()}` : waiting;
  session.screen.write(`Replicator '${member}' ${state}\n`);
}

function isPrimaryReporting(status: Status): boolean {
  return status.primary !== null && requireDatasource(status, status.primary).manager.state === "online";
}

function hasReachedState({ replicator: { state, order } }: DatasourceStatus, to: ReplicatorChange["to"]): boolean {
  return state === to && order === (to === "offline" ? "offline" : undefined);
}
