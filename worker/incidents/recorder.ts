/**
 * Observes the state machine's steps, and records an incident for each period in which clients could not write. No
 * decision depends on these records. Spec: INCIDENT-1
 *
 * Incidents cannot be computed from events afterwards. Events do not say when writes stopped or how current each
 * replica was, and they expire sooner.
 */
import { lastMemberPollAt } from "#shared/core/cluster/datasources.ts";
import type { ClusterState, ClusterStep } from "#shared/core/cluster/state.ts";
import { updateDoubts, recordLateWrites, recordNewLoss } from "./doubts.ts";
import { beginRecord, endRecord, recordEvents, recordEvidence, recordLastWrite, widenRecord } from "./facts.ts";
import type { Stall } from "./log-activity.ts";
import type { IncidentRecord } from "./record.ts";
import { INCIDENTS_TRACKED, type IncidentTable } from "./table.ts";
import { type WriteBlocker, maxPollGapMs, Writability } from "./writability.ts";

/** If no member polls for this long beyond the poll interval, that time is recorded as not observed. */
const GAP_MS = 4_000;
/** Shorter commit waits are ignored, because a replica that reconnects is briefly not streaming. */
const MIN_COMMIT_WAIT_MS = 1_000;
/**
 * Shorter periods are ignored, both pauses in writes and writes during an incident. They cannot be distinguished from
 * ordinary delays of the polls.
 */
const MIN_STALL_MS = 1_500;

export class IncidentRecorder {
  readonly #table: IncidentTable;
  readonly #findRequester: (op: number) => string | undefined;
  #writability = new Writability();
  /** The cached records, newest first. It is null until they are loaded. */
  #records: IncidentRecord[] | null = null;
  #isRecording = false;
  #lastWritable: ClusterState | null = null;

  constructor(table: IncidentTable, findRequester: (op: number) => string | undefined) {
    this.#table = table;
    this.#findRequester = findRequester;
  }

