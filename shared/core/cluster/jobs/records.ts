/**
 * The common code of the listed jobs (backups and verifications), whose records are stored: which member runs a job,
 * and how it ended. These jobs can take hours and must not lock the dataservice, so they are not operations. One job of
 * each kind runs at a time. Spec: JOB-1, BACKUP-1, BACKUP-2
 */
import type { Backups } from "../../../domain/backup.ts";
import {
  JOB_NOUNS,
  type JobChanged,
  type JobRecord,
  type ListedJobKind,
  type ListedJobRequest,
} from "../../../domain/jobs.ts";
import type { Poll, JobRun } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { emit, type StepContext } from "../state/context.ts";
import { isReporting, isOnline, isStoppedByHost, activePrimary } from "../members/datasources.ts";
import { dataAgeMs } from "../members/replication.ts";
import {
  type ClusterResponse,
  refuseNoPrimary,
  refused,
  refuseWhileRestoring,
  refuseUnknownMember,
} from "../state/responses.ts";
import { silentSince } from "../state/silence.ts";
import type { ClusterState } from "../state/state.ts";
import { isRestoring } from "../state/voucher.ts";
import type { JobHandler } from "./kind.ts";

/** How many records of each kind are stored. The record of the last successful job is always stored in addition. */
const MAX_RECORDS = 20;
/**
 * A job fails if its agent is silent for this long. The time is long, so that a short silence does not throw away hours
 * of work.
 */
const SILENCE_TIMEOUT_MS = 120_000;
export const SCHEDULE = "schedule";

/** Where the records of each kind are stored. */
const FIELDS = { backup: "records", verify: "verifications" } as const;

/** What differs between backups and verifications. */
export interface ListedJobSpec {
  kind: ListedJobKind;
  /** The verb phrase that follows "cannot" in a refusal. */
  action: string;
  /**
   * Returns why this member cannot run the job, or null. Called only if the member is reporting, has a backup tool and
   * is not busy.
   */
  findBlocker: (state: ClusterState, name: MemberName, primary: MemberName) => string | null;
  /** The replica to prefer over all others. */
  preferred?: (state: ClusterState) => MemberName | undefined;
  /**
   * Whether the job would have failed in this way on any host, so that the failure does not count against its member.
   */
  isHostIndependent?: (failed: JobRecord) => boolean;
  /** Called when the agent has reported the end of the job. */
  onEnd?: (ctx: StepContext, record: JobRecord) => void;
  /** Records anything else that a member's poll reports for this kind. */
  recordPoll?: (ctx: StepContext, poll: Poll) => void;
  /** Begins a job if one is due. Called while none is running. */
  schedule: (ctx: StepContext, primary: MemberName) => void;
}

const NO_BACKUPS: Backups = { records: [], due: {} };

export function getBackups({ durable }: ClusterState): Backups {
  return durable.backups ?? NO_BACKUPS;
}

/** The records of this kind, newest first. */
export function getJobRecords(state: ClusterState, kind: ListedJobKind): readonly JobRecord[] {
  return getBackups(state)[FIELDS[kind]] ?? NO_BACKUPS.records;
}

export function runningJob(state: ClusterState, kind: ListedJobKind): JobRecord | undefined {
  return getJobRecords(state, kind).find((record) => record.state === "running");
}

export function lastGoodJob(state: ClusterState, kind: ListedJobKind): JobRecord | undefined {
  const { upgradedWallMs = -Infinity } = getBackups(state);
  return getJobRecords(state, kind).find(
    (record) => record.state === "done" && record.verified !== "failed" && record.startedWallMs > upgradedWallMs,
  );
}

/** The records of this kind, newest first, with the progress of the running job. */
export function listJobs(state: ClusterState, kind: ListedJobKind): (JobRecord & Pick<JobRun, "totalBytes">)[] {
  const withProgress = (record: JobRecord) => {
    const run = record.state === "running" ? findReportedRun(state, kind, record) : null;
    return {
      ...(run ? withReportedRun(record, run) : record),
      state: record.state,
      totalBytes: run?.totalBytes ?? null,
    };
  };
  return getJobRecords(state, kind).map(withProgress);
}

/**
 * The id under which the agent is told to run a job. It includes the start time, because a restored coordinator reuses
 * record numbers.
 */
function orderId({ id, startedWallMs }: JobRecord): string {
  return `${id}-${Math.floor(startedWallMs)}`;
}

