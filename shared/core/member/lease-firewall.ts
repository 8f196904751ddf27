/**
 * The lease firewall, as the member's state machine controls it. The kernel lets traffic to the server's port pass
 * exactly as long as the lease runs, and closes the port by itself, whatever becomes of the agent.
 *
 * After every step the rule that the phase needs is compared with the one requested last. If they differ, the step
 * requests the new rule. The firewall is installed before the server becomes writable, is extended with each lease,
 * stays as it is during a fence, and is removed when the server is dead or read-only.
 *
 * The primary reports a firewall in its polls only while that is known to close the port no later than the lease ends.
 * The coordinator then waits only for the end of the lease, and adds no time for a fence. That is why the firewall
 * stays until the server cannot write. If the kernel refuses an extension, the agent retries until the firewall closes
 * the port. Then the server is fenced, and its next promotion goes without a firewall.
 *
 * Rules that could not be removed keep the port closed. So no server is made writable while unknown rules may be
 * installed. Spec: KERNEL-3
 */
import type { TaskCode } from "../../domain/task-codes.ts";
import type { Clocks } from "../../domain/clocks.ts";
import type { ServerReport } from "../../domain/messages.ts";
import { MIN_LEASE_MS } from "../../domain/short-lease.ts";
import { holdsLease, leaseRemainingMs } from "./lease.ts";
import type { FirewallRule, HeldLease, FirewallState, MemberEvent, MemberState } from "./state.ts";
import { fence, type StepContext } from "./context.ts";

/**
 * Whether this member may make its server writable under `lease`. If the lease was granted with a firewall, the member
 * must be able to install one, because the coordinator will not wait for a fence. A lease without a firewall is refused
 * if the configuration requires one, or if old rules may keep clients out. Spec: KERNEL-1
 */
export function mayOpenWith({ live }: Pick<StepContext, "live">, lease: HeldLease): boolean {
  const { isRequired } = live.leaseFirewall;
  const isLongEnough = lease.ttlMs >= MIN_LEASE_MS;
  if (lease.hasLeaseDoor) return isReliable(live.leaseFirewall) && isLongEnough;
  return !isRequired && !mayHaveStaleRules(live.leaseFirewall);
}

/** Whether this host's firewall keeps every client out, so that nobody need wait for a fence. Spec: KERNEL-5 */
export function isReliable({ isEnabled, canBeBypassed }: FirewallState): boolean {
  return isEnabled && !canBeBypassed;
}

/** Whether the last nftables request failed, so that old rules may still block the server's port. Spec: KERNEL-3 */
function mayHaveStaleRules({ requested, requestId, installed }: FirewallState): boolean {
  return installed?.kind !== "none" && requested === null && requestId > 0;
}

/**
 * Whether making the server writable under `lease` must wait for nftables, either to install a firewall or to remove an
 * earlier one.
 */
export function needsFirewall({ live }: Pick<StepContext, "live">, lease: HeldLease): boolean {
  const { isEnabled, installed } = live.leaseFirewall;
  return isEnabled || lease.hasLeaseDoor || installed?.kind !== "none";
}

/**
 * At startup, assumes that the previous agent's firewall is still installed, and will close the port when the stored
 * lease expires. So a healthy primary is not fenced just because `nft` is slow. `opened` is the last epoch in which the
 * previous agent saw the server become writable. Spec: KERNEL-3
 */
export function presumeFirewall(ctx: StepContext, { opened }: Pick<MemberState["durable"], "opened">): void {
  const { phase, durable, live } = ctx;
  const { lease } = durable;
  // Only a promotion that was seen to succeed proves that its firewall was installed.
  if (phase.kind !== "open" || opened < phase.epoch || lease === null || live.leaseFirewall.installed !== null) return;
  setFirewall(ctx, { installed: buildLeaseRule(durable, lease), isPresumed: true });
}

/**
 * Whether polls report a firewall. The coordinator then does not wait for a fence, so a false report could allow two
 * writers. Spec: KERNEL-4
 */
