/**
 * What happens to the old primary once another member has taken over. If it crashed, it stays out until an operator
 * recovers it. If it was cleanly stopped or only restarted, and the new primary has all its log, AUTOMATIC makes it a
 * replica.
 */
import { isInRecovery } from "../../../domain/messages.ts";
import { isSetByOperator, type StateReason } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import { comparePositions } from "../../../domain/position.ts";
import { hasDiverged, isReporting } from "../members/datasources.ts";
import { hasLostLog } from "../identity/lost-log.ts";
import { hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { type StepContext, member, setMember, setState } from "../state/context.ts";

/** These reasons only say that the member was unavailable. Every other reason names a fault that needs a fix. */
const UNAVAILABLE_REASONS: ReadonlySet<StateReason["kind"]> = new Set([
  "dataserver-stopped",
  "manager-stopped",
  "failsafe-shun",
]);

/** Sets the old primary's role and state. This is called when `successor` is first seen open. Spec: STATE-4 */
export function retireOldPrimary(ctx: StepContext, name: MemberName, successor: MemberName): void {
  if (!mayRejoinAsReplica(ctx, name)) {
    const isKeptOut = isSetByOperator(member(ctx, name).reason);
    setState(ctx, name, "shunned", { kind: "failed-over-to", to: successor });
    if (isKeptOut) setMember(ctx, name, { isKeptOut });
    return;
  }
  setMember(ctx, name, { role: "replica" });
  setState(ctx, name, "offline", { kind: "none" });
}

function mayRejoinAsReplica(ctx: StepContext, name: MemberName): boolean {
  const { policy, reigns } = ctx.durable;
  const host = ctx.live.hosts[name];
  const server = host?.poll.server;
  if (policy !== "automatic" || !UNAVAILABLE_REASONS.has(member(ctx, name).reason.kind) || !isReporting(ctx, name))
    return false;
  if (!server?.position || server.isDamaged || hasDuplicateAgent(ctx, name) || hasLostLog(ctx, name)) return false;
  // The reported position is the start of the shutdown checkpoint. Only a successor whose log goes beyond it has that
  // record too.
  const fork = reigns.at(-1)?.fork ?? null;
  if (server.shutdownLsn !== null) return fork !== null && comparePositions(fork, server.position) === "covers";
  return isInRecovery(server.report) && host?.poll.releaseCause === "found-in-recovery" && !hasDiverged(ctx, name);
}
