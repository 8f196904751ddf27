/**
 * Distinguishes a point-in-time restore in progress from a recovery target that a finished restore left in the
 * configuration. The agent starts every server as a standby without a target, which would replay the very changes that
 * the restore is meant to undo. Spec: OPEN-4
 */
import { existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import { parseLsn } from "#shared/domain/position.ts";
import type { Setting } from "../files/configuration.ts";
import { readCheckpoint, type Checkpoint } from "../files/control-file.ts";
import { operatorSetting, operatorValues } from "../files/operator-arguments.ts";
import type { PostgresOptions } from "../options.ts";

const RECOVERY_SIGNAL = "recovery.signal";
const TIMELINE = "recovery_target_timeline";
export const RECOVERY_TARGET_SETTINGS = [
  "recovery_target",
  ...["time", "lsn", "xid", "name"].map((kind) => `recovery_target_${kind}`),
];

/**
 * Returns the target of an unfinished restore, or null if there is none. A restore is unfinished while
 * `recovery.signal` exists, because the server deletes that file at the end. But a restore can also run with only
 * `standby.signal`, which a base backup of a member contains. So without `recovery.signal`, a target still counts if it
 * lies after the last checkpoint. Spec: OPEN-4
 */
export function findPendingRecoveryTarget(
  server: Pick<PostgresOptions, "dataDirectory" | "configFile">,
): Setting | null {
  const targets = operatorValues(server, [...RECOVERY_TARGET_SETTINGS, TIMELINE]).filter(({ name, value }) => {
    return value !== "" && !(name === TIMELINE && value === "latest");
  });
  if (targets.length === 0) return null;
  if (existsSync(join(server.dataDirectory, RECOVERY_SIGNAL))) return targets[0] ?? null;
  const checkpoint = readCheckpoint(server.dataDirectory);
  const timezone = operatorSetting(server, "timezone") ?? "GMT";
  return targets.find((target) => checkpoint !== null && isAfter(target, checkpoint, timezone)) ?? null;
}

/**
 * Whether the recovery target lies after the checkpoint. False for a named restore point and for `immediate`, because
 * their position is unknown. Spec: OPEN-4
 */
function isAfter({ name, value }: Setting, checkpoint: Checkpoint, timezone: string): boolean {
  switch (name) {
    case "recovery_target_time":
      // The checkpoint's time is truncated to whole seconds.
      return parseTimestamp(value, timezone) >= checkpoint.wallMs + 1_000;
    case "recovery_target_lsn":
      return /^[0-9a-f]{1,8}\/[0-9a-f]{1,8}$/i.test(value) && parseLsn(value.toUpperCase()) > parseLsn(checkpoint.lsn);
    case "recovery_target_xid":
      // Transaction IDs are compared modulo 2^32.
      return /^\d+$/.test(value) && BigInt.asIntN(32, BigInt(value) - checkpoint.nextXid) >= 0n;
    default:
      return false;
  }
}

/**
 * Removes `recovery.signal` from a server that accepts writes. If its restore ran with both signal files, the server
 * deleted only `standby.signal`.
 */
export function removeRecoverySignal(dataDirectory: string): void {
  rmSync(join(dataDirectory, RECOVERY_SIGNAL), { force: true });
}

const LOCAL_TIME = /^(\d{4}-\d\d-\d\d)(?:[ T](\d\d:\d\d(?::\d\d(?:\.\d+)?)?))?(?: +([a-z][\w/+-]*))?$/i;

/**
 * Returns milliseconds since 1970, or NaN if the text cannot be parsed. A time without a zone is interpreted in
 * `timezone`, not in the agent's zone.
 */
export function parseTimestamp(text: string, timezone: string): number {
  const [, date, time = "00:00", zone = timezone] = LOCAL_TIME.exec(text.trim()) ?? [];
  if (date === undefined) return Date.parse(text);
  const asUtc = Date.parse(`${date}T${time}Z`);
  try {
    // The offset is looked up twice, because it may change between the two instants.
    return asUtc - offsetMs(zone, asUtc - offsetMs(zone, asUtc));
  } catch {
    // The zone is an abbreviation or in POSIX style.
    return Date.parse(`${date} ${time} ${zone}`);
  }
}

function offsetMs(timeZone: string, atMs: number): number {
  const text = new Intl.DateTimeFormat("en", { timeZone, timeZoneName: "longOffset" }).format(atMs);
  const [, sign = "+", hours = "0", minutes = "0"] = /GMT([+-])(\d\d):(\d\d)/.exec(text) ?? [];
  return Number(`${sign}1`) * (Number(hours) * 60 + Number(minutes)) * 60_000;
}