  /** Drops the cached state. Call this after a transaction has failed, or the storage was replaced. */
  reload(): void {
    [this.#records, this.#lastWritable, this.#writability] = [null, null, new Writability()];
  }

  /**
   * Call this inside the step's transaction, before its events are stored. It writes nothing while the cluster is idle.
   */
  observe(before: ClusterState, step: ClusterStep): void {
    const { state } = step;
    if (state.durable.phase.kind === "founding" || state.durable.installation.supersededBy !== null) return;
    if (!this.#records)
      [this.#records, this.#isRecording] = [this.#table.list(INCIDENTS_TRACKED), this.#table.gaps().length > 0];
    const records = this.#records;
    // After a coordinator takeover, the clock `at` starts from 0 again.
    if (state.live.originAt !== before.live.originAt) this.#writability = new Writability();
    if (this.#isRecording) this.#recordGap(before, step);
    const verdict = this.#writability.evaluate(before, state);
    if (verdict === "writable" && !this.#isRecording) {
      this.#table.addGap({ fromWallMs: 0, toWallMs: state.live.wallMs });
      this.#isRecording = true;
    }
    if (!this.#isRecording) return;
    if (typeof verdict === "object" && records[0]?.toWallMs !== null) this.#begin(records, verdict, before, step);
    if (verdict === "writable") this.#recordWritable(state);
    this.#updateRecords(records, before, step, verdict === "writable");
    const stall = this.#writability.log.takeStall();
    if (stall && records[0]?.toWallMs !== null) this.#recordStall(records, stall, state);
  }

  /**
   * Remembers the state at the primary's last poll, from which the next incident's record is built. Later steps are not
   * used: after a failure, a connector can report that its sessions are gone before the primary's poll is overdue.
   */
  #recordWritable(state: ClusterState): void {
    const { phase, epoch } = state.durable;
    const isPrimaryPoll = phase.kind === "reigning" && state.live.hosts[phase.primary]?.handledAt === state.live.at;
    if (isPrimaryPoll || this.#lastWritable?.durable.epoch !== epoch) this.#lastWritable = state;
  }

  #begin(records: IncidentRecord[], blocker: WriteBlocker, before: ClusterState, { state, events }: ClusterStep): void {
    if (blocker.cause === "commits-wait" && state.live.at - blocker.sinceAt < MIN_COMMIT_WAIT_MS) return;
    const [previous] = records;
    const record = beginRecord((previous?.id ?? 0) + 1, blocker, this.#lastWritable ?? before, state);
    record.fromWallMs = Math.min(state.live.wallMs, Math.max(record.fromWallMs, previous?.toWallMs ?? 0));
    record.by =
      events.find((event) => event.kind === "operator-command")?.by ??
      this.#findRequester(state.durable.operation?.op ?? 0);
    this.#add(records, record);
  }

  /**
   * Records a period in which the log did not grow, by widening the newest incident or adding a new one. Clients can be
   * blocked for longer than a symptom lasts, or with no symptom at all. That only shows once they write again.
   */
  #recordStall(records: IncidentRecord[], { fromAt, toAt, cause }: Stall, state: ClusterState): void {
    const toWallTime = (at: number): number => Math.round(state.live.wallMs - (state.live.at - at));
    const [newest, previous] = records;
    const toWallMs = toWallTime(toAt);
    if (newest && (newest.toWallMs ?? 0) >= toWallTime(fromAt) - maxPollGapMs(state)) {
      const fromWallMs = Math.max(toWallTime(fromAt), previous?.toWallMs ?? 0);
      this.#update(newest, (record) => widenRecord(record, { fromWallMs, toWallMs }));
    } else if (toAt - fromAt >= MIN_STALL_MS) {
      const record = beginRecord((newest?.id ?? 0) + 1, { cause, sinceAt: fromAt, isAtMost: true }, state, state);
      this.#add(records, { ...record, toWallMs, successor: record.member });
    }
  }

  #add(records: IncidentRecord[], record: IncidentRecord): void {
    records.unshift(record);
    records.splice(INCIDENTS_TRACKED);
    this.#table.save(record);
  }

  #updateRecords(records: IncidentRecord[], before: ClusterState, step: ClusterStep, isWritable: boolean): void {
    const { state, events } = step;
    const [newest] = records;
    const open = newest?.toWallMs === null ? newest : undefined;
    this.#update(open, (record) => {
      recordLastWrite(record, state);
      recordEvents(record, step);
      if (this.#mayHaveWritten(record, before, state)) record.isAtMost = true;
    });
    const moved = events.find((event) => event.kind === "sessions-moved");
    if (moved) {
      // A failover's sessions are counted after it has ended, when the next incident may have begun.
      const failover = before.live.awaitedMoves?.op === moved.op ? before.live.awaitedMoves : null;
      const incident = records.find(({ cause, epoch, fencedWallMs }) =>
        failover ? epoch < failover.to && fencedWallMs !== null : cause === "switch",
      );
      this.#update(incident, ({ sessions }) => {
        sessions.moved = moved.moved + moved.parked;
        if (failover) sessions.cut = moved.cut;
      });
    }
    for (const member of Object.keys(before.durable.members)) {
      const memberIncident = records.find(
        (each) =>
          (each.member === member && each.fencedWallMs !== null) ||
          each.doubts.some((doubt) => doubt.member === member),
      );
      if (
        memberIncident &&
        (memberIncident.bootId !== null || (!memberIncident.exit && state.live.hosts[member]?.poll.serverExit))
      )
        this.#update(memberIncident, (record) => recordEvidence(record, step));
      if (state.live.hosts[member]?.poll.server?.health.errant)
        this.#update(memberIncident, (record) => recordLateWrites(record, member, state));
      // An election can also record lost writes on an earlier winner whose promotion failed. So during an election,
      // losses go to the incident in progress.
      const isElection = events.some(({ kind }) => kind === "candidate-chosen");
      if (state.durable !== before.durable)
        this.#update(isElection ? open : memberIncident, (record) => recordNewLoss(record, member, before, state));
    }
    const inDoubt = state.durable === before.durable ? [] : records.filter(({ doubts }) => doubts.length > 0);
    for (const each of inDoubt) this.#update(each, (record) => updateDoubts(record, before, step));
    if (isWritable) this.#update(open, (record) => endRecord(record, state));
  }

  /** Whether clients may have written during this incident: the log kept growing, or no member reported for a while. */
  #mayHaveWritten({ fromWallMs }: IncidentRecord, before: ClusterState, state: ClusterState): boolean {
    const { fromAt, toAt } = this.#writability.log.growth;
    const beganAt = state.live.at - (state.live.wallMs - fromWallMs);
    return (
      toAt - Math.max(fromAt, beganAt) >= MIN_STALL_MS || state.live.at - lastMemberPollAt(before) > maxPollGapMs(state)
    );
  }

  /**
   * Records a gap in observation at the first poll after an outage of the coordinator, or after a silence of all
   * members.
   */
  #recordGap(before: ClusterState, { state, events }: ClusterStep): void {
    const { at, wallMs, hosts } = state.live;
    const lastPollAt = lastMemberPollAt(before);
    if (lastMemberPollAt(state) <= lastPollAt) return;
    // A restarted coordinator does not know when the last poll came, so it uses the time for which the agent got no
    // reply. If the agent has restarted too, it uses the time since the lease was last renewed. That is only the
    // fallback, because a standby's copy of the lease can be several renewals old.
    const { poll } = Object.values(hosts).find(({ handledAt }) => handledAt === at) ?? {};
    const isNewAgent = events.some(({ kind }) => kind === "agent-started");
    const awayMs = isNewAgent ? wallMs - (before.lease?.grantedWallMs ?? wallMs) : (poll?.unansweredMs ?? 0);
    const gapMs = Math.round(lastPollAt === -Infinity ? awayMs : at - lastPollAt);
    if (gapMs < state.durable.settings.pollMs + GAP_MS) return;
    this.#table.addGap({ fromWallMs: wallMs - gapMs, toWallMs: wallMs });
    this.#writability.recordGap(at - gapMs);
  }

  #update(record: IncidentRecord | undefined, change: (record: IncidentRecord) => unknown): void {
    if (!record) return;
    const before = JSON.stringify(record);
    change(record);
    if (JSON.stringify(record) !== before) this.#table.save(record);
  }
}
