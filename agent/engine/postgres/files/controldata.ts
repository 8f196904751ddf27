/**
 * Uses the server's `pg_controldata` to read a control file whose format the agent does not know. Field offsets change
 * between major versions, but the labels in that program's output do not. Spec: FOUND-7
 */
import { join } from "node:path";
import type { LogPoint } from "#shared/domain/messages.ts";
import { normalizeLsn } from "#shared/domain/position.ts";
import { commandAs } from "../../../os/account.ts";
import { runSync } from "../../../os/programs.ts";
import type { PostgresOptions } from "../options.ts";

/** The settings that must not be lower on a standby than on its primary, mapped to their labels in `pg_controldata`. */
const LIMITS = {
  max_connections: "max_connections",
  max_worker_processes: "max_worker_processes",
  max_wal_senders: "max_wal_senders",
  max_prepared_transactions: "max_prepared_xacts",
  max_locks_per_transaction: "max_locks_per_xact",
};

/** The cluster states, indexed by their numeric value in the file. */
export const STATES = [
  "starting up",
  "shut down",
  "shut down in recovery",
  "shutting down",
  "in crash recovery",
  "in archive recovery",
  "in production",
] as const;

export interface Controldata {
  systemId: string;
  state: (typeof STATES)[number] | undefined;
  checkpoint: LogPoint & { wallMs: number; nextXid: bigint };
  minRecovery: LogPoint;
  isBackup: boolean;
  limits: Record<keyof typeof LIMITS, number>;
}

const TIMEOUT_MS = 2_000;

let server: Pick<PostgresOptions, "binDirectory" | "runAs"> | null = null;
let cached: { bytes: Buffer; data: Controldata } | null = null;

/** Sets which `pg_controldata` to run, and as whom. This is module state, because a process manages only one server. */
export function configureControldata({ binDirectory, runAs }: Pick<PostgresOptions, "binDirectory" | "runAs">): void {
  server = { binDirectory, runAs };
}

/**
 * Runs `pg_controldata` and parses its output. `bytes` is the current content of the control file: while that is
 * unchanged, the previous result is returned. Returns null if the program gives no valid result.
 */
export function runControldata(dataDirectory: string, bytes: Buffer): Controldata | null {
  if (cached?.bytes.equals(bytes)) return cached.data;
  if (server === null) return null;
  const program = { path: join(server.binDirectory, "pg_controldata"), args: ["-D", dataDirectory] };
  const command = commandAs(server.runAs, {
    ...program,
    defaultEnv: {},
    fileEnv: {},
    forcedEnv: { LC_ALL: "C", TZ: "UTC0" },
  });
  const { status, stdout, stderr } = runSync(command, { timeoutMs: TIMEOUT_MS, cwd: "/" });
  // On a wrong checksum or a file of another version, `pg_controldata` only warns, and still prints the fields.
  const data =
    status === 0 && !/^(?:pg_controldata: )?warning:/im.test(stdout + stderr) ? parseControldata(stdout) : null;
  if (data) cached = { bytes, data };
  return data;
}

/** Null if a line is missing, or has an unknown form. */
function parseControldata(text: string): Controldata | null {
  const lines = new Map([...text.matchAll(/^([^:\n]+):\s*(.*)$/gm)].map(([, name, value]) => [name, value]));
  const field = (name: string, form: RegExp): string => {
    const value = lines.get(name) ?? "";
    if (!form.test(value)) throw new Error(name);
    return value;
  };
  const number = (name: string): number => Number(field(name, /^\d+$/));
  const lsn = (name: string): string => normalizeLsn(field(name, /./));
  try {
    const state = STATES.find((each) => each === lines.get("Database cluster state"));
    const [epoch = "", xid = ""] = field("Latest checkpoint's NextXID", /^\d+:\d+$/).split(":");
    const limits = Object.entries(LIMITS).map(([setting, name]) => [setting, number(`${name} setting`)]);
    return {
      systemId: field("Database system identifier", /^\d+$/),
      state,
      checkpoint: {
        timeline: number("Latest checkpoint's TimeLineID"),
        lsn: lsn("Latest checkpoint location"),
        wallMs: Date.parse(`${field("Time of latest checkpoint", /^\w{3} \w{3} +\d+ [\d:]+ \d{4}$/)} UTC`),
        nextXid: (BigInt(epoch) << 32n) | BigInt(xid),
      },
      minRecovery: {
        timeline: number("Min recovery ending loc's timeline"),
        lsn: lsn("Minimum recovery ending location"),
      },
      isBackup:
        lsn("Backup start location") !== "0/0" || field("End-of-backup record required", /^(?:yes|no)$/) === "yes",
      limits: Object.fromEntries(limits) as Controldata["limits"],
    };
  } catch {
    return null;
  }
}
