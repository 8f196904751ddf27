/** `rex agent status`: what this host's agent knows. It needs no coordinator. */
import type { AgentStatus, Objection } from "#shared/domain/agent-status.ts";
import { formatContinueCommand } from "#shared/domain/continuing.ts";
import { formatDurationInTwoUnits } from "#shared/domain/durations.ts";
import { usageFailure } from "../failure.ts";
import type { Session } from "../session.ts";
import { CONFIG_OPTION, rethrowAsUnreachable } from "./agent-continue.ts";
import type { CommandCall, CommandSpec } from "./command.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

export type StatusMain = (config: string) => Promise<AgentStatus>;

export const STATUS_HELP: Partial<CommandSpec> = {
  operands: "status",
  summary: "show what this host's agent knows, without the coordinator",
  details: [
    "",
    "Run it as root on a member or a router. It shows the primary, this host's role, and on the primary its lease or whose",
    "promise is missing. If the database waits for you, it says what to type. With --json: the same facts and advice.",
  ],
  example: "rex agent status",
  options: [CONFIG_OPTION],
};

const ROLES: Record<AgentStatus["role"], string> = {
  primary: "primary",
  "last-primary": "last primary; it accepts NO WRITES",
  replica: "replica",
  router: "router",
  observer: "none yet: Interrex does not control this server",
};

const BRING_BACK = "Bring the coordinator back";
const UPGRADE = "This agent is newer than the coordinator. Upgrade and restart the coordinator: that brings it back.";
const SUCCESSOR = [
  "knows that the coordinator has begun to replace this primary",
  `${BRING_BACK}, or look for the new primary.`,
] as const;

/** For each objection: what the member does, and what to do about it. `%` stands for its name. */
const OBJECTIONS: Record<string, readonly [reason: string, advice: string]> = {
  "server-not-ready": ["has no running server, so its log cannot be compared", "Run `rex agent status` on %."],
  "member-has-more": ["has log that this server lacks", `${BRING_BACK}. It promotes %, and nothing is lost.`],
  "hears-coordinator": [
    "has heard the coordinator within the last seconds",
    "Wait: either the coordinator decides, or % agrees soon.",
  ],
  "operator-decides": ["knows that an operator has left AUTOMATIC or excluded this member", `${BRING_BACK}.`],
  "epoch-superseded": SUCCESSOR,
  "promotion-under-way": SUCCESSOR,
  "frozen-for-a-successor": SUCCESSOR,
};

export function parseStatus(call: CommandCall): void {
  if (call.operands.length > 1 || Object.keys(call.options).some((name) => name !== "config"))
    throw usageFailure("'agent status' takes only --config and --json", "agent status [--config FILE] [--json]");
}

export async function runStatus(session: Session, ask: () => Promise<AgentStatus>): Promise<number> {
  const status = await ask().catch(rethrowAsUnreachable);
  const isTooNew = status.coordinator.refusal?.code === "unsupported-protocol";
  const advice = [...(isTooNew ? [UPGRADE] : []), ...listAdvice(status)];
  const lines = session.json ? [JSON.stringify({ ...status, advice })] : [...formatFacts(status), "", ...advice];
  session.screen.write(`${lines.join("\n")}\n`);
  return 0;
}

function formatFacts(status: AgentStatus): string[] {
  const { coordinator, server, lease, commits, excused } = status;
  const stream =
    status.role === "replica" && server?.state === "running" ? `, ${server.isStreaming ? "" : "NOT "}streaming` : "";
  const end = lease?.leftMs === null ? "no end, in MAINTENANCE" : `${formatTime(lease?.leftMs ?? 0)} left`;
  const rows: [string, string | false | null][] = [
    ["host", `${status.host}@${status.dataservice}`],
    ["role", ROLES[status.role]],
    [
      "primary",
      `${status.primary ?? "unknown"}, epoch ${status.epoch}${coordinator.isAnswering ? "" : " (last known)"}`,
    ],
    ["policy", status.policy.toUpperCase()],
    ["coordinator", describeCoordinator(coordinator)],
    ["server", server && `${server.state}${stream}`],
    ["lease", lease && `${end}, from ${lease.source === "promises" ? "the members' promises" : "the coordinator"}`],
    ["commits", commits && describeCommits(commits)],
    ["excused", excused.length > 0 && `${excused.join(", ")}, by \`rex agent continue\``],
    ...status.missingPromises.map((each): [string, string] => [
      "no promise",
      `${each.member} ${describeObjection(each)}`,
    ]),
  ];
  return rows.flatMap(([name, text]) => (text ? `${name.padEnd(13)}${text}` : []));
}

