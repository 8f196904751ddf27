/** `rex agent`: reads the configuration, takes the locks, counts the start, and runs until a signal ends it. */
import { randomUUID } from "node:crypto";
import { existsSync } from "node:fs";
import { resolve as resolvePath } from "node:path";
import { pino, type Logger } from "pino";
import { begin } from "#shared/core/member/step.ts";
import {
  freshDurable,
  freshLive,
  NO_LEASE_FIREWALL,
  UNOBSERVED_SERVER,
  type MemberDurable,
  type MemberLive,
  type ServerView,
} from "#shared/core/member/state.ts";
import { makeDirectory } from "#shared/io/write-file.ts";
import { hasRaisedPriority } from "./process/preload.ts";
import { checkWork } from "./member/jobs/check.ts";
import { readBootId, readClocks, readStateLocation } from "./os/clocks.ts";
import { ConfigError, parseConfig, readText, type AgentConfig } from "./config/config.ts";
import type { Engine } from "./engine/engine.ts";
import { makeEngine, restoreOwnConfiguration } from "./engine/registry.ts";
import { waitForStateLock, LockError, lockData } from "./os/lock.ts";
import { buildLoggerOptions, LogStream, createStderrStream, skipRepeats } from "./process/log.ts";
import { keysToPassOn } from "./member/inherited-config.ts";
import { findFirewall } from "./member/firewall/find.ts";
import { OrderFiles } from "./member/service/order.ts";
import { recordLoaded } from "./member/state/loaded.ts";
import { readMachine } from "./member/state/machine-id.ts";
import { StateFile, StateFileError } from "./member/state/state-file.ts";
import { undoExchange } from "./engine/exchange.ts";
import { detectPauses } from "./os/awake-clock.ts";
import { until } from "./os/wait.ts";
import { crash } from "./process/faults.ts";
import { managedServer, serve } from "./member/serve.ts";

export { continueMain, statusMain } from "./member/service/operator.ts";

const STOP_SIGNALS = ["SIGTERM", "SIGINT"] as const;
const READ_ONLY_NEXT_MS = 1_000;
const FIND_DATA_EVERY_MS = 100;
const FLUSH_TIMEOUT_MS = 500;

type ConfigSource = { path: string; text: string };

/** Exit statuses: 0 ended by a signal, 1 cannot start, 70 a broken invariant (after fencing), 75 an upgrade has changed agent.toml. */
export async function agentMain(argv: { config: string }): Promise<number> {
  try {
    const text = readText(argv.config);
    const config = parseConfig(argv.config, text);
    // Connections that are still open must not keep the process alive.
    process.exit(await runAgent(config, { path: resolvePath(argv.config), text }));
  } catch (error) {
    if (!(error instanceof ConfigError) && !(error instanceof StateFileError)) crash(error);
    else process.stderr.write(`${error.message}\n`, () => process.exit(1));
    return 1;
  }
}

/**
 * Runs the agent with a log that drops lines if nobody reads them. An agent that waited for its log would not extend
 * its lease, and the guardian would kill its server. Spec: LOG-1
 */
async function runAgent(config: AgentConfig, source: ConfigSource): Promise<number> {
  const stream = new LogStream(createStderrStream(), (lines) =>
    log.warn({ lines }, "nobody read the log: lines were dropped"),
  );
  const log: Logger = pino({ level: config.log_level, ...buildLoggerOptions(config.log_format, config.host) }, stream);
  detectPauses();
  const status = await runLogged(config, source, log);
  await stream.flush(FLUSH_TIMEOUT_MS);
  return status;
}

async function runLogged(config: AgentConfig, { path: configPath, text }: ConfigSource, log: Logger): Promise<number> {
  makeStateDirectory(config.state_directory);
  if (!(await lockDirectories(config, log))) return 0;
  recordLoaded(config, text);
  const logWriteFailure = skipRepeats((message) => log.error(message));
  const onKeepFailure = ({ message }: StateFileError) => logWriteFailure(message);
  const file = new StateFile(config.state_directory, onKeepFailure);
  for (const { found, remedy } of config.warnings) log.warn(`${found}: ${remedy}`);
  if (!hasRaisedPriority)
    log.info("this account may not put the agent before other processes: CAP_SYS_NICE would let it");
  const durable = countStart(file, config);
  const managed = managedServer(config);
  if (managed) await restoreOwnConfiguration(managed, log);
  const engine = config.server ? await makeEngine(config.server, config.host, log) : null;
  const firewall = managed ? await findFirewall(config, managed, { lease: durable.lease, log }) : null;
  const view = engine ? await engine.observe() : UNOBSERVED_SERVER;
  if (engine && durable.founded) await startReadOnlyNext(engine, view, log);
  const { order: hostOrder } = new OrderFiles(config.state_directory);
  const live = {
    ...buildLiveState(config, engine, { ...view, hostOrder }),
    leaseFirewall: firewall?.asFound ?? NO_LEASE_FIREWALL,
  };
  const first = begin(durable, live, readClocks());
  if (first.state.durable !== durable) file.write(first.state.durable, first.fsync);
  const check = checkWork({ config, configPath, isAhead: hasRaisedPriority });
  const agentKeys = keysToPassOn(configPath);
  return serve({
    config,
    configPath,
    agentKeys,
    check,
    log,
    file,
    onKeepFailure,
    engine,
    firewall: firewall?.port ?? null,
    first,
  });
}

