import type { DatasourceStatus, Status } from "#shared/protocol/api.ts";
import { failure, usageFailure } from "../failure.ts";
import { FORCE, forceOf, send } from "../order.ts";
import { withProgress } from "../progress.ts";
import { renderReplicator, replicatorOf } from "../render/replication.ts";
import { writeJson, type Session } from "../session.ts";
import { datasourceOf, fetchStatus, untilStatus } from "../status.ts";
import { ORDINARY, usageOf, type Call, type CommandSpec } from "./command.ts";
import { parseName } from "./operands.ts";

const WORDS = ["offline", "online", "status"] as const;

/** Stops, starts or shows the native replication of a member's server. */
export const REPLICATOR: CommandSpec = {
  ...ORDINARY,
  name: "replicator",
  operands: `MEMBER {${WORDS.join("|")}}`,
  summary: "stop or start the replication of one replica, or show it",
  details: [
    "offline  it receives nothing more, in every policy, and applies what it has. It serves no readers and is not elected",
    "online   it replicates from the primary again",
    "status   its state, upstream, positions and latency",
    "`offline` and `online` return when the member's agent has reported the new state, or fail after --wait.",
  ],
  example: "replicator db3 offline",
  options: [{ ...FORCE, summary: "`offline`: also if too few replicas are left for synchronous commits" }],
  next: (before, members) => (before.length === 0 ? members : before.length === 1 ? WORDS : []),
  run: async (call, session) => {
    const [typed, said, ...more] = call.operands;
    const word = WORDS.find((each) => each === said);
    if (typed === undefined || word === undefined || more.length > 0)
      throw usageFailure(`'${["replicator", ...call.operands].join(" ")}' is not understood`, usageOf(REPLICATOR));
    const member = parseName(typed, "the member");
    if (call.options["force"] === true && word !== "offline")
      throw failure("usage", `there is nothing to force in 'replicator ${member} ${word}'`, "leave --force out");
    if (word !== "status") return change(session, call, { member, to: word });
    const status = await withProgress(session, "asking the coordinator", fetchStatus(session));
    const replicator = replicatorOf(status, datasourceOf(status, member));
    if (session.json) writeJson(session, replicator);
    else session.screen.write(renderReplicator(replicator));
  },
};

interface Change {
  member: string;
  to: "offline" | "online";
}

async function change(session: Session, call: Call, { member, to }: Change): Promise<void> {
  const command =
    to === "offline"
      ? ({ command: "replicator-offline", member, ...forceOf(call, session) } as const)
      : ({ command: "replicator-online", member } as const);
  await send(session, { words: `replicator ${member} ${to}`, command });
  const isDone = (status: Status) => hasObeyed(datasourceOf(status, member), to);
  // Without a primary there is nothing to replicate from, and so nothing to wait for.
  const isSettled = (status: Status) => isDone(status) || (to === "online" && !isPrimaryHeard(status));
  const seen = await untilStatus(session, { what: `the replicator of ${member}`, isSo: isSettled });
  if (seen === null) {
    throw failure(
      "not-in-time",
      `the replicator of '${member}' is not ${to.toUpperCase()} after ${session.settings().followMs / 1_000} s; the request remains in effect`,
      `\`ls ${member}\` shows why`,
    );
  }
  if (session.json) return writeJson(session, replicatorOf(seen, datasourceOf(seen, member)));
  const waiting =
    seen.primary === null
      ? "goes ONLINE when there is a primary, and may be elected"
      : `goes ONLINE when '${seen.primary}' reports again. If that host is down for good, run \`failover --force\``;
  const state = isDone(seen) ? `is now ${to.toUpperCase()}` : waiting;
  session.screen.write(`Replicator '${member}' ${state}\n`);
}

function isPrimaryHeard(status: Status): boolean {
  return status.primary !== null && datasourceOf(status, status.primary).manager.state === "online";
}

function hasObeyed({ replicator: { state, order } }: DatasourceStatus, to: Change["to"]): boolean {
  return state === to && order === (to === "offline" ? "offline" : undefined);
}
