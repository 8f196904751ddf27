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
  type JobRun,
  type ListedKind,
  type ListedRequest,
} from "../../../domain/jobs.ts";
import type { Poll } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { emit, type StepContext } from "../context.ts";
import { isHeard, isOnline, isStoppedByHost, livingPrimary } from "../datasources.ts";
import { dataAgeMs } from "../replication.ts";
import { type Answer, noPrimary, refused, restoring, unknownMember } from "../responses.ts";
import { silentSince } from "../silence.ts";
import type { ClusterState } from "../state.ts";
import { isRestoring } from "../voucher.ts";
import type { Kind } from "./kind.ts";

/** The last good record is always kept in addition to these. */
const MAX_RECORDS = 20;
/** This is long, so that a short silence of the agent does not throw away hours of work. */
const SILENCE_TIMEOUT_MS = 120_000;
export const SCHEDULE = "schedule";

/** Where the records of each kind are stored. */
const FIELDS = { backup: "records", verify: "verifications" } as const;

/** What differs between backups and verifications. */
export interface Listed {
  kind: ListedKind;
  /** The verb phrase that follows "cannot" in a refusal. */
  deed: string;
  /**
   * Returns why this member cannot run the job, or null. Called only if the member is reporting, has a backup tool and
   * is not busy.
   */
  obstacle: (state: ClusterState, name: MemberName, primary: MemberName) => string | null;
  /** The replica to prefer over all others. */
  preferred?: (state: ClusterState) => MemberName | undefined;
  /**
   * Whether the job would have failed in this way on any host, so that the failure does not count against its member.
   */
  isNotOfHost?: (failed: JobRecord) => boolean;
  /** Called when the agent has reported the end of the job. */
  onEnd?: (ctx: StepContext, record: JobRecord) => void;
  /** Records anything else that a member's poll reports for this kind. */
  take?: (ctx: StepContext, poll: Poll) => void;
  /** Begins a job if one is due. Called while none is running. */
  schedule: (ctx: StepContext, primary: MemberName) => void;
}

const NO_BACKUPS: Backups = { records: [], due: {} };

export function backupsOf({ durable }: ClusterState): Backups {
  return durable.backups ?? NO_BACKUPS;
}

/** The records of this kind, newest first. */
export function recordsOf(state: ClusterState, kind: ListedKind): readonly JobRecord[] {
  return backupsOf(state)[FIELDS[kind]] ?? NO_BACKUPS.records;
}

export function running(state: ClusterState, kind: ListedKind): JobRecord | undefined {
  return recordsOf(state, kind).find((record) => record.state === "running");
}

export function lastGood(state: ClusterState, kind: ListedKind): JobRecord | undefined {
  const { upgradedWallMs = -Infinity } = backupsOf(state);
  return recordsOf(state, kind).find(
    (record) => record.state === "done" && record.verified !== "failed" && record.startedWallMs > upgradedWallMs,
  );
}

/** The records of this kind, newest first, with the progress of the running job. */
export function listOf(state: ClusterState, kind: ListedKind): (JobRecord & Pick<JobRun, "totalBytes">)[] {
  const withProgress = (record: JobRecord) => {
    const run = record.state === "running" ? runOf(state, kind, record) : null;
    return { ...(run ? reported(record, run) : record), state: record.state, totalBytes: run?.totalBytes ?? null };
  };
  return recordsOf(state, kind).map(withProgress);
}

/** The id includes the start time, because a restored coordinator reuses record numbers. */
function orderId({ id, startedWallMs }: JobRecord): string {
  return `${id}-${Math.floor(startedWallMs)}`;
}

/** What the member's agent last reported about this job. */
function runOf({ live }: ClusterState, kind: ListedKind, record: JobRecord): JobRun | null {
  const run = live.hosts[record.member]?.poll.jobs?.[kind];
  return run?.id === orderId(record) ? run : null;
}