/** What the member's agent last reported about this job. */
function findReportedRun({ live }: ClusterState, kind: ListedJobKind, record: JobRecord): JobRun | null {
  const run = live.hosts[record.member]?.poll.jobs?.[kind];
  return run?.id === orderId(record) ? run : null;
}

function withReportedRun(record: JobRecord, { state, bytes, label, code, detail, warnings }: JobRun): JobRecord {
  return { ...record, state, bytes, label, code, detail, ...(warnings && { warnings }) };
}

export function findJobOrder(state: ClusterState, kind: ListedJobKind, { host, backup }: Poll): string | undefined {
  const record = backup && runningJob(state, kind);
  return record?.member === host ? orderId(record) : undefined;
}

export function createListedHandler(spec: ListedJobSpec): JobHandler {
  return {
    recordPoll: (ctx, poll) => {
      if (!poll.backup || !Object.hasOwn(ctx.durable.members, poll.host)) return;
      recordEndedRuns(ctx, spec, poll);
      spec.recordPoll?.(ctx, poll);
    },
    advance: (ctx) => {
      const record = runningJob(ctx, spec.kind);
      if (record) return superviseJob(ctx, spec.kind, record);
      const primary = activePrimary(ctx);
      // A coordinator that has just started has not heard all members yet, and might pick a worse one.
      if (primary !== null && ctx.live.at >= 2 * ctx.durable.settings.pollMs) spec.schedule(ctx, primary);
    },
    order: (ctx, poll) => findJobOrder(ctx, spec.kind, poll),
  };
}

export function requestListedJob(
  ctx: StepContext,
  spec: ListedJobSpec,
  options: { request: ListedJobRequest; by: string },
): ClusterResponse {
  if (isRestoring(ctx)) return refuseWhileRestoring(ctx);
  const { request, by } = options;
  const { dataservice, members } = ctx.durable;
  const { kind } = spec;
  const [record, noun] = [runningJob(ctx, kind), JOB_NOUNS[kind]];
  if (request.kind === "cancel") {
    if (!record)
      return refused("wrong-state", `no ${noun} of '${dataservice}' is under way: \`backups\` lists the last ones`);
    failJob(ctx, kind, { ...record, code: "cancelled", detail: "an operator has cancelled it" });
    return { kind: "none" };
  }
  if (record)
    return refused(
      "wrong-state",
      `${noun} ${record.id} is under way on '${record.member}': wait for it to finish, or run \`cancel ${kind}\``,
    );
  const primary = activePrimary(ctx);
  if (primary === null) return refuseNoPrimary(ctx);
  const name = request.member ?? pickJobMember(ctx, spec, primary) ?? primary;
  if (!Object.hasOwn(members, name)) return refuseUnknownMember(ctx, name);
  const blocker = findJobBlocker(ctx, spec, name, primary);
  if (blocker !== null) return refused("wrong-state", `'${name}@${dataservice}' cannot ${spec.action}: ${blocker}`);
  beginJob(ctx, kind, name, by);
  return { kind: "none" };
}

export function findJobBlocker(
  state: ClusterState,
  spec: ListedJobSpec,
  name: MemberName,
  primary: MemberName,
): string | null {
  if (!isReporting(state, name)) return "its agent is not reporting";
  if (!state.live.hosts[name]?.poll.backup)
    return "its `agent.toml` names no backup tool. Add one as docs/operate/backups.md shows, and run `rex agent setup --apply` there";
  if (isPreempted(state, name)) return "a switch, or work on its server, is under way";
  return spec.findBlocker(state, name, primary);
}

function isPreempted(state: ClusterState, name: MemberName): boolean {
  const { plan } = state.durable;
  return (
    activePrimary(state) === null || plan?.kind === "switch" || plan?.member === name || isStoppedByHost(state, name)
  );
}

/** Whether a job was cancelled by an operator or for more urgent work, and did not fail by itself. */
export function wasCancelled({ code }: JobRecord): boolean {
  return code === "gave-way" || code === "cancelled";
}

/**
 * Picks the member to run a job. In order, it prefers a member whose last job of this kind has not failed, a replica,
 * the `preferred` member, and the member that ran the last good job. Spec: BACKUP-1, VERIFY-1
 */
