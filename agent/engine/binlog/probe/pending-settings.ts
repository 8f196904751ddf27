/**
 * Notices settings that wait for a restart. Neither MariaDB nor MySQL knows them, and a server rounds and limits many a value.
 * So its files are compared with what they said when it had started, and only what has changed since with what is in force.
 */
import { createHash } from "node:crypto";
import { statSync } from "node:fs";
import { join } from "node:path";
import { variableOf } from "#shared/domain/host-settings.ts";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { Deadline } from "../../../os/deadline.ts";
import { writeDurably } from "../../../os/files.ts";
import { problemReport } from "../../engine.ts";
import { codeOf, isServerRefusal, UNKNOWN_VARIABLE, type Ask } from "../connection/connection.ts";
import type { Dialect } from "../dialect.ts";
import { type BinlogOptions, socketPathOf } from "../options.ts";
import { isList, optionsInFiles, seriesOf } from "../server/option-files.ts";

const LOOK_EVERY_MS = 3_000;
const FILE = "server-options.json";
/** The agent gives these at each start, beside the arguments of the program. */
const PLACE = ["datadir", "socket", "pid_file", "port"];
const MAX_NAMED = 8;

/** Values by the names of variables. */
type Settings = Record<string, string>;

interface Start {
  /** When the server made its Unix socket, which tells one start from the next. */
  atMs: number;
  /** A digest of each value, because some are passwords. */
  digests: Settings;
}

export class PendingSettings {
  readonly #options: BinlogOptions;
  readonly #dialect: Dialect;
  #start: Start | null = null;
  #seenAtMs = 0;
  #names: string[] = [];
  #next = new Deadline(0);

  constructor(options: BinlogOptions, dialect: Dialect) {
    this.#options = options;
    this.#dialect = dialect;
  }

