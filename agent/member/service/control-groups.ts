/**
 * Moves the processes that the agent has started out of its own systemd unit: the server into the server's service, and
 * the guardian and the connector into scopes. This happens after they have started, and nothing depends on it. See
 * docs/internals/decisions.md#the-servers-own-unit-asks-the-agent.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Logger } from "pino";
import type { ServerConfig } from "../../config/config.ts";
import { serverProcesses, readSystemdUnit } from "../../os/processes.ts";
import { OrderFiles } from "./order.ts";
import { runQuick, runForOutput } from "../../os/programs.ts";
import { pause, retry } from "../../os/wait.ts";

export const AGENT_UNIT = "interrex-agent.service";
/** Drop-ins are read in name order, and the last setting wins. */
export const DROP_IN = "zz-interrex.conf";
/** The move is delayed so that it does not compete with clients during a failover. */
const DELAY_MS = 200;
/** A busy systemd may not answer in time. The attempts go on for about three minutes. */
const RETRIES = { times: 10, everyMs: (attemptIndex: number) => 2 * DELAY_MS * 2 ** attemptIndex, ref: false };
const CALL_TIMEOUT_MS = 5_000;
const LIST_JOBS_TIMEOUT_MS = 2_000;
const MANAGER = ["org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"];

/**
 * Returns a callback to call with each state of the server. After each change, it moves the server and the guardian out
 * of the agent's systemd unit. It does nothing unless the agent runs in `AGENT_UNIT`.
 */
export function keepUnitTidy(server: ServerConfig, stateDirectory: string, log: Logger): (state: string) => void {
  if (readSystemdUnit(process.pid) !== AGENT_UNIT) return () => {};
  const failed = (error: unknown) => log.debug({ error: String(error) }, "systemd was not told of the server");
  const tidy = async (state: string): Promise<void> => {
    const mayRevive = state === "running" && new OrderFiles(stateDirectory).order !== "stop";
    if (mayRevive && server.unit !== undefined) await revive(server.unit).catch(failed);
    // A second round catches the children that were forked during the first.
    for (let round = 0; round < 2; round += 1)
      await move(serverProcesses(server.data_directory), { unit: server.unit, scope: "server" });
    const guardian = Number(readFileSync(join(stateDirectory, "guardian.pid"), "utf8"));
    await move([guardian], { unit: undefined, scope: "guardian" });
  };
  let last = "";
  return (state) => {
    if (state === last) return;
    last = state;
    const attempts = { ...RETRIES, asLongAs: () => state === last };
    void pause(DELAY_MS, attempts)
      .then(() =>
        retry(
          attempts,
          () => tidy(state),
          () => true,
        ),
      )
      .catch(failed);
  };
}

/**
 * Moves a process out of the agent's unit into a systemd scope. Only root can do this. On a connector-only host the
 * connector stays in the agent's unit, and survives that unit's restart.
 */
export function moveToScope(pid: number, scope: string, log: Logger): void {
  if (process.getuid?.() !== 0) return;
  move([pid], { unit: undefined, scope }).catch((error: unknown) =>
    log.debug({ error: String(error) }, `the ${scope} has no scope`),
  );
}

/**
 * Returns whether systemd is stopping or restarting this agent's unit, which the signal does not show. Returns null if
 * that is unknown.
 */
export async function unitJob(): Promise<"stop" | "restart" | null> {
  const unit = readSystemdUnit(process.pid);
  if (unit === null) return null;
  const args = ["list-jobs", "--no-legend", "--full", "--", unit];
  const { stdout } = await runQuick({ file: "systemctl", args }, { timeoutMs: LIST_JOBS_TIMEOUT_MS });
  const fields = stdout.split(/\s+/);
  return (["stop", "restart"] as const).find((job) => fields.includes(job)) ?? null;
}

/**
 * Starts the server's systemd unit if it is in the state `failed`. In that state the unit would neither reload nor stop
 * the server that the agent has started since.
 */
async function revive(unit: string): Promise<void> {
  const systemctl = (...args: string[]) =>
    runForOutput({ file: "systemctl", args: [...args, unit] }, { timeoutMs: CALL_TIMEOUT_MS });
  const stdout = await systemctl("show", "--property=ActiveState,DropInPaths");
  // Without the drop-in, the unit would start a second server.
  if (/^ActiveState=failed$/m.test(stdout) && stdout.includes(DROP_IN)) await systemctl("start");
}

async function move(all: number[], { unit, scope }: { unit: string | undefined; scope: string }): Promise<void> {
  const pids = all.filter((pid) => readSystemdUnit(pid) === AGENT_UNIT).map(String);
  if (pids.length === 0) return;
  const list = [String(pids.length), ...pids];
  const name = `interrex-${scope}-${Math.min(...all)}.scope`;
  // Without default dependencies, the host's shutdown does not stop the scope too early. With delegation, the scope is
  // not stopped when one process is OOM-killed.
  const properties = ["PIDs", "au", ...list, "DefaultDependencies", "b", "0", "Delegate", "b", "1"];
  const toScope = () =>
    call("StartTransientUnit", "ssa(sv)a(sa(sv))", name, "fail", "4", ...properties, "TasksMax", "t", NO_LIMIT, "0");
  const attach = (to: string) => call("AttachProcessesToUnit", "ssau", to, "", ...list);
  await attach(unit ?? name).catch(() => toScope().catch(() => attach(name)));
}

const NO_LIMIT = String(2n ** 64n - 1n);

async function call(...args: string[]): Promise<void> {
  await runForOutput({ file: "busctl", args: ["call", ...MANAGER, ...args] }, { timeoutMs: CALL_TIMEOUT_MS });
}
