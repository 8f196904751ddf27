/**
 * `rex agent container`: the entry point of a member's or router's container. See
 * docs/internals/decisions.md#a-members-container-is-a-host-with-one-volume.
 *
 * The base image's own entry point creates the first database, so that the image's environment variables and init
 * scripts keep working. No base image has an init process, so the shell that starts this program acts as one. A new
 * container on the same kernel has the same boot ID and clocks as the old one, so the time left on a stored lease is
 * still computed correctly.
 */
import { chmodSync, readFileSync } from "node:fs";
import { hostname } from "node:os";
import { parseDuration } from "#shared/domain/values.ts";
import { Deadline } from "../../os/deadline.ts";
import { until } from "../../os/wait.ts";
import { limitMemoryUse } from "../../process/memory.ts";
import { OrderFiles } from "../../member/service/order.ts";
import { readConfigured } from "../setup/config-files.ts";
import { diffConfig, renderConfig, type ConfigValues } from "../setup/config-text.ts";
import { readState } from "../setup/guards.ts";
import { agentFile, type Host } from "../setup/host.ts";
import { ownHost } from "../setup/run-plan.ts";
import type { SetupOptions } from "../setup/server.ts";
import { runServiceCommand } from "../setup/service.ts";
import { findServer } from "../setup/setup.ts";
import { LockError } from "../../os/lock.ts";
import { StateFileError } from "../../member/state/state-file.ts";
import { SupervisedAgent } from "./agent.ts";
import { requestDailyBackups } from "./backups.ts";
import { binlogImage } from "./binlog.ts";
import { findProgram, type Image } from "./image.ts";
import { joinDataservice, buildServerKeys, type Container } from "./join.ts";
import { postgresImage } from "./postgres.ts";
import { ContainerServer } from "./server.ts";
import { ownVolume, type Volume } from "./volume.ts";
import { putFile, SetupError } from "../../os/file-changes.ts";

const POLL_INTERVAL_MS = 250;
const START_TIMEOUT_MS = 900_000;
/** The default number of seconds after which Docker and podman kill a container that they are stopping. */
const DEFAULT_STOP_TIMEOUT = "10";
/** The share of the stop timeout that a switch may take. The rest is left for the server's shutdown. */
const SWITCH_SHARE = 0.6;
const CAP_NET_ADMIN = 1n << 12n;

/**
 * Runs the container until it is stopped, and then exits the process. `command` holds the server's arguments. The exit
 * status is 0 after a stop by a signal, and 1 if something prevents the start.
 */
export async function containerMain(cliOptions: SetupOptions, command: string[]): Promise<never> {
  const host = ownHost();
  const stopped = new Promise<void>((resolve) => {
    for (const name of ["SIGTERM", "SIGINT"]) process.on(name, () => resolve());
  });
  process.on("SIGHUP", () => void runServiceCommand(host, "reload").catch(() => {}));
  // Exit explicitly, so that pending timers and requests do not keep the container alive.
  process.exit(await runContainer(host, { typed: cliOptions, command, stopped }));
}

interface ContainerInvocation {
  typed: SetupOptions;
  command: string[];
  stopped: Promise<void>;
}

async function runContainer(host: Host, { typed, command, stopped }: ContainerInvocation): Promise<number> {
  let server: ContainerServer | null = null;
  try {
    const volume = ownVolume();
    if (volume === null)
      throw new SetupError(["this is the entry point of the images: on a host run `rex agent setup`"]);
    const switchMs = stopTimeoutMs() * SWITCH_SHARE;
    await volume.open();
    const image = detectImage(host, volume, command);
    server = image && new ContainerServer(image, volume);
    const address = typed.address ?? (process.env["REX_ADDRESS"] || hostname());
    const hasFirewall = mayChangeFirewall() && findProgram("nft") !== null;
    const container = { host, volume, server, address, hasFirewall };
    const configured = await Promise.race([prepare(container, typed), stopped]);
    if (configured) await supervise(container, configured, { stopped, switchMs });
    return 0;
  } catch (error) {
    if (![SetupError, StateFileError, LockError].some((kind) => error instanceof kind)) throw error;
    host.writeError(`${(error as Error).message}\n`);
    return 1;
  } finally {
    await server?.stop();
  }
}

function stopTimeoutMs(): number {
  const text = process.env["REX_STOP_TIMEOUT"] || DEFAULT_STOP_TIMEOUT;
  const ms = parseDuration(text, 1_000);
  if (ms === null) throw new SetupError([`REX_STOP_TIMEOUT is '${text}': give seconds, or a time such as 2min`]);
  return ms;
}

function detectImage(host: Host, volume: Volume, command: string[]): Image | null {
  const [postgres, mariadb, mysql] = ["postgres", "mariadbd", "mysqld"].map(findProgram);
  if (postgres) return postgresImage(postgres, volume, command);
  if (mariadb) return binlogImage("mariadb", mariadb, { host, volume, command });
  return mysql ? binlogImage("mysql", mysql, { host, volume, command }) : null;
}