export function declaresFirewall({ phase, durable, live }: MemberState): boolean {
  const { installed, isPresumed } = live.leaseFirewall;
  if (!isReliable(live.leaseFirewall)) return false;
  // A member that is not the primary yet can safely report a firewall. Its promotion will wait for the firewall, and
  // fail without it.
  if (phase.kind !== "open") return true;
  // The previous agent's rules may have been deleted, so they count only once the kernel has confirmed this agent's.
  if (isPresumed) return false;
  // A rule without a deadline counts only in MAINTENANCE. Under another policy it would not close the port when the
  // lease expires.
  return installed?.kind === "lease" || (installed?.kind === "endless" && durable.policy === "maintenance");
}

/**
 * Whether the policy is MAINTENANCE, but the kernel may still close the port when the lease expires. `set policy` waits
 * until this is false, because otherwise stopping the agent would cut off the clients. Spec: COMMAND-2
 */
export function isFirewallChangePending({ phase, durable, live }: MemberState): boolean {
  const { installed, isPresumed } = live.leaseFirewall;
  const staysOpen = !isPresumed && (installed?.kind === "endless" || installed?.kind === "none");
  return durable.policy === "maintenance" && phase.kind === "open" && !staysOpen;
}

/**
 * The time until the firewall closes the port. Null if it has no deadline, or none is known to be installed.
 * Spec: KERNEL-3
 */
export function firewallLeftMs(
  { phase, durable, live }: Pick<MemberState, "phase" | "durable" | "live">,
  clocks: Clocks,
): number | null {
  if (phase.kind !== "open" && phase.kind !== "opening") return null;
  const { installed } = live.leaseFirewall;
  // The firewall of an earlier epoch is replaced before the server opens, so its deadline must not end this epoch.
  if (installed?.kind !== "lease" || installed.lease.epoch !== phase.epoch) return null;
  const hasNoExpiry =
    durable.policy === "maintenance" && holdsLease(durable, phase.epoch, { bootId: live.bootId, clocks });
  return hasNoExpiry ? null : leaseRemainingMs(installed.lease, live.bootId, clocks);
}

/** Requests the firewall rule that the present phase needs. Spec: KERNEL-3 */
export function updateFirewall(ctx: StepContext): void {
  disableForShortLease(ctx);
  const { leaseFirewall } = ctx.live;
  const rule = chooseRule(ctx);
  if (rule === null || (leaseFirewall.requested !== null && isSameRule(leaseFirewall.requested, rule))) return;
  const id = leaseFirewall.requestId + 1;
  setFirewall(ctx, { requested: rule, requestId: id });
  // This effect must come before a promotion in the same step, which waits only for the firewall requests made before
  // it.
  ctx.effects.unshift({ kind: "firewall", id, rule });
}

/** Handles the result of a firewall request. */
export function recordFirewall(
  ctx: StepContext,
  { id, outcome }: Extract<MemberEvent, { kind: "firewall-set" }>,
): void {
  const { requested, requestId, installed, isPresumed } = ctx.live.leaseFirewall;
  // A newer request replaces the rule, so the result of an older one does not say what is installed.
  if (id !== requestId || requested === null) return;
  if (!outcome.ok) return recordFailure(ctx, requested, outcome);
  if (isPresumed || installed?.kind !== requested.kind) ctx.events.push({ kind: "lease-door", stands: requested.kind });
  setFirewall(ctx, { installed: requested, isPresumed: false });
}

