/**
 * Runs `rex coordinator check`: creates a temporary dataservice, runs the scenario on it, and always deletes it again.
 */
import { randomBytes } from "node:crypto";
import * as z from "zod";
import { checkBeganWallMs, checkName, isOfCheck, type StartAgents } from "#shared/domain/coordinator-check.ts";
import { DEFAULT_SETTINGS, expiryWaitMs, type Settings } from "#shared/domain/settings.ts";
import { type TimingName, timingOf, TIMINGS, toleranceMs } from "#shared/domain/timing.ts";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import { addressOf } from "#shared/net/way.ts";
import { zDataservices } from "#shared/protocol/api.ts";
import { askJson, checked, createClient, type CreateRequest, wayOf } from "../client.ts";
import { Failure, failure } from "../failure.ts";
import { poll } from "../poll.ts";
import { startProgress } from "../progress.ts";
import { reached } from "../reach.ts";
import { clientOf, type Session, writeJson } from "../session.ts";
import { Play, type Played } from "./play.ts";
import { renderCheck } from "./render.ts";
import { judge, verdictOf } from "./verdict.ts";

export interface Wanted extends Pick<CreateRequest, "location"> {
  timing: TimingName;
  like: string | null;
  restMs: number | null;
}

/** The scenario has two failovers, and each one loses a member. */
const MEMBERS = ["db1", "db2", "db3"] as const;
/**
 * The settings outside the timing presets that affect how long a failover takes. `--like` copies no others, because
 * they could forbid a failover.
 */
const BESIDE_TIMING = new Set([
  "fenceMs",
  "pollInOperationMs",
  "salvageMs",
  "failsafeReturnMs",
  "failoverMs",
  "promoteMs",
]);
const MIN_REST_MS = 5_000;
const MAX_EXPIRY_MS = 180_000;
/** No check runs this long, so an older temporary dataservice was left by a check that was killed. */
const LEFTOVER_AGE_MS = 3_600_000;
/** The simulated agents use a longer timeout than real ones, so that a slow poll is measured instead of lost. */
const PATIENCE_TIMES = 4;
const DELETION = { maxAttempts: 3, intervalMs: 500 };
const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
/** A signal that never fires, for requests that Ctrl-C must not abort. They still have the request timeout. */
const UNINTERRUPTED = new AbortController().signal;

/** Prints the report, and returns the exit status. */
export async function checkCoordinator(plain: Session, wanted: Wanted, startAgents: StartAgents): Promise<number> {
  const interrupt = new AbortController();
  const abort = () => interrupt.abort();
  const session = { ...plain, signal: interrupt.signal };
  const name = checkName(Date.now(), randomBytes(2).toString("hex"));
  let doing = "asking the coordinator";
  const progress = startProgress(session, () => doing);
  const onStep = (step: string) => {
    doing = step;
    if (!session.json && !session.screen.isNoteTerminal) session.screen.note(`${step} ...\n`);
  };
  for (const signal of SIGNALS) process.on(signal, abort);
  try {
    const others = await preflight(session);
    const settings = await settingsOf(session, wanted);
    const leftovers = await sweep(session, others);
    const played = await playOn(session, { name, wanted, settings, startAgents, onStep }).catch(async (error) => {
      const undeleted = await remove(session, name);
      throw undeleted ? notDeleted(name, undeleted, error as Error) : error;
    });
    const undeleted = await remove(session, name);
    progress.stop();
    const lines = judge(played, settings);
    const report = {
      url: addressOf(wayFor(session).url),
      dataservice: name,
      timing: timingOf(settings),
      toleranceMs: { async: toleranceMs(settings, "async"), sync: toleranceMs(settings, "sync") },
      like: wanted.like,
      location: wanted.location ?? null,
      verdict: verdictOf(lines),
      lines,
      leftovers,
    };
    if (session.json) writeJson(session, report);
    else session.screen.write(renderCheck(report));
    if (undeleted) throw notDeleted(name, undeleted);
    return Number(report.verdict === "failed");
  } finally {
    progress.stop();
    for (const signal of SIGNALS) process.off(signal, abort);
  }
}

/**
 * Fails on a wrong address, token or version before anything is created. Returns the names of other checks'
 * dataservices.
 */