function reported(record: JobRecord, { state, bytes, label, code, detail, warnings }: JobRun): JobRecord {
  return { ...record, state, bytes, label, code, detail, ...(warnings && { warnings }) };
}

export function orderOf(state: ClusterState, kind: ListedKind, { host, backup }: Poll): string | undefined {
  const record = backup && running(state, kind);
  return record?.member === host ? orderId(record) : undefined;
}

export function listedKind(row: Listed): Kind {
  return {
    take: (ctx, poll) => {
      if (!poll.backup || !Object.hasOwn(ctx.durable.members, poll.host)) return;
      noteRuns(ctx, row, poll);
      row.take?.(ctx, poll);
    },
    advance: (ctx) => {
      const record = running(ctx, row.kind);
      if (record) return watch(ctx, row.kind, record);
      const primary = livingPrimary(ctx);
      // A coordinator that has just started has not heard all members yet, and might pick a worse one.
      if (primary !== null && ctx.live.at >= 2 * ctx.durable.settings.pollMs) row.schedule(ctx, primary);
    },
    order: (ctx, poll) => orderOf(ctx, row.kind, poll),
  };
}

export function requestListed(ctx: StepContext, row: Listed, asked: { request: ListedRequest; by: string }): Answer {
  if (isRestoring(ctx)) return restoring(ctx);
  const { request, by } = asked;
  const { dataservice, members } = ctx.durable;
  const { kind } = row;
  const [record, noun] = [running(ctx, kind), JOB_NOUNS[kind]];
  if (request.kind === "cancel") {
    if (!record)
      return refused("wrong-state", `no ${noun} of '${dataservice}' is under way: \`backups\` lists the last ones`);
    fail(ctx, kind, { ...record, code: "cancelled", detail: "an operator has cancelled it" });
    return { kind: "none" };
  }
  if (record)
    return refused(
      "wrong-state",
      `${noun} ${record.id} is under way on '${record.member}': wait for it to finish, or run \`cancel ${kind}\``,
    );
  const primary = livingPrimary(ctx);
  if (primary === null) return noPrimary(ctx);
  const name = request.member ?? bestMember(ctx, row, primary) ?? primary;
  if (!Object.hasOwn(members, name)) return unknownMember(ctx, name);
  const obstacle = obstacleTo(ctx, row, name, primary);
  if (obstacle !== null) return refused("wrong-state", `'${name}@${dataservice}' cannot ${row.deed}: ${obstacle}`);
  begin(ctx, kind, name, by);
  return { kind: "none" };
}

export function obstacleTo(state: ClusterState, row: Listed, name: MemberName, primary: MemberName): string | null {
  if (!isHeard(state, name)) return "its agent is not reporting";
  if (!state.live.hosts[name]?.poll.backup)
    return "its `agent.toml` names no backup tool. Add one as docs/operate/backups.md shows, and run `rex agent setup --apply` there";
  if (mustGiveWay(state, name)) return "a switch, or work on its server, is under way";
  return row.obstacle(state, name, primary);
}

function mustGiveWay(state: ClusterState, name: MemberName): boolean {
  const { plan } = state.durable;
  return (
    livingPrimary(state) === null || plan?.kind === "switch" || plan?.member === name || isStoppedByHost(state, name)
  );
}

/** Whether a job was cancelled by an operator or for more urgent work, and did not fail by itself. */
export function wasCalledOff({ code }: JobRecord): boolean {
  return code === "gave-way" || code === "cancelled";
}

/**
 * Picks the member to run a job. In order, it prefers a member whose last job of this kind has not failed, a replica,
 * the `preferred` member, and the member that ran the last good job.
 */
