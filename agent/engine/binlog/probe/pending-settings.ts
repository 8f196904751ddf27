/**
 * Detects settings that need a restart to take effect. Neither MariaDB nor MySQL reports them, and the files cannot
 * simply be compared with the variables, because the server rounds and caps many values.
 *
 * So the option files are compared with their content at the server's start, and only the options that have changed
 * since are compared with the running values. A change that was made before the agent first saw the server is missed.
 */
import { createHash } from "node:crypto";
import { statSync } from "node:fs";
import { join } from "node:path";
import { toVariableName } from "#shared/domain/host-settings.ts";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { Deadline } from "../../../os/deadline.ts";
import { writeDurably } from "../../../os/files.ts";
import { problemReport } from "../../engine.ts";
import { getErrorCode, isServerError, UNKNOWN_VARIABLE, type QueryFn } from "../connection/connection.ts";
import type { Dialect } from "../dialect.ts";
import { type BinlogOptions, getSocketPath } from "../options.ts";
import { isList, readServerOptionFiles, parseReleaseSeries } from "../server/option-files.ts";
import { CERTIFICATE_FILE } from "../../server-key.ts";

const CHECK_EVERY_MS = 3_000;
const FILE = "server-options.json";
/** The agent passes these options at each start, in addition to `Program.args`. */
const LOCATION_OPTIONS = ["datadir", "socket", "pid_file", "port"];
const MAX_NAMED = 8;

/** Values by variable name. */
type SettingTexts = Record<string, string>;

interface StartSnapshot {
  /** The modification time of the server's Unix socket, which distinguishes one start from the next. */
  atMs: number;
  /** A digest of each value, because some are passwords. */
  digests: SettingTexts;
}

export class PendingSettings {
  readonly #options: BinlogOptions;
  readonly #dialect: Dialect;
  #start: StartSnapshot | null = null;
  #seenAtMs = 0;
  #names: string[] = [];
  #next = new Deadline(0);

  constructor(options: BinlogOptions, dialect: Dialect) {
    this.#options = options;
    this.#dialect = dialect;
  }

