/**
 * Compatibility with agents of protocol version 3, which have a separate field for each kind of job. Polls and replies
 * are translated here, so that the state machine knows only `jobs`.
 */
import type { Poll, Reply } from "../domain/messages.ts";
import { KNOWS_JOBS } from "../domain/protocol-history.ts";

export function withJobs(poll: Poll): Poll {
  const run = poll.backup?.run;
  return run && poll.protocol < KNOWS_JOBS ? { ...poll, jobs: { backup: run } } : poll;
}

export function toAgentProtocol(reply: Reply): Reply {
  if (!reply.jobs || reply.protocol >= KNOWS_JOBS) return reply;
  const { jobs, ...rest } = reply;
  return { ...rest, ...(jobs.check && { check: jobs.check }), ...(jobs.backup && { backup: jobs.backup }) };
}