export function bestMember(state: ClusterState, row: Listed, primary: MemberName): MemberName | undefined {
  const { members, settings } = state.durable;
  const isFresh = (name: MemberName) =>
    name === primary || (dataAgeMs(state, name) ?? Infinity) <= settings.maxLatencyMs;
  const rank = (name: MemberName): number => {
    const last = recordsOf(state, row.kind).find((record) => record.member === name && !wasCalledOff(record));
    if (last?.state === "failed" && !row.isNotOfHost?.(last)) return last.id + 1;
    if (name === primary) return 1;
    return name === row.preferred?.(state) ? -Number.MAX_SAFE_INTEGER : -(last?.id ?? 0);
  };
  return Object.keys(members)
    .filter((name) => isOnline(state, name) && isFresh(name) && obstacleTo(state, row, name, primary) === null)
    .toSorted((a, b) => rank(a) - rank(b))[0];
}

/**
 * Records the jobs that an agent reports as ended. A job that completed before its cancellation arrived counts as good.
 */
function noteRuns(ctx: StepContext, { kind, onEnd }: Listed, { host }: Poll): void {
  for (const record of recordsOf(ctx, kind)) {
    const run = record.member === host && record.state !== "done" ? runOf(ctx, kind, record) : null;
    if (!run || run.state === "running" || (run.state === "failed" && record.state === "failed")) continue;
    const ended = reported(record, run);
    if (run.state === "failed") fail(ctx, kind, { ...ended, bytes: null });
    else {
      end(ctx, kind, ended);
      tell(ctx, kind, record, { kind: `${kind}-completed`, label: run.label });
    }
    onEnd?.(ctx, ended);
  }
}

function watch(ctx: StepContext, kind: ListedKind, record: JobRecord): void {
  const { member: name } = record;
  const host = ctx.live.hosts[name];
  const giveUp = (code: string, detail: string) => fail(ctx, kind, { ...record, code, detail });
  if (mustGiveWay(ctx, name)) giveUp("gave-way", "a failover, a switch or work on its server took priority");
  else if (!Object.hasOwn(ctx.durable.members, name) || ctx.live.at - silentSince(ctx, name) >= SILENCE_TIMEOUT_MS)
    giveUp("manager-stopped", "its agent has stopped reporting");
  else if (host && !host.poll.backup) giveUp("interrupted", "its agent no longer has a backup tool");
}

export function begin(ctx: StepContext, kind: ListedKind, member: MemberName, by: string): JobRecord {
  const records = recordsOf(ctx, kind);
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
  const good = lastGood(ctx, kind);
  store(ctx, { [FIELDS[kind]]: [record, ...records].filter((each, index) => index < MAX_RECORDS || each === good) });
  tell(ctx, kind, record, { kind: `${kind}-started`, by });
  return record;
}

/** Ends a job as failed. The caller sets `code` and `detail` in `record`. */
export function fail(ctx: StepContext, kind: ListedKind, record: JobRecord): void {
  end(ctx, kind, { ...record, state: "failed" });
  tell(ctx, kind, record, { kind: `${kind}-failed`, code: record.code, detail: record.detail });
}

function end(ctx: StepContext, kind: ListedKind, record: JobRecord): void {
  replace(ctx, kind, { ...record, endedWallMs: ctx.live.wallMs });
}

export function replace(ctx: StepContext, kind: ListedKind, record: JobRecord): void {
  store(ctx, { [FIELDS[kind]]: recordsOf(ctx, kind).map((each) => (each.id === record.id ? record : each)) });
}

type Change<Event = JobChanged> = Event extends unknown ? Omit<Event, ListedKind | "member"> : never;

function tell(ctx: StepContext, kind: ListedKind, { id, member }: JobRecord, { kind: what, ...more }: Change): void {
  // The cast is needed because the compiler cannot relate the computed field name to the kind of the event.
  emit(ctx, { kind: what, [kind]: id, member, ...more } as JobChanged);
}

export function store(ctx: StepContext, change: Partial<Backups>): void {
  ctx.durable = { ...ctx.durable, backups: { ...backupsOf(ctx), ...change } };
}
