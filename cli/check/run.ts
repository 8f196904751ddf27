/**
 * Runs `rex coordinator check`: creates a temporary dataservice, runs the scenario on it, and always deletes it again.
 */
import { randomBytes } from "node:crypto";
import * as z from "zod";
import {
  parseCheckStartTime,
  buildCheckDataserviceName,
  isCheckDataservice,
  type StartAgents,
} from "#shared/domain/coordinator-check.ts";
import { DEFAULT_SETTINGS, expiryWaitMs, type Settings } from "#shared/domain/settings.ts";
import { type TimingName, findTimingName, TIMINGS, toleranceMs } from "#shared/domain/timing.ts";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import { formatBaseUrl } from "#shared/net/http-target.ts";
import { zDataservices } from "#shared/protocol/api.ts";
import { requestJson, validateResponse, createClient, type CreateRequest, getConfiguredRoute } from "../client.ts";
import { Failure, failure } from "../failure.ts";
import { poll } from "../poll.ts";
import { startProgress } from "../progress.ts";
import { getLastRoute } from "../active-coordinator.ts";
import { getClient, type Session, writeJson } from "../session.ts";
import { Scenario, type ScenarioResult } from "./scenario.ts";
import { renderCheck } from "./render.ts";
import { evaluateCheck, worstVerdict } from "./verdict.ts";

export interface CheckOptions extends Pick<CreateRequest, "location"> {
  timing: TimingName;
  like: string | null;
  idleMs: number | null;
}

/** The scenario has two failovers, and each one loses a member. */
const MEMBERS = ["db1", "db2", "db3"] as const;
/**
 * `--like` copies the settings of the timing presets, and these, which also affect how long a failover takes. It copies
 * no others, because they could forbid a failover.
 */
