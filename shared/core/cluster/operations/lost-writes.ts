/**
 * Writes that an automatic rebuild takes out of a member, and that clients may have seen committed. They stay on its record until an
 * operator acknowledges them, because the member is ONLINE again before anybody has looked.
 * Spec: REBUILD-4
 */
import type { MemberName } from "../../../domain/names.ts";
import { type LogAmount, wentThrough } from "../../../domain/position.ts";
import { ancestry } from "../../../domain/reign.ts";
import { emit, identity, member, setMember, type StepContext } from "../context.ts";
import { hasDiverged } from "../datasources.ts";
import { errantOf } from "../errant.ts";
import { type Answer, refused, setAtOnce } from "../responses.ts";
import { ownEpochOf } from "../voucher.ts";

/** Called before the rebuild is commanded. `amount` is null if the member's log cannot be compared with the primary's. */
export function noteLostWrites(ctx: StepContext, name: MemberName, amount: LogAmount | null): void {
  const { lostWrites = [] } = member(ctx, name);
  const incarnation = identity(ctx, name).incarnation ?? "";
  if (lostWrites.some((loss) => loss.incarnation === incarnation) || !mayHoldCommits(ctx, name)) return;
  setMember(ctx, name, { lostWrites: [...lostWrites, { incarnation, amount, wallMs: ctx.live.wallMs }] });
  emit(ctx, { kind: "writes-lost", member: name, amount });
}

/** Keeps what agents say of finished rebuilds, because it names the saved data. A copy may have outlived its operation. */
export function noteSavedWrites(ctx: StepContext): void {
  for (const { name, lostWrites } of Object.values(ctx.durable.members)) {
    const command = ctx.durable.commands[name];
    if (!lostWrites || !command || !("automatic" in command)) continue;
    const result = ctx.live.hosts[name]?.poll.results.find(({ id }) => id === command.id);
    const loss = lostWrites.find(({ incarnation }) => incarnation === command.automatic?.incarnation);
    if (result?.outcome !== "done" || result.detail === "" || !loss || loss.saved !== undefined) continue;
    setMember(ctx, name, { lostWrites: lostWrites.with(lostWrites.indexOf(loss), { ...loss, saved: result.detail }) });
  }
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
    const entry = { kind: "loss-acknowledged", op, member: name } as const;
    // Another operation may be under way, whose transcript this is no part of.
    emit(ctx, entry);
    ctx.effects.push({ kind: "transcript", op, entry });
  });
}
