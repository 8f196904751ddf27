/** `rex coordinator setup`: plans a systemd unit that runs a coordinator on this host, under its own account. */
import { once } from "node:events";
import { lstatSync } from "node:fs";
import { createServer } from "node:net";
import { dirname, join } from "node:path";
import { hostAndPort } from "#shared/domain/names.ts";
import { inspectCertificates } from "#shared/net/certificates.ts";
import { isLoopback } from "#shared/net/proxy.ts";
import { getDirectly, createHttpTarget } from "#shared/net/http-target.ts";
import { ownAddresses } from "../../agent/tools/setup/address.ts";
import { systemctl, queryUnitState, type Plan } from "../../agent/tools/setup/changes.ts";
import {
  mergeServiceOptions,
  mustNotCutOff,
  publicUrl,
  servesOthersInClear,
  type CoordinatorSetup,
} from "./serve-options.ts";
import { planConsoleFile } from "./console.ts";
import { planSeedFiles } from "./seed.ts";
import {
  COORDINATOR_STATE,
  COORDINATOR_UNIT,
  coordinatorUnit,
  buildCoordinatorArgs,
  RENEWAL_PATH,
  RENEWAL_UNIT,
  renewalPath,
  renewalUnit,
  parseCoordinatorUnit,
  type ServiceOptions,
} from "./unit.ts";
import type { Host } from "../../agent/tools/setup/host.ts";
import { runsOldCode } from "../../agent/tools/setup/guards.ts";
import { listPids, readSystemdUnit } from "../../agent/os/processes.ts";
import { runsReplacedCode } from "../../agent/os/replaced-code.ts";
import { until } from "../../agent/os/wait.ts";
import { Deadline } from "../../agent/os/deadline.ts";
import { deleteFile, SetupError, readIfExistsForSetup, writeFile, type Change } from "../../agent/os/file-changes.ts";
import type { Task } from "../../agent/tools/setup/tasks.ts";

export type { CoordinatorSetup };

const POLL_INTERVAL_MS = 100;
const HEALTH_TIMEOUT_MS = 5_000;

export async function planCoordinator(host: Host, setup: CoordinatorSetup): Promise<Plan> {
  mustBeReadable([host.node, host.rex]);
  const path = join(host.units, COORDINATOR_UNIT);
  const before = parseCoordinatorUnit(readIfExistsForSetup(path) ?? "");
  const served = mergeServiceOptions(setup, before, ownAddresses());
  if (setup.isForced !== true) mustNotCutOff(host, before, served);
  const url = publicUrl(served, ownAddresses());
  const { changes: seeds, other } = planSeedFiles(host, setup.seed, url);
  const console = served.tls
    ? planConsoleFile(host, other === null ? url : `${url}, ${other}`, served.tls)
    : { changes: [], tasks: [] };
  const units = [
    ...seeds,
    ...planRenewalUnits(host, served),
    ...writeFile({ path, content: coordinatorUnit(host, served), mode: 0o644 }, `write ${path}`),
  ];
  const found = [
    `A coordinator on this host answers at ${url}. It keeps its state in ${COORDINATOR_STATE}.`,
    `The administrator's token is in ${COORDINATOR_STATE}/secrets.json as soon as it runs.`,
    describeTls(served),
    ...(other === null ? [] : [`It is the standby of ${other}: either takes over when the other is lost.`]),
  ];
  const files = [...units, ...console.changes];
  const tasks = [...console.tasks, ...listAdvice(served, url)];
  if (!host.hasSystemd) {
    const line = [host.node, host.rex, ...buildCoordinatorArgs(served)].join(" ");
    const why = "No systemd runs here. Have this started with the host, under an account of its own";
    return { found, changes: files, tasks: [{ why, lines: [line] }, ...tasks] };
  }
  const service = await planServiceStart(host, served, { url, before, isChanged: units.length > 0 });
  return { found, changes: [...files, ...service], tasks };
}

function describeTls({ tls }: ServiceOptions): string {
  if (!tls) return "Put TLS in front of it for every other host: tokens travel in headers.";
  return tls.files
    ? `Its certificate is ${tls.files.cert}, which it loads again when the file changes.`
    : "Its certificate is signed by Interrex's private CA, and renews itself. Join lines carry the CA's fingerprint.";
}

function listAdvice(served: ServiceOptions, url: string): Task[] {
  const { tls } = served;
  if (servesOthersInClear(served)) {
    const why =
      "Tokens and keys cross the network in clear. If a proxy ends TLS, add --plain-http. Otherwise begin the move to https, which cuts nobody off";
    return [{ why, lines: ["rex coordinator setup --tls --apply"] }];
  }
  const ending = {
    why: "Plain http is still served. When every host uses https, turn http off",
    lines: ["rex coordinator setup --http off --apply"],
  };
  const opening = { why: `Only this host reaches ${url}. For others, add --host ADDRESS`, lines: [] };
  const tasks = [...(tls?.servesHttp ? [ending] : []), ...(tls && isLoopback(new URL(url)) ? [opening] : [])];
  return tasks.map(({ why, lines }) => ({ why, lines, isAdvice: true }));
}

