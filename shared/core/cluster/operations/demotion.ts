/**
 * A switch may demote a MariaDB or MySQL primary instead of stopping it: the server keeps running, read-only. The
 * coordinator only permits that, and the agent decides. Spec: PROOF-8
 */
import { type Command, DEMOTED, isInRecovery, type Poll } from "../../../domain/messages.ts";
import type { Position } from "../../../domain/position.ts";
import { hasReported, isReporting, isStoppedByHost } from "../members/datasources.ts";
import { findLogProblem } from "../identity/lost-log.ts";
import type { ClusterState } from "../state/state.ts";

/**
 * Adds the permission to demote to a command as it is sent. The permission is not stored with the command, because it
 * depends on which connectors are reporting at that moment.
 */
export function withDemotion(state: ClusterState, { server, host }: Poll, command: Command): Command {
  const { plan } = state.durable;
  if (command.kind !== "prepare" && (command.kind !== "fence" || command.patienceMs === 0)) return command;
  if (server?.engine === "postgres" || plan?.kind !== "switch") return command;
  if (isStoppedByHost(state, host)) return command.kind === "prepare" ? { ...command, isUrgent: true } : command;
  const isPermitted = plan.needsNoRestart === true && areConnectorsReporting(state);
  return isPermitted ? { ...command, mayDemote: true } : command;
}

/**
 * Whether all hosts with a connector are reporting, which a demotion requires. A connector that misses the switch stops
 * sending writers to the old primary only if it finds that server down. After a demotion it would send them to a
 * read-only server. Spec: DOOR-7
 */
function areConnectorsReporting(state: ClusterState): boolean {
  return Object.keys(state.durable.identities).every(
    (name) => !hasReported(state, name) || isReporting(state, name) || state.live.hosts[name]?.poll.connector === null,
  );
}

/** Whether the switch under way has demoted its primary, and that server is still running. */
export function isDemoted({ durable: { plan }, live }: ClusterState): boolean {
  if (plan?.kind !== "switch" || plan.step.kind === "undoing") return false;
  const { server, results = [] } = live.hosts[plan.primary]?.poll ?? {};
  if (server?.phase !== "closed" || server.report.state === "stopped") return false;
  return results.some(({ op, value }) => op === plan.op && value === DEMOTED);
}

/**
 * Where the demoted primary's log ends. Returns null while its server does not answer, because its last position may be
 * from before the demotion.
 */
export function demotedPosition(state: ClusterState): Position | null {
  const { plan } = state.durable;
  if (plan?.kind !== "switch" || !isDemoted(state) || findLogProblem(state, plan.primary) !== null) return null;
  const server = state.live.hosts[plan.primary]?.poll.server;
  return server && isInRecovery(server.report) ? server.position : null;
}
