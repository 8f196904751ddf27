/**
 * Switches the primary away from a host that is about to stop its server, by `systemctl stop` or because it is shutting
 * down.
 */
import type { MemberName } from "../../../domain/names.ts";
import type { StepContext } from "../state/context.ts";
import { isReignChanging, isStoppedByHost, activePrimary } from "../members/datasources.ts";
import { isDeciding } from "../coordinators/installation.ts";
import { yieldToOperator } from "../operations/rejoin.ts";
import { bestTarget } from "../operations/switchover.ts";
import type { ClusterState } from "../state/state.ts";
import { isRestoring } from "../state/voucher.ts";
import { handleRequest } from "./commands.ts";

/**
 * The most switches that are tried for one request of a host to stop its server. Each attempt ends client sessions,
 * even if it is undone. Spec: SERVICE-1
 */
const MAX_SWITCHES = 2;

/**
 * Begins a switch if the primary's poll says that its host wants to stop the server. Returns whether a switch has
 * begun. Spec: SERVICE-1
 */
export function switchBeforeStop(ctx: StepContext, name: MemberName): boolean {
  const { [name]: begun = 0, ...others } = ctx.live.switchesBeforeStop;
  const setCounts = (switchesBeforeStop: Record<MemberName, number>) =>
    (ctx.live = { ...ctx.live, switchesBeforeStop });
  if (!isStoppedByHost(ctx, name)) {
    if (begun > 0) setCounts(others);
    return false;
  }
  if (activePrimary(ctx) !== name || begun >= MAX_SWITCHES || !mayStop(ctx, name)) return false;
  const { policy, members } = ctx.durable;
  const replicas = Object.keys(members).filter((other) => other !== name);
  const isPossible =
    policy !== "maintenance" && isDeciding(ctx) && !isRestoring(ctx) && bestTarget(ctx, replicas, name);
  if (isPossible) yieldToOperator(ctx);
  const origin = { by: `host:${name}`, force: false };
  const isBegun =
    Boolean(isPossible) &&
    ctx.durable.operation === null &&
    handleRequest(ctx, { kind: "switch", to: null }, origin).kind === "accepted";
  // If no switch has begun, the reply to this poll lets the host stop its server. So use up all attempts, to keep a
  // later poll from beginning a switch.
  setCounts({ ...others, [name]: isBegun ? begun + 1 : MAX_SWITCHES });
  return isBegun;
}

/**
 * Whether a host that wants to stop its server may do so now. It must wait while it takes part in a switch, or while
 * its reign begins or ends. Spec: SERVICE-1
 */
export function mayStop(state: ClusterState, name: MemberName): boolean {
  if (!isStoppedByHost(state, name)) return false;
  const { phase, plan } = state.durable;
  if (plan?.kind === "switch" && (plan.primary === name || plan.target === name)) return false;
  return !(isReignChanging(state) && "primary" in phase && phase.primary === name);
}
