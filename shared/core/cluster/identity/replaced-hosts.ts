/** A host whose name has passed to another. Spec: HOSTS-3 */
import type { Poll } from "../../../domain/messages.ts";
import { isIncarnationOfCopy } from "../../../domain/successor.ts";
import { identity, setIdentity, type StepContext } from "../context.ts";
import { type ClusterState, type Identity, NEW_IDENTITY } from "../state.ts";

/**
 * What is known of the next agent under this name. What the old one has released stays released. None of its acknowledgements
 * counts, even if the same data directory reports again. `assumedEpoch` is the last epoch of that name.
 */
export function successorOf(old: Identity, assumedEpoch: number): Identity {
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

/** Whether a poll comes from the host that was replaced, unless the operator has given that very host the new line. */
export function isOfReplacedHost({ durable: { identities } }: ClusterState, { host, incarnation }: Poll): boolean {
  const known = Object.hasOwn(identities, host) ? identities[host] : undefined;
  return known?.replaced === incarnation && known.incarnation !== incarnation;
}

/** Whether a host's first poll is of a copy that was just made. Whatever its name once wrote, this log holds nothing of its own. */
export function isFreshCopy({ incarnation, epochSeen }: Poll): boolean {
  return isIncarnationOfCopy(incarnation) && epochSeen === 0;
}

/** Stores how a host is set up, for the day when it is lost. */
export function noteLegacy(ctx: StepContext, { host, agentKeys: keys, backup }: Poll): void {
  if (!keys) return;
  const known = identity(ctx, host).legacy;
  const hasTimer = backup !== undefined && (backup.hasTimer ?? known?.hasTimer ?? false);
  if (known?.hasTimer !== hasTimer || JSON.stringify(known.keys) !== JSON.stringify(keys))
    setIdentity(ctx, host, { legacy: { keys, hasTimer } });
}
