/**
 * Recoveries without an operator, if the dataservice allows them (`autoRejoin`). A failed member that is whole comes
 * back as a replica. One that holds writes which the primary lacks stays out until an operator decides.
 */
import type { StateReason } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import { hasDiverged, isHeard } from "../datasources.ts";
import { hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { hasLostLog } from "../identity/lost-log.ts";
import { beginMember } from "./recovery.ts";
import type { MemberRecord, RecoverPlan } from "../state.ts";
import { type StepContext, beginOperation, endPlan, nextOp, setPlan } from "../context.ts";

/** The pause after an automatic recovery. It doubles each time, up to the last. */
const FIRST_PAUSE_MS = 10_000;
const LAST_PAUSE_MS = 3_600_000;
/** A member that needed no recovery for this long begins with the first pause again. */
const FORGET_MS = 600_000;

const MAY_REJOIN: ReadonlySet<StateReason["kind"]> = new Set([
  "failed-over-to",
  "failover-aborted",
  "failsafe-shun",
  "dataserver-stopped",
  "manager-stopped",
  "log-removed",
  "not-replicating",
]);

/** Starts the recovery of one member if nothing else is under way. Spec: STATE-4 */
export function considerRejoin(ctx: StepContext): void {
  endPostponements(ctx);
  const { policy, phase, operation, members } = ctx.durable;
  const { autoRejoin } = ctx.durable.settings;
  if (!autoRejoin || policy !== "automatic" || operation !== null) return;
  if (phase.kind !== "reigning" || !phase.opened || phase.isSuspected) return;
  const next = Object.values(members).find((record) => record.name !== phase.primary && mayRejoin(ctx, record));
  if (!next) return;
  const { name } = next;
  const last = ctx.live.rejoins[name];
  const isAgain = last !== undefined && ctx.live.at < last.notBefore + FORGET_MS;
  const attempts = (isAgain ? last.attempts : 0) + 1;
  const notBefore = ctx.live.at + Math.min(LAST_PAUSE_MS, FIRST_PAUSE_MS * 2 ** (attempts - 1));
  ctx.live = { ...ctx.live, rejoins: { ...ctx.live.rejoins, [name]: { attempts, notBefore } } };
  const op = nextOp(ctx);
  beginOperation(ctx, op, "datasource-recover", false);
  const step = { kind: "verifying", isRebuilt: false } as const;
  const plan: RecoverPlan = {
    kind: "recover",
    op,
    member: name,
    step,
    isWhole: false,
    waiting: [],
    recovered: [],
    failed: [],
  };
  setPlan(ctx, plan);
  beginMember(ctx, plan);
}

/**
 * An operator has cancelled a member's recovery. None begins by itself for as long as after many that have failed, unless
 * the member has been ONLINE since.
 */
export function postponeRejoin(ctx: StepContext, name: MemberName): void {
  const attempts = ctx.live.rejoins[name]?.attempts ?? 0;
  const postponed = { attempts, notBefore: ctx.live.at + LAST_PAUSE_MS, isCancelled: true as const };
  ctx.live = { ...ctx.live, rejoins: { ...ctx.live.rejoins, [name]: postponed } };
}

function endPostponements(ctx: StepContext): void {
  for (const [name, { attempts, isCancelled }] of Object.entries(ctx.live.rejoins)) {
    if (isCancelled !== true || ctx.durable.members[name]?.state !== "online") continue;
    ctx.live = { ...ctx.live, rejoins: { ...ctx.live.rejoins, [name]: { attempts, notBefore: ctx.live.at } } };
  }
}

/** Ends an automatic recovery in favour of an operator's command. It is started again later. A copy continues. */
export function giveWay(ctx: StepContext): void {
  const { plan, operation } = ctx.durable;
  if (plan?.kind === "recover" && operation?.requestedBy === "automatic") endPlan(ctx, "operator-went-first");
}

function mayRejoin(ctx: StepContext, { name, state, reason, replicator }: MemberRecord): boolean {
  if (replicator !== undefined) return false;
  if ((state !== "failed" && state !== "shunned") || !MAY_REJOIN.has(reason.kind)) return false;
  const server = ctx.live.hosts[name]?.poll.server;
  if (!server || server.isDamaged || !isHeard(ctx, name) || hasDuplicateAgent(ctx, name)) return false;
  if (ctx.live.at < (ctx.live.rejoins[name]?.notBefore ?? 0)) return false;
  // Some stopped servers must run before it is known what their log holds. The recovery finds that out first.
  const isUnread = server.report.state === "stopped" && !server.isWhole && server.shutdownLsn === null;
  const canFollow = server.position !== null && !hasDiverged(ctx, name);
  return (isUnread || canFollow) && !hasLostLog(ctx, name);
}
