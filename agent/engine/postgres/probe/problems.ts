/** Detects the server's problems that need no query beyond the probe's. */
import { existsSync, globSync } from "node:fs";
import { dirname, join } from "node:path";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { isAbsent } from "../../../os/files.ts";
import { problemReport } from "../../engine.ts";
import { getErrorCode, isServerError, type Row } from "../connection/connection.ts";
import { configuredSetting } from "../files/configuration.ts";
import { readRequiredSettings } from "../files/control-file.ts";
import { findRunningPostmaster, readLockFile } from "../host/postmaster.ts";
import { countSessions } from "../server/stopping.ts";

const TOO_MANY_CONNECTIONS = "53300";

export interface AgentLogin {
  user: string;
  /** The directory of the Unix socket. */
  host: string;
  port: number;
  /** The path of `pg_hba.conf`, as the server last reported it. */
  hbaFile: string | null;
}

/**
 * Reports why a running server rejects the agent. Returns null if the server sent no error, or is starting or stopping.
 */
export function diagnoseRefusal(error: unknown, login: AgentLogin, dataDirectory: string): ProblemReport | null {
  const code = getErrorCode(error);
  const message = error instanceof Error ? error.message : String(error);
  if (code === TOO_MANY_CONNECTIONS) return problemReport("no-connection-free", message);
  if (code.startsWith("57") || !isRefusal(error)) return null;
  if (!/^(28|3D|$)/.test(code)) return problemReport("question-refused", `${code} ${message}`);
  const hbaFile = login.hbaFile ?? guessHbaFile(dataDirectory);
  const socket = `${login.host}/.s.PGSQL.${login.port}`;
  return problemReport("login-refused", `${message} (role ${login.user} at ${socket}; the rules are in ${hbaFile})`);
}

/**
 * Reports what `postmaster.pid` shows about a server that rejects clients. A server that is shutting down rejects them,
 * but keeps answering replication sessions until its shutdown checkpoint. After SIGTERM (smart shutdown) it first waits
 * for every session to end, which may never happen with a connection pool. The report then includes the postmaster's
 * pid.
 */
export function diagnoseLockFile(dataDirectory: string): ProblemReport | null {
  try {
    // This runs on every poll, so it reads the file first. Inspecting the process costs more.
    const status = readLockFile(dataDirectory)?.status;
    const postmaster = status === "stopping" || status === "standby" ? findRunningPostmaster(dataDirectory) : null;
    if (postmaster === null) return null;
    // A hot standby writes "ready" instead, so "standby" means that it accepts no connections.
    if (status === "standby") return problemReport("hot-standby-off", "", [String(postmaster.pid)]);
    const sessions = countSessions(dataDirectory);
    if (sessions === 0) return problemReport("server-stopping", "it writes its last checkpoint");
    const detail = `it waits for ${sessions === 1 ? "1 session" : `${sessions} sessions`} to end`;
    return problemReport("server-stopping", detail, [String(postmaster.pid)]);
  } catch {
    return null;
  }
}

/**
 * Reports that `postmaster.pid` is missing. Call this only if the server has just answered, because only then must the
 * file exist.
 */
export function missingLockFile(dataDirectory: string): ProblemReport | null {
  return existsSync(join(dataDirectory, "postmaster.pid")) ? null : problemReport("lock-file-missing", "");
}

/** Reports a server that runs on without its control file, or without any database. Call this only if it has responded. */
export function findDeletedData(dataDirectory: string): ProblemReport | null {
  const has = (path: string): boolean => !isAbsent(join(dataDirectory, path));
  // The first database is template1, which is rarely dropped.
  const hasDatabase = has("base/1/PG_VERSION") || globSync("base/*/PG_VERSION", { cwd: dataDirectory }).length > 0;
  return hasDatabase && has("global/pg_control") ? null : problemReport("data-deleted", "");
}

/**
 * Whether the server rejected the agent. If it requires a password that the agent does not have, the error comes from
 * the client library and has no SQLSTATE.
 */
function isRefusal(error: unknown): boolean {
  if (isServerError(error)) return true;
  return getErrorCode(error) === "" && error instanceof Error && /password/i.test(error.message);
}

/**
 * Guesses the path of `pg_hba.conf` for a server that has never answered: next to the configuration file that it was
 * started with, or else in the data directory.
 */
function guessHbaFile(dataDirectory: string): string {
  const own = join(dataDirectory, "pg_hba.conf");
  const started = readOrEmpty(join(dataDirectory, "postmaster.opts"));
  const configuration = /config[_-]file=([^"]+)"/.exec(started)?.[1];
  const nextToConfig = configuration && join(dirname(configuration), "pg_hba.conf");
  return nextToConfig && existsSync(nextToConfig) ? nextToConfig : own;
}

/** Reports that only reserved connections are left, so clients are rejected although the agent can still connect. */
export function diagnoseConnectionLimit(row: Row): ProblemReport | null {
  const [clients, max, reserved] = [row["clients"], row["max_connections"], row["reserved_connections"]].map(Number);
  if (clients === undefined || max === undefined || reserved === undefined || clients < max - reserved) return null;
  const detail = `${clients} of ${max} connections are taken, ${reserved} are reserved`;
  return problemReport("no-connection-free", detail);
}

/** Reports a `synchronous_standby_names` that an operator set, and not the agent. */
export function diagnoseStandbyNames(row: Row, dataDirectory: string): ProblemReport | null {
  const names = row["standby_names"];
  if (typeof names !== "string" || names === "") return null;
  return configuredSetting(dataDirectory, "synchronous_standby_names") === names && /^ANY \d+ \("/.test(names)
    ? null
    : problemReport("own-standby-names", names, names.match(/[\w*.-]+/g) ?? []);
}

/**
 * Reports that replay is paused, either by `pg_wal_replay_pause()` or because a setting is lower than on the primary.
 */
export function diagnoseReplayPause(row: Row, dataDirectory: string): ProblemReport | null {
  if (row["startup_waits_for"] !== "RecoveryPause") return null;
  const needed = Object.entries(readRequiredSettings(dataDirectory) ?? {});
  const lower = needed.filter(([name, value]) => Number(row[name]) < value);
  const detail = lower.map(([name, value]) => `${name} is ${String(row[name])}, the primary's is ${value}`).join("; ");
  return problemReport(
    "replay-paused",
    detail || "pg_wal_replay_pause() was called",
    lower.map(([name]) => name),
  );
}
