/**
 * Writes that an automatic rebuild takes out of a member, and that clients may have seen committed. They stay on its record until an
 * operator acknowledges them, because the member is ONLINE again before anybody has looked.
 * Spec: REBUILD-4
 */
import { MAX_REPORTED } from "../../../domain/auto-rebuild.ts";
import type { MemberName } from "../../../domain/names.ts";
import { type LogAmount, wentThrough } from "../../../domain/position.ts";
import { ancestry } from "../../../domain/reign.ts";
import { emit, identity, member, setMember, type StepContext } from "../context.ts";
import { hasDiverged } from "../datasources.ts";
import { errantOf } from "../errant.ts";
import { type Answer, refused, setAtOnce } from "../responses.ts";
import type { MemberRecord } from "../state.ts";
import { ownEpochOf } from "../voucher.ts";

type Loss = NonNullable<MemberRecord["lostWrites"]>[number];

/** Called before the rebuild is commanded. `amount` is null if the member's log cannot be compared with the primary's. */
export function noteLostWrites(ctx: StepContext, name: MemberName, amount: LogAmount | null): void {
  const incarnation = identity(ctx, name).incarnation ?? "";
  if (mayHoldCommits(ctx, name)) addLoss(ctx, name, { incarnation, amount, wallMs: ctx.live.wallMs });
}

/** A restored coordinator, or a standby with an outdated copy, learns of losses from the hosts that hold them. */
export function noteHeldLosses(ctx: StepContext): void {
  for (const { name, acknowledgedLosses = [] } of Object.values(ctx.durable.members)) {
    for (const { incarnation, wallMs } of ctx.live.hosts[name]?.poll.rebuild?.losses ?? []) {
      const hasRoom = (member(ctx, name).lostWrites?.length ?? 0) < MAX_REPORTED.losses;
      if (hasRoom && !acknowledgedLosses.includes(incarnation))
        addLoss(ctx, name, { incarnation, amount: null, wallMs });
    }
  }
}

function addLoss(ctx: StepContext, name: MemberName, loss: Loss): void {
  const { lostWrites = [] } = member(ctx, name);
  if (lostWrites.some(({ incarnation }) => incarnation === loss.incarnation)) return;
  setMember(ctx, name, { lostWrites: [...lostWrites, loss] });
  emit(ctx, { kind: "writes-lost", member: name, amount: loss.amount });
}

function mayHoldCommits(ctx: StepContext, name: MemberName): boolean {
  const server = ctx.live.hosts[name]?.poll.server;
  if (!server || errantOf(ctx, name)?.isRepairable === true) return false;
  const { position, wroteOutsideReign, isWhole, isDamaged } = server;
  if (wroteOutsideReign || identity(ctx, name).isStray || position?.own !== undefined) return true;
  const line = ancestry(ctx.durable.reigns, ctx.durable.epoch);
  if (position && hasDiverged(ctx, name)) {
    const shared = line.findIndex(({ timeline }) => wentThrough(position, timeline));
    return shared <= 0 || line.slice(0, shared).some(({ isLossless }) => !isLossless);
  }
  // A former primary whose log cannot be read to its end. A damaged one was judged before its first rebuild.
  if (member(ctx, name).role !== "primary" || isWhole || isDamaged) return false;
  return line.some(({ epoch, isLossless }) => epoch > ownEpochOf(ctx, name) && !isLossless);
}

export function acknowledgeLostWrites(ctx: StepContext, name: MemberName, tell: () => void): Answer {
  const { lostWrites, ...record } = member(ctx, name);
  if (!lostWrites)
    return refused("wrong-state", `'${name}@${ctx.durable.dataservice}' has no lost writes to acknowledge`);
  tell();
  return setAtOnce(ctx, "datasource-acknowledge", (op) => {
    ctx.durable = { ...ctx.durable, members: { ...ctx.durable.members, [name]: record } };
    const all = [...(record.acknowledgedLosses ?? []), ...lostWrites.map(({ incarnation }) => incarnation)];
    setMember(ctx, name, { acknowledgedLosses: all.slice(-2 * MAX_REPORTED.losses) });
    const entry = { kind: "loss-acknowledged", op, member: name } as const;
    // Another operation may be under way, whose transcript this is no part of.
    emit(ctx, entry);
    ctx.effects.push({ kind: "transcript", op, entry });
  });
}
