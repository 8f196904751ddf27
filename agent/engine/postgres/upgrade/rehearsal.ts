/**
 * Rehearses a major upgrade by running `pg_upgrade` on a scratch cluster that has the running server's schema and none
 * of its rows. `pg_upgrade --check` is not enough: it does not restore the schema, and so misses what the new version
 * refuses.
 */
import { chownSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { redactPasswords } from "#shared/domain/secret-text.ts";
import { commandAs, type RunAs } from "../../../os/account.ts";
import { Deadline } from "../../../os/deadline.ts";
import { serverProcesses, signal as send } from "../../../os/processes.ts";
import { formatLastOutput, run, type ProgramResult } from "../../../os/programs.ts";
import { until } from "../../../os/wait.ts";
import { sessionOptions, withoutTimeouts } from "../connection/session-settings.ts";
import { SetupError } from "../../../os/file-changes.ts";

const QUERY_TIMEOUT_MS = 10_000;
/** The timeout of each step. A schema with a million tables takes hours. */
const STEP_TIMEOUT_MS = 6 * 3_600_000;
/** The dump gives up rather than wait behind a migration's lock, because other sessions would queue behind the dump. */
const LOCK_WAIT_MS = 30_000;
const MAX_REPORTED_LINES = 20;

export const FACTS_SQL = `
  SELECT (SELECT json_object_agg(name, setting) FROM pg_settings) AS settings,
    (SELECT rolname::text FROM pg_roles WHERE oid = 10) AS owner,
    (SELECT ARRAY[pg_encoding_to_char(encoding)::text, datcollate::text, datctype::text] FROM pg_database WHERE datname = 'template0') AS locale,
    ARRAY(SELECT format('%s (%s, database %s)', slot_name, plugin, database) FROM pg_replication_slots
      WHERE slot_type = 'logical' AND NOT temporary ORDER BY 1) AS slots,
    ARRAY(SELECT subname::text FROM pg_subscription ORDER BY 1) AS subscriptions`;

interface Task {
  why: string;
  lines: string[];
}

/** The running server whose schema is copied. */
export interface RehearsedServer {
  binDirectory: string;
  socketDirectory: string;
  port: number;
  /** Null for the account of this process. */
  account: RunAs | null;
  /** How its programs log in, if the account's own name is not enough. */
  environment?: Record<string, string>;
  /** The result of `FACTS_SQL`. */
  facts: LiveServerFacts;
}

export interface LiveServerFacts {
  settings: Record<string, string>;
  owner: string;
  locale: [encoding: string, collate: string, ctype: string];
  slots: string[];
  subscriptions: string[];
}

export interface RehearsalResult {
  from: number;
  to: number;
  /** How long `pg_upgrade` has taken. */
  upgradeMs: number;
  /** Why the upgrade would fail. */
  failures: Task[];
  /** What even a successful upgrade does not preserve. */
  losses: Task[];
}

export interface RehearsalContext {
  /** The directory of the new version's programs. */
  newBin: string;
  /** How the path of the scratch directory begins, if it is not to be among the temporary files. */
  scratchPrefix?: string;
  signal: AbortSignal;
  onStep: (what: string) => void;
}

/**
 * Runs the rehearsal, which only reads from the live server. Throws a SetupError if the rehearsal itself cannot be run.
 */
export async function rehearse(found: RehearsedServer, context: RehearsalContext): Promise<RehearsalResult> {
  const { facts } = found;
  const scratch = new ScratchClusters(found, facts, context);
  try {
    const from = Math.floor(Number(facts.settings["server_version_num"]) / 10_000);
    const to = await scratch.newVersion();
    if (to <= from)
      throw new SetupError([
        `${context.newBin} has PostgreSQL ${to}, and the server runs ${from}: name a later version`,
      ]);
    const settings = await scratch.refusedSettings();
    context.onStep("copying the schema into a scratch cluster");
    await scratch.copySchema(from);
    context.onStep(`upgrading that cluster to ${to}`);
    const upgrade = await scratch.upgrade(to);
    return {
      from,
      to,
      upgradeMs: scratch.upgradeMs,
      failures: [...upgrade, ...settings],
      losses: listLosses(facts, from),
    };
  } finally {
    await scratch.remove();
  }
}

/**
 * `pg_upgrade` preserves logical slots and the state of subscriptions only if the old server has version 17 or later.
 */
function listLosses({ slots, subscriptions }: LiveServerFacts, from: number): Task[] {
  const isKept = from >= 17;
  const slotWarning = isKept
    ? "pg_upgrade refuses to begin until the consumers of these logical slots have read all changes. Only the primary keeps them"
    : "These logical slots vanish. Let their consumers read all changes before the stop, and create the slots again before clients write";
  const subscriptionWarning = isKept
    ? "These subscriptions are kept only if all their tables are synchronized"
    : "These subscriptions are disabled afterwards, and have forgotten their tables and their position";
  return [
    { why: slotWarning, lines: slots },
    { why: subscriptionWarning, lines: subscriptions },
  ].filter(({ lines }) => lines.length > 0);
}

/**
 * A temporary directory with an old and a new cluster, which only the server's account can enter. Neither cluster
 * listens on TCP.
 */
class ScratchClusters {
  readonly #home: string;
  upgradeMs = 0;
  readonly #found: RehearsedServer;
  readonly #facts: LiveServerFacts;
  readonly #context: RehearsalContext;
  readonly #oldBin: string;
  readonly #account: RunAs | null;

  constructor(found: RehearsedServer, facts: LiveServerFacts, context: RehearsalContext) {
    const { account } = found;
    [this.#found, this.#facts, this.#context] = [found, facts, context];
    this.#home = mkdtempSync(context.scratchPrefix ?? join(tmpdir(), "interrex-rehearsal-"));
    this.#oldBin = found.binDirectory;
    this.#account = account && { home: this.#home, ...account };
    if (account) chownSync(this.#home, account.uid, account.gid);
  }

  async newVersion(): Promise<number> {
    const { stdout } = await this.#runOrThrow(join(this.#context.newBin, "pg_upgrade"), ["--version"]);
    return Number(/\) (\d+)/.exec(stdout)?.[1]);
  }

  /**
   * Has the new version parse the live server's configuration files, including `postgresql.auto.conf`. It does not
   * touch the data.
   */
  async refusedSettings(): Promise<Task[]> {
    const { config_file: file, data_directory: data = "" } = this.#facts.settings;
    const args = ["-D", data, "-c", `config_file=${file}`, "-C", "port"];
    const { ok, stderr } = await this.#run(join(this.#context.newBin, "postgres"), args);
    return ok
      ? []
      : [{ why: "The new version does not start with the server's settings", lines: toReportLines(stderr) }];
  }

  async copySchema(version: number): Promise<void> {
    const { socketDirectory, port } = this.#found;
    const [old, dump] = [join(this.#home, "old"), join(this.#home, "schema.sql")];
    const dumpArgs = ["--schema-only", "--no-tablespaces", "--no-role-passwords", "--no-subscriptions", "--no-sync"];
    const sourceArgs = ["-w", "-h", socketDirectory, "-p", String(port), `--lock-wait-timeout=${LOCK_WAIT_MS}`];
    // This uses the old version's pg_dumpall. The new one, which the real upgrade uses, would write statements that the
    // old server does not understand.
    await this.#runOrThrow(join(this.#oldBin, "pg_dumpall"), [...dumpArgs, ...sourceArgs, "-f", dump], {
      ...this.#found.environment,
      PGOPTIONS: sessionOptions(version),
    });
    await this.#initialise(this.#oldBin, old, version);
    const options = `${this.#serverOptions()} -c listen_addresses='' -k ${this.#home} -p 5432`;
    const log = join(this.#home, "old.log");
    const started = await this.#run(join(this.#oldBin, "pg_ctl"), [
      "-D",
      old,
      "-o",
      options,
      "-l",
      log,
      "-t",
      "600",
      "start",
    ]);
    if (!started.ok) throw new SetupError(["the scratch cluster does not start:", ...toReportLines(readOrEmpty(log))]);
    const targetArgs = ["-Xq", "-h", this.#home, "-p", "5432", "-U", this.#facts.owner, "-d", "postgres"];
    const settings = `${withoutTimeouts(version)} -c default_transaction_read_only=off`;
    const { stderr } = await this.#runOrThrow(
      join(this.#oldBin, "psql"),
      [...targetArgs, "-o", "/dev/null", "-f", dump],
      {
        PGOPTIONS: settings,
      },
    );
    const errors = markFunctionErrors(stderr)
      .split("\n")
      .filter((line) => /ERROR:/.test(line) && !/ERROR: +role .* already exists/.test(line));
    if (errors.length > 0)
      throw new SetupError([
        "the server's own version cannot restore its schema, so pg_upgrade is likely to fail too:",
        ...toReportLines(errors.join("\n")),
      ]);
    await this.#runOrThrow(join(this.#oldBin, "pg_ctl"), ["-D", old, "-m", "fast", "-t", "600", "stop"]);
  }

  async upgrade(version: number): Promise<Task[]> {
    const { newBin } = this.#context;
    const [old, fresh] = [join(this.#home, "old"), join(this.#home, "new")];
    await this.#initialise(newBin, fresh, version);
    const options = this.#serverOptions();
    const clusterArgs = [
      "-b",
      this.#oldBin,
      "-B",
      newBin,
      "-d",
      old,
      "-D",
      fresh,
      "-U",
      this.#facts.owner,
      "-s",
      this.#home,
    ];
    const beganMs = performance.now();
    const result = await this.#run(join(newBin, "pg_upgrade"), [
      ...clusterArgs,
      "--link",
      "-o",
      options,
      "-O",
      options,
      ...(version >= 15 ? ["--no-sync"] : []),
    ]);
    this.upgradeMs = Math.round(performance.now() - beganMs);
    if (result.ok) return [];
    const rest = result.output.slice(result.output.lastIndexOf("ok\n") + 3);
    // The output of pg_upgrade names the files that hold the details.
    const reports = readdirSync(this.#home, { recursive: true, encoding: "utf8" }).filter(
      (path) => /\.(?:txt|log)$/.test(path) && rest.includes(basename(path)),
    );
    const [log] = reports.filter((path) => path.endsWith(".log")).map((path) => readOrEmpty(join(this.#home, path)));
    const from = log?.search(/^.*\b(?:error|ERROR|FATAL):/m) ?? -1;
    const lists = reports
      .filter((path) => path.endsWith(".txt"))
      .flatMap((path) => toReportLines(readOrEmpty(join(this.#home, path))));
    const messages = toReportLines(rest).filter((line) => !line.includes(this.#home) && line !== "Failure, exiting");
    const database = /^pg_restore: creating DATABASE (".*")$/m.exec(log ?? "")?.[1];
    const why = `pg_upgrade stops at its first error${database === undefined ? "" : `, in the database ${database}`}`;
    return [
      { why, lines: from >= 0 ? toReportLines(markFunctionErrors(log?.slice(from) ?? "")) : [...messages, ...lists] },
    ];
  }

  async remove(): Promise<void> {
    const listProcesses = () =>
      ["old", "new"]
        .map((name) => join(this.#home, name))
        .filter((path) => existsSync(path))
        .flatMap((path) => serverProcesses(path));
    // SIGQUIT causes an immediate shutdown, which still frees the shared memory.
    for (const pid of listProcesses()) send(pid, "SIGQUIT");
    await until({ everyMs: 50, deadline: new Deadline(QUERY_TIMEOUT_MS) }, () => listProcesses().length === 0);
    rmSync(this.#home, { recursive: true, force: true, maxRetries: 5 });
  }

  /**
   * Returns the options for the scratch servers. They preload the live server's libraries, which extensions need.
   * Background workers are disabled, because those of an extension would act as if this were the real server.
   */
  #serverOptions(): string {
    const { shared_preload_libraries: libraries = "", max_locks_per_transaction: locks } = this.#facts.settings;
    const settings = [
      `shared_preload_libraries='${libraries.replaceAll(/['"\s]/g, "")}'`,
      `max_locks_per_transaction=${locks}`,
      "max_worker_processes=0",
      "autovacuum=off",
      "fsync=off",
    ];
    return settings.map((setting) => `-c ${setting}`).join(" ");
  }

  async #initialise(bin: string, directory: string, version: number): Promise<void> {
    await this.#runOrThrow(join(bin, "initdb"), ["-D", directory, "-N", ...initdbArguments(this.#facts, version)]);
  }

  async #run(path: string, args: string[], own: Record<string, string> = {}): Promise<ProgramResult> {
    const { signal } = this.#context;
    const command = () =>
      commandAs(this.#account, { path, args, defaultEnv: {}, fileEnv: {}, forcedEnv: { LC_ALL: "C", ...own } });
    const result = signal.aborted
      ? null
      : await run({ command, workingDirectory: this.#home, deadline: new Deadline(STEP_TIMEOUT_MS), signal });
    if (result === null || signal.aborted) throw new SetupError(["the rehearsal was interrupted"]);
    return result;
  }

  async #runOrThrow(path: string, args: string[], own?: Record<string, string>): Promise<ProgramResult> {
    const result = await this.#run(path, args, own);
    if (!result.ok) throw new SetupError([`${path}: ${formatLastOutput(result)}`]);
    return result;
  }
}

/** `pg_upgrade` needs a new cluster that is made like the old one. */
export function initdbArguments(
  { owner, locale: [encoding, collate, ctype], settings }: LiveServerFacts,
  version: number,
): string[] {
  const checksums =
    settings["data_checksums"] === "on" ? ["--data-checksums"] : version >= 18 ? ["--no-data-checksums"] : [];
  const segments = `--wal-segsize=${Number(settings["wal_segment_size"]) / 1_048_576}`;
  return [
    "-U",
    owner,
    "-A",
    "trust",
    "-E",
    encoding,
    `--lc-collate=${collate}`,
    `--lc-ctype=${ctype}`,
    segments,
    ...checksums,
  ];
}

function readOrEmpty(path: string): string {
  return existsSync(path) ? readFileSync(path, "utf8") : "";
}

/** A user's function can raise any text, so polls cut a message after this mark. Spec: DATA-1 */
function markFunctionErrors(output: string): string {
  return output.replaceAll(/ERROR: +(?=(?:(?!ERROR: )[^])*^CONTEXT: )/gm, "$&in a function: ");
}

function toReportLines(text: string): string[] {
  const lines = text.split("\n").map((line) => line.replace(/^.*?\[\d+] /, "").trimEnd());
  return lines.filter(Boolean).slice(0, MAX_REPORTED_LINES).map(redactPasswords);
}
