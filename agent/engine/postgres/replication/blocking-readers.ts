/**
 * Finds and terminates queries that keep a synchronous standby from streaming. A standby starts its WAL receiver only
 * after it has replayed all the WAL that it has. So after a change of primary or a broken stream, a query that blocks
 * replay also blocks the commits that wait for this standby. Spec: SYNC-12
 */
import type { Endpoint } from "#shared/domain/messages.ts";
import { buildStreamName } from "#shared/domain/host-replacement.ts";
import { Deadline } from "../../../os/deadline.ts";
import { until } from "../../../os/wait.ts";
import type { Row } from "../connection/connection.ts";
import { parseConninfoEndpoint } from "../connection/conninfo.ts";
import { runQuery, type Control } from "../connection/control.ts";
import type { ProbeFacts } from "../probe/facts.ts";
import { CONFLICT_SQL, ReplayConflicts } from "./replay-conflicts.ts";
import { STANDBY_NAMES } from "./sync.ts";

const POLL_EVERY_MS = 20;

interface ReaderQueries {
  here: (sql: string) => Promise<Row[]>;
  upstream: (at: Endpoint, sql: string) => Promise<Row[]>;
}

export function mayWaitForReader({ replayWait }: ProbeFacts): boolean {
  return /^(?:relation|RecoveryConflict|BufferPin)/.test(replayWait ?? "");
}

/**
 * Returns the pids of the sessions that block replay. The list is empty unless the upstream answers and names this
 * standby in `synchronous_standby_names`. Never rejects.
 */
export async function findBlockingReaders(facts: ProbeFacts, queries: ReaderQueries): Promise<number[]> {
  const upstream = parseConninfoEndpoint(facts.conninfo);
  if (!upstream || !mayWaitForReader(facts)) return [];
  const [names] = await queries.upstream(upstream, `SHOW ${STANDBY_NAMES}`).catch(() => []);
  if (!String(names?.[STANDBY_NAMES]).includes(`"${buildStreamName(facts.member, facts.streamTag)}"`)) return [];
  const [conflict] = await queries.here(CONFLICT_SQL).catch(() => []);
  return Array.isArray(conflict?.["in_the_way"]) ? conflict["in_the_way"].map(Number) : [];
}

/**
 * Terminates blocking sessions until a WAL receiver runs, for at most half of the task's remaining time. If a long
 * backlog causes another conflict later, the next periodic survey finds it.
 */
export async function terminateReaders(control: Control): Promise<void> {
  const conflicts = new ReplayConflicts(control);
  const deadline = new Deadline(control.deadline.remainingMs / 2);
  await until({ everyMs: POLL_EVERY_MS, deadline, signal: control.signal }, async () => {
    const isReceiving = (await runQuery(control, "SELECT pid FROM pg_stat_wal_receiver")).length > 0;
    if (!isReceiving) await conflicts.step();
    return isReceiving;
  });
}