async function preflight(session: Session): Promise<string[]> {
  const health = await askJson(session.settings(), session.signal, { method: "GET", path: "/healthz" });
  const { protocol } = checked(z.object({ protocol: z.int() }), health);
  if (protocol < PROTOCOL_VERSION) {
    throw new Failure({
      code: "unsupported-protocol",
      detail: `the coordinator is older than this rex: it speaks protocol ${protocol}, and these agents ${PROTOCOL_VERSION}`,
      remedy: "upgrade the coordinator first",
      retryable: false,
    });
  }
  try {
    const path = "/v1/dataservices?checks=true";
    const listed = checked(zDataservices, await askJson(session.settings(), session.signal, { method: "GET", path }));
    return listed.dataservices.map(({ name }) => name).filter(isOfCheck);
  } catch (error) {
    if (!(error instanceof Failure) || error.parts.code !== "forbidden") throw error;
    throw new Failure({ ...error.parts, remedy: "the check creates a dataservice: give the administrator's token" });
  }
}

async function settingsOf(session: Session, { timing, like }: Wanted): Promise<Settings> {
  if (like === null) return { ...DEFAULT_SETTINGS, ...TIMINGS[timing] };
  const theirs = await clientOf(session)
    .settings(like)
    .catch((error: unknown) => {
      if (!(error instanceof Failure) || error.parts.code !== "unknown-dataservice") throw error;
      throw new Failure({ ...error.parts, remedy: "check --like: `rex services` lists the dataservices" });
    });
  const timed = Object.entries(theirs).filter(([key]) => key in TIMINGS.default || BESIDE_TIMING.has(key));
  const settings = { ...DEFAULT_SETTINGS, ...Object.fromEntries(timed) };
  if (expiryWaitMs(settings, settings) <= MAX_EXPIRY_MS) return settings;
  throw failure("usage", `a lease of '${like}' takes more than 3 minutes to expire`, "give --timing distant instead");
}

/**
 * Deletes the dataservices that killed checks have left. Recent ones are kept, because their check may still be
 * running.
 */
async function sweep(session: Session, names: string[]): Promise<{ name: string; isDeleted: boolean }[]> {
  const leftovers = [];
  for (const name of names) {
    const isOld = Date.now() - checkBeganWallMs(name) > LEFTOVER_AGE_MS;
    leftovers.push({ name, isDeleted: isOld && (await remove(session, name)) === null });
  }
  return leftovers;
}

async function playOn(
  session: Session,
  plan: { name: string; wanted: Wanted; settings: Settings; startAgents: StartAgents; onStep: (step: string) => void },
): Promise<Played> {
  const { name, wanted, settings, startAgents, onStep } = plan;
  const [primary] = MEMBERS;
  onStep(`creating the temporary dataservice ${name}`);
  // This request is never aborted, because the coordinator could then carry it out after the deletion.
  const { tokens } = await createClient(session.settings(), UNINTERRUPTED).create({
    name,
    members: MEMBERS.map((member) => ({ name: member })),
    primary,
    settings,
    ...(wanted.location && { location: wanted.location }),
  });
  const { url, ca } = wayFor(session);
  const [timeoutMs, { fenceMs }] = [PATIENCE_TIMES * settings.pollTimeoutMs, settings];
  const agents = startAgents({ coordinator: url.href, ca, dataservice: name, tokens, primary, timeoutMs, fenceMs });
  try {
    const restMs = wanted.restMs ?? Math.max(MIN_REST_MS, 2 * settings.ttlMs);
    return await new Play(session, { name, agents, settings, onStep }).run(restMs);
  } finally {
    agents.stop();
  }
}

/** Returns the route to the active coordinator, or to the configured one if none has been reached yet. */
function wayFor({ settings }: Session) {
  return reached(settings()) ?? wayOf(settings());
}

/** Deletes the dataservice. Returns null if it is gone, or else the last error. */
async function remove({ settings }: Session, name: string): Promise<Failure | null> {
  const path = `/v1/dataservices/${name}?confirm=${name}&force=true`;
  const attempt = async (): Promise<Failure | null> => {
    try {
      await askJson(settings(), UNINTERRUPTED, { method: "DELETE", path });
      return null;
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      return error.parts.code === "unknown-dataservice" ? null : error;
    }
  };
  return poll(attempt, { ...DELETION, until: (error) => !error?.parts.retryable });
}

function notDeleted(name: string, why: Failure, before?: Error): Failure {
  return new Failure({
    ...why.parts,
    detail: `${before ? `${before.message}; ` : ""}the temporary dataservice ${name} may be left: ${why.message}`,
    remedy: "a check deletes it after an hour; until then it does no harm",
  });
}
