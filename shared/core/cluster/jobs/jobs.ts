/**
 * The table of job kinds (checks, backups and verifications), and the functions through which a coordinator step
 * reaches them. Spec: JOB-1
 */
import type { JobEvent, JobKind } from "../../../domain/jobs.ts";
import type { Poll, JobOrders } from "../../../domain/messages.ts";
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

const LISTED = { backup: BACKUPS, verify: VERIFICATIONS };
const KINDS = Object.entries({
  check: CHECKS,
  backup: createListedHandler(BACKUPS),
  verify: createListedHandler(VERIFICATIONS),
}) as [JobKind, JobHandler][];

export function recordJobReports(ctx: StepContext, poll: Poll): void {
  for (const [, handler] of KINDS) handler.recordPoll(ctx, poll);
  recordArchiveReport(ctx, poll);
}

export function advanceJobs(ctx: StepContext): void {
  for (const [, handler] of KINDS) handler.advance?.(ctx);
}

/** Builds the `jobs` field of the reply; undefined if no job is to run on this host. */
export function jobOrders(ctx: StepContext, poll: Poll): { jobs: JobOrders } | undefined {
  let jobs: JobOrders | undefined;
  for (const [kind, handler] of KINDS) {
    const id = handler.order(ctx, poll);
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