  /** For a server that answers. Never rejects: while files or server cannot be read, what was found before stands. */
  async look(ask: Ask, version: string): Promise<ProblemReport | null> {
    const { stateDirectory } = this.#options;
    if (stateDirectory === undefined) return null;
    try {
      const atMs = statSync(socketPathOf(this.#options)).mtimeMs;
      const isRestarted = atMs !== this.#seenAtMs;
      this.#seenAtMs = atMs;
      if (isRestarted) this.#names = [];
      if (isRestarted || this.#next.isOver) await this.#compare(ask, version, join(stateDirectory, FILE));
    } catch {
      // The probe reports a server that does not answer, and `--check` files that cannot be read.
    }
    return this.#names.length === 0 ? null : problemReport("restart-pending", this.#names.join(", "), this.#names);
  }

  /** The next look compares the files again. */
  expire(): void {
    this.#next = new Deadline(0);
  }

  /** Which of `names` the files have changed since the server's start. Rejects if they cannot be read. */
  changedAmong(names: readonly string[], version: string): string[] {
    const digests = digestsOf(this.#read(version));
    return names.filter((name) => this.#start?.digests[name] !== digests[name]);
  }

  /** Notes that the server was given what the files now say about `names`, which no comparison shows for a removed line. */
  noteInForce(names: readonly string[], version: string): void {
    const { stateDirectory } = this.#options;
    if (this.#start === null || stateDirectory === undefined) return;
    const digests = digestsOf(this.#read(version));
    for (const name of names) {
      if (digests[name] === undefined) delete this.#start.digests[name];
      else this.#start.digests[name] = digests[name];
    }
    this.#names = this.#names.filter((name) => !names.includes(name));
    writeDurably(join(stateDirectory, FILE), JSON.stringify(this.#start));
  }

  async #compare(ask: Ask, version: string, file: string): Promise<void> {
    this.#next = new Deadline(LOOK_EVERY_MS);
    const atMs = this.#seenAtMs;
    const settings = this.#read(version);
    const digests = digestsOf(settings);
    this.#start ??= readStart(file);
    if (this.#start?.atMs !== atMs) {
      this.#start = { atMs, digests };
      writeDurably(file, JSON.stringify(this.#start));
    }
    const before = this.#start.digests;
    const changed = Object.keys({ ...before, ...digests }).filter(
      (name) => before[name] !== digests[name] && !this.#isOverridden(name),
    );
    const names: string[] = [];
    for (const name of changed.toSorted()) {
      if (names.length === MAX_NAMED) break;
      const isSettled = (await isInForce(ask, name, settings[name])) ?? this.#isLoose(name, version);
      if (!isSettled) names.push(name);
    }
    this.#names = names;
  }

  /** A server ignores a `loose` option that it does not know. Those for plugins and switches take effect without being variables. */
  #isLoose(name: string, version: string): boolean {
    return optionsInFiles(this.#dialect.engine, seriesOf(version), this.#options.configFile).every(
      ([option]) => variableOf(option) !== name || /^loose[-_](?!plugin|skip|enable|disable)/i.test(option),
    );
  }

  /** What the next start would read. */
  #read(version: string): Settings {
    const { configFile, dataDirectory } = this.#options;
    const { engine, persisted } = this.#dialect;
    const settings: Settings = {};
    for (const [name, value] of serverOptions({ engine, version, configFile })) {
      settings[name] = [...(isList(name) && name in settings ? [settings[name]] : []), value].join();
    }
    return { ...settings, ...persisted?.(dataDirectory) };
  }

  /** A restart by the agent would not change it. */
  #isOverridden(name: string): boolean {
    const own = this.#dialect.program.args.map((word) => variableOf(/^--([^=]*)/.exec(word)?.[1] ?? ""));
    const isSame = (other: string) => other.replace("slave", "replica") === name.replace("slave", "replica");
    return name !== "plugin_load_add" && [...PLACE, ...own].some(isSame);
  }
}

/** The lines of a server's option files in their order, by the names of variables. Throws if a file cannot be read. */
export function serverOptions(server: {
  engine: Dialect["engine"];
  version: string;
  configFile: string | null;
}): [name: string, value: string][] {
  const { engine, version, configFile } = server;
  return optionsInFiles(engine, seriesOf(version), configFile).map(([name, value]) => [variableOf(name), value ?? "1"]);
}

function digestsOf(settings: Settings): Settings {
  const digestOf = (value: string) => createHash("sha256").update(plain(value)).digest("hex");
  return Object.fromEntries(Object.entries(settings).map(([name, value]) => [name, digestOf(value)]));
}

/** Null where no start was noted, or the file is damaged. */
function readStart(file: string): Start | null {
  try {
    return JSON.parse(readIfExists(file) ?? "null") as Start | null;
  } catch {
    return null;
  }
}

/** As after `SET GLOBAL`. It is not known of a line that was removed. Null if the server has no such variable. */
async function isInForce(ask: Ask, name: string, value: string | undefined): Promise<boolean | null> {
  if (value === undefined || !/^\w+(?:\.\w+)?$/.test(name)) return false;
  try {
    const [row] = await ask(`SELECT CAST(@@global.${name} AS CHAR) AS value`);
    return plain(typeof row?.["value"] === "string" ? row["value"] : "") === plain(value);
  } catch (error) {
    if (isServerRefusal(error)) return codeOf(error) === UNKNOWN_VARIABLE ? null : false;
    throw error;
  }
}

const SWITCHES = new Map(Object.entries({ on: "1", true: "1", off: "0", false: "0" }));

/** One spelling for `64M` and `67108864`, `ON` and `1`, `0.5` and `0.500000`, and for a list in any order. */
export function plain(value: string): string {
  const words = value.toLowerCase();
  const [, number, unit = ""] = /^(\d+(?:\.\d+)?)([kmgt]?)$/.exec(words) ?? [];
  if (number !== undefined) return String(Number(number) * 1_024 ** ["", "k", "m", "g", "t"].indexOf(unit));
  return SWITCHES.get(words) ?? words.split(",").toSorted().join();
}
