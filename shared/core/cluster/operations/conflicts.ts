/**
 * Remembers that a member's data differs from the primary's in a way that their logs do not show. Nothing says which
 * copy is right, so a rebuild treats the member's as lost writes. Spec: REBUILD-9
 */
import type { MemberName } from "../../../domain/names.ts";
import { identity, member, setMember, type StepContext } from "../state/context.ts";
import type { ClusterState } from "../state/state.ts";

/**
 * The errors of an applier that say nothing about its rows: lock waits, killed statements, a full disk, a relay log that
 * cannot be read, and a GTID out of order, which comparing the logs finds. Any other error counts as a conflict.
 */
const UNRELATED_ERROR = /^(?:1205|1213|1317|1756|1927|3|1021|1026|1114|1180|1594|13121|1950) /;

/** Returns the evidence that the member's present data may have rows that the primary lacks, if there is any. */
export function findConflict({ durable }: Pick<ClusterState, "durable">, name: MemberName): string | undefined {
  const { conflict } = durable.members[name] ?? {};
  return conflict?.incarnation === durable.identities[name]?.incarnation ? conflict?.evidence : undefined;
}

/**
 * Stores the conflict that a member reports. It lasts as long as the data directory, because a restart hides the error,
 * and skipping it leaves the difference.
 */
export function recordConflict(ctx: StepContext, name: MemberName): void {
  const poll = ctx.live.hosts[name]?.poll;
  // A report that names a table is about a MEMORY table, which a restart has emptied.
  const error = poll?.server?.health.troubles.find(
    ({ code, detail, names = [] }) => code === "replay-failed" && names.length === 0 && !UNRELATED_ERROR.test(detail),
  );
  if (!error || poll?.incarnation !== identity(ctx, name).incarnation) return;
  const [code, table] = [/^\d+/, / on table [^\s;]+/].map((pattern) => pattern.exec(error.detail)?.[0] ?? "");
  markConflict(ctx, name, `its replication stopped at ${code ? `error ${code}` : "an error"}${table}`);
}

/** Stores for every other member that the one being promoted may lack what its replication filters have left out. */
export function recordFilteredWinner(ctx: StepContext, winner: MemberName): void {
  const troubles = ctx.live.hosts[winner]?.poll.server?.health.troubles ?? [];
  if (!troubles.some(({ code }) => code === "replication-filters" || code === "was-filtered")) return;
  for (const name of Object.keys(ctx.durable.members))
    if (name !== winner) markConflict(ctx, name, `${winner} became the primary after replicating with a filter`);
}

function markConflict(ctx: StepContext, name: MemberName, evidence: string): void {
  const { incarnation } = identity(ctx, name);
  if (incarnation === null || member(ctx, name).conflict?.incarnation === incarnation) return;
  setMember(ctx, name, { conflict: { incarnation, evidence } });
}