  /**
   * Reports the settings that need a restart. Call it only while the server responds. Never rejects: if the files or
   * the server cannot be read, the previous result is returned.
   */
  async check(query: QueryFn, version: string): Promise<ProblemReport | null> {
    const { stateDirectory } = this.#options;
    if (stateDirectory === undefined) return null;
    try {
      const atMs = statSync(getSocketPath(this.#options)).mtimeMs;
      const isRestarted = atMs !== this.#seenAtMs;
      this.#seenAtMs = atMs;
      if (isRestarted) this.#names = [];
      if (isRestarted || this.#next.isExpired) await this.#compare(query, version, join(stateDirectory, FILE));
    } catch {
      // The probe reports an unresponsive server, and `--check` reports unreadable files.
    }
    return this.#names.length === 0 ? null : problemReport("restart-pending", this.#names.join(", "), this.#names);
  }

  /** Makes the next `check` compare the files again. */
  expire(): void {
    this.#next = new Deadline(0);
  }

  /**
   * Returns those of `names` whose value in the files has changed since the server's start. Throws if the files cannot
   * be read.
   */
  changedAmong(names: readonly string[], version: string): string[] {
    const digests = computeDigests(this.#read(version));
    return names.filter((name) => this.#start?.digests[name] !== digests[name]);
  }

  /**
   * Records that the running server now has the option files' values for `names`, so that they are not reported as
   * needing a restart. If a line was removed, there is no value to compare with the server's, so only this record shows
   * it.
   */
  recordInForce(names: readonly string[], version: string): void {
    const { stateDirectory } = this.#options;
    if (this.#start === null || stateDirectory === undefined) return;
    const digests = computeDigests(this.#read(version));
    for (const name of names) {
      if (digests[name] === undefined) delete this.#start.digests[name];
      else this.#start.digests[name] = digests[name];
    }
    this.#names = this.#names.filter((name) => !names.includes(name));
    writeDurably(join(stateDirectory, FILE), JSON.stringify(this.#start));
  }

  async #compare(query: QueryFn, version: string, file: string): Promise<void> {
    this.#next = new Deadline(CHECK_EVERY_MS);
    const atMs = this.#seenAtMs;
    const settings = this.#read(version);
    const digests = computeDigests(settings);
    this.#start ??= readStart(file);
    if (this.#start?.atMs !== atMs) {
      this.#start = { atMs, digests };
      writeDurably(file, JSON.stringify(this.#start));
    }
    const before = this.#start.digests;
    // Setup may have written this before the agent first saw the running server.
    const isSetupCertificate = (name: string) =>
      name === "ssl_cert" && settings[name]?.endsWith(`/${CERTIFICATE_FILE}`);
    const changed = Object.keys({ ...before, ...digests }).filter(
      (name) => (before[name] !== digests[name] || isSetupCertificate(name)) && !this.#isOverridden(name),
    );
    const names: string[] = [];
    for (const name of changed.toSorted()) {
      if (names.length === MAX_NAMED) break;
      const isSettled = (await isInForce(query, name, settings[name])) ?? this.#isLoose(name, version);
      if (!isSettled) names.push(name);
    }
    this.#names = names;
  }

  /**
   * Whether the option files give this option only with the prefix `loose`, so that the server ignores it if it is
   * unknown. Options that begin with `plugin`, `skip`, `enable` or `disable` never count, because they take effect
   * without being variables.
   */
  #isLoose(name: string, version: string): boolean {
    return readServerOptionFiles(this.#dialect.engine, parseReleaseSeries(version), this.#options.configFile).every(
      ([option]) => toVariableName(option) !== name || /^loose[-_](?!plugin|skip|enable|disable)/i.test(option),
    );
  }

  /** Reads the settings that the next start would use. */
  #read(version: string): SettingTexts {
    const { configFile, dataDirectory } = this.#options;
    const { engine, persisted } = this.#dialect;
    const settings: SettingTexts = {};
    for (const [name, value] of serverOptions({ engine, version, configFile })) {
      settings[name] = [...(isList(name) && name in settings ? [settings[name]] : []), value].join();
    }
    return { ...settings, ...persisted?.(dataDirectory) };
  }

  /** Whether the agent's command line overrides the option, so that a restart would not change it. */
  #isOverridden(name: string): boolean {
    const own = this.#dialect.program.args.map((arg) => toVariableName(/^--([^=]*)/.exec(arg)?.[1] ?? ""));
    const isSame = (other: string) => other.replace("slave", "replica") === name.replace("slave", "replica");
    return name !== "plugin_load_add" && [...LOCATION_OPTIONS, ...own].some(isSame);
  }
}

/**
 * Returns the options of the server's option files in order, under their variable names. Throws if a file cannot be
 * read.
 */
export function serverOptions(server: {
  engine: Dialect["engine"];
  version: string;
  configFile: string | null;
}): [name: string, value: string][] {
  const { engine, version, configFile } = server;
  return readServerOptionFiles(engine, parseReleaseSeries(version), configFile).map(([name, value]) => [
    toVariableName(name),
    value ?? "1",
  ]);
}

function computeDigests(settings: SettingTexts): SettingTexts {
  const hashValue = (value: string) => createHash("sha256").update(normaliseValue(value)).digest("hex");
  return Object.fromEntries(Object.entries(settings).map(([name, value]) => [name, hashValue(value)]));
}

/** Returns null if no start was recorded, or the file is damaged. */
function readStart(file: string): StartSnapshot | null {
  try {
    return JSON.parse(readIfExists(file) ?? "null") as StartSnapshot | null;
  } catch {
    return null;
  }
}

/**
 * Whether the running server already has the value, as after `SET GLOBAL`. For a removed line that is unknown, and the
 * result is false. Returns null if the server has no such variable.
 */
async function isInForce(query: QueryFn, name: string, value: string | undefined): Promise<boolean | null> {
  if (value === undefined || !/^\w+(?:\.\w+)?$/.test(name)) return false;
  try {
    const [row] = await query(`SELECT CAST(@@global.${name} AS CHAR) AS value`);
    return normaliseValue(typeof row?.["value"] === "string" ? row["value"] : "") === normaliseValue(value);
  } catch (error) {
    if (isServerError(error)) return getErrorCode(error) === UNKNOWN_VARIABLE ? null : false;
    throw error;
  }
}

const BOOLEANS = new Map(Object.entries({ on: "1", true: "1", off: "0", false: "0" }));

/**
 * Normalises a value, so that `64M` equals `67108864`, `ON` equals `1`, `0.5` equals `0.500000`, and the order of a
 * list does not matter.
 */
export function normaliseValue(value: string): string {
  const lowerCase = value.toLowerCase();
  const [, number, unit = ""] = /^(\d+(?:\.\d+)?)([kmgt]?)$/.exec(lowerCase) ?? [];
  if (number !== undefined) return String(Number(number) * 1_024 ** ["", "k", "m", "g", "t"].indexOf(unit));
  return BOOLEANS.get(lowerCase) ?? lowerCase.split(",").toSorted().join();
}
