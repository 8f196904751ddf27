/** Changes the stored upgrade: its step, its hosts' jobs, its transcript and its operation. */
import type { MemberName } from "../../../domain/names.ts";
import type { UpgradeEvent, UpgradeFailure } from "../../../domain/upgrade.ts";
import { emit, type StepContext } from "../state/context.ts";
import { activePrimary } from "../members/datasources.ts";
import type { ClusterState, Upgrade } from "../state/state.ts";
import { jobOrders } from "../jobs/jobs.ts";
import type { Poll, Reply, JobRun, UpgradeOrder } from "../../../domain/messages.ts";
import { PROTOCOL_VERSION } from "../../../domain/version.ts";

export function getUpgrade({ durable: { upgrade } }: ClusterState): Upgrade {
  if (!upgrade) throw new Error("no upgrade is stored");
  return upgrade;
}

export function setUpgrade(ctx: StepContext, patch: Partial<Upgrade>): void {
  ctx.durable = { ...ctx.durable, upgrade: { ...getUpgrade(ctx), ...patch } };
}

export function forgetUpgrade(ctx: StepContext): void {
  const { upgrade: _, ...durable } = ctx.durable;
  ctx.durable = durable;
}

/** Logs a line of the upgrade's own transcript, also while a switch or a recovery is running for it. */
export function tell(
  ctx: StepContext,
  news: UpgradeEvent["news"],
  member: MemberName,
  more: Pick<UpgradeEvent, "detail" | "ms"> = {},
): void {
  const { op, to, operation } = getUpgrade(ctx);
  const entry = { kind: "upgrade-progress", op, to, news, member, ...more } as const;
  emit(ctx, entry);
  if (operation) ctx.effects.push({ kind: "transcript", op: operation.op, entry });
}

/** Ends the upgrade's operation, if it is still running. The upgrade itself may go on for members that are away. */
export function endUpgradeOperation(ctx: StepContext, code: UpgradeFailure | ""): void {
  const { operation } = getUpgrade(ctx);
  if (!operation) return;
  const state = code === "" ? "succeeded" : "failed";
  ctx.effects.push({ kind: "operation", record: { ...operation, state, code, endedWallMs: ctx.live.wallMs } });
  setUpgrade(ctx, { operation: null });
}

/** Orders a job, in place of the host's present one. */
export function orderJob(ctx: StepContext, name: MemberName, job: UpgradeOrder["job"]): void {
  const { to, jobs, primary } = getUpgrade(ctx);
  const order = { job, to, primary: activePrimary(ctx) ?? primary };
  // This change raises the version, so no later order gets the same id. Agents of 0.7.0 read their order from it.
  const id = [job, to, ctx.durable.version, order.primary].join(".");
  setUpgrade(ctx, { jobs: { ...jobs, [name]: { id, order } } });
}

/** Returns the result of the host's job once it has ended, and withdraws the order. Its warnings are passed on. */
export function takeResult(ctx: StepContext, name: MemberName): JobRun | null {
  const [{ [name]: job, ...jobs }, run] = [getUpgrade(ctx).jobs, ctx.live.hosts[name]?.poll.jobs?.upgrade];
  if (!job || run?.id !== job.id || run.state === "running") return null;
  setUpgrade(ctx, { jobs });
  for (const detail of run.warnings ?? []) tell(ctx, "warning", name, { detail });
  return run.code === "interrupted" ? { ...run, detail: "its agent was restarted" } : run;
}

/** Builds the reply's orders for jobs, with the upgrade's among them. */
export function orderAllJobs(ctx: StepContext, poll: Poll): Pick<Reply, "jobs" | "upgrade"> | undefined {
  const [others, job] = [jobOrders(ctx, poll), ctx.durable.upgrade?.jobs[poll.host]];
  if (!job) return others;
  return {
    jobs: { ...others?.jobs, upgrade: job.id },
    ...(poll.protocol === PROTOCOL_VERSION && { upgrade: job.order }),
  };
}
