/**
 * Keeps the journal of what happens while the coordinator does not reply, so that `events` and `incidents` can show it
 * later. Spec: ALONE-14
 */
import type { Clocks } from "../../domain/clocks.ts";
import { setDurable, wasLastPrimary, type StepContext } from "./context.ts";
import { isReplyLate } from "./silence.ts";
import type { MemberLive, MemberState } from "./state.ts";
import type { LocalEvent } from "../../domain/messages.ts";
import { MAX_JOURNAL_ENTRIES } from "../../domain/wire/limits.ts";

/** No agent process makes more entries, so those of the next start have higher ids. */
const IDS_PER_START = 1_000_000;
/** A wait for replicas is timed from the first observation that sees it, which can come this much later. */
const ACK_WAIT_DELAY_MS = 1_000;
const LONG_WAIT_MS = 5_000;

export function addToJournal(ctx: StepContext, event: LocalEvent): void {
  const { journal = [], startCount } = ctx.durable;
  const count = (ctx.live.journaled?.count ?? 0) + 1;
  ctx.live = { ...ctx.live, journaled: { count, at: ctx.clocks } };
  const entry = { id: startCount * IDS_PER_START + count, wallMs: Math.round(ctx.clocks.wallMs), event };
  // The coordinator must learn of released commits, however much has happened since.
  const oldest = journal.findIndex((each) => each.event.kind !== "commits-released");
  const kept = journal.length < MAX_JOURNAL_ENTRIES ? journal : journal.toSpliced(Math.max(0, oldest), 1);
  setDurable(ctx, { journal: [...kept, entry] });
}

/** Handles the reply to a poll that was sent at `sent`. From here on the coordinator records what happens. */
export function clearJournal(ctx: StepContext, sent: Clocks): void {
  if (sent.monoMs <= (ctx.live.journaled?.at.monoMs ?? -Infinity)) return;
  if (ctx.durable.journal) setDurable(ctx, { journal: undefined });
  if (ctx.phase.kind !== "open") ctx.live = { ...ctx.live, outage: null };
}

/** Notes when the primary stops completing writes, and adds that time to the journal when it does so again. */
export function trackOutage(ctx: StepContext, before: MemberState): void {
  const { phase, live, durable, clocks } = ctx;
  const waitMs = live.view.health.ackWaitMs;
  if (phase.kind === "open" && waitMs === undefined) return endOutage(ctx);
  if (phase.kind === "open" && waitMs !== undefined)
    beginOutage(ctx, { cause: "commits-wait", sinceWallMs: clocks.wallMs - waitMs - ACK_WAIT_DELAY_MS });
  if (phase.kind !== "fencing" || before.phase.kind !== "open" || !wasLastPrimary(durable)) return;
  // A long wait for a replica is an incident of its own.
  const { cause, sinceWallMs: waitingSince } = live.outage ?? {};
  if (cause === "commits-wait" && clocks.wallMs - (waitingSince ?? Infinity) > LONG_WAIT_MS) endOutage(ctx);
  // A server that is being shut down refuses writes before it is seen stopped, and a paused host before its lease ends.
  const isAtMost = live.view.hostOrder === "stop" || phase.cause === "lease-lost";
  const sinceWallMs = (isAtMost ? (before.live.observedAt ?? clocks) : clocks).wallMs;
  beginOutage(ctx, { cause: phase.cause === "lease-lost" ? "lease-lost" : "server-died", sinceWallMs, isAtMost });
}

/** An agent that starts beside a closed primary knows only when its lease was last extended, if that. */
export function presumeOutage(ctx: StepContext, { lease, releaseCause }: MemberState["durable"]): void {
  if (ctx.phase.kind === "open" || !wasLastPrimary(ctx.durable)) return;
  // A lease of this boot that was never given up means that the agent has ended first.
  const recorded = !lease && releaseCause === "lease-lost" ? "lease-lost" : "server-died";
  const cause = lease?.bootId === ctx.live.bootId ? "agent-silent" : recorded;
  beginOutage(ctx, { cause, sinceWallMs: lease?.base.wallMs ?? null, isAtMost: true });
}

type OpenOutage = NonNullable<MemberLive["outage"]>;

function beginOutage(
  ctx: StepContext,
  begun: Pick<OpenOutage, "cause" | "sinceWallMs"> & { isAtMost?: boolean },
): void {
  const { outage } = ctx.live;
  // If commits were already waiting, the time without writes goes on under the new cause.
  if (outage?.cause === begun.cause) return;
  const next = outage ? { ...outage, cause: begun.cause } : { epoch: ctx.durable.attempted, isAtMost: false, ...begun };
  if (!outage || outage.cause === "commits-wait") ctx.live = { ...ctx.live, outage: next };
}

function endOutage(ctx: StepContext): void {
  const { outage } = ctx.live;
  if (!outage) return;
  ctx.live = { ...ctx.live, outage: null };
  if (!isReplyLate(ctx, ctx.clocks) && !ctx.durable.localReigns) return;
  const { sinceWallMs, ...known } = outage;
  const forMs = sinceWallMs === null ? null : Math.max(0, Math.round(ctx.clocks.wallMs - sinceWallMs));
  addToJournal(ctx, { kind: "outage", ...known, forMs });
}
