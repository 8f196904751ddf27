/** Starts a backup or a verification, waits for it to end, or cancels it. */
import { JOB_NOUNS, type ListedJobKind } from "#shared/domain/jobs.ts";
import { computePauseMs } from "#shared/domain/pauses.ts";
import { type Backup, JOB_LISTS } from "#shared/protocol/backups.ts";
import { Failure, failure } from "../failure.ts";
import { pause, poll } from "../poll.ts";
import { startProgress, withProgress } from "../progress.ts";
import { formatJobDuration } from "../render/jobs.ts";
import { getClient, requireService, type Session, writeJson } from "../session.ts";
import type { CommandCall, OptionSpec } from "./command.ts";
import { renderWarnings, formatJobSize } from "#shared/protocol/listing-text.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

const MIN_POLL_MS = 500;
const MAX_POLL_MS = 15_000;

export const DETACH: OptionSpec = {
  flags: "--detach",
  summary: "do not wait for the end of the backup or verification",
};

/** Formats the output lines for a job. `name` is the quoted name of the member. */
type JobFormatter = (job: Backup, name: string) => string[];

const TEXTS: Record<ListedJobKind, { begun: JobFormatter; done: JobFormatter }> = {
  backup: {
    begun: ({ tool, id }, name) => [`BACKING UP ${name} BY ${tool}, AS BACKUP ${id}`],
    done: ({ label }, name) => [`BACKUP OF ${name} WAS SUCCESSFUL${label && `: ${label}`}`],
  },
  verify: {
    begun: ({ id }, name) => [`RESTORING THE NEWEST BACKUP BESIDE ${name}, AS VERIFICATION ${id}`],
    done: (job) => [
      `VERIFICATION OF BACKUP ${job.label} WAS SUCCESSFUL`,
      `It took ${formatJobDuration(job)}, and ${job.detail}.`,
    ],
  },
};

export async function runJob(
  call: CommandCall,
  session: Session,
  kind: ListedJobKind,
  spec: { member?: string },
): Promise<void> {
  const started = await getClient(session).beginJob(requireService(session), kind, spec);
  const print = (format: JobFormatter, job: Backup): void => {
    const output = format(job, `'${job.member}@${requireService(session)}'`);
    if (!session.json) session.screen.write(output.map((line) => `${sanitize(line)}\n`).join(""));
  };
  print(TEXTS[kind].begun, started);
  const job = call.options["detach"] === true ? started : await waitForJob(session, kind, started);
  const { id, state, code, detail, label } = job;
  if (session.json) writeJson(session, job);
  else session.screen.write(renderWarnings(job));
  if (state === "done") print(TEXTS[kind].done, job);
  if (state !== "failed") return;
  const message = `${JOB_NOUNS[kind]} ${id}${label && ` of ${label}`} failed: ${code}: ${detail}`;
  throw failure(`${kind}-failed`, sanitize(message), "`rex backups` shows the last good one");
}

/**
 * Polls for as long as the coordinator reports the job as running. That needs no limit here: the agent has a timeout
 * for the tool, and the coordinator has one for the agent.
 */
async function waitForJob(session: Session, kind: ListedJobKind, started: Backup): Promise<Backup> {
  if (started.state !== "running") return started;
  const name = `${JOB_NOUNS[kind]} ${started.id}`;
  const continues = `${name} continues without this console`;
  const howToSee = `\`rex backups\` shows it, and \`rex cancel ${kind}\` ends it`;
  let [job, lastSeenMs] = [started, performance.now()];
  using _ = startProgress(session, () => sanitize(`${name} ${job.detail || formatJobSize(job)}`.trim()));
  const refresh = async (): Promise<void> => {
    const jobs = await getClient(session)[JOB_LISTS[kind]](requireService(session)).catch(emptyIfRetryable);
    const found = jobs.find(({ id }) => id === started.id);
    if (found) [job, lastSeenMs] = [found, performance.now()];
  };
  const until = (): boolean => job.state !== "running" || performance.now() - lastSeenMs > session.settings().followMs;
  const startedMs = performance.now();
  const intervalMs = (): number => computePauseMs(performance.now() - startedMs, MIN_POLL_MS, MAX_POLL_MS);
  try {
    await pause(intervalMs(), session.signal);
    await poll(refresh, { until, intervalMs, signal: session.signal });
    if (job.state === "running") throw failure("not-in-time", continues, howToSee);
    return job;
  } catch (error) {
    throw session.signal.aborted ? failure("interrupted", continues, howToSee) : error;
  }
}

function emptyIfRetryable(error: unknown): Backup[] {
  if (error instanceof Failure && error.parts.retryable) return [];
  throw error;
}

export async function cancelJob(session: Session, kind: ListedJobKind): Promise<void> {
  const [noun, service] = [JOB_NOUNS[kind], requireService(session)];
  const job = await withProgress(session, `cancelling the ${noun}`, getClient(session).cancelJob(service, kind));
  const outcome = job.state === "done" ? "WAS COMPLETE BEFORE IT COULD BE CANCELLED" : "IS CANCELLED";
  if (session.json) writeJson(session, job);
  else session.screen.write(`${noun.toUpperCase()} ${job.id} OF '${job.member}@${service}' ${outcome}\n`);
}
