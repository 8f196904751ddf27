/**
 * Observes the state machine's steps, and records an incident for each period in which clients could not write. No
 * decision depends on these records. Spec: INCIDENT-1
 *
 * Incidents cannot be computed from events afterwards. Events do not say when writes stopped or how current each
 * replica was, and they expire sooner.
 */
import { findConflict } from "#shared/core/cluster/operations/conflicts.ts";
import { hasReported, lastMemberPollAt } from "#shared/core/cluster/members/datasources.ts";
import type { ClusterState, ClusterStep } from "#shared/core/cluster/state/state.ts";
import { isRestoring } from "#shared/core/cluster/state/voucher.ts";
import type { MemberName } from "#shared/domain/names.ts";
import { updateDoubts, recordLateWrites, recordNewLoss } from "./doubts.ts";
import {
  beginRecord,
  endRecord,
  recordEvents,
  recordEvidence,
  recordLastWrite,
  recordLeasedPosition,
  toWallTime,
  widenRecord,
} from "./facts.ts";
import { recordLocalOutages } from "./local-outages.ts";
import type { Stall } from "./log-activity.ts";
import { describeLoss } from "./loss-text.ts";
import type { IncidentCause, IncidentRecord, Span } from "./record.ts";
import { INCIDENTS_TRACKED, type IncidentTable } from "./table.ts";
import { type WriteBlocker, maxPollGapMs, Writability } from "./writability.ts";