/** Does everything that precedes the agent's start, and returns the agent's configuration. */
async function prepare(container: Container, cliOptions: SetupOptions): Promise<ConfigValues> {
  const { host, volume, server } = container;
  server?.image.assertCompatible(volume.hasData ? volume.data : null);
  server?.forwardLog();
  restrictSocketDirectory(container);
  if (readConfigured(host) === null) await joinDataservice(container, cliOptions);
  // The base image's entry point may have reset the permissions of the socket directory.
  restrictSocketDirectory(container);
  volume.finish();
  const configured = readConfigured(host);
  if (configured === null) throw new SetupError([`setup has not written ${agentFile(host)}`]);
  if (configured.tables["server"] === undefined) return configured;
  if (server === null) throw new SetupError(["this volume is a member's, and this image has no server"]);
  const values = updateConfiguration(container, server.image, configured);
  if (server.isRunning) return values;
  if (isBootstrapped(values)) server.image.beforeStart();
  else await server.start();
  return values;
}

/**
 * Lets only the server's account use the socket directory, because the lease firewall cannot block a Unix socket.
 * Spec: KERNEL-5
 */
function restrictSocketDirectory({ server, hasFirewall }: Container): void {
  if (server && hasFirewall) chmodSync(server.image.socketDirectory, 0o700);
}

function isBootstrapped(values: ConfigValues): boolean {
  return readState(values)?.founded === true;
}

function updateConfiguration(container: Container, image: Image, before: ConfigValues): ConfigValues {
  const table = before.tables["server"] ?? {};
  const isRequired = table["kernel_door"] === "require";
  const server = { ...table, ...buildServerKeys(container, image), ...(isRequired && { kernel_door: "require" }) };
  const values = { ...before, tables: { ...before.tables, server } };
  if (diffConfig(before, values).length > 0)
    putFile({ path: agentFile(container.host), content: renderConfig(values), mode: 0o600 });
  return values;
}

function mayChangeFirewall(): boolean {
  const ambient = /^CapAmb:\s+(\w+)/m.exec(readFileSync("/proc/self/status", "ascii"))?.[1] ?? "0";
  return (BigInt(`0x${ambient}`) & CAP_NET_ADMIN) !== 0n;
}

/**
 * Runs the agent until the container is stopped. If this member is the primary then, it asks for a switch to another
 * member before it stops. Spec: SERVICE-1
 */
async function supervise(
  { host, volume, server: installed }: Container,
  values: ConfigValues,
  { stopped, switchMs }: { stopped: Promise<void>; switchMs: number },
): Promise<void> {
  const server = values.tables["server"] === undefined ? null : installed;
  const stopping = new AbortController();
  if (server) void orderStart(new OrderFiles(volume.state), stopping.signal);
  if (server) void requestDailyBackups(host, stopping.signal);
  const agent = new SupervisedAgent(host, () => server?.isRunning === true);
  limitMemoryUse("agent");
  const bootstrap = server ? waitForBootstrap(host, server, values, stopping.signal) : Promise.resolve();
  await Promise.race([stopped, agent.done, bootstrap.then(() => stopped)]);
  stopping.abort();
  if (server) await runServiceCommand(host, "stop", switchMs);
  await agent.stop();
}

/**
 * Asks the agent to start the server, under any policy, if the last container stopped it cleanly. After a crash the
 * policy decides instead, because the end of a dead primary's log may still be needed.
 *
 * A start or stop request that the last container left in `files` is deleted first. On a host such a request expires at
 * the reboot, but a new container has the same boot ID as the old one. Spec: SERVICE-3
 */
async function orderStart(files: OrderFiles, signal: AbortSignal): Promise<void> {
  const { wasStopped } = files;
  files.withdraw();
  if (!wasStopped) return;
  files.give("start");
  await until({ everyMs: POLL_INTERVAL_MS, deadline: new Deadline(START_TIMEOUT_MS), signal }, () =>
    files.isAnswered("start"),
  );
  if (!signal.aborted) files.withdraw();
}

/**
 * Waits for the bootstrap, and then configures the server always to start read-only. Throws if the server exits before
 * the bootstrap, which ends the container: until then no agent would restart the server. Spec: FOUND-9
 */
async function waitForBootstrap(
  host: Host,
  server: ContainerServer,
  values: ConfigValues,
  signal: AbortSignal,
): Promise<void> {
  const hasBootstrapped = await until({ everyMs: POLL_INTERVAL_MS, signal }, () => {
    const { isRunning } = server;
    if (isBootstrapped(values)) return true;
    if (!isRunning) throw new SetupError([`${server.software.title} has ended before the bootstrap: its log says why`]);
    return false;
  });
  if (!hasBootstrapped) return;
  try {
    const found = await findServer(host, {}, values);
    for (const change of found ? server.software.startReadOnly(host, found) : []) await change.apply();
  } catch (error) {
    // This is not fatal, because the agent always starts the server read-only anyway.
    host.writeError(`the server's option files cannot be made to say read-only: ${String(error)}\n`);
  }
}
