/** The point of no return: starts an epoch for one member, given a proof that the previous epoch is over. */
import { recordFilteredWinner } from "../operations/conflicts.ts";
import type { MemberName } from "../../../domain/names.ts";
import { withoutLocalWrites } from "../../../domain/position.ts";
import { type ProofKind, nextTimeline } from "../../../domain/reign.ts";
import { recordOpeningSet } from "../durability/sync-sets.ts";
import { type StepContext, emit, setPhase } from "../state/context.ts";

interface NewEpoch {
  member: MemberName;
  parent: number;
  op: number;
  how: "adopt" | "promote";
  proof: ProofKind;
  isLossless?: boolean;
}

/** The highest timeline that any member has reported, including one that a server got when it was promoted by hand. */
function findHighestTimeline({ durable, live }: StepContext): number {
  return Math.max(live.timelineSeen, ...Object.values(durable.identities).map(({ timeline }) => timeline));
}

/**
 * Adds the reign to the table, and moves to the phase `reigning`. The member's next poll gets the lease and the command
 * to open. Spec: OPEN-1, OPEN-9, PROOF-1
 */
export function startEpoch(ctx: StepContext, next: NewEpoch): void {
  const epoch = ctx.durable.epoch + 1;
  const { op, how, proof, parent } = next;
  const position = ctx.live.hosts[next.member]?.poll.server?.position;
  if (!position) throw new Error(`no position of ${next.member} to start an epoch from`);
  const timeline =
    how === "adopt" ? position.timeline : nextTimeline(ctx.durable.reigns, position, findHighestTimeline(ctx));
  const reignEntry = {
    epoch,
    member: next.member,
    parent,
    proof,
    // Writes that someone made directly on this replica become part of the new reign, so the fork point is before them.
    fork: how === "adopt" ? null : withoutLocalWrites(position),
    timeline,
    opened: false,
    ...(next.isLossless === true && { isLossless: true as const }),
    mintedWallMs: ctx.live.wallMs,
  };
  ctx.durable = { ...ctx.durable, epoch, reigns: [...ctx.durable.reigns, reignEntry] };
  recordOpeningSet(ctx, { epoch, member: next.member });
  if (how !== "adopt") recordFilteredWinner(ctx, next.member);
  emit(ctx, { kind: "epoch-minted", epoch, member: next.member, parent, proof, op }, op);
  setPhase(ctx, {
    kind: "reigning",
    epoch,
    primary: next.member,
    op,
    how,
    proof,
    timeline,
    opened: false,
    isSuspected: false,
  });
}
