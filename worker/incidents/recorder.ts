/**
 * Observes the state machine's steps, and records an incident for each period in which clients could not write. No
 * decision depends on these records. Spec: INCIDENT-1
 */
import { membersHeardAt } from "#shared/core/cluster/datasources.ts";
import type { ClusterState, ClusterStep } from "#shared/core/cluster/state.ts";
import { followDoubts, noteLateWrites, noteNewLoss } from "./doubts.ts";
import { beginRecord, endRecord, noteEvents, noteEvidence, noteLastWrite, widenRecord } from "./facts.ts";
import type { Stall } from "./log-activity.ts";
import type { IncidentRecord } from "./record.ts";
import { FOLLOWED, type IncidentTable } from "./table.ts";
import { type Obstacle, pauseMs, Writability } from "./writability.ts";

/** A silence of all members counts as a gap in observation once it exceeds the poll interval by this much. */
const GAP_MS = 4_000;
/** Shorter commit waits are ignored, because a replica that reconnects is briefly not streaming. */
const MIN_WAIT_MS = 1_000;
/** Shorter periods with or without writes cannot be told from the delays of the polls themselves. */
const MIN_STALL_MS = 1_500;

export class IncidentRecorder {
  readonly #table: IncidentTable;
  readonly #askerOf: (op: number) => string | undefined;
  #writability = new Writability();
  /** The cached records, newest first. It is null until they are loaded. */
  #records: IncidentRecord[] | null = null;
  #isRecording = false;
  #lastWritable: ClusterState | null = null;

