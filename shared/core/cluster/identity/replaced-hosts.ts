/**
 * Handles a host whose name was given to a new host by `member replace`.
 *
 * The new host replicates under its name plus a tag, so that the old server cannot acknowledge commits in its place.
 * Changing the replication password would be worse: that would have to wait for every host, would break a clone in
 * progress, and would not cover an operator's own login. Spec: HOSTS-3
 */
import type { Poll } from "../../../domain/messages.ts";
import { isCopyIncarnation } from "../../../domain/host-replacement.ts";
import { identity, setIdentity, type StepContext } from "../state/context.ts";
import { type ClusterState, type Identity, NEW_IDENTITY } from "../state/state.ts";

/**
 * Builds the identity of the next agent under this name. Epochs that the old host has released stay released. None of
 * its acknowledgements counts, even if the same data directory reports again. `assumedEpoch` is the last epoch in which
 * this name was the primary.
 */
export function identityForReplacement(old: Identity, assumedEpoch: number): Identity {
  const { systemId, released, policyVersion, forks, forkedEpoch, lostEpoch, connectorOrder, site, legacy } = old;
  const replaced = old.incarnation ?? old.replaced;
  return {
    ...NEW_IDENTITY,
    systemId,
    released,
    policyVersion,
    forks,
    forkedEpoch,
    losses: old.losses + 1,
    lostEpoch,
    connectorOrder,
    assumedEpoch,
    isUnproven: assumedEpoch > 0 || old.isStray,
    ...(site !== undefined && { site }),
    ...(legacy && { legacy }),
    ...(replaced !== undefined && { replaced }),
  };
}

/**
 * Whether a poll comes from the host that was replaced. Returns false if the operator has set that same host up as its
 * own replacement.
 */
export function isFromReplacedHost({ durable: { identities } }: ClusterState, { host, incarnation }: Poll): boolean {
  const known = Object.hasOwn(identities, host) ? identities[host] : undefined;
  return known?.replaced === incarnation && known.incarnation !== incarnation;
}

/**
 * Whether a host's first poll comes from a fresh copy of the primary. Such a log has no writes of its own, even if this
 * name was once the primary. Setup begins the new agent's state before it copies the primary, which is how the poll
 * shows this. Spec: HOSTS-3
 */
export function isFreshCopy({ incarnation, epochSeen }: Poll): boolean {
  return isCopyIncarnation(incarnation) && epochSeen === 0;
}

/** Stores how a host is configured, so that its replacement can be set up in the same way. */
export function recordLegacy(ctx: StepContext, { host, agentKeys: keys, backup }: Poll): void {
  if (!keys) return;
  const known = identity(ctx, host).legacy;
  const hasTimer = backup !== undefined && (backup.hasTimer ?? known?.hasTimer ?? false);
  if (known?.hasTimer !== hasTimer || JSON.stringify(known.keys) !== JSON.stringify(keys))
    setIdentity(ctx, host, { legacy: { keys, hasTimer } });
}