/** Writes or deletes the systemd units that reload the coordinator when the certificate of `--tls-cert` changes. */
function planRenewalUnits(host: Host, { tls }: ServiceOptions): Change[] {
  const texts = { [RENEWAL_PATH]: tls?.files && renewalPath(tls.files), [RENEWAL_UNIT]: tls?.files && renewalUnit() };
  return Object.entries(texts).flatMap(([name, content]) => {
    const path = join(host.units, name);
    return content ? writeFile({ path, content, mode: 0o644 }, `write ${path}`) : deleteFile(path);
  });
}

async function planServiceStart(
  host: Host,
  address: ServiceOptions,
  { url, before, isChanged }: { url: string; before: ServiceOptions | null; isChanged: boolean },
): Promise<Change[]> {
  const isEnabled = (await queryUnitState(host, "is-enabled", COORDINATOR_UNIT)) === "enabled";
  const isActive = (await queryUnitState(host, "is-active", COORDINATOR_UNIT)) === "active";
  // systemd also reports a unit as active between two failed starts, so its health is checked too.
  if (isEnabled && isActive && !isChanged && !(await isOutdated(host)) && (await isHealthy(address))) return [];
  if (!isActive || before?.port !== address.port) await mustBeFree(address);
  // The running coordinator still holds this port, perhaps on all addresses. So this tests only that the new address
  // can be bound, on any free port.
  else if (before.host !== address.host) await mustBeFree(address, { port: 0 });
  const apply = async (): Promise<void> => {
    // Restarting the coordinator starts the path unit again, which then watches the new certificate files.
    if (before?.tls?.files) await host.run("systemctl", ["stop", RENEWAL_PATH]);
    await systemctl(host, "daemon-reload");
    await systemctl(host, "enable", COORDINATOR_UNIT);
    await systemctl(host, "restart", COORDINATOR_UNIT);
    await waitUntilHealthy(host, address, url);
  };
  return [{ what: `enable and ${isActive ? "restart" : "start"} ${COORDINATOR_UNIT}`, details: [], apply }];
}

/** Whether the coordinator, or the workerd that it has started, runs code that an upgrade has replaced. */
async function isOutdated(host: Host): Promise<boolean> {
  const pid = Number(await systemctl(host, "show", "--property=MainPID", "--value", COORDINATOR_UNIT));
  if (!(pid > 0)) return false;
  const pids = listPids().filter((each) => readSystemdUnit(each) === COORDINATOR_UNIT);
  return runsOldCode(host, pid) || pids.some(runsReplacedCode);
}

/** Fails if the port is in use, because another program that responds there would be mistaken for the coordinator. */
async function mustBeFree({ host, port }: ServiceOptions, tried = { port }): Promise<void> {
  const probe = createServer().listen({ host, ...tried });
  try {
    await once(probe, "listening");
  } catch (error) {
    throw new SetupError([
      `--host ${host} --port ${port}: ${(error as Error).message}: choose another address or port, or stop the program that uses it`,
    ]);
  } finally {
    probe.close();
  }
}

/**
 * Waits for the health check. systemd reports a service as started before the coordinator responds, and even if it
 * never will.
 */
async function waitUntilHealthy(host: Host, served: ServiceOptions, url: string): Promise<void> {
  if (
    !(await until({ everyMs: POLL_INTERVAL_MS, deadline: new Deadline(host.startTimeoutMs) }, () => isHealthy(served)))
  )
    throw new SetupError([`no coordinator answers at ${url}: journalctl --unit ${COORDINATOR_UNIT} says why`]);
}

async function isHealthy({ host, port, tls }: ServiceOptions): Promise<boolean> {
  const [address, signal] = [hostAndPort(host, port), AbortSignal.timeout(HEALTH_TIMEOUT_MS)];
  try {
    // With TLS, the port opens only after the Worker has responded, so a handshake is enough.
    if (tls)
      return (
        (await inspectCertificates(createHttpTarget(`https://${address}`, { proxy: "none" }), signal)).chain.length > 0
      );
    return (await getDirectly(`http://${address}`, "healthz", { headers: {}, signal })).ok;
  } catch {
    return false;
  }
}

/** The unit runs under an unprivileged account, so these programs must be readable by everyone. */
function mustBeReadable(programs: string[]): void {
  for (const program of programs) {
    for (let path = program; path !== "/"; path = dirname(path)) {
      const needed = path === program ? 0o004 : 0o001;
      if ((lstatSync(path).mode & needed) !== 0) continue;
      throw new SetupError([
        `other accounts cannot read ${path}: install Interrex and Node where they can, as \`npm install --global\` does`,
      ]);
    }
  }
}