  constructor(table: IncidentTable, askerOf: (op: number) => string | undefined) {
    this.#table = table;
    this.#askerOf = askerOf;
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
      [this.#records, this.#isRecording] = [this.#table.list(FOLLOWED), this.#table.gaps().length > 0];
    const records = this.#records;
    // After a coordinator takeover, the clock `at` starts from 0 again.
    if (state.live.originAt !== before.live.originAt) this.#writability = new Writability();
    if (this.#isRecording) this.#noteGap(before, step);
    const verdict = this.#writability.judge(before, state);
    if (verdict === "writable" && !this.#isRecording) {
      this.#table.addGap({ fromWallMs: 0, toWallMs: state.live.wallMs });
      this.#isRecording = true;
    }
    if (!this.#isRecording) return;
    if (typeof verdict === "object" && records[0]?.toWallMs !== null) this.#begin(records, verdict, before, step);
    if (verdict === "writable") this.#noteWritable(state);
    this.#follow(records, before, step, verdict === "writable");
    const stall = this.#writability.log.takeStall();
    if (stall && records[0]?.toWallMs !== null) this.#noteStall(records, stall, state);
  }

  /**
   * Keeps the state of the primary's own last poll, and not of any later step, because a connector can report that its
   * sessions are gone before the primary's poll is overdue.
   */
  #noteWritable(state: ClusterState): void {
    const { phase, epoch } = state.durable;
    const isHeard = phase.kind === "reigning" && state.live.hosts[phase.primary]?.handledAt === state.live.at;
    if (isHeard || this.#lastWritable?.durable.epoch !== epoch) this.#lastWritable = state;
  }

  #begin(records: IncidentRecord[], obstacle: Obstacle, before: ClusterState, { state, events }: ClusterStep): void {
    if (obstacle.cause === "commits-wait" && state.live.at - obstacle.sinceAt < MIN_WAIT_MS) return;
    const [previous] = records;
    const record = beginRecord((previous?.id ?? 0) + 1, obstacle, this.#lastWritable ?? before, state);
    record.fromWallMs = Math.min(state.live.wallMs, Math.max(record.fromWallMs, previous?.toWallMs ?? 0));
    record.by =
      events.find((event) => event.kind === "operator-command")?.by ?? this.#askerOf(state.durable.operation?.op ?? 0);
    this.#add(records, record);
  }

  /**
   * Records a stall of the log. Clients can be blocked for longer than a symptom lasts, or with no symptom at all, and
   * that only shows when they write again.
   */
  #noteStall(records: IncidentRecord[], { fromAt, toAt, cause }: Stall, state: ClusterState): void {
    const wallOf = (at: number): number => Math.round(state.live.wallMs - (state.live.at - at));
    const [newest, previous] = records;
    const toWallMs = wallOf(toAt);
    if (newest && (newest.toWallMs ?? 0) >= wallOf(fromAt) - pauseMs(state)) {
      const fromWallMs = Math.max(wallOf(fromAt), previous?.toWallMs ?? 0);
      this.#change(newest, (record) => widenRecord(record, { fromWallMs, toWallMs }));
    } else if (toAt - fromAt >= MIN_STALL_MS) {
      const record = beginRecord((newest?.id ?? 0) + 1, { cause, sinceAt: fromAt, isAtMost: true }, state, state);
      this.#add(records, { ...record, toWallMs, successor: record.member });
    }
  }

  #add(records: IncidentRecord[], record: IncidentRecord): void {
    records.unshift(record);
    records.splice(FOLLOWED);
    this.#table.save(record);
  }

  #follow(records: IncidentRecord[], before: ClusterState, step: ClusterStep, isWritable: boolean): void {
    const { state, events } = step;
    const [newest] = records;
    const open = newest?.toWallMs === null ? newest : undefined;
    this.#change(open, (record) => {
      noteLastWrite(record, state);
      noteEvents(record, step);
      if (this.#mayHaveWritten(record, before, state)) record.isAtMost = true;
    });
    const moved = events.find((event) => event.kind === "sessions-moved");
    if (moved)
      this.#change(
        records.find(({ cause }) => cause === "switch"),
        ({ sessions }) => (sessions.moved = moved.moved + moved.parked),
      );
    for (const member of Object.keys(before.durable.members)) {
      const fall = records.find(
        (each) =>
          (each.member === member && each.fencedWallMs !== null) ||
          each.doubts.some((doubt) => doubt.member === member),
      );
      if (fall && (fall.bootId !== null || (!fall.exit && state.live.hosts[member]?.poll.serverExit)))
        this.#change(fall, (record) => noteEvidence(record, step));
      if (state.live.hosts[member]?.poll.server?.health.errant)
        this.#change(fall, (record) => noteLateWrites(record, member, state));
      // An election also raises a doubt about a successor whose promotion has failed.
      const isElection = events.some(({ kind }) => kind === "candidate-chosen");
      if (state.durable !== before.durable)
        this.#change(isElection ? open : fall, (record) => noteNewLoss(record, member, before, state));
    }
    const inDoubt = state.durable === before.durable ? [] : records.filter(({ doubts }) => doubts.length > 0);
    for (const each of inDoubt) this.#change(each, (record) => followDoubts(record, before, step));
    if (isWritable) this.#change(open, (record) => endRecord(record, state));
  }

  /** Whether clients may have written during this incident: the log kept growing, or no member reported for a while. */
  #mayHaveWritten({ fromWallMs }: IncidentRecord, before: ClusterState, state: ClusterState): boolean {
    const { fromAt, toAt } = this.#writability.log.growth;
    const beganAt = state.live.at - (state.live.wallMs - fromWallMs);
    return toAt - Math.max(fromAt, beganAt) >= MIN_STALL_MS || state.live.at - membersHeardAt(before) > pauseMs(state);
  }

  /**
   * Records a gap in observation at the first poll after an outage of the coordinator, or after a silence of all
   * members.
   */
  #noteGap(before: ClusterState, { state, events }: ClusterStep): void {
    const { at, wallMs, hosts } = state.live;
    const heardAt = membersHeardAt(before);
    if (membersHeardAt(state) <= heardAt) return;
    // A restarted coordinator takes the length of the gap from the agent, unless that has restarted too. The lease is
    // only the fallback, because a standby's copy of it is older than its last renewal.
    const { poll } = Object.values(hosts).find(({ handledAt }) => handledAt === at) ?? {};
    const isNewAgent = events.some(({ kind }) => kind === "agent-started");
    const awayMs = isNewAgent ? wallMs - (before.lease?.grantedWallMs ?? wallMs) : (poll?.unansweredMs ?? 0);
    const gapMs = Math.round(heardAt === -Infinity ? awayMs : at - heardAt);
    if (gapMs < state.durable.settings.pollMs + GAP_MS) return;
    this.#table.addGap({ fromWallMs: wallMs - gapMs, toWallMs: wallMs });
    this.#writability.noteGap(at - gapMs);
  }

  #change(record: IncidentRecord | undefined, change: (record: IncidentRecord) => unknown): void {
    if (!record) return;
    const before = JSON.stringify(record);
    change(record);
    if (JSON.stringify(record) !== before) this.#table.save(record);
  }
}
