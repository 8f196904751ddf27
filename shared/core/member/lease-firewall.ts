/**
 * The lease firewall, as the member's state machine controls it. The kernel lets traffic to the server's port pass
 * exactly as long as the lease runs, and closes the port by itself, whatever becomes of the agent.
 *
 * After every step the rule that the phase needs is compared with the one requested last. If they differ, the step
 * requests the new rule. The firewall stands before the server opens, is extended with each lease, stays as it is
 * during a fence, and goes when the server is dead or read-only.
 *
 * The primary reports a firewall in its polls only while it is known to close no later than the lease. The coordinator
 * then waits for the end of that lease without the fence bound. So the firewall is removed only when the server is
 * closed. If the kernel refuses an extension, the agent asks again until the firewall closes the port. Then the server
 * is fenced, and opened again without a firewall.
 *
 * Rules that could not be removed keep the port closed. So no server is opened beside rules of which nobody knows.
 */
import type { TaskCode } from "../../domain/task-codes.ts";
import type { Clocks } from "../../domain/clocks.ts";
import type { ServerReport } from "../../domain/messages.ts";
import { MIN_LEASE_MS } from "../../domain/short-lease.ts";
import { covers, remainingMs } from "./lease.ts";
import type { FirewallRule, HeldLease, FirewallState, MemberEvent, MemberState } from "./state.ts";
import { fence, type StepContext } from "./context.ts";

/** Whether this member may open its server under `lease`. One that counts on a firewall needs one. Spec: KERNEL-1 */
export function mayOpenWith({ live }: Pick<StepContext, "live">, lease: HeldLease): boolean {
  const { isAble, isRequired } = live.leaseFirewall;
  const isLongEnough = lease.ttlMs >= MIN_LEASE_MS;
  return lease.hasLeaseDoor ? isAble && isLongEnough : !isRequired && !isLeftBehind(live.leaseFirewall);
}

/** Whether rules may close the port that the kernel has not removed when it was last asked. Spec: KERNEL-3 */
function isLeftBehind({ asked, askedId, stands }: FirewallState): boolean {
  return stands?.kind !== "none" && asked === null && askedId > 0;
}

/** Whether an opening under `lease` waits for the kernel: for its firewall, or for the end of an earlier one. */
export function needsFirewall({ live }: Pick<StepContext, "live">, lease: HeldLease): boolean {
  return lease.hasLeaseDoor || live.leaseFirewall.stands?.kind !== "none";
}

/**
 * The firewall that an earlier agent has set before it opened this server. This agent knows of no later end than that
 * of the stored lease. `opened` is the last epoch whose opening that agent saw succeed.
 * Spec: KERNEL-3
 */
export function presumeFirewall(ctx: StepContext, { opened }: Pick<MemberState["durable"], "opened">): void {
  const { phase, durable, live } = ctx;
  const { lease } = durable;
  if (phase.kind !== "open" || opened < phase.epoch || lease === null || live.leaseFirewall.stands !== null) return;
  setFirewall(ctx, { stands: ruleUnder(durable, lease), isPresumed: true });
}

/** Whether a poll reports a firewall. Spec: KERNEL-4 */
export function declaresFirewall({ phase, durable, live }: MemberState): boolean {
  const { isAble, stands, isPresumed } = live.leaseFirewall;
  if (!isAble) return false;
  if (phase.kind !== "open") return true;
  if (isPresumed) return false;
  return stands?.kind === "lease" || (stands?.kind === "endless" && durable.policy === "maintenance");
}

/** Whether MAINTENANCE is stored, and the kernel may still close the port when the lease ends. Spec: COMMAND-2 */
export function awaitsFirewall({ phase, durable, live }: MemberState): boolean {
  const { stands, isPresumed } = live.leaseFirewall;
  const staysOpen = !isPresumed && (stands?.kind === "endless" || stands?.kind === "none");
  return durable.policy === "maintenance" && phase.kind === "open" && !staysOpen;
}

/** How long until the firewall closes the port; null if it has no end, or none is known to stand. Spec: KERNEL-3 */
export function firewallLeftMs(
  { phase, durable, live }: Pick<MemberState, "phase" | "durable" | "live">,
  clocks: Clocks,
): number | null {
  if (phase.kind !== "open" && phase.kind !== "opening") return null;
  const { stands } = live.leaseFirewall;
  // The firewall of an earlier epoch is replaced before the server opens.
  if (stands?.kind !== "lease" || stands.lease.epoch !== phase.epoch) return null;
  const hasNoExpiry = durable.policy === "maintenance" && covers(durable, phase.epoch, { bootId: live.bootId, clocks });
  return hasNoExpiry ? null : remainingMs(stands.lease, live.bootId, clocks);
}

