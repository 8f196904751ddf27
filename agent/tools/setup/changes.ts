/** The type of a plan of changes to this host, and the systemd helpers with which changes are made. */
import type { Host } from "./host.ts";
import type { LocalServer } from "./server.ts";
import { type Change, SetupError } from "../../os/file-changes.ts";
import { RESTART, type Task } from "./tasks.ts";

export function timeoutError(server: string): SetupError {
  return new SetupError([
    `the server ${server} did not answer in time: see whether it is overloaded, or hangs, and run this command again`,
  ]);
}

/** Runs `systemctl`; throws a SetupError with its error message. */
export async function systemctl(host: Host, ...args: string[]): Promise<string> {
  const { status, stdout, stderr } = await host.run("systemctl", args);
  if (status !== 0) throw new SetupError([`systemctl ${args.join(" ")}: ${stderr.trim() || `status ${status}`}`]);
  return stdout.trim();
}

/** Returns the unit with which systemd starts and stops the server, or null if there is none. */
export function getServerUnit(host: Host, { starter }: LocalServer): string | null {
  return host.hasSystemd && starter.kind !== "nobody" ? starter.unit : null;
}

/**
 * Plans a restart for settings that take effect only at startup. If the server has sessions, the restart is left to the
 * operator.
 */
export function restartOrAsk(host: Host, server: LocalServer, isIdle: boolean): { changes: Change[]; tasks: Task[] } {
  const restart = host.container?.restartServer;
  if (restart) return { changes: [{ what: "restart the server", details: [], apply: restart }], tasks: [] };
  const unit = getServerUnit(host, server);
  if (isIdle && unit !== null) {
    const apply = async (): Promise<void> => void (await systemctl(host, "restart", unit));
    return { changes: [{ what: `restart ${unit}: no client is connected`, details: [], apply }], tasks: [] };
  }
  return { changes: [], tasks: [buildRestartTask(unit)] };
}

export function buildRestartTask(unit: string | null): Task {
  const why =
    "The server needs one restart for its new settings. Do that when it suits its clients, then run this command again. It needs no join line then";
  return { why, lines: unit === null ? [] : [`systemctl restart ${unit}`], requirement: RESTART };
}

/**
 * Returns the output of `systemctl is-enabled` or `is-active`. The exit status is ignored, because it is non-zero for
 * every answer but yes.
 */
export async function queryUnitState(host: Host, verb: "is-enabled" | "is-active", unit: string): Promise<string> {
  return (await host.run("systemctl", [verb, unit])).stdout.trim();
}

export interface Plan {
  /** What was found, one sentence each. */
  found: string[];
  /**
   * The changes, in the order in which they are applied. If the host is rebooted between any two of them, the database
   * server still starts.
   */
  changes: Change[];
  /** What the operator must do by hand. */
  tasks: Task[];
  /** Called before the changes. Throws a SetupError if they must not be made yet. */
  assertReady?: () => void;
  /** Runs after the changes, even if there are none. */
  finish?: () => Promise<void>;
  /** The next stage, which can be planned only after these changes are made. */
  next?: { what: string; plan: () => Promise<Plan> };
}
