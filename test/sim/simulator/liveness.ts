/**
 * L1: after the last fault the dataservice comes to rest in the best state that is possible without a person. States of
 * rest other than a complete reign are named and counted.
 */
import { isSetByOperator } from "#shared/domain/datasource.ts";
import { listAncestry, lastOpenedEpoch } from "#shared/domain/reign.ts";
import type { AbortCode } from "#shared/core/cluster/state/events.ts";
import { isDeciding } from "#shared/core/cluster/coordinators/installation.ts";
import type { DurableState, MemberRecord, PhaseOf } from "#shared/core/cluster/state/state.ts";
import { whyConfigUnsettled } from "./changing-config.ts";
import type { Host } from "./host.ts";
import { whyUpgradeUnsettled } from "./upgrading.ts";

/** A failover that ends with one of these codes waits for a person, by design. */
const NEEDS_A_PERSON: ReadonlySet<AbortCode> = new Set([
  "candidates-diverged",
  "operators-word",
  "upstream-writable",
  "read-quorum-missing",
  "coordinator-restored",
]);

export type Rest =
  /** A primary is open, and every replica that can streams from it. `aside` lists members that need a repair. */
  { kind: "reigning"; aside: string[] } | { kind: "needs-a-person"; code: string } | { kind: "unsettled"; why: string };

/** The state of the dataservice, judged by the coordinator's storage and by the servers. Spec: SYNC-9, SWITCH-6 */
export function restOf(durable: DurableState, hosts: Host[]): Rest {
  const { phase } = durable;
  if (!isDeciding({ durable })) return { kind: "unsettled", why: "the coordinator does not decide" };
  const removed = hosts.find(({ name }) => !Object.hasOwn(durable.members, name));
  if (removed) return { kind: "unsettled", why: `${removed.name} was removed, and is to be added again` };
  if (phase.kind === "vacant") return withoutPrimary(durable, hosts, phase);
  if (phase.kind === "founding" && !holdsAll(hosts)) return { kind: "needs-a-person", code: "another-member-is-ahead" };
  if (phase.kind === "collecting" && !hasEligible(durable, hosts))
    return { kind: "needs-a-person", code: "nobody-left" };
  if (phase.kind !== "reigning" || !phase.opened) return { kind: "unsettled", why: `phase ${phase.kind}` };
  const primary = hosts.find((host) => host.name === phase.primary);
  if (!primary?.server.accepts) return { kind: "unsettled", why: `${phase.primary} reigns and accepts no writes` };
  if (primary.leaseFirewall.isShut) return { kind: "unsettled", why: `${phase.primary} reigns behind a closed port` };
  if (durable.durabilityChange !== null) return { kind: "unsettled", why: "the durability is being changed" };
  if (durable.durability === "async" && primary.server.syncNames.k > 0)
    return { kind: "unsettled", why: `${phase.primary} waits for others, and nobody has asked for that` };
  const unsettled = whyConfigUnsettled(durable, hosts) ?? whyUpgradeUnsettled(durable, hosts);
  if (unsettled !== null) return { kind: "unsettled", why: unsettled };
  const aside: string[] = [];
  for (const host of hosts) {
    if (host === primary) continue;
    const reason = whyNotStreaming(durable, host, primary);
    if (reason === null) continue;
    if (!reason.isAccepted)
      return { kind: "unsettled", why: `${host.name} does not stream from ${primary.name}: ${reason.why}` };
    aside.push(reason.why);
  }
  return { kind: "reigning", aside };
}

/** The member whose log contains every other member's log. */
export function holdsAll(hosts: Host[]): Host | undefined {
  return hosts.find(({ server }) => hosts.every((other) => other.server.isPrefixOf(server)));
}

/** Spec: STATE-5 */
function withoutPrimary(durable: DurableState, hosts: Host[], { code, cause, deposed }: PhaseOf<"vacant">): Rest {
  if (NEEDS_A_PERSON.has(code)) return { kind: "needs-a-person", code };
  // The member that holds more than all others was excluded by an operator.
  const isOldPrimaryExcluded = deposed !== null && isSetByOperator((durable.members[deposed] as MemberRecord).reason);
  if ((code === "loss-exceeds-limit" || code === "commits-missing") && isOldPrimaryExcluded)
    return { kind: "needs-a-person", code };
  // The only disk that had the missing commits has gone back, or belongs to another machine.
  const { lostEpoch = 0, forkedEpoch = 0, replaced } = durable.identities[deposed] ?? {};
  const isOtherDisk = Math.max(lostEpoch, forkedEpoch) >= lastOpenedEpoch(durable.reigns, durable.epoch) || replaced;
  if (code === "commits-missing" && isOtherDisk) return { kind: "needs-a-person", code };
  if (!hasEligible(durable, hosts)) return { kind: "needs-a-person", code: "nobody-left" };
  // An operator named a target that cannot take over. The operator was told, and must decide.
  const wasNamed = code === "target-behind" || (code === "target-not-eligible" && cause !== "lease-lost");
  if (wasNamed) return { kind: "needs-a-person", code };
  return { kind: "unsettled", why: `vacant: ${code}` };
}

/**
 * Whether any member could be elected without a person: one of this line that is neither shunned nor excluded.
 * Spec: ALONE-6
 */
