/**
 * When and where a backup is made, and what became of it. A backup is a member's task and no operation: it can take hours, and must not
 * lock the dataservice. One runs at a time.
 * Spec: BACKUP-1, BACKUP-2
 */
import type { BackupRecord, BackupRun } from "../../domain/backup.ts";
import type { Poll } from "../../domain/messages.ts";
import type { MemberName } from "../../domain/names.ts";
import { emit, type StepContext } from "./context.ts";
import { isHeard, isOnline, isStoppedByHost, livingPrimary, streamsFrom } from "./datasources.ts";
import { dataAgeMs } from "./replication.ts";
import { type Answer, noPrimary, refused, restoring, unknownMember } from "./responses.ts";
import { silentSince } from "./silence.ts";
import type { ClusterState } from "./state.ts";
import { isRestoring } from "./voucher.ts";

/** Besides these, the last good one is always kept. */
const MAX_RECORDS = 20;
/** The timers of several hosts that fire within this time ask for the same backup. */
const SAME_ROUND_MS = 3_600_000;
/** Hours of work are not given up for a short silence. */
const SILENCE_TIMEOUT_MS = 120_000;
/** A scheduled backup that has given way is begun again after this pause, so many times in all. */
const RETRY_MS = 30_000;
const MAX_TRIES = 3;
/** How long a scheduled backup waits for a member that can make it. */
const MEMBER_TIMEOUT_MS = 60_000;
const SCHEDULE = "schedule";

export interface Backups {
  /** Newest first. */
  records: BackupRecord[];
  /** The last request of each host's timer. */
  due: Record<MemberName, string>;
  /** The newest scheduled backup: whose timers have asked for it, and how often it was begun. */
  round?: { wallMs: number; hosts: MemberName[]; tries: number };
}

/** `member` is null if the coordinator is to choose. */
export type BackupRequest = { kind: "begin"; member: MemberName | null } | { kind: "cancel" };

export interface BackupEvent {
  kind: "backup";
  at: number;
  wallMs: number;
  request: BackupRequest;
  by: string;
}

export type BackupChanged = { backup: number; member: MemberName } & (
  | { kind: "backup-started"; by: string }
  | { kind: "backup-completed"; label: string }
  | { kind: "backup-failed"; code: string; detail: string }
);

const NO_BACKUPS: Backups = { records: [], due: {} };

export function backupsOf({ durable }: ClusterState): Backups {
  return durable.backups ?? NO_BACKUPS;
}

function running(state: ClusterState): BackupRecord | undefined {
  return backupsOf(state).records.find((record) => record.state === "running");
}

/** With the time, because a restored coordinator uses numbers again. */
function orderId({ id, startedWallMs }: BackupRecord): string {
  return `${id}-${Math.floor(startedWallMs)}`;
}

/** What the member's agent last said of this backup. */
export function runOf({ live }: ClusterState, record: BackupRecord): BackupRun | null {
  const run = live.hosts[record.member]?.poll.backup?.run;
  return run?.id === orderId(record) ? run : null;
}

/** The field of the reply. */
export function backupOrder(state: ClusterState, { host, backup }: Poll): { backup: string } | undefined {
  const record = backup && running(state);
  return record?.member === host ? { backup: orderId(record) } : undefined;
}

export function requestBackup(ctx: StepContext, { request, by }: BackupEvent): Answer {
  if (isRestoring(ctx)) return restoring(ctx);
  const { dataservice, members } = ctx.durable;
  const record = running(ctx);
  if (request.kind === "cancel") {
    if (!record)
      return refused("wrong-state", `no backup of '${dataservice}' is under way: \`backups\` lists the last ones`);
    fail(ctx, record, "cancelled", "an operator has cancelled it");
    return { kind: "none" };
  }
  if (record)
    return refused(
      "wrong-state",
      `backup ${record.id} is under way on '${record.member}': wait for its end, or type \`cancel backup\``,
    );
  const primary = livingPrimary(ctx);
  if (primary === null) return noPrimary(ctx);
  const name = request.member ?? bestMember(ctx, primary) ?? primary;
  if (!Object.hasOwn(members, name)) return unknownMember(ctx, name);
  const obstacle = obstacleTo(ctx, name, primary);
  if (obstacle !== null) return refused("wrong-state", `'${name}@${dataservice}' cannot make a backup: ${obstacle}`);
  begin(ctx, name, by);
  return { kind: "none" };
}

function obstacleTo(state: ClusterState, name: MemberName, primary: MemberName): string | null {
  if (!isHeard(state, name)) return "its agent is not reporting";
  const report = state.live.hosts[name]?.poll.backup;
  if (!report)
    return "its `agent.toml` names no backup tool. Add one as docs/operate/backups.md shows, and run `rex agent setup --apply` there";
  if (mustGiveWay(state, name)) return "a switch, or work on its server, is under way";
  if (name === primary) return null;
  if (report.needsPrimary)
    return `${report.tool} backs up only the primary there: type \`datasource ${primary} backup\``;
  return streamsFrom(state, name, primary) ? null : `it does not replicate from '${primary}', so its data may be old`;
}

function mustGiveWay(state: ClusterState, name: MemberName): boolean {
  const { plan } = state.durable;
  return (
    livingPrimary(state) === null || plan?.kind === "switch" || plan?.member === name || isStoppedByHost(state, name)
  );
}

