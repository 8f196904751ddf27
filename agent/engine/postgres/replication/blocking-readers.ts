/**
 * A standby starts a WAL receiver only when it has replayed all that it has. So after a change of the primary, or a broken stream, a
 * query that holds up the replay also holds up the commits that wait for this standby.
 * Spec: SYNC-12
 */
import type { Endpoint } from "#shared/domain/messages.ts";
import { streamNameOf } from "#shared/domain/successor.ts";
import { Deadline } from "../../../os/deadline.ts";
import { until } from "../../../os/wait.ts";
import type { Row } from "../connection/connection.ts";
import { endpointOfConninfo } from "../connection/conninfo.ts";
import { ask, type Control } from "../connection/control.ts";
import type { Facts } from "../probe/facts.ts";
import { CONFLICT_SQL, ReplayConflicts } from "./replay-conflicts.ts";
import { STANDBY_NAMES } from "./sync.ts";

const POLL_EVERY_MS = 20;

interface Asking {
  here: (sql: string) => Promise<Row[]>;
  upstream: (at: Endpoint, sql: string) => Promise<Row[]>;
}

export function mayWaitForReader({ replayWait }: Facts): boolean {
  return /^(?:relation|RecoveryConflict|BufferPin)/.test(replayWait ?? "");
}

/** Their process ids. Empty unless the upstream answers, and names this standby as a synchronous one. Never rejects. */
export async function findBlockingReaders(facts: Facts, asking: Asking): Promise<number[]> {
  const upstream = endpointOfConninfo(facts.conninfo);
  if (!upstream || !mayWaitForReader(facts)) return [];
  const [names] = await asking.upstream(upstream, `SHOW ${STANDBY_NAMES}`).catch(() => []);
  if (!String(names?.[STANDBY_NAMES]).includes(`"${streamNameOf(facts.member, facts.streamTag)}"`)) return [];
  const [conflict] = await asking.here(CONFLICT_SQL).catch(() => []);
  return Array.isArray(conflict?.["in_the_way"]) ? conflict["in_the_way"].map(Number) : [];
}

/** Until a receiver runs, or for half the task's time. A later conflict in a long backlog is found by the next survey. */
export async function terminateReaders(control: Control): Promise<void> {
  const conflicts = new ReplayConflicts(control);
  const deadline = new Deadline(control.deadline.remainingMs / 2);
  await until({ everyMs: POLL_EVERY_MS, deadline, signal: control.signal }, async () => {
    const isReceiving = (await ask(control, "SELECT pid FROM pg_stat_wal_receiver")).length > 0;
    if (!isReceiving) await conflicts.look();
    return isReceiving;
  });
}
