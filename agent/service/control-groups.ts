/**
 * Moves what the agent has started out of its own unit: the server into the server's service, the guardian into a scope.
 * That happens after the start, and nothing depends on it. docs/internals/decisions/0033 gives the reasons.
 */
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type { Logger } from "pino";
import type { ServerConfig } from "../config.ts";
import { serverProcesses, unitOf } from "../os/processes.ts";

export const AGENT_UNIT = "interrex-agent.service";
/** The clients of a failover go first. */
const DELAY_MS = 200;
const CALL_MS = 5_000;
const MANAGER = ["org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"];

/** Returns what is to be told each state of the server. It does nothing unless the agent runs in its usual unit. */
export function keepUnitTidy(server: ServerConfig, stateDirectory: string, log: Logger): (state: string) => void {
  if (unitOf(process.pid) !== AGENT_UNIT) return () => {};
  const tidy = async (): Promise<void> => {
    // A second round takes the children that were born during the first.
    for (let round = 0; round < 2; round += 1)
      await move(serverProcesses(server.data_directory), { unit: server.unit, scope: "server" });
    const guardian = Number(readFileSync(join(stateDirectory, "guardian.pid"), "utf8"));
    await move([guardian], { unit: undefined, scope: "guardian" });
  };
  let last = "";
  return (state) => {
    if (state === last) return;
    last = state;
    const failed = (error: unknown) => log.debug({ error: String(error) }, "processes stay in the agent's unit");
    setTimeout(() => void tidy().catch(failed), DELAY_MS).unref();
  };
}

async function move(all: number[], { unit, scope }: { unit: string | undefined; scope: string }): Promise<void> {
  const pids = all.filter((pid) => unitOf(pid) === AGENT_UNIT).map(String);
  if (pids.length === 0) return;
  const list = [String(pids.length), ...pids];
  const name = `interrex-${scope}-${Math.min(...all)}.scope`;
  // The host's shutdown must not end it before its time. A delegated unit is not stopped when one process is out of memory.
  const properties = ["PIDs", "au", ...list, "DefaultDependencies", "b", "0", "Delegate", "b", "1"];
  const toScope = () =>
    call("StartTransientUnit", "ssa(sv)a(sa(sv))", name, "fail", "4", ...properties, "TasksMax", "t", NO_LIMIT, "0");
  const attach = (to: string) => call("AttachProcessesToUnit", "ssau", to, "", ...list);
  await attach(unit ?? name).catch(() => toScope().catch(() => attach(name)));
}

const NO_LIMIT = String(2n ** 64n - 1n);

async function call(...words: string[]): Promise<void> {
  await promisify(execFile)("busctl", ["call", ...MANAGER, ...words], { timeout: CALL_MS });
}
