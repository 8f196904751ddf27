/**
 * What `global/pg_control` says of a server that is down. Its first fields have had the same offsets since PostgreSQL
 * 13. The checksum behind them reveals a torn or foreign file.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { LogPoint } from "#shared/domain/messages.ts";
import { crc32c } from "./crc32c.ts";

export interface ControlFile {
  systemId: string;
  /** `stopped`: shut down cleanly as a primary. `stopped-in-recovery`: shut down cleanly as a standby. */
  state: "stopped" | "stopped-in-recovery" | "other";
  /** The role of a running server; null while it starts or stops, and when it is down. */
  runsAs: "standby" | "primary" | null;
  /** The newest checkpoint. For a `stopped` server it is the last record of the log. */
  checkpoint: LogPoint;
  /** How far a standby must replay to be consistent. Its log reaches at least this point. Null for a primary. */
  minRecovery: LogPoint | null;
  /** Whether the data is a base backup whose end has not been reached yet. */
  isBackup: boolean;
}

/** Offset of the checksum by format version: 1300 for servers 13 to 16, 1700 for 17, 1800 for 18. */
const CHECKSUM_AT = new Map([
  [1300, 288],
  [1700, 288],
  [1800, 292],
]);

const RUNS_AS = new Map<number, "standby" | "primary">([
  [5, "standby"],
  [6, "primary"],
]);

/** Null when the file is missing or invalid. Spec: SWITCH-4 */
export function readControlFile(dataDirectory: string): ControlFile | null {
  try {
    return parseControlFile(readFileSync(join(dataDirectory, "global", "pg_control")));
  } catch {
    return null;
  }
}

const SHUTTING_DOWN = 3;

/** Whether a primary has begun its shutdown checkpoint, and not completed it. Throws if the file cannot be read. */
export function isInShutdownCheckpoint(dataDirectory: string): boolean {
  const bytes = readFileSync(join(dataDirectory, "global", "pg_control"));
  return parseControlFile(bytes) !== null && bytes.readInt32LE(16) === SHUTTING_DOWN;
}

/** The newest checkpoint or restartpoint: where it is located, when it began, and which transaction came next. */
export interface Checkpoint {
  lsn: string;
  wallMs: number;
  nextXid: bigint;
}

/** Null when the file is missing or invalid. */
export function readCheckpoint(dataDirectory: string): Checkpoint | null {
  try {
    const bytes = readFileSync(join(dataDirectory, "global", "pg_control"));
    if (parseControlFile(bytes) === null) return null;
    const wallMs = Number(bytes.readBigInt64LE(104)) * 1_000;
    return { lsn: lsnOf(bytes, 32), wallMs, nextXid: bytes.readBigUInt64LE(64) };
  } catch {
    return null;
  }
}

/** Null for an unknown format and for a wrong checksum. */
export function parseControlFile(bytes: Buffer): ControlFile | null {
  const checksumAt = bytes.length < 12 ? undefined : CHECKSUM_AT.get(bytes.readUInt32LE(8));
  if (checksumAt === undefined || bytes.length < checksumAt + 4) return null;
  if (bytes.readUInt32LE(checksumAt) !== crc32c(bytes.subarray(0, checksumAt))) return null;
  return {
    systemId: String(bytes.readBigUInt64LE(0)),
    state: stateOf(bytes.readInt32LE(16)),
    runsAs: RUNS_AS.get(bytes.readInt32LE(16)) ?? null,
    checkpoint: { timeline: bytes.readUInt32LE(48), lsn: lsnOf(bytes, 32) },
    minRecovery:
      bytes.readBigUInt64LE(136) === 0n ? null : { timeline: bytes.readUInt32LE(144), lsn: lsnOf(bytes, 136) },
    isBackup: bytes.readBigUInt64LE(152) !== 0n || bytes.readUInt8(168) !== 0,
  };
}

function stateOf(code: number): ControlFile["state"] {
  if (code === 1) return "stopped";
  return code === 2 ? "stopped-in-recovery" : "other";
}

function lsnOf(bytes: Buffer, at: number): string {
  const half = (offset: number) => bytes.readUInt32LE(offset).toString(16).toUpperCase();
  return `${half(at + 4)}/${half(at)}`;
}