export function pickJobMember(state: ClusterState, spec: ListedJobSpec, primary: MemberName): MemberName | undefined {
  const { members, settings } = state.durable;
  const isFresh = (name: MemberName) =>
    name === primary || (dataAgeMs(state, name) ?? Infinity) <= settings.maxLatencyMs;
  const rank = (name: MemberName): number => {
    const last = getJobRecords(state, spec.kind).find((record) => record.member === name && !wasCancelled(record));
    if (last?.state === "failed" && !spec.isHostIndependent?.(last)) return last.id + 1;
    if (name === primary) return 1;
    return name === spec.preferred?.(state) ? -Number.MAX_SAFE_INTEGER : -(last?.id ?? 0);
  };
  return Object.keys(members)
    .filter((name) => isOnline(state, name) && isFresh(name) && findJobBlocker(state, spec, name, primary) === null)
    .toSorted((a, b) => rank(a) - rank(b))[0];
}

/**
 * Records the jobs that an agent reports as ended. A job that completed before its cancellation arrived counts as good.
 */
function recordEndedRuns(ctx: StepContext, { kind, onEnd }: ListedJobSpec, { host }: Poll): void {
  for (const record of getJobRecords(ctx, kind)) {
    const run = record.member === host && record.state !== "done" ? findReportedRun(ctx, kind, record) : null;
    if (!run || run.state === "running" || (run.state === "failed" && record.state === "failed")) continue;
    const ended = withReportedRun(record, run);
    if (run.state === "failed") failJob(ctx, kind, { ...ended, bytes: null });
    else {
      endJob(ctx, kind, ended);
      emitJobEvent(ctx, kind, record, { kind: `${kind}-completed`, label: run.label });
    }
    onEnd?.(ctx, ended);
  }
}

function superviseJob(ctx: StepContext, kind: ListedJobKind, record: JobRecord): void {
  const { member: name } = record;
  const host = ctx.live.hosts[name];
  const giveUp = (code: string, detail: string) => failJob(ctx, kind, { ...record, code, detail });
  if (isPreempted(ctx, name)) giveUp("gave-way", "a failover, a switch or work on its server took priority");
  else if (!Object.hasOwn(ctx.durable.members, name) || ctx.live.at - silentSince(ctx, name) >= SILENCE_TIMEOUT_MS)
    giveUp("manager-stopped", "its agent has stopped reporting");
  else if (host && !host.poll.backup) giveUp("interrupted", "its agent no longer has a backup tool");
}

export function beginJob(ctx: StepContext, kind: ListedJobKind, member: MemberName, by: string): JobRecord {
  const records = getJobRecords(ctx, kind);
  const record: JobRecord = {
    id: (records[0]?.id ?? 0) + 1,
    member,
    epoch: ctx.durable.epoch,
    tool: ctx.live.hosts[member]?.poll.backup?.tool ?? "command",
    by,
    state: "running",
    startedWallMs: ctx.live.wallMs,
    endedWallMs: null,
    bytes: null,
    label: "",
    code: "",
    detail: "",
  };
  const good = lastGoodJob(ctx, kind);
  storeBackups(ctx, {
    [FIELDS[kind]]: [record, ...records].filter((each, index) => index < MAX_RECORDS || each === good),
  });
  emitJobEvent(ctx, kind, record, { kind: `${kind}-started`, by });
  return record;
}

/** Ends a job as failed. The caller sets `code` and `detail` in `record`. */
export function failJob(ctx: StepContext, kind: ListedJobKind, record: JobRecord): void {
  endJob(ctx, kind, { ...record, state: "failed" });
  emitJobEvent(ctx, kind, record, { kind: `${kind}-failed`, code: record.code, detail: record.detail });
}

function endJob(ctx: StepContext, kind: ListedJobKind, record: JobRecord): void {
  replaceJobRecord(ctx, kind, { ...record, endedWallMs: ctx.live.wallMs });
}

export function replaceJobRecord(ctx: StepContext, kind: ListedJobKind, record: JobRecord): void {
  storeBackups(ctx, {
    [FIELDS[kind]]: getJobRecords(ctx, kind).map((each) => (each.id === record.id ? record : each)),
  });
}

type JobChange<Event = JobChanged> = Event extends unknown ? Omit<Event, ListedJobKind | "member"> : never;

function emitJobEvent(
  ctx: StepContext,
  kind: ListedJobKind,
  { id, member }: JobRecord,
  { kind: what, ...more }: JobChange,
): void {
  // The cast is needed because the compiler cannot relate the computed field name to the kind of the event.
  emit(ctx, { kind: what, [kind]: id, member, ...more } as JobChanged);
}

export function storeBackups(ctx: StepContext, change: Partial<Backups>): void {
  ctx.durable = { ...ctx.durable, backups: { ...getBackups(ctx), ...change } };
}