/** A member whose last backup has not failed comes first, then a replica, then the one that made the last good backup. */
function bestMember(state: ClusterState, primary: MemberName): MemberName | undefined {
  const { members, settings } = state.durable;
  const { records } = backupsOf(state);
  const isFresh = (name: MemberName) =>
    name === primary || (dataAgeMs(state, name) ?? Infinity) <= settings.maxLatencyMs;
  const rank = (name: MemberName): number => {
    const last = records.find(({ member, code }) => member === name && code !== "gave-way" && code !== "cancelled");
    if (last?.state === "failed") return last.id + 1;
    return name === primary ? 1 : -(last?.id ?? 0);
  };
  return Object.keys(members)
    .filter((name) => isOnline(state, name) && isFresh(name) && obstacleTo(state, name, primary) === null)
    .toSorted((a, b) => rank(a) - rank(b))[0];
}

/** Takes in what a poll says of its host's timer and backup. One that was complete before its cancellation arrived is good. */
export function noteBackups(ctx: StepContext, { host, backup }: Poll): void {
  if (!backup || !Object.hasOwn(ctx.durable.members, host)) return;
  for (const record of backupsOf(ctx).records) {
    const run = record.member === host && record.state !== "done" ? runOf(ctx, record) : null;
    const warned = { ...record, ...(run?.warnings && { warnings: run.warnings }) };
    if (run?.state === "failed" && record.state === "running") fail(ctx, warned, run.code, run.detail);
    if (run?.state !== "done") continue;
    end(ctx, { ...warned, state: "done", bytes: run.bytes, label: run.label, code: "", detail: "" });
    emit(ctx, { kind: "backup-completed", backup: record.id, member: host, label: run.label });
  }
  if (backup.due !== undefined && backup.due !== backupsOf(ctx).due[host]) noteTimer(ctx, host, backup.due);
}

function noteTimer(ctx: StepContext, host: MemberName, token: string): void {
  const { due, round } = backupsOf(ctx);
  const { wallMs } = ctx.live;
  const joins = round && wallMs - round.wallMs < SAME_ROUND_MS && !round.hosts.includes(host);
  const next = joins ? { ...round, hosts: [...round.hosts, host] } : { wallMs, hosts: [host], tries: 0 };
  store(ctx, { due: { ...due, [host]: token }, round: next });
}

/** Ends a backup that cannot or must not continue, and begins a scheduled one. */
export function advanceBackups(ctx: StepContext): void {
  const record = running(ctx);
  if (record) return watch(ctx, record);
  const {
    round,
    records: [last],
  } = backupsOf(ctx);
  const primary = livingPrimary(ctx);
  // A coordinator that has just started has not heard all that could make it.
  if (!round || primary === null || ctx.live.at < 2 * ctx.durable.settings.pollMs) return;
  const hasGivenWay = last?.by === SCHEDULE && last.code === "gave-way";
  const isRetry = hasGivenWay && round.tries < MAX_TRIES && ctx.live.wallMs - (last.endedWallMs ?? 0) >= RETRY_MS;
  if (round.tries > 0 && !isRetry) return;
  const name = bestMember(ctx, primary);
  const waitedMs = Math.min(ctx.live.wallMs - round.wallMs, ctx.live.at - ctx.live.phaseAt);
  if (name === undefined && (waitedMs < MEMBER_TIMEOUT_MS || ctx.durable.plan !== null || !isHeard(ctx, primary)))
    return;
  store(ctx, { round: { ...round, tries: round.tries + 1 } });
  const begun = begin(ctx, name ?? primary, SCHEDULE);
  if (name === undefined)
    fail(ctx, begun, "no-member", `no replica can make it, nor the primary: ${obstacleTo(ctx, primary, primary)}`);
}

function watch(ctx: StepContext, record: BackupRecord): void {
  const { member: name } = record;
  const host = ctx.live.hosts[name];
  if (mustGiveWay(ctx, name)) fail(ctx, record, "gave-way", "a failover, a switch or work on its server went first");
  else if (!Object.hasOwn(ctx.durable.members, name) || ctx.live.at - silentSince(ctx, name) >= SILENCE_TIMEOUT_MS)
    fail(ctx, record, "manager-stopped", "its agent has stopped reporting");
  else if (host && !host.poll.backup) fail(ctx, record, "interrupted", "its agent no longer has a backup tool");
}

function begin(ctx: StepContext, member: MemberName, by: string): BackupRecord {
  const { records } = backupsOf(ctx);
  const record: BackupRecord = {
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
  const good = records.find(({ state }) => state === "done");
  store(ctx, { records: [record, ...records].filter((each, index) => index < MAX_RECORDS || each === good) });
  emit(ctx, { kind: "backup-started", backup: record.id, member, by });
  return record;
}

function fail(ctx: StepContext, record: BackupRecord, code: string, detail: string): void {
  end(ctx, { ...record, state: "failed", code, detail });
  emit(ctx, { kind: "backup-failed", backup: record.id, member: record.member, code, detail });
}

function end(ctx: StepContext, record: BackupRecord): void {
  const ended = { ...record, endedWallMs: ctx.live.wallMs };
  store(ctx, { records: backupsOf(ctx).records.map((each) => (each.id === record.id ? ended : each)) });
}

function store(ctx: StepContext, change: Partial<Backups>): void {
  ctx.durable = { ...ctx.durable, backups: { ...backupsOf(ctx), ...change } };
}
