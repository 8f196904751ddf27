/**
 * With some settings, a primary acknowledges commits that are not yet in its log on disk. A successor with the complete
 * log may then still have lost commits. Spec: LOSS-3
 */
import type { Poll, ProblemReport } from "../../../domain/messages.ts";
import type { StepContext } from "../state/context.ts";
import { isLogReset } from "../identity/lost-log.ts";
import type { ClusterState, PhaseOf } from "../state/state.ts";
import { lastPrimary } from "../members/sites.ts";

/** With these problems a server acknowledges a commit before its log is on disk. A clean stop flushes the log. */
const UNFLUSHED: Record<string, string> = {
  "commits-do-not-wait": "synchronous_commit was not on",
  "sessions-do-not-wait": "synchronous_commit was not on",
  "fsync-off": "fsync was off",
  "sync-binlog": "sync_binlog was not 1",
  "innodb-flush-log-at-trx-commit": "innodb_flush_log_at_trx_commit was not 1",
  "log-in-memory": "its binary log was on a tmpfs",
};
const LOG_STOPPED = "it had stopped writing its binary log";

/**
 * Stores why the running primary's log may lack acknowledged commits, if it reports such a problem. That must be stored
 * in advance, because a dead server cannot be asked. A setting that a session has made for itself is not seen, and
 * neither is one that was changed in the last 5 s. Spec: LOSS-3
 */
export function recordIncompleteLog(ctx: StepContext, { host, server, attempted: epoch }: Poll): void {
  const { phase, incompleteLog: known } = ctx.durable;
  if (!server || phase.kind === "founding" || epoch !== phase.epoch) return;
  if (host !== lastPrimary(ctx)) return;
  const isOpen = server.phase === "open" && server.report.state === "running";
  const isFlushed = server.shutdownLsn !== null && known?.cause !== LOG_STOPPED;
  if (!isOpen && !isFlushed) return;
  const [cause] = isOpen ? server.health.troubles.flatMap((problem) => describeCause(problem) ?? []) : [];
  if (cause === known?.cause && (!known || known.epoch === epoch)) return;
  ctx.durable = { ...ctx.durable, incompleteLog: cause === undefined ? undefined : { epoch, cause } };
}

/** Returns why the old primary's log may lack acknowledged commits, as the end of a sentence. */
export function whyLogIsIncomplete(
  state: ClusterState,
  { deposed, epoch }: Pick<PhaseOf<"collecting">, "deposed" | "epoch">,
): string | undefined {
  if (isLogReset(state, deposed)) return "its binary log was reset";
  const { incompleteLog } = state.durable;
  return incompleteLog?.epoch === epoch ? incompleteLog.cause : undefined;
}

function describeCause({ code, names }: ProblemReport): string | undefined {
  if (code === "log-stopped") return LOG_STOPPED;
  // Every value of synchronous_commit except `off` waits for the primary's own disk.
  const isFlushed = code.endsWith("-do-not-wait") && names?.includes("off") === false;
  return Object.hasOwn(UNFLUSHED, code) && !isFlushed ? UNFLUSHED[code] : undefined;
}
