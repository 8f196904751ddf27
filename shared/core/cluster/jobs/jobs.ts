/**
 * The table of job kinds (checks, backups and verifications), and the functions through which a coordinator step
 * reaches them. Spec: JOB-1
 */
import { JOB_KINDS, type JobEvent, type JobKind, type JobOrders } from "../../../domain/jobs.ts";
import type { Poll } from "../../../domain/messages.ts";
import { recordArchiveReport } from "./archive.ts";
import type { StepContext } from "../state/context.ts";
import { isDeciding, refuseNotDeciding } from "../coordinators/installation.ts";
import type { ClusterResponse } from "../state/responses.ts";
import { BACKUPS } from "./backups.ts";
import { CHECKS, requestChecks } from "./checks.ts";
import type { JobHandler } from "./kind.ts";
import { createListedHandler, requestListedJob } from "./records.ts";
import { VERIFICATIONS } from "./verifications.ts";
import { requestProfiles } from "../members/profiles.ts";
import { UPGRADE_JOBS } from "../upgrade/record.ts";

const LISTED = { backup: BACKUPS, verify: VERIFICATIONS };
const KINDS: Record<JobKind, JobHandler> = {
  check: CHECKS,
  upgrade: UPGRADE_JOBS,
  backup: createListedHandler(BACKUPS),
  verify: createListedHandler(VERIFICATIONS),
};

export function recordJobReports(ctx: StepContext, poll: Poll): void {
  for (const kind of JOB_KINDS) KINDS[kind].recordPoll(ctx, poll);
  recordArchiveReport(ctx, poll);
}

export function advanceJobs(ctx: StepContext): void {
  for (const kind of JOB_KINDS) KINDS[kind].advance?.(ctx);
}

/** Builds the `jobs` field of the reply; undefined if no job is to run on this host. */
export function jobOrders(ctx: StepContext, poll: Poll): { jobs: JobOrders } | undefined {
  let jobs: JobOrders | undefined;
  for (const kind of JOB_KINDS) {
    const id = KINDS[kind].order(ctx, poll);
    if (id !== undefined) (jobs ??= {})[kind] = id;
  }
  return jobs && { jobs };
}

export function requestJob(ctx: StepContext, { request, by }: Pick<JobEvent, "request" | "by">): ClusterResponse {
  if (request.kind !== "check")
    return isDeciding(ctx) ? requestListedJob(ctx, LISTED[request.job], { request, by }) : refuseNotDeciding(ctx);
  requestProfiles(ctx, "requested");
  requestChecks(ctx, request.gapMs);
  return { kind: "none" };
}
