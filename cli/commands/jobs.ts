/** Starts a backup or a verification, waits for it to end, or cancels it. */
import { JOB_NOUNS, type ListedKind } from "#shared/domain/jobs.ts";
import { type Backup, JOB_LISTS } from "#shared/protocol/backups.ts";
import { Failure, failure } from "../failure.ts";
import { pause, poll } from "../poll.ts";
import { startProgress, withProgress } from "../progress.ts";
import { renderWarnings, sizeOf, tookOf } from "../render/jobs.ts";
import { plain } from "../render/text.ts";
import { clientOf, serviceOf, type Session, writeJson } from "../session.ts";
import type { Call, OptionSpec } from "./command.ts";

const ASK_EVERY_MS = 500;

export const DETACH: OptionSpec = {
  flags: "--detach",
  summary: "do not wait for the end of the backup or verification",
};

/** Formats the output lines for a job. `name` is the quoted name of the member. */
type Lines = (job: Backup, name: string) => string[];

const TEXTS: Record<ListedKind, { begun: Lines; done: Lines }> = {
  backup: {
    begun: ({ tool, id }, name) => [`BACKING UP ${name} BY ${tool}, AS BACKUP ${id}`],
    done: ({ label }, name) => [`BACKUP OF ${name} WAS SUCCESSFUL${label && `: ${label}`}`],
  },
  verify: {
    begun: ({ id }, name) => [`RESTORING THE NEWEST BACKUP BESIDE ${name}, AS VERIFICATION ${id}`],
    done: (job) => [`VERIFICATION OF BACKUP ${job.label} WAS SUCCESSFUL`, `It took ${tookOf(job)}, and ${job.detail}.`],
  },
};

export async function runJob(call: Call, session: Session, kind: ListedKind, spec: { member?: string }): Promise<void> {
  const begun = await clientOf(session).beginJob(serviceOf(session), kind, spec);
  const tell = (lines: Lines, job: Backup): void => {
    const told = lines(job, `'${job.member}@${serviceOf(session)}'`);
    if (!session.json) session.screen.write(told.map((line) => `${plain(line)}\n`).join(""));
  };
  tell(TEXTS[kind].begun, begun);
  const job = call.options["detach"] === true ? begun : await untilEnded(session, kind, begun);
  const { id, state, code, detail, label } = job;
  if (session.json) writeJson(session, job);
  else session.screen.write(renderWarnings(job));
  if (state === "done") tell(TEXTS[kind].done, job);
  if (state !== "failed") return;
  const said = `${JOB_NOUNS[kind]} ${id}${label && ` of ${label}`} failed: ${code}: ${detail}`;
  throw failure(`${kind}-failed`, plain(said), "`rex backups` shows the last good one");
}

/**
 * Polls for as long as the coordinator reports the job as running. That needs no limit here: the agent has a timeout
 * for the tool, and the coordinator has one for the agent.
 */
async function untilEnded(session: Session, kind: ListedKind, begun: Backup): Promise<Backup> {
  if (begun.state !== "running") return begun;
  const name = `${JOB_NOUNS[kind]} ${begun.id}`;
  const continues = `${name} continues without this console`;
  const howToSee = `\`rex backups\` shows it, and \`rex cancel ${kind}\` ends it`;
  let [job, heardMs] = [begun, performance.now()];
  const progress = startProgress(session, () => plain(`${name} ${job.detail || sizeOf(job)}`.trim()));
  const refresh = async (): Promise<void> => {
    const jobs = await clientOf(session)[JOB_LISTS[kind]](serviceOf(session)).catch(noneForNow);
    const found = jobs.find(({ id }) => id === begun.id);
    if (found) [job, heardMs] = [found, performance.now()];
  };
  const until = (): boolean => job.state !== "running" || performance.now() - heardMs > session.settings().followMs;
  try {
    await pause(ASK_EVERY_MS, session.signal);
    await poll(refresh, { until, intervalMs: ASK_EVERY_MS, signal: session.signal });
    if (job.state === "running") throw failure("not-in-time", continues, howToSee);
    return job;
  } catch (error) {
    throw session.signal.aborted ? failure("interrupted", continues, howToSee) : error;
  } finally {
    progress.stop();
  }
}

function noneForNow(error: unknown): Backup[] {
  if (error instanceof Failure && error.parts.retryable) return [];
  throw error;
}

export async function cancelJob(session: Session, kind: ListedKind): Promise<void> {
  const [noun, service] = [JOB_NOUNS[kind], serviceOf(session)];
  const job = await withProgress(session, `cancelling the ${noun}`, clientOf(session).cancelJob(service, kind));
  const outcome = job.state === "done" ? "WAS COMPLETE BEFORE IT COULD BE CANCELLED" : "IS CANCELLED";
  if (session.json) writeJson(session, job);
  else session.screen.write(`${noun.toUpperCase()} ${job.id} OF '${job.member}@${service}' ${outcome}\n`);
}