/** Handles a failed request. Clearing `requested` makes the next event repeat it. */
function recordFailure(
  ctx: StepContext,
  requested: FirewallRule,
  { code, detail }: { code: TaskCode; detail: string },
): void {
  const { phase, durable } = ctx;
  const { installed, isPresumed } = ctx.live.leaseFirewall;
  ctx.events.push({ kind: "lease-door-failed", code, detail });
  // If no rules were installed, there are still none, unless the request timed out and the kernel may yet carry it out.
  const isStillNone = installed?.kind === "none" && (requested.kind === "none" || code !== "nft-late");
  const failed = { requested: null, installed: isStillNone ? installed : null, isPresumed: false };
  if (phase.kind !== "open") {
    giveUpFirewall(ctx);
    return setFirewall(ctx, failed);
  }
  const isReliedOn = durable.lease?.hasLeaseDoor === true;
  // The previous agent's rules were only assumed to be installed. If the kernel refuses new rules, it may have lost
  // those too. Spec: KERNEL-3
  const isInDoubt = isPresumed && isReliedOn && code === "nft-refused";
  // The installed firewall still closes the port in time, so the server can stay writable. A retry may succeed before
  // the port closes.
  if (!isInDoubt && (installed?.kind === "lease" || installed?.kind === "endless"))
    return setFirewall(ctx, { requested: null });
  giveUpFirewall(ctx);
  setFirewall(ctx, failed);
  // The coordinator assumes that the port closes when the lease expires, and allows no time for a fence. That is no
  // longer certain, so the server is fenced now.
  if (isReliedOn) fence(ctx, { releases: phase.epoch, cause: "lease-lost", restart: true, command: null });
}

/** Makes the next promotion go without a firewall, unless the configuration requires one. */
export function giveUpFirewall(ctx: StepContext): void {
  setFirewall(ctx, { isEnabled: ctx.live.leaseFirewall.isEnabled && ctx.live.leaseFirewall.isRequired });
}

/** The rule that the present phase needs; null leaves the firewall as it is. */
function chooseRule({ phase, durable, live }: StepContext): FirewallRule | null {
  switch (phase.kind) {
    // An agent that has lost its state does not know the server's lease. The coordinator may still rely on an installed
    // firewall, so the rules are removed only if the server cannot write. Spec: KERNEL-3
    case "observing":
      return acceptsNoWrites(live.view.report) ? { kind: "none" } : null;
    case "closed":
      return { kind: "none" };
    // A clean shutdown needs the port to send the replicas the rest of the log. If it outlasts the lease, the firewall
    // closes by itself. Spec: KERNEL-3
    case "fencing":
      return null;
    case "opening":
    case "open": {
      const { lease } = durable;
      const { isEnabled, installed } = live.leaseFirewall;
      // An open server keeps a firewall that the coordinator may rely on, even if a request for it has failed.
      const isWanted =
        lease !== null && (isEnabled || lease.hasLeaseDoor || (installed !== null && installed.kind !== "none"));
      if (!isWanted) return { kind: "none" };
      return buildLeaseRule(durable, lease);
    }
  }
}

function buildLeaseRule({ policy }: Pick<MemberState["durable"], "policy">, lease: HeldLease): FirewallRule {
  return policy === "maintenance" ? { kind: "endless" } : { kind: "lease", lease };
}

/** Whether the server certainly accepts no writes. A server that is starting or unresponsive might accept them. */
function acceptsNoWrites(report: ServerReport): boolean {
  return report.state === "stopped" || (report.state === "running" && !report.writable);
}

/**
 * Disables the firewall if the lease is very short. nftables counts whole seconds and may close the port a second
 * early, and such a lease leaves no room for that. Spec: KERNEL-1
 */
function disableForShortLease(ctx: StepContext): void {
  const { lease } = ctx.durable;
  if (ctx.live.leaseFirewall.isEnabled && lease !== null && lease.ttlMs < MIN_LEASE_MS)
    setFirewall(ctx, { isEnabled: false });
}

function isSameRule(a: FirewallRule, b: FirewallRule): boolean {
  if (a.kind !== "lease" || b.kind !== "lease") return a.kind === b.kind;
  return a.lease === b.lease;
}

function setFirewall(ctx: StepContext, patch: Partial<FirewallState>): void {
  ctx.live = { ...ctx.live, leaseFirewall: { ...ctx.live.leaseFirewall, ...patch } };
}