/** Requests the firewall rule that the present phase needs. Spec: KERNEL-3 */
export function updateFirewall(ctx: StepContext): void {
  unableForShortLeases(ctx);
  const { leaseFirewall } = ctx.live;
  const rule = ruleFor(ctx);
  if (rule === null || (leaseFirewall.asked !== null && isSame(leaseFirewall.asked, rule))) return;
  const id = leaseFirewall.askedId + 1;
  setFirewall(ctx, { asked: rule, askedId: id });
  // First among the effects of this step, because an opening waits for it.
  ctx.effects.unshift({ kind: "firewall", id, rule });
}

/** Handles the kernel's answer. Only that to the newest request counts. */
export function recordFirewall(
  ctx: StepContext,
  { id, outcome }: Extract<MemberEvent, { kind: "firewall-set" }>,
): void {
  const { asked, askedId, stands, isPresumed } = ctx.live.leaseFirewall;
  if (id !== askedId || asked === null) return;
  if (!outcome.ok) return noteFailure(ctx, asked, outcome);
  if (isPresumed || stands?.kind !== asked.kind) ctx.events.push({ kind: "lease-door", stands: asked.kind });
  setFirewall(ctx, { stands: asked, isPresumed: false });
}

/** The request is repeated with the next event. */
function noteFailure(
  ctx: StepContext,
  asked: FirewallRule,
  { code, detail }: { code: TaskCode; detail: string },
): void {
  const { phase, durable } = ctx;
  const { stands, isPresumed } = ctx.live.leaseFirewall;
  ctx.events.push({ kind: "lease-door-failed", code, detail });
  // Where no rules were, there are none now, unless a late transaction was carried out that makes some.
  const isStillNone = stands?.kind === "none" && (asked.kind === "none" || code !== "nft-late");
  const failed = { asked: null, stands: isStillNone ? stands : null, isPresumed: false };
  if (phase.kind !== "open") {
    giveUpFirewall(ctx);
    return setFirewall(ctx, failed);
  }
  const isCountedOn = durable.lease?.hasLeaseDoor === true;
  // A kernel that refuses may have lost the earlier agent's rules.
  const isInDoubt = isPresumed && isCountedOn && code === "nft-refused";
  // The present firewall stands until it closes the port. Until then an extension may still succeed.
  if (!isInDoubt && (stands?.kind === "lease" || stands?.kind === "endless")) return setFirewall(ctx, { asked: null });
  giveUpFirewall(ctx);
  setFirewall(ctx, failed);
  // The coordinator counts on this firewall, and it is unknown whether it will close.
  if (isCountedOn) fence(ctx, { releases: phase.epoch, cause: "lease-lost", restart: true, command: null });
}

/** The next opening goes without a firewall, unless one is required. */
export function giveUpFirewall(ctx: StepContext): void {
  setFirewall(ctx, { isAble: ctx.live.leaseFirewall.isAble && ctx.live.leaseFirewall.isRequired });
}

/** The rule that the present phase needs; null leaves the firewall as it is. */
function ruleFor({ phase, durable, live }: StepContext): FirewallRule | null {
  switch (phase.kind) {
    // An agent that has lost its state does not know the server's lease. The coordinator may count on its firewall.
    case "observing":
      return isClosed(live.view.report) ? { kind: "none" } : null;
    case "closed":
      return { kind: "none" };
    // An orderly stop sends the replicas the rest of the log. If it outlasts the lease, the firewall closes by itself.
    case "fencing":
      return null;
    case "opening":
    case "open": {
      const { lease } = durable;
      const { isAble, stands } = live.leaseFirewall;
      // An open server keeps a firewall that the coordinator may count on, even if a request for it has failed.
      const isWanted = lease !== null && (isAble || lease.hasLeaseDoor || (stands !== null && stands.kind !== "none"));
      if (!isWanted) return { kind: "none" };
      return ruleUnder(durable, lease);
    }
  }
}

function ruleUnder({ policy }: Pick<MemberState["durable"], "policy">, lease: HeldLease): FirewallRule {
  return policy === "maintenance" ? { kind: "endless" } : { kind: "lease", lease };
}

/** Whether the server certainly accepts no writes. One that is starting, or does not answer, may. */
function isClosed(report: ServerReport): boolean {
  return report.state === "stopped" || (report.state === "running" && !report.writable);
}

function unableForShortLeases(ctx: StepContext): void {
  const { lease } = ctx.durable;
  if (ctx.live.leaseFirewall.isAble && lease !== null && lease.ttlMs < MIN_LEASE_MS)
    setFirewall(ctx, { isAble: false });
}

function isSame(a: FirewallRule, b: FirewallRule): boolean {
  if (a.kind !== "lease" || b.kind !== "lease") return a.kind === b.kind;
  return a.lease === b.lease;
}

function setFirewall(ctx: StepContext, patch: Partial<FirewallState>): void {
  ctx.live = { ...ctx.live, leaseFirewall: { ...ctx.live.leaseFirewall, ...patch } };
}
