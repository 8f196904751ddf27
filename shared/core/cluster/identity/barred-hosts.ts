/**
 * Hosts that an operator has barred, by revoking their last token or by removing them. A barred agent cannot tell its
 * refusal from an outage of the coordinator, and would keep working with the help of its peers. So replies tell the
 * peers which hosts are barred.
 *
 * Only the last token bars a host, so that a rotation cannot stop a primary, even if the old token is revoked too
 * early. A coordinator that refuses everybody, because its secret is wrong, bars nobody. An agent that
 * restarts forgets the list until its first reply. Whoever has stolen a host also has
 * the peer key, and can use it under another host's name until that key is rotated. Spec: TOKEN-5
 */
import type { HostName } from "../../../domain/names.ts";
import type { StepContext } from "../state/context.ts";
import type { ClusterState } from "../state/state.ts";

/**
 * The limit on the list of barred hosts, which is more than any dataservice has hosts. Beyond it, the oldest entry of a
 * host that has been removed is dropped.
 */
const MAX_BARRED = 128;

export function isBarred({ durable }: Pick<ClusterState, "durable">, host: HostName): boolean {
  return durable.barred?.includes(host) === true;
}

/**
 * Bars a host, so that its peers give it no promise or route. A primary without a token could otherwise keep writing on
 * their promises. Spec: TOKEN-5
 */
export function barHost(ctx: StepContext, host: HostName): void {
  if (isBarred(ctx, host)) return;
  const { barred = [], identities } = ctx.durable;
  const forgotten = barred.length < MAX_BARRED ? undefined : barred.find((name) => !Object.hasOwn(identities, name));
  ctx.durable = { ...ctx.durable, barred: [...barred.filter((name) => name !== forgotten), host] };
}

/**
 * Lifts a host's bar. Called for an admitted poll, which proves that the host has a valid token again. Creating a token
 * does not lift the bar, because the old agent may still be running.
 */
export function unbarHost(ctx: StepContext, host: HostName): void {
  if (!isBarred(ctx, host)) return;
  const { barred = [], ...durable } = ctx.durable;
  const others = barred.filter((name) => name !== host);
  ctx.durable = others.length === 0 ? durable : { ...durable, barred: others };
}

export function barredFor({ durable: { barred } }: ClusterState): { barred?: HostName[] } {
  return barred ? { barred } : {};
}
