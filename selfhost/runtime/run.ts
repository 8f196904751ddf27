/**
 * `rex coordinator`: a self-hosted coordinator. It runs the same Worker on workerd, with its data in one folder.
 *
 *   DIR/lock              held by workerd itself: one coordinator per folder
 *   DIR/secrets.json      the administrator's token and the root secret, 0600
 *   DIR/coordinator.json  the process that serves the folder, or did last
 *   DIR/objects/          the dataservices' databases
 *   DIR/ca.pem            with --tls: the certificate of its own CA, and in ca-key.pem its key
 *   DIR/server.pem        with that CA: the server's key and certificate
 *   DIR/standby.json      with --standby: the addresses of both coordinators
 *
 * If this process is killed with SIGKILL, workerd continues serving, because the primary's lease must not depend on a
 * console. The next start on the folder then names the process that holds it; ending that process ends the coordinator.
 * With TLS this process holds the port, so the coordinator is then unreachable until it is started again, as systemd does at once.
 */
import { execFile, type ChildProcess } from "node:child_process";
import { once, setMaxListeners } from "node:events";
import { copyFileSync, existsSync, mkdtempDisposableSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { USER_AGENT } from "#shared/domain/version.ts";
import type { LogFormat } from "#shared/domain/coordinator-log.ts";
import { AUTHORITY_FILE, type CoordinatorSeed } from "#shared/net/seed.ts";
import type { TlsOptions } from "#shared/net/server-tls.ts";
import { getDirectly } from "#shared/net/http-target.ts";
import { ServedCertificate } from "./certificate.ts";
import { startTlsProxy, type TlsProxy } from "./tls-proxy.ts";
import { createHttpClientRecorder } from "./http-clients.ts";
import { logFatal, resolveLogFormat, createLog } from "./log.ts";
import { CannotStart, capnpConfig, computePlace } from "./config.ts";
import { loadSecrets, type Secrets } from "./secrets.ts";
import { readPair, seedFolder } from "./seeding.ts";
import { StandbyLink } from "./standby.ts";
import { makeFolder, makeLock, writeDataFile } from "./data-folder.ts";
import { raiseProcessPriority, isLocked, serve, stop, type WorkerdProcess } from "./workerd.ts";
import { hostAndPort } from "#shared/domain/names.ts";
import { readJsonIfReadable, readOrEmpty } from "#shared/io/read-file.ts";
import { type Keeper, startKeeper } from "./keeper.ts";

const START_TIMEOUT_MS = 15_000;
const BUILD_TIMEOUT_MS = 120_000;
const HEALTH_TIMEOUT_MS = 5_000;
/**
 * Connections leave behind memory that V8 does not count, and that only a full garbage collection frees. The standby
 * link opens connections all the time.
 */
const GC_INTERVAL_MS = 60_000;

const BUNDLE = fileURLToPath(new URL("../../dist/worker/index.js", import.meta.url));
const BUILD = fileURLToPath(new URL("../../scripts/build/worker.mjs", import.meta.url));

export interface CoordinatorOptions {
  /** The data folder; created if it does not exist. */
  data: string;
  /** With 0, the system chooses a free port. */
  port: number;
  host: string;
  /** If this is missing, only plain http is served. */
  tls?: Partial<TlsOptions>;
  logFormat?: LogFormat;
  site?: string;
  seed?: CoordinatorSeed | undefined;
}

interface ListenOptions {
  host: string;
  port: number;
  logFormat: LogFormat;
  site: string;
  keeper: Keeper;
}

/** Starts the TLS proxy on the public port, in front of workerd's port. */
type StartProxy = (innerPort: number) => Promise<TlsProxy>;

/** If this variable is "true", webhooks may use plain HTTP and private addresses. */
const ALLOW_INSECURE_WEBHOOKS = "REX_ALLOW_INSECURE_WEBHOOKS";

/** Runs a coordinator until a signal ends it. Resolves to the exit status: 0 after a signal, 1 otherwise. */
export async function coordinatorMain(options: CoordinatorOptions): Promise<number> {
  const folder = resolve(options.data);
  const signal = listenForSignals(options.tls ? ["SIGTERM", "SIGINT"] : ["SIGTERM", "SIGINT", "SIGHUP"]);
  let certificate: ServedCertificate | null = null;
  if (options.tls) process.on("SIGHUP", () => certificate?.renew(true));
  const ending = new AbortController();
  try {
    const secrets = await prepare(folder, options);
    const logFormat = resolveLogFormat(options.logFormat ?? "text");
    const { host, port, tls: { files = null, names = [], servesHttp = false } = {} } = options;
    const tls = { files, names: [...names, host], servesHttp };
    const served = (certificate = options.tls ? new ServedCertificate(folder, tls, createLog(logFormat)) : null);
    const onHttp = servesHttp ? createHttpClientRecorder(folder) : null;
    const open =
      served && ((innerPort: number) => startTlsProxy({ host, port, innerPort, certificate: served, onHttp }));
    // This reads standby.json only to reject a damaged file before workerd starts.
    readPair(folder, null);
    let restartLink = (): void => {};
    const log = createLog(logFormat);
    const keeper = await startKeeper({ folder, secrets, certificate: served, onChange: () => restartLink(), log });
    const { child, front, innerUrl } = await start(
      folder,
      { host, port, logFormat, site: options.site ?? "", open, keeper },
      secrets,
    );
    limitMemory();
    let link = new AbortController();
    restartLink = () => {
      link.abort();
      link = new AbortController();
      setMaxListeners(0, link.signal);
      const [pair, { adminToken }] = [readPair(folder, served?.ca ?? null), secrets];
      if (pair) void new StandbyLink({ pair, innerUrl, adminToken, log, signal: link.signal }).run();
    };
    restartLink();
    ending.signal.addEventListener("abort", () => link.abort());
    void signal.received.then(() => ending.abort());
    return await waitForExit(child, folder, signal.received).finally(front?.close);
  } catch (error) {
    if (!(error instanceof CannotStart)) throw error;
    logFatal(error.message);
    return 1;
  } finally {
    ending.abort();
    signal.dispose();
  }
}

/** Runs all checks that can fail before workerd starts. A failed check leaves the stored data unchanged. */
async function prepare(folder: string, { host, port, tls, seed }: CoordinatorOptions): Promise<Secrets> {
  makeFolder(folder);
  makeLock(join(folder, "lock"));
  if (isLocked(join(folder, "lock"))) throw new CannotStart(describeFolderInUse(folder));
  await assertPortFree(host, port);
  await ensureBundle();
  makeFolder(join(folder, "objects"));
  if (seed)
    seedFolder(
      folder,
      seed,
      new URL(`${tls ? "https" : "http"}://${hostAndPort(tls?.names?.[0] ?? host, port)}`).origin,
    );
  return loadSecrets(folder, process.env);
}

/**
 * Starts workerd, checks its health, and starts the TLS proxy if there is one. Only then does it print the address. If
 * a file cannot be written, as on a full disk, it stops workerd again, and leaves each file complete or absent.
 * Spec: ID-8
 */
async function start(
  folder: string,
  { host, port, open, ...more }: ListenOptions & { open: StartProxy | null },
  secrets: Secrets,
): Promise<{ child: ChildProcess; front: TlsProxy | undefined; innerUrl: string }> {
  const inner = open ? { host: "127.0.0.1", port: 0 } : { host, port };
  const { child, port: innerPort } = await startWorkerd(folder, { ...inner, ...more }, secrets);
  const innerUrl = `http://${hostAndPort(inner.host, innerPort)}`;
  let url = innerUrl;
  let front: TlsProxy | undefined;
  try {
    await assertHealthy(url);
    front = await open?.(innerPort).catch((error: unknown) => Promise.reject(cannotListen(host, port, error)));
    if (front) {
      url = `https://${hostAndPort(host, front.port)}`;
      raiseProcessPriority(process);
    }
    writeDataFile(join(folder, "coordinator.json"), `${JSON.stringify({ pid: child.pid, url })}\n`, { isNew: false });
  } catch (error) {
    front?.close();
    await stop(child);
    throw error;
  }
  process.stdout.write(`Coordinator answers at ${url}; data in ${folder}; admin token in ${secrets.adminTokenIn}\n`);
  return { child, front, innerUrl };
}

async function assertHealthy(url: string): Promise<void> {
  const request = { headers: { "user-agent": USER_AGENT.console }, signal: AbortSignal.timeout(HEALTH_TIMEOUT_MS) };
  const { ok, status, text } = await getDirectly(url, "healthz", request).catch((error: unknown) => {
    throw new CannotStart(`${url}/healthz does not answer: ${String(error)}`);
  });
  if (!ok) throw new CannotStart(`${url}/healthz answers ${status}: ${text}`);
}

/**
 * Starts workerd with its configuration and the bundle in a temporary folder. The folder is deleted afterwards, because
 * workerd reads both only at its start.
 */
async function startWorkerd(
  folder: string,
  { keeper, ...at }: ListenOptions,
  secrets: Secrets,
): Promise<WorkerdProcess> {
  using temporary = mkdtempDisposableSync(join(tmpdir(), "rex-coordinator-"));
  const scratch = temporary.path;
  copyFileSync(BUNDLE, join(scratch, "worker.js"));
  const allowInsecureWebhooks = process.env[ALLOW_INSECURE_WEBHOOKS] === "true";
  const objects = join(folder, "objects");
  const options = { ...at, objects, place: computePlace(objects), allowInsecureWebhooks, keeperPort: keeper.port };
  writeFileSync(join(scratch, "config.capnp"), capnpConfig(options));
  return await serve(join(scratch, "config.capnp"), join(folder, "lock"), {
    secrets: {
      REX_ADMIN_TOKEN: secrets.adminToken,
      COORDINATOR_OTHER_TOKEN: secrets.otherAdminToken ?? "",
      COORDINATOR_KEEPER: keeper.key,
      REX_SECRET: secrets.secret,
      COORDINATOR_CA: readOrEmpty(join(folder, AUTHORITY_FILE)).trim(),
    },
    deadlineMs: START_TIMEOUT_MS,
  });
}

async function waitForExit(child: ChildProcess, folder: string, stopRequested: Promise<void>): Promise<number> {
  const ended = once(child, "exit").then(([code, by]): string => String(by ?? `exit ${code}`));
  const first = await Promise.race([stopRequested.then(() => null), ended]);
  if (first === null) {
    await stop(child);
    return 0;
  }
  logFatal(
    `workerd ended unexpectedly (${first}); the data in ${folder} has every acknowledged change: start the coordinator again`,
  );
  return 1;
}

function describeFolderInUse(folder: string): string {
  const holder = readJsonIfReadable(join(folder, "coordinator.json")) as { pid: number; url: string } | null;
  const who = holder ? ` by process ${holder.pid}, which serves ${holder.url}` : "";
  return `${folder} is in use${who}: use another --data folder, or end that process first`;
}

async function assertPortFree(host: string, port: number): Promise<void> {
  const probe = createServer().listen({ host, port });
  try {
    await once(probe, "listening");
  } catch (error) {
    throw cannotListen(host, port, error);
  } finally {
    probe.close();
  }
}

function cannotListen(host: string, port: number, error: unknown): CannotStart {
  return new CannotStart(
    `--host ${host} --port ${port} cannot be listened on (${(error as Error).message}): use another, or 0 for any free port`,
  );
}

/** Builds the bundle in a checkout if it is missing or older than the sources. A package contains it. */
async function ensureBundle(): Promise<void> {
  if (!existsSync(BUILD)) return;
  try {
    await promisify(execFile)(process.execPath, [BUILD], { timeout: BUILD_TIMEOUT_MS });
  } catch (error) {
    throw new CannotStart(`the Worker cannot be built: ${(error as Error).message}`);
  }
}

/** Listens for `signals`. `received` resolves at the first one, and `dispose` removes the listeners. */
function listenForSignals(signals: NodeJS.Signals[]): { received: Promise<void>; dispose: () => void } {
  let listener = (): void => {};
  const received = new Promise<void>((onSignal) => {
    listener = onSignal;
  });
  for (const name of signals) process.on(name, listener);
  return {
    received,
    dispose: () => {
      for (const name of signals) process.off(name, listener);
    },
  };
}

/** Keeps this process's memory use small. Call it after startup, which it would slow down. */
function limitMemory(): void {
  // Few objects are long-lived, so a larger young generation would only fill with garbage.
  setFlagsFromString("--semi-space-growth-factor=1");
  setFlagsFromString("--expose-gc");
  // `--expose-gc` affects only contexts that are created afterwards.
  setInterval(runInNewContext("gc") as () => void, GC_INTERVAL_MS).unref();
}
