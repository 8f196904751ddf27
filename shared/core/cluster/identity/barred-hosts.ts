/**
 * Hosts that an operator has shut out: their last token was revoked, or they were removed. To their own agents a refusal is an
 * outage of the coordinator like any other, which they outlast with the help of their peers. So the peers are told.
 */
import type { Poll } from "../../../domain/messages.ts";
import type { HostName } from "../../../domain/names.ts";
import { KNOWS_BARS } from "../../../domain/protocol-history.ts";
import type { StepContext } from "../context.ts";
import type { ClusterState } from "../state.ts";

/** More than a dataservice has hosts. Of more, the removed hosts that were barred first are forgotten. */
const MAX_BARRED = 128;

export function isBarred({ durable }: Pick<ClusterState, "durable">, host: HostName): boolean {
  return durable.barred?.includes(host) === true;
}

/** Spec: TOKEN-5 */
export function bar(ctx: StepContext, host: HostName): void {
  if (isBarred(ctx, host)) return;
  const { barred = [], identities } = ctx.durable;
  const forgotten = barred.length < MAX_BARRED ? undefined : barred.find((name) => !Object.hasOwn(identities, name));
  ctx.durable = { ...ctx.durable, barred: [...barred.filter((name) => name !== forgotten), host] };
}

/** An admitted poll proves that its host has a valid token again. A new token alone does not: the old agent may still run. */
export function liftBar(ctx: StepContext, host: HostName): void {
  if (!isBarred(ctx, host)) return;
  const { barred = [], ...durable } = ctx.durable;
  const others = barred.filter((name) => name !== host);
  ctx.durable = others.length === 0 ? durable : { ...durable, barred: others };
}

export function barredFor({ durable: { barred } }: ClusterState, { protocol }: Poll): { barred?: HostName[] } {
  return barred && protocol >= KNOWS_BARS ? { barred } : {};
}
