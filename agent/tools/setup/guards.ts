/** Safety checks that stop setup until the operator has made a decision. */
import { existsSync, realpathSync, statSync } from "node:fs";
import { dirname } from "node:path";
import { holdsLease } from "#shared/core/member/lease.ts";
import type { MemberDurable } from "#shared/core/member/state.ts";
import { readBootId, readClocks, bootNowMs } from "../../os/clocks.ts";
import { StateFile } from "../../member/state/state-file.ts";
import type { ConfigValues } from "./config-text.ts";
import { agentFile, getDirectoryId, type Host } from "./host.ts";
import type { FoundServer } from "./server.ts";
import { findRunningAgent } from "../../os/lock.ts";
import { runsReplacedCode } from "../../os/replaced-code.ts";
import { SetupError } from "../../os/file-changes.ts";
import type { Task } from "./tasks.ts";
import { readProcessStat } from "../../os/processes.ts";

/** Throws if the agent is configured for another server. A host has one agent, which controls one server. */
export function assertSameServer(host: Host, configured: ConfigValues | null, found: FoundServer | null): void {
  const before = configured?.tables["server"]?.["data_directory"];
  if (before === undefined) return;
  if (found && getDirectoryId(host, String(before)) === getDirectoryId(host, found.server.dataDirectory)) return;
  throw new SetupError([
    `this host's agent has the server of ${before}, not ${found ? `that of ${found.server.dataDirectory}` : "none"}: \`rex agent remove\` first (${agentFile(host)})`,
  ]);
}

export function readState({ top }: ConfigValues): MemberDurable | null {
  const directory = String(top["state_directory"]);
  const state = existsSync(directory) ? new StateFile(directory).read() : null;
  if (state === null || (state.dataservice === top["dataservice"] && state.host === top["host"])) return state;
  throw new SetupError([
    `${directory} holds the agent state of '${state.host}' in '${state.dataservice}', not of '${top["host"]}' in '${top["dataservice"]}': correct the names, or move that directory away`,
  ]);
}

/**
 * Throws if the agent would fence the server as soon as it starts, because the server accepts writes without a valid
 * lease. That outage must not surprise the operator.
 */
export function assertWillNotFence({
  values,
  state,
  found,
}: {
  values: ConfigValues;
  state: MemberDurable | null;
  found: FoundServer | null;
}): void {
  if (!state?.founded || found?.facts.role !== "primary") return;
  if (agentPid(String(values.top["state_directory"])) !== null) return;
  const isOpen = state.attempted > state.released;
  if (isOpen && holdsLease(state, state.attempted, { bootId: readBootId(), clocks: readClocks() })) return;
  throw new SetupError([
    `${found.server.name} accepts writes, and this host's agent has no valid lease any more. If it starts now, it stops the server at once, with all sessions`,
    "stop the server yourself when its clients can accept an outage, then run this command again: the agent starts it read-only, and the dataservice decides who writes",
  ]);
}

/** /proc/PID/stat gives a process's start time in hundredths of a second since boot. */
const TICK_MS = 10;

/** Returns the process ID of the agent that uses this state directory, or null if none runs. */
export function agentPid(stateDirectory: string): number | null {
  const holder = existsSync(stateDirectory) ? findRunningAgent(stateDirectory) : null;
  const pid = /\d+/.exec(holder ?? "")?.[0];
  return pid === undefined ? null : Number(pid);
}

/** A file that changed within this time after a process's start counts as having changed before it. */
export const SAME_MOMENT_MS = 1_000;

/** Whether Interrex, Node or a library has been replaced since this process started. */
export function runsOldCode(host: Host, pid: number): boolean {
  // This uses the ctime, because a package sets the mtime of its files to their build time.
  const installedMs = statSync(host.rex, { throwIfNoEntry: false })?.ctimeMs ?? 0;
  return runsReplacedCode(pid) || installedMs > startedMs(pid) + SAME_MOMENT_MS;
}

/** Returns when a process started, in terms of the current wall clock. */
export function startedMs(pid: number): number {
  return Date.now() - bootNowMs() + (readProcessStat(pid)?.startTicks ?? Number.NaN) * TICK_MS;
}

const WRITABLE_BY_OTHERS = 0o022;
/** In a directory with the sticky bit, other accounts can add files but cannot replace root's. */
const STICKY = 0o1000;

export function trustTasks(programs: readonly string[]): Task[] {
  const paths = new Set(programs.flatMap((program) => findWritableAncestor(program) ?? []));
  return [...paths].map((path) => ({
    why: `${path} can be changed by accounts other than root, and root runs what is in it: install Interrex and Node as root, where nobody else writes`,
    lines: [],
    isAdvice: true,
  }));
}

/**
 * Returns the outermost component of `program`'s path that an account other than root may change, or null if there is
 * none.
 */
function findWritableAncestor(program: string): string | null {
  const ancestors: string[] = [];
  for (let path = realpathSync(program); path !== dirname(path); path = dirname(path)) ancestors.unshift(path);
  const found = ancestors.find((path) => {
    const { uid, mode } = statSync(path);
    return uid !== 0 || ((mode & WRITABLE_BY_OTHERS) !== 0 && (mode & STICKY) === 0);
  });
  return found ?? null;
}
