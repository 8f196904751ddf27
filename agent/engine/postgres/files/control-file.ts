/**
 * Reads `global/pg_control`, which describes a server even when it is down. The leading fields have the same offsets
 * from PostgreSQL 13 to 18, and the checksum after them reveals a torn or foreign file. Newer formats are read by
 * `controldata.ts`.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { LogPoint } from "#shared/domain/messages.ts";
import { runControldata, type Controldata, STATES } from "./controldata.ts";
import { crc32c } from "./crc32c.ts";

export interface ControlFile {
  systemId: string;
  /** `stopped`: shut down cleanly as a primary. `stopped-in-recovery`: shut down cleanly as a standby. */
  state: "stopped" | "stopped-in-recovery" | "other";
  /** The role of a running server; null while it starts or stops, and when it is down. */
  runsAs: "standby" | "primary" | null;
  /** The latest checkpoint. For a `stopped` server it is the last WAL record. */
  checkpoint: LogPoint;
  /**
   * The minimum recovery point: how far a standby must replay to be consistent. Its WAL reaches at least this far. Null
   * for a primary.
   */
  minRecovery: LogPoint | null;
  /** Whether the data is a base backup whose end has not been reached yet. */
  isBackup: boolean;
}

/** Offset of the checksum by format version: 1300 for servers 13 to 16, 1700 for 17, 1800 for 18. */
const CHECKSUM_OFFSETS = new Map([
  [1300, 288],
  [1700, 288],
  [1800, 292],
]);

const NEWEST_FORMAT = Math.max(...CHECKSUM_OFFSETS.keys());

/** Null when the file is missing or invalid. Spec: SWITCH-4 */
export function readControlFile(dataDirectory: string): ControlFile | null {
  return summarize(readControldata(dataDirectory));
}

/** Null for an unknown format and for a wrong checksum. */
export function parseControlFile(bytes: Buffer): ControlFile | null {
  return summarize(parse(bytes));
}

/** Whether a primary has begun its shutdown checkpoint, and not completed it. */
export function isInShutdownCheckpoint(dataDirectory: string): boolean {
  return readControldata(dataDirectory)?.state === "shutting down";
}

/** The latest checkpoint or restartpoint: its LSN, its start time, and the next transaction ID. */
export type Checkpoint = Omit<Controldata["checkpoint"], "timeline">;

/** Null when the file is missing or invalid. */
export function readCheckpoint(dataDirectory: string): Checkpoint | null {
  return readControldata(dataDirectory)?.checkpoint ?? null;
}

/**
 * Returns the primary's values of the settings that must not be lower on a standby. Returns null if the file is missing
 * or invalid.
 */
export function readRequiredSettings(dataDirectory: string): Controldata["limits"] | null {
  return readControldata(dataDirectory)?.limits ?? null;
}

function readControldata(dataDirectory: string): Controldata | null {
  try {
    const bytes = readFileSync(join(dataDirectory, "global", "pg_control"));
    return bytes.readUInt32LE(8) > NEWEST_FORMAT ? runControldata(dataDirectory, bytes) : parse(bytes);
  } catch {
    return null;
  }
}

function parse(bytes: Buffer): Controldata | null {
  const checksumAt = bytes.length < 12 ? undefined : CHECKSUM_OFFSETS.get(bytes.readUInt32LE(8));
  if (checksumAt === undefined || bytes.length < checksumAt + 4) return null;
  if (bytes.readUInt32LE(checksumAt) !== crc32c(bytes.subarray(0, checksumAt))) return null;
  return {
    systemId: String(bytes.readBigUInt64LE(0)),
    state: STATES[bytes.readInt32LE(16)],
    checkpoint: {
      timeline: bytes.readUInt32LE(48),
      lsn: readLsn(bytes, 32),
      wallMs: Number(bytes.readBigInt64LE(104)) * 1_000,
      nextXid: bytes.readBigUInt64LE(64),
    },
    minRecovery: { timeline: bytes.readUInt32LE(144), lsn: readLsn(bytes, 136) },
    isBackup: bytes.readBigUInt64LE(152) !== 0n || bytes.readUInt8(168) !== 0,
    limits: {
      max_connections: bytes.readInt32LE(180),
      max_worker_processes: bytes.readInt32LE(184),
      max_wal_senders: bytes.readInt32LE(188),
      max_prepared_transactions: bytes.readInt32LE(192),
      max_locks_per_transaction: bytes.readInt32LE(196),
    },
  };
}

function summarize(data: Controldata | null): ControlFile | null {
  if (data === null) return null;
  const { systemId, state, checkpoint, minRecovery, isBackup } = data;
  return {
    systemId,
    state: state === "shut down" ? "stopped" : state === "shut down in recovery" ? "stopped-in-recovery" : "other",
    runsAs: state === "in production" ? "primary" : state === "in archive recovery" ? "standby" : null,
    checkpoint: { timeline: checkpoint.timeline, lsn: checkpoint.lsn },
    minRecovery: minRecovery.lsn === "0/0" ? null : minRecovery,
    isBackup,
  };
}

function readLsn(bytes: Buffer, at: number): string {
  const half = (offset: number) => bytes.readUInt32LE(offset).toString(16).toUpperCase();
  return `${half(at + 4)}/${half(at)}`;
}