const OTHER_TIMING_SETTINGS = new Set([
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
const TIMEOUT_FACTOR = 4;
const DELETION = { maxAttempts: 3, intervalMs: 500 };
const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
/** A signal that never fires, for requests that Ctrl-C must not abort. They still have the request timeout. */
const UNINTERRUPTED = new AbortController().signal;

/** Prints the report, and returns the exit status. */
export async function checkCoordinator(
  baseSession: Session,
  options: CheckOptions,
  startAgents: StartAgents,
): Promise<number> {
  const interrupt = new AbortController();
  const abort = () => interrupt.abort();
  const session = { ...baseSession, signal: interrupt.signal };
  const name = buildCheckDataserviceName(Date.now(), randomBytes(2).toString("hex"));
  let currentStep = "asking the coordinator";
  using progress = startProgress(session, () => currentStep);
  const onStep = (step: string) => {
    currentStep = step;
    if (!session.json && !session.screen.isNoteTerminal) session.screen.note(`${step} ...\n`);
  };
  for (const signal of SIGNALS) process.on(signal, abort);
  try {
    const others = await preflight(session);
    const settings = await resolveSettings(session, options);
    const leftovers = await deleteLeftovers(session, others);
    const result = await runScenario(session, { name, wanted: options, settings, startAgents, onStep }).catch(
      async (error) => {
        const deleteError = await deleteDataservice(session, name);
        throw deleteError ? notDeletedFailure(name, deleteError, error as Error) : error;
      },
    );
    const deleteError = await deleteDataservice(session, name);
    progress[Symbol.dispose]();
    const lines = evaluateCheck(result, settings);
    const report = {
      url: formatBaseUrl(getActiveRoute(session).url),
      dataservice: name,
      timing: findTimingName(settings),
      toleranceMs: { async: toleranceMs(settings, "async"), sync: toleranceMs(settings, "sync") },
      like: options.like,
      location: options.location ?? null,
      verdict: worstVerdict(lines),
      lines,
      leftovers,
    };
    if (session.json) writeJson(session, report);
    else session.screen.write(renderCheck(report));
    if (deleteError) throw notDeletedFailure(name, deleteError);
    return Number(report.verdict === "failed");
  } finally {
    for (const signal of SIGNALS) process.off(signal, abort);
  }
}

/**
 * Fails on a wrong address, token or version before anything is created. Returns the names of other checks'
 * dataservices.
 */
async function preflight(session: Session): Promise<string[]> {
  const health = await requestJson(session.settings(), session.signal, { method: "GET", path: "/healthz" });
  const { protocol } = validateResponse(z.object({ protocol: z.int() }), health);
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
    const listed = validateResponse(
      zDataservices,
      await requestJson(session.settings(), session.signal, { method: "GET", path }),
    );
    return listed.dataservices.map(({ name }) => name).filter(isCheckDataservice);
  } catch (error) {
    if (!(error instanceof Failure) || error.parts.code !== "forbidden") throw error;
    throw new Failure({ ...error.parts, remedy: "the check creates a dataservice: give the administrator's token" });
  }
}

async function resolveSettings(session: Session, { timing, like }: CheckOptions): Promise<Settings> {
  if (like === null) return { ...DEFAULT_SETTINGS, ...TIMINGS[timing] };
  const template = await getClient(session)
    .settings(like)
    .catch((error: unknown) => {
      if (!(error instanceof Failure) || error.parts.code !== "unknown-dataservice") throw error;
      throw new Failure({ ...error.parts, remedy: "check --like: `rex services` lists the dataservices" });
    });
  const timingEntries = Object.entries(template).filter(
    ([key]) => key in TIMINGS.default || OTHER_TIMING_SETTINGS.has(key),
  );
  const settings = { ...DEFAULT_SETTINGS, ...Object.fromEntries(timingEntries) };
  if (expiryWaitMs(settings, settings) <= MAX_EXPIRY_MS) return settings;
  throw failure("usage", `a lease of '${like}' takes more than 3 minutes to expire`, "give --timing distant instead");
}

/**
 * Deletes the dataservices that killed checks have left. Recent ones are kept, because their check may still be
 * running.
 */
async function deleteLeftovers(session: Session, names: string[]): Promise<{ name: string; isDeleted: boolean }[]> {
  const leftovers = [];
  for (const name of names) {
    const isOld = Date.now() - parseCheckStartTime(name) > LEFTOVER_AGE_MS;
    leftovers.push({ name, isDeleted: isOld && (await deleteDataservice(session, name)) === null });
  }
  return leftovers;
}

async function runScenario(
  session: Session,
  plan: {
    name: string;
    wanted: CheckOptions;
    settings: Settings;
    startAgents: StartAgents;
    onStep: (step: string) => void;
  },
): Promise<ScenarioResult> {
  const { name, wanted, settings, startAgents, onStep } = plan;
  const [primary] = MEMBERS;
  onStep(`creating the temporary dataservice ${name}`);
  // Ctrl-C does not abort this request. An aborted request could still create the dataservice after the check has tried
  // to delete it.
  const { tokens } = await createClient(session.settings(), UNINTERRUPTED).create({
    name,
    members: MEMBERS.map((member) => ({ name: member })),
    primary,
    settings,
    ...(wanted.location && { location: wanted.location }),
  });
  const { url, ca } = getActiveRoute(session);
  const [timeoutMs, { fenceMs }] = [TIMEOUT_FACTOR * settings.pollTimeoutMs, settings];
  const agents = startAgents({ coordinator: url.href, ca, dataservice: name, tokens, primary, timeoutMs, fenceMs });
  try {
    const restMs = wanted.idleMs ?? Math.max(MIN_REST_MS, 2 * settings.ttlMs);
    return await new Scenario(session, { name, agents, settings, onStep }).run(restMs);
  } finally {
    agents.stop();
  }
}

/** Returns the route to the active coordinator, or to the configured one if none has been reached yet. */
function getActiveRoute({ settings }: Session) {
  return getLastRoute(settings()) ?? getConfiguredRoute(settings());
}

/** Deletes the dataservice. Returns null if it is gone, or else the last error. */
async function deleteDataservice({ settings }: Session, name: string): Promise<Failure | null> {
  const path = `/v1/dataservices/${name}?confirm=${name}&force=true`;
  const attempt = async (): Promise<Failure | null> => {
    try {
      await requestJson(settings(), UNINTERRUPTED, { method: "DELETE", path });
      return null;
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      return error.parts.code === "unknown-dataservice" ? null : error;
    }
  };
  return poll(attempt, { ...DELETION, until: (error) => !error?.parts.retryable });
}

function notDeletedFailure(name: string, cause: Failure, earlierError?: Error): Failure {
  return new Failure({
    ...cause.parts,
    detail: `${earlierError ? `${earlierError.message}; ` : ""}the temporary dataservice ${name} may be left: ${cause.message}`,
    remedy: "a check deletes it after an hour; until then it does no harm",
  });
}
