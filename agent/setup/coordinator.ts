/** `rex coordinator setup`: a service unit for a coordinator on this host, under an account of its own. */
import { once } from "node:events";
import { lstatSync } from "node:fs";
import { createServer, isIPv6 } from "node:net";
import { dirname, join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { SetupError, systemctl, textOf, unitIs, writeFile, type Change } from "./changes.ts";
import type { Host } from "./host.ts";
import type { Plan } from "./setup.ts";
import { coordinatorUnit, COORDINATOR_STATE, COORDINATOR_UNIT } from "./coordinator-unit.ts";

const POLL_EVERY_MS = 100;
const ANSWER_MS = 5_000;

interface Address {
  port: number;
  host: string;
}

export interface CoordinatorWords {
  typed: Partial<Address>;
  /** For a first setup. */
  usual: Address;
}

export async function planCoordinator(host: Host, { typed, usual }: CoordinatorWords): Promise<Plan> {
  mustBeReadable([host.node, host.rex]);
  const path = join(host.units, COORDINATOR_UNIT);
  const before = addressIn(textOf(path) ?? "");
  // Agents know the present address.
  const words = { ...(before ?? usual), ...typed };
  const files = writeFile({ path, content: coordinatorUnit(host, words), mode: 0o644 }, `write ${path}`);
  const url = `http://${isIPv6(words.host) ? `[${words.host}]` : words.host}:${words.port}`;
  const found = [
    `A coordinator on this host answers at ${url}. It keeps its state in ${COORDINATOR_STATE}.`,
    `The administrator's token stands in ${COORDINATOR_STATE}/secrets.json as soon as it runs.`,
    "Put TLS in front of it for every other host: tokens travel in headers.",
  ];
  if (!host.hasSystemd) {
    const line = `${host.node} ${host.rex} coordinator --data ${COORDINATOR_STATE} --port ${words.port} --host ${words.host}`;
    const why = "No systemd runs here. Have this started with the host, under an account of its own";
    return { found, changes: files, tasks: [{ why, lines: [line] }] };
  }
  const service = await running(host, words, { url, before, isChanged: files.length > 0 });
  return { found, changes: [...files, ...service], tasks: [] };
}

/** Where the coordinator of a unit that setup has written listens. */
function addressIn(unit: string): Address | null {
  const [, port, host] = /^ExecStart=.* --port (\d+) --host (\S+)$/m.exec(unit) ?? [];
  return port === undefined || host === undefined ? null : { port: Number(port), host };
}

async function running(
  host: Host,
  address: Address,
  { url, before, isChanged }: { url: string; before: Address | null; isChanged: boolean },
): Promise<Change[]> {
  const isEnabled = (await unitIs(host, "is-enabled", COORDINATOR_UNIT)) === "enabled";
  const isActive = (await unitIs(host, "is-active", COORDINATOR_UNIT)) === "active";
  // Between two failed starts systemd also calls it active.
  if (isEnabled && isActive && !isChanged && (await isHealthy(url))) return [];
  if (!isActive || before?.port !== address.port) await mustBeFree(address);
  // The coordinator itself has this port, perhaps at all addresses: only the address can be tried.
  else if (before.host !== address.host) await mustBeFree(address, { port: 0 });
  const apply = async (): Promise<void> => {
    await systemctl(host, "daemon-reload");
    await systemctl(host, "enable", COORDINATOR_UNIT);
    await systemctl(host, "restart", COORDINATOR_UNIT);
    await untilAnswers(host, url);
  };
  return [{ what: `enable and ${isActive ? "restart" : "start"} ${COORDINATOR_UNIT}`, details: [], apply }];
}

/** Another program that answers there would be taken for the coordinator. */
async function mustBeFree({ host, port }: Address, tried = { port }): Promise<void> {
  const probe = createServer().listen({ host, ...tried });
  try {
    await once(probe, "listening");
  } catch (error) {
    throw new SetupError([
      `--host ${host} --port ${port}: ${(error as Error).message}: give others, or end what is there`,
    ]);
  } finally {
    probe.close();
  }
}

/** systemd calls a service started before the coordinator can answer, and also when it never will. */
async function untilAnswers(host: Host, url: string): Promise<void> {
  const untilMs = performance.now() + host.patienceMs;
  while (!(await isHealthy(url))) {
    if (performance.now() >= untilMs) {
      throw new SetupError([`no coordinator answers at ${url}: journalctl --unit ${COORDINATOR_UNIT} says why`]);
    }
    await pause(POLL_EVERY_MS);
  }
}

async function isHealthy(url: string): Promise<boolean> {
  try {
    const answer = await fetch(`${url}/healthz`, { signal: AbortSignal.timeout(ANSWER_MS) });
    await answer.body?.cancel();
    return answer.ok;
  } catch {
    return false;
  }
}

/** The unit runs under an account without any rights, so every account must be able to read these programs. */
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