function makeStateDirectory(path: string): void {
  try {
    makeDirectory(path);
  } catch (error) {
    const { code = String(error) } = error as NodeJS.ErrnoException;
    throw new ConfigError([
      `state_directory = "${path}" cannot be made (${code}): name one on a disk, where this account may write`,
    ]);
  }
}

/**
 * Waits while another agent holds the state directory, usually because that agent is being restarted. Returns false if
 * a signal arrives meanwhile. Throws a ConfigError if a directory belongs to another agent, or cannot be locked.
 * Spec: ID-7
 */
async function lockDirectories(config: AgentConfig, log: Logger): Promise<boolean> {
  const { state_directory: state } = config;
  const server = managedServer(config);
  const ending = new AbortController();
  const end = (): void => ending.abort();
  const onWait = (holder: string): void => {
    refuseForeign(new StateFile(state).read(), config);
    for (const signal of STOP_SIGNALS) process.once(signal, end);
    log.warn({ state_directory: state }, `another agent runs on this state directory (${holder}): waiting for its end`);
  };
  const isMine = await withConfigError("state_directory", state, () =>
    waitForStateLock(state, { onWait, signal: ending.signal }),
  );
  for (const signal of STOP_SIGNALS) process.off(signal, end);
  if (!isMine || server === undefined) return isMine;
  const { data_directory: data } = server;
  const former = undoExchange(server.data_directory);
  if (former !== null) log.warn({ former }, "the data directory was put back: its exchange for a copy had not ended");
  // A volume that is not mounted must not keep the agent, and with it the host's connector, from starting. The member
  // reports `data-missing` meanwhile.
  if (existsSync(data) || new StateFile(state).read()?.founded !== true) await lockDataDirectory(data);
  else {
    const isThere = until({ everyMs: FIND_DATA_EVERY_MS, ref: false }, () => existsSync(data));
    isThere.then(() => lockDataDirectory(data)).catch(crash);
  }
  return true;
}

/** Agents of two dataservices have separate state directories, but must not both control one server. */
async function lockDataDirectory(data: string): Promise<void> {
  if (await withConfigError("server.data_directory", data, async () => lockData(data))) return;
  throw new ConfigError([
    `server.data_directory = "${data}": another agent uses it: stop that agent, or name another data directory`,
  ]);
}

async function withConfigError<T>(key: string, directory: string, lock: () => Promise<T>): Promise<T> {
  try {
    return await lock();
  } catch (error) {
    throw error instanceof LockError ? new ConfigError([`${key} = "${directory}": ${error.message}`]) : error;
  }
}

/**
 * Ensures that a writable server's next start is read-only, because the previous agent may have died during a promotion
 * before it arranged that. Sessions are not affected. Whether a lease still covers the server is checked afterwards.
 */
async function startReadOnlyNext(engine: Engine, view: ServerView, log: Logger): Promise<void> {
  if (view.report.state !== "running" || !view.report.writable) return;
  const outcome = await engine.adopt(READ_ONLY_NEXT_MS);
  if (!outcome.ok) log.error(outcome, "the server's next start could not be made read-only");
}

/** Throws a ConfigError if the state directory belongs to another host's agent, or to another dataservice. */
function refuseForeign(stored: MemberDurable | null, { state_directory, dataservice, host }: AgentConfig): void {
  if (!stored || (stored.dataservice === dataservice && stored.host === host)) return;
  throw new ConfigError([
    `state_directory = "${state_directory}" belongs to '${stored.host}@${stored.dataservice}', not to '${host}@${dataservice}': give this agent its own`,
  ]);
}

/**
 * Increments the start count, on disk before the first poll. The coordinator recognises the new process by this number.
 * Spec: ID-2
 */
function countStart(file: StateFile, config: AgentConfig): MemberDurable {
  const stored = file.read();
  refuseForeign(stored, config);
  if (stored?.founded && config.server?.watch_only) {
    throw new ConfigError([
      "server.watch_only = true: this agent has managed its server, and must be able to stop it: remove the key, or run `rex agent remove`",
    ]);
  }
  const before = stored ?? freshDurable({ dataservice: config.dataservice, host: config.host }, randomUUID());
  // The stored system id is dropped until the dataservice is bootstrapped. An id that was recorded in watch-only mode
  // may not be that of the database that the agent will manage.
  const systemId = before.founded ? before.systemId : null;
  const durable = { ...before, systemId, startCount: before.startCount + 1 };
  file.write(durable, true);
  return durable;
}

function buildLiveState(config: AgentConfig, engine: Engine | null, view: ServerView): MemberLive {
  return freshLive({
    bootId: readBootId(),
    place: readStateLocation(config.state_directory),
    machine: engine ? readMachine(config.state_directory) : undefined,
    fenceMs: config.fence_ms,
    endpoint: engine?.endpoint ?? { host: "127.0.0.1", port: 1 },
    view,
    nextPollMs: 1_000,
  });
}