function describeCoordinator({ isAnswering, silentMs, refusal }: AgentStatus["coordinator"]): string {
  if (refusal) return sanitize(`REFUSES this agent: ${refusal.detail} (${refusal.code})`);
  return isAnswering ? "answers" : `NO ANSWER for ${formatTime(silentMs)}`;
}

function describeCommits({ waitingMs, replicas, unawaited }: NonNullable<AgentStatus["commits"]>): string {
  if (waitingMs > 0) return `have been WAITING for ${replicas.join(" or ")} for ${formatTime(waitingMs)}`;
  if (unawaited.length > 0) return `do NOT wait for ${unawaited.join(", ")} until it has caught up`;
  return replicas.length > 0 ? "are synchronous" : "do not wait for a replica";
}

function describeObjection({ code }: Objection): string {
  return code === "silent" ? "does not answer" : (OBJECTIONS[code]?.[0] ?? `refuses (${code})`);
}

function listAdvice(status: AgentStatus): string[] {
  const { coordinator, server, missingPromises, commits, resuming, role } = status;
  if (coordinator.isAnswering) return ["The coordinator decides: see `rex ls`."];
  if (server?.state === "stopped")
    return server.startsInMs === null
      ? ["The agent leaves this server stopped. To start it read-only, start its service with `systemctl`."]
      : [`The agent starts the server in ${formatTime(server.startsInMs)}.`];
  if (missingPromises.length > 0) return adviseOnObjections(missingPromises);
  if (resuming) return [adviseOnResuming(status, resuming)];
  if (commits?.releaseInMs) return [`Commits go on without a replica in ${formatTime(commits.releaseInMs)}.`];
  if (commits && commits.waitingMs > 0)
    return [
      "Run `rex agent status` on the replica. If its host is lost, `rex agent continue` on this host says how to go on.",
    ];
  if (status.excused.length > 0)
    return [
      `Bring ${status.excused.join(", ")} or the coordinator back. If this server stops before that, it needs a new order.`,
    ];
  if (role === "primary") return [`Nothing needs to be done here. ${BRING_BACK}: there is no failover without it.`];
  return [`If clients cannot write, run \`rex agent status\` on ${status.primary ?? "the other members"}.`];
}

function adviseOnObjections(objections: Objection[]): string[] {
  const known = objections.flatMap(({ member, code }) => OBJECTIONS[code]?.[1].replaceAll("%", member) ?? []);
  const absent = objections.filter(({ code }) => !(code in OBJECTIONS)).map(({ member }) => member);
  if (known.length > 0) return [...new Set(known)];
  const command = formatContinueCommand(absent);
  return [
    `Start the host and the agent of ${absent.join(", ")}, and the primary goes on by itself.`,
    `If that is impossible, make sure that no other member has been promoted or can be, and run \`${command}\`.`,
  ];
}

function adviseOnResuming({ policy }: AgentStatus, { blocker, inMs }: NonNullable<AgentStatus["resuming"]>): string {
  if (policy === "maintenance") return `${BRING_BACK}. In MAINTENANCE only it opens a primary.`;
  if (blocker === null)
    return `The agent asks the other members in ${formatTime(inMs ?? 0)}, and resumes if they agree.`;
  if (blocker === "server-not-ready")
    return "The server is not ready yet. The agent resumes when it is: its log shows the progress.";
  if (blocker === "needs-operator")
    return "Run `rex agent continue`. A primary resumes by itself only in AUTOMATIC, with another member, and seven times in a row.";
  if (blocker === "log-lost")
    return `${BRING_BACK}. This server's data is an older copy, and the coordinator promotes the member with the most log.`;
  if (blocker === "too-many-epochs") return `${BRING_BACK}. The server was opened too often without it.`;
  return `${BRING_BACK}. It has stopped or excluded this member, or this host may be a copy of the primary's.`;
}

function formatTime(ms: number): string {
  const seconds = Math.ceil(ms / 1_000);
  return seconds < 60 ? `${seconds} s` : formatDurationInTwoUnits(seconds * 1_000);
}