function hasEligible(durable: DurableState, hosts: Host[]): boolean {
  return hosts.some((host) => {
    // A member outside the electorate can become primary only through a person, and so can one that the last primary
    // never confirmed there.
    const { members, unconfirmed } = durable.electorate;
    if (!members.includes(host.name) || unconfirmed.includes(host.name)) return false;
    const { reason } = durable.members[host.name] as MemberRecord;
    const isShunned =
      reason.kind === "failed-over-to" || (reason.kind === "failover-aborted" && !isLastHolder(durable, host));
    const isOut = isSetByOperator(reason) || isShunned || host.disk.written.isDamaged;
    const { lost = null, isStray = false } = durable.identities[host.name] ?? {};
    if (isOut || lost !== null || hasForgotten(durable, host) || !isOfThisLine(durable, host)) return false;
    // A member from a past that the restored coordinator does not know can be promoted only by a person.
    if (isStray) return false;
    // If all memory was lost, the coordinator's too, only a person can decide about a line that is in no record.
    if (!durable.reigns.some(({ timeline }) => timeline >= host.server.timeline)) return false;
    // Judged by the logs themselves: a member that holds something which the last primary lacks needs a person.
    const { phase } = durable;
    const last = hosts.find(
      ({ name }) =>
        phase.kind !== "founding" && phase.kind !== "reigning" && phase.kind !== "deposing" && name === phase.deposed,
    );
    return host === last ? hasFollowed(durable, hosts, host) : !last || host.server.isPrefixOf(last.server);
  });
}

/** Whether the last primary's log continues the last reign that was seen open. It may have followed another since. */
function hasFollowed({ reigns, epoch }: DurableState, hosts: Host[], host: Host): boolean {
  const opened = reigns.find((reign) => reign.epoch === lastOpenedEpoch(reigns, epoch));
  const before = hosts.find(({ name }) => name === opened?.member);
  if (!before || before === host || host.server.timeline > before.server.timeline) return true;
  return host.server.isPrefixOf(before.server);
}

/**
 * Whether the member reigned in the newest epoch, or in the newest that was seen open. Earlier ones that could not be
 * opened wait for a person.
 */
function isLastHolder({ reigns, epoch }: DurableState, { name }: Host): boolean {
  const lastOpened = lastOpenedEpoch(reigns, epoch);
  return reigns.some((reign) => reign.member === name && (reign.epoch === epoch || reign.epoch === lastOpened));
}

/** Whether its agent has lost its state and was not readmitted. */
function hasForgotten({ identities }: DurableState, { name, disk }: Host): boolean {
  return identities[name]?.incarnation !== disk.written.incarnation;
}

/** Whether the last epoch in which a member may have written is an ancestor of the current one. Spec: RECOVER-3 */
function isOfThisLine(durable: DurableState, host: Host): boolean {
  const ownEpoch = Math.max(host.disk.written.ownEpoch, durable.identities[host.name]?.assumedEpoch ?? 0);
  return ownEpoch === 0 || listAncestry(durable.reigns, durable.epoch).some((reign) => reign.epoch === ownEpoch);
}

/**
 * Whether a former primary must return by itself: it is intact, and holds nothing that the primary lacks. Older copies,
 * copied machines, servers that were opened by hand, and members that opened in an epoch which nobody continued are
 * left to a person. Spec: FENCE-7
 */
function mustRejoin(durable: DurableState, host: Host, primary: Host): boolean {
  const { name, server, disk } = host;
  const { lost = null, isForked = false, isStray = false } = durable.identities[name] ?? {};
  if (!durable.settings.autoRejoin || lost !== null || isForked || isStray || !isOfThisLine(durable, host))
    return false;
  if (durable.members[name]?.isKeptOut) return false;
  const { isDamaged, wroteOutsideReign } = disk.written;
  const isSucceeded = durable.members[name]?.reason.kind === "failed-over-to" && !isDamaged && !wroteOutsideReign;
  return isSucceeded && server.isPrefixOf(primary.server) && server.log.end >= primary.server.log.start;
}

/** Spec: CHOOSE-9 */
function whyNotStreaming(
  durable: DurableState,
  host: Host,
  primary: Host,
): { why: string; isAccepted: boolean } | null {
  const record = durable.members[host.name] as MemberRecord;
  if (record.state === "shunned")
    return { why: `shunned: ${record.reason.kind}`, isAccepted: !mustRejoin(durable, host, primary) };
  if (isSetByOperator(record.reason)) return { why: "operators-word", isAccepted: true };
  if (host.disk.written.isDamaged) return { why: `damaged and ${record.state}`, isAccepted: true };
  if (record.state === "online" && host.server.stream?.upstream === primary.server) return null;
  if (!isOfThisLine(durable, host)) return { why: `off-lineage and ${record.state}`, isAccepted: true };
  // The member is from a past that the coordinator has lost. Its log may be intact, but that cannot be known.
  if (durable.identities[host.name]?.isStray) return { why: `stray and ${record.state}`, isAccepted: true };
  if (record.reason.kind === "diverged") {
    const isTrue = !host.server.isPrefixOf(primary.server);
    return { why: isTrue ? "diverged" : "called diverged, and is not", isAccepted: isTrue };
  }
  // The log that it needs next is gone from the primary. Only a rebuild brings it back.
  if (host.server.log.end < primary.server.log.start)
    return { why: `log removed and ${record.state}`, isAccepted: true };
  if (!host.server.isPrefixOf(primary.server) && host.server.stream === null)
    return { why: `diverged and ${record.state}`, isAccepted: true };
  if (host.server.stream?.upstream !== primary.server)
    return { why: `${record.state}, ${record.reason.kind}`, isAccepted: false };
  if (record.state !== "online") return { why: `streams, and is ${record.state}`, isAccepted: false };
  return null;
}