/** If nothing shows for this long beyond the poll interval whether clients can write, that time was not observed. */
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
  #writability: Writability | null = null;
  #isWritable = false;
  /** The cached records, newest first. It is null until they are loaded. */
  #records: IncidentRecord[] | null = null;
  /** The end of the newest gap in observation, or the start of the history. It is null until recording begins. */
  #gapEndWallMs: number | null = null;
  /** When an earlier instance of the coordinator last heard a member. */
  #heardWallMs = 0;
  #lastWritable: ClusterState | null = null;

  constructor(table: IncidentTable, findRequester: (op: number) => string | undefined) {
    this.#table = table;
    this.#findRequester = findRequester;
  }

  /** Drops the cached state. Call this after a transaction has failed, or the storage was replaced. */
  reload(): void {
    [this.#records, this.#lastWritable, this.#writability] = [null, null, null];
  }

  /** Why clients cannot write, or may be unable to, as of the last step. Null if they can, or nothing is observed. */
  get writeDoubt(): IncidentCause | null {
    if (!this.#writability || this.#isWritable) return null;
    const [newest] = this.#records ?? [];
    return newest?.toWallMs === null ? newest.cause : (this.#writability.suspected?.cause ?? "no-primary");
  }

  /** Returns the gap in observation that lasts until now, if any. It is stored only when it ends. */
  findOpenGap(state: ClusterState): Span | null {
    const suspected = this.#isWritable ? null : this.#writability?.suspected;
    return suspected ? this.#findGap(state, suspected.sinceAt, state.live.at) : null;
  }

  /** Lists the periods in which the member's unsettled losses were written, oldest first. */
  listLossWindows(member: MemberName): Span[] {
    return (this.#records ?? [])
      .filter(({ doubts }) => doubts.some((doubt) => doubt.member === member && doubt.end === undefined))
      .flatMap((record) => describeLoss(record).window ?? [])
      .toReversed();
  }

  /**
   * Call this inside the step's transaction, before its events are stored. It writes nothing while the cluster is idle.
   */
  observe(before: ClusterState, step: ClusterStep): void {
    const { state } = step;
    if (state.durable.phase.kind === "founding" || state.durable.installation.supersededBy !== null)
      return this.reload();
    if (!this.#records)
      [this.#records, this.#gapEndWallMs] = [
        this.#table.list(INCIDENTS_TRACKED),
        this.#table.gaps().at(-1)?.toWallMs ?? null,
      ];
    const records = this.#records;
    const writability = (this.#writability ??= new Writability(findLeaseRenewalAt(before)));
    if (this.#recordSilence(before, state)) writability.recordGap();
    if (this.#gapEndWallMs !== null) this.#recordLocalOutages(records, step, writability.confirmedAt);
    const doubtedAt = writability.suspected?.sinceAt;
    const verdict = writability.evaluate(before, state);
    this.#isWritable = verdict === "writable";
    if (this.#isWritable && this.#gapEndWallMs === null) this.#addGap({ fromWallMs: 0, toWallMs: state.live.wallMs });
    if (this.#gapEndWallMs === null) return;
    if (typeof verdict === "object" && records[0]?.toWallMs !== null) this.#begin(records, verdict, before, step);
    if (this.#isWritable) this.#recordWritable(state);
    this.#updateRecords(records, before, step, this.#isWritable);
    const stall = writability.log.takeStall();
    if (stall && records[0]?.toWallMs !== null) this.#recordStall(records, stall, state);
    if (doubtedAt === undefined) return;
    const fromAt = doubtedAt + before.live.originAt - state.live.originAt;
    this.#recordRedating(records, state, [fromAt, writability.suspected?.sinceAt ?? state.live.at]);
  }

  #recordLocalOutages(records: IncidentRecord[], { state, events }: ClusterStep, confirmedAt: number): void {
    const confirmedWallMs = toWallTime(confirmedAt, state);
    for (const record of recordLocalOutages(records[0], { state, events, confirmedWallMs })) {
      if (record.id === records[0]?.id) records.shift();
      this.#add(records, record);
    }
  }

  /**
   * Records that writes were in doubt since `oldAt`, and now are since `newAt`, which is the present if the doubt is
   * over. A later symptom can show that an incident began earlier. A doubt that ends without an incident leaves a gap.
   */
  #recordRedating([newest, previous]: IncidentRecord[], state: ClusterState, [oldAt, newAt]: [number, number]): void {
    const gap = this.#findGap(state, oldAt, newAt);
    if (gap) this.#addGap(gap);
    if (newAt >= oldAt || newest?.toWallMs !== null) return;
    const fromWallMs = Math.max(toWallTime(newAt, state), previous?.toWallMs ?? 0);
    this.#update(newest, (record) => widenRecord(record, { fromWallMs, toWallMs: state.live.wallMs }));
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
    const [[previous], last] = [records, this.#lastWritable];
    const record = beginRecord((previous?.id ?? 0) + 1, blocker, last ?? before, state);
    const hosts = Object.keys(state.durable.identities).filter((host) => hasReported(state, host));
    const isCounted =
      last && last.live.wallMs >= (this.#gapEndWallMs ?? 0) && hosts.every((host) => last.live.hosts[host]);
    if (!isCounted) record.sessions.open = null;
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
    const [newest, previous] = records;
    const toWallMs = toWallTime(toAt, state);
    if (newest && (newest.toWallMs ?? 0) >= toWallTime(fromAt, state) - maxPollGapMs(state)) {
      const fromWallMs = Math.max(toWallTime(fromAt, state), previous?.toWallMs ?? 0);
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
      recordLeasedPosition(record, { ...before, live: state.live });
      recordEvents(record, step);
      const mayHaveWritten = this.#mayHaveWritten(record, before, state);
      // After a long pause between polls, the end may have come earlier than it was seen.
      const isEndVague = isWritable && state.live.at - lastMemberPollAt(before) > MIN_STALL_MS;
      if (isEndVague || mayHaveWritten) record.isAtMost = true;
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
      const evidence = findConflict(before, member) === undefined ? findConflict(state, member) : undefined;
      if (evidence !== undefined)
        for (const each of listSuspects(records, member))
          this.#update(each, (record) => (record.conflict ??= { member, evidence }));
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
    const { fromAt = 0, toAt = -Infinity } = this.#writability?.log.growth ?? {};
    const beganAt = state.live.at - (state.live.wallMs - fromWallMs);
    return (
      toAt - Math.max(fromAt, beganAt) >= MIN_STALL_MS || state.live.at - lastMemberPollAt(before) > maxPollGapMs(state)
    );
  }

  /**
   * Records a gap in observation at the first poll after an outage of the coordinator, or after a silence of all
   * members. Returns whether there was one.
   */
  #recordSilence(before: ClusterState, state: ClusterState): boolean {
    const { wallMs, hosts } = state.live;
    const { poll } = Object.values(hosts).find((host) => host.poll !== before.live.hosts[host.poll.host]?.poll) ?? {};
    if (!poll?.server || this.#gapEndWallMs === null) return false;
    const { clocks, nonceClocks } = poll;
    const lastPollAt = lastMemberPollAt(before);
    if (lastPollAt === -Infinity) {
      // A restarted coordinator does not know when the last poll came. That was no earlier than the lease's renewal,
      // and than the last reply to this agent, which the agent knows unless it has restarted too. After a restore, that
      // reply belongs to a time whose records are lost.
      const replied = isRestoring(state) ? null : nonceClocks;
      const agoMs = replied && Math.max(clocks.monoMs - replied.monoMs, clocks.bootMs - replied.bootMs);
      this.#heardWallMs = Math.max(
        toWallTime(findLeaseRenewalAt(before), before),
        Math.round(wallMs - (agoMs ?? Infinity)),
      );
    }
    const fromWallMs = Math.max(this.#gapEndWallMs, this.#heardWallMs, toWallTime(lastPollAt, before));
    if (!isGap(state, wallMs - fromWallMs)) return false;
    this.#addGap({ fromWallMs, toWallMs: wallMs });
    return true;
  }

  /** Returns the part of this period that no gap or incident covers yet, if it is long enough to count. */
  #findGap(state: ClusterState, fromAt: number, toAt: number): Span | null {
    const [newest] = this.#records ?? [];
    if (this.#gapEndWallMs === null || newest?.toWallMs === null) return null;
    const fromWallMs = Math.max(
      toWallTime(fromAt, state),
      this.#gapEndWallMs,
      this.#heardWallMs,
      newest?.toWallMs ?? 0,
    );
    const toWallMs = toWallTime(toAt, state);
    return isGap(state, toWallMs - fromWallMs) ? { fromWallMs, toWallMs } : null;
  }

  #addGap(gap: Span): void {
    this.#table.addGap(gap);
    this.#gapEndWallMs = gap.toWallMs;
  }

  #update(record: IncidentRecord | undefined, change: (record: IncidentRecord) => unknown): void {
    if (!record) return;
    const before = JSON.stringify(record);
    change(record);
    if (JSON.stringify(record) !== before) this.#table.save(record);
  }
}

/**
 * The incidents that may have left rows behind on a member whose data differs from the primary's: the last change of
 * the primary, and the last one that replaced this member. Spec: REBUILD-9
 */
function listSuspects(records: IncidentRecord[], name: string): (IncidentRecord | undefined)[] {
  const changes = records.filter(
    ({ fencedWallMs, member, successor }) => fencedWallMs !== null && successor !== member,
  );
  return [changes[0], changes.find(({ member }) => member === name)];
}

function isGap({ durable }: ClusterState, ms: number): boolean {
  return ms >= durable.settings.pollMs + GAP_MS;
}

/** When the primary was last known to be alive, by its stored lease. Without one, that is the present. */
function findLeaseRenewalAt({ lease, live }: ClusterState): number {
  return live.at - Math.max(0, live.wallMs - (lease?.grantedWallMs || live.wallMs));
}
