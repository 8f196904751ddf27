/**
 * Rehearses a major upgrade by running `pg_upgrade` on a scratch cluster that has the running server's schema and none
 * of its rows. `pg_upgrade --check` is not enough: it does not restore the schema, and so misses what the new version
 * refuses.
 */
import { chownSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { withoutPasswords } from "#shared/domain/secret-text.ts";
import { commandAs, type RunAs } from "../../../os/account.ts";
import { Deadline } from "../../../os/deadline.ts";
import { serverProcesses, signal as send } from "../../../os/processes.ts";
import { lastOutput, run, type ProgramEnd } from "../../../os/programs.ts";
import { until } from "../../../os/wait.ts";
import type { FoundServer } from "../server.ts";
import { sessionOptions, withoutTimeouts } from "../../../engine/postgres/connection/session-settings.ts";
import { connectionTo } from "./facts.ts";
import { SetupError } from "../../../os/file-changes.ts";
import type { Task } from "../tasks.ts";

const QUESTION_MS = 10_000;
/** The timeout of each step. A schema with a million tables takes hours. */
const STEP_MS = 6 * 3_600_000;
/** The dump gives up rather than wait behind a migration's lock, because other sessions would queue behind the dump. */
const LOCK_WAIT_MS = 30_000;
const MAX_TOLD_LINES = 20;

const FACTS_SQL = `
  SELECT (SELECT json_object_agg(name, setting) FROM pg_settings) AS settings,
    (SELECT rolname::text FROM pg_roles WHERE oid = 10) AS owner,
    (SELECT ARRAY[pg_encoding_to_char(encoding)::text, datcollate::text, datctype::text] FROM pg_database WHERE datname = 'template0') AS locale,
    ARRAY(SELECT format('%s (%s, database %s)', slot_name, plugin, database) FROM pg_replication_slots
      WHERE slot_type = 'logical' AND NOT temporary ORDER BY 1) AS slots,
    ARRAY(SELECT subname::text FROM pg_subscription ORDER BY 1) AS subscriptions`;

interface Facts {
  settings: Record<string, string>;
  owner: string;
  locale: [encoding: string, collate: string, ctype: string];
  slots: string[];
  subscriptions: string[];
}

export interface Rehearsed {
  from: number;
  to: number;
  /** Why the upgrade would fail. */
  failures: Task[];
  /** What even a successful upgrade does not preserve. */
  losses: Task[];
}

export interface Rehearsing {
  /** The directory of the new version's programs. */
  newBin: string;
  signal: AbortSignal;
  onStep: (what: string) => void;
}

/** Only reads from the live server. Throws a SetupError if the rehearsal itself cannot be run. */
export async function rehearse(found: FoundServer, how: Rehearsing): Promise<Rehearsed> {
  const [row] = await connectionTo(found.facts).askOnce(FACTS_SQL, QUESTION_MS);
  const facts = row as unknown as Facts;
  const stage = new Stage(found, facts, how);
  try {
    const from = Math.floor(Number(facts.settings["server_version_num"]) / 10_000);
    const to = await stage.newVersion();
    if (to <= from)
      throw new SetupError([`${how.newBin} has PostgreSQL ${to}, and the server runs ${from}: name a later version`]);
    const settings = await stage.refusedSettings();
    how.onStep("copying the schema into a scratch cluster");
    await stage.copySchema(from);
    how.onStep(`upgrading that cluster to ${to}`);
    const upgrade = await stage.upgrade(to);
    return { from, to, failures: [...upgrade, ...settings], losses: lossesOf(facts, from) };
  } finally {
    await stage.remove();
  }
}

/**
 * `pg_upgrade` preserves logical slots and the state of subscriptions only if the old server has version 17 or later.
 */
function lossesOf({ slots, subscriptions }: Facts, from: number): Task[] {
  const isKept = from >= 17;
  const ofSlots = isKept
    ? "pg_upgrade refuses to begin until the consumers of these logical slots have read all changes. Only the primary keeps them"
    : "These logical slots vanish. Let their consumers read all changes before the stop, and create the slots again before clients write";
  const ofSubscriptions = isKept
    ? "These subscriptions are kept only if all their tables are synchronized"
    : "These subscriptions are disabled afterwards, and have forgotten their tables and their position";
  return [
    { why: ofSlots, lines: slots },
    { why: ofSubscriptions, lines: subscriptions },
  ].filter(({ lines }) => lines.length > 0);
}

/**
 * A temporary directory with an old and a new cluster, which only the server's account can enter. Neither cluster
 * listens on TCP.
 */
class Stage {
  readonly #home = mkdtempSync(join(tmpdir(), "interrex-rehearsal-"));
  readonly #found: FoundServer;
  readonly #facts: Facts;
  readonly #how: Rehearsing;
  readonly #oldBin: string;
  readonly #account: RunAs;

  constructor(found: FoundServer, facts: Facts, how: Rehearsing) {
    const { uid, gid, name, home } = found.facts.account;
    [this.#found, this.#facts, this.#how] = [found, facts, how];
    this.#oldBin = found.server.binDirectory ?? "";
    this.#account = { uid, gid, name, home: home ?? this.#home };
    chownSync(this.#home, uid, gid);
  }

  async newVersion(): Promise<number> {
    const { stdout } = await this.#must(join(this.#how.newBin, "pg_upgrade"), ["--version"]);
    return Number(/\) (\d+)/.exec(stdout)?.[1]);
  }

  /**
   * Has the new version parse the live server's configuration files, including `postgresql.auto.conf`. It does not
   * touch the data.
   */
  async refusedSettings(): Promise<Task[]> {
    const { config_file: file, data_directory: data = "" } = this.#facts.settings;
    const args = ["-D", data, "-c", `config_file=${file}`, "-C", "port"];
    const { ok, stderr } = await this.#run(join(this.#how.newBin, "postgres"), args);
    return ok ? [] : [{ why: "The new version does not start with the server's settings", lines: told(stderr) }];
  }

  async copySchema(version: number): Promise<void> {
    const { socketDirectory, port } = this.#found.facts;
    const [old, dump] = [join(this.#home, "old"), join(this.#home, "schema.sql")];
    const what = ["--schema-only", "--no-tablespaces", "--no-role-passwords", "--no-subscriptions", "--no-sync"];
    const from = ["-w", "-h", socketDirectory, "-p", String(port), `--lock-wait-timeout=${LOCK_WAIT_MS}`];
    // This uses the old version's pg_dumpall. The new one, which the real upgrade uses, would write statements that the
    // old server does not understand.
    await this.#must(join(this.#oldBin, "pg_dumpall"), [...what, ...from, "-f", dump], {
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
    if (!started.ok) throw new SetupError(["the scratch cluster does not start:", ...told(textIn(log))]);
    const into = ["-Xq", "-h", this.#home, "-p", "5432", "-U", this.#facts.owner, "-d", "postgres"];
    const settings = `${withoutTimeouts(version)} -c default_transaction_read_only=off`;
    const { stderr } = await this.#must(join(this.#oldBin, "psql"), [...into, "-o", "/dev/null", "-f", dump], {
      PGOPTIONS: settings,
    });
    const errors = stderr
      .split("\n")
      .filter((line) => /ERROR:/.test(line) && !/ERROR: +role .* already exists/.test(line));
    if (errors.length > 0)
      throw new SetupError([
        "the server's own version cannot restore its schema, so pg_upgrade is likely to fail too:",
        ...told(errors.join("\n")),
      ]);
    await this.#must(join(this.#oldBin, "pg_ctl"), ["-D", old, "-m", "fast", "-t", "600", "stop"]);
  }

  async upgrade(version: number): Promise<Task[]> {
    const { newBin } = this.#how;
    const [old, fresh] = [join(this.#home, "old"), join(this.#home, "new")];
    await this.#initialise(newBin, fresh, version);
    const options = this.#serverOptions();
    const places = [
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
    const end = await this.#run(join(newBin, "pg_upgrade"), [
      ...places,
      "--link",
      "-o",
      options,
      "-O",
      options,
      ...(version >= 15 ? ["--no-sync"] : []),
    ]);
    if (end.ok) return [];
    const rest = end.output.slice(end.output.lastIndexOf("ok\n") + 3);
    // The output of pg_upgrade names the files that hold the details.
    const reports = readdirSync(this.#home, { recursive: true, encoding: "utf8" }).filter(
      (path) => /\.(?:txt|log)$/.test(path) && rest.includes(basename(path)),
    );
    const [log] = reports.filter((path) => path.endsWith(".log")).map((path) => textIn(join(this.#home, path)));
    const from = log?.search(/^.*\b(?:error|ERROR|FATAL):/m) ?? -1;
    const lists = reports
      .filter((path) => path.endsWith(".txt"))
      .flatMap((path) => told(textIn(join(this.#home, path))));
    const said = told(rest).filter((line) => !line.includes(this.#home));
    const database = /^pg_restore: creating DATABASE (".*")$/m.exec(log ?? "")?.[1];
    const why = `pg_upgrade stops at its first error${database === undefined ? "" : `, in the database ${database}`}`;
    return [{ why, lines: from >= 0 ? told(log?.slice(from) ?? "") : [...said, ...lists] }];
  }

  async remove(): Promise<void> {
    const left = () =>
      ["old", "new"]
        .map((name) => join(this.#home, name))
        .filter((path) => existsSync(path))
        .flatMap((path) => serverProcesses(path));
    // SIGQUIT causes an immediate shutdown, which still frees the shared memory.
    for (const pid of left()) send(pid, "SIGQUIT");
    await until({ everyMs: 50, deadline: new Deadline(QUESTION_MS) }, () => left().length === 0);
    rmSync(this.#home, { recursive: true, force: true, maxRetries: 5 });
  }

  /**
   * Extensions need their preloaded libraries. Their background workers must not run, because they would act as if this
   * were the real server.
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
    const { owner, locale } = this.#facts;
    const [encoding, collate, ctype] = locale;
    const args = [
      "-D",
      directory,
      "-U",
      owner,
      "-A",
      "trust",
      "-N",
      "-E",
      encoding,
      `--lc-collate=${collate}`,
      `--lc-ctype=${ctype}`,
    ];
    await this.#must(join(bin, "initdb"), [...args, ...(version >= 18 ? ["--no-data-checksums"] : [])]);
  }

  async #run(path: string, args: string[], own: Record<string, string> = {}): Promise<ProgramEnd> {
    const { signal } = this.#how;
    const command = () => commandAs(this.#account, { path, args, usual: {}, given: {}, own: { LC_ALL: "C", ...own } });
    const end = signal.aborted
      ? null
      : await run({ command, workingDirectory: this.#home, deadline: new Deadline(STEP_MS), signal });
    if (end === null || signal.aborted) throw new SetupError(["the rehearsal was interrupted"]);
    return end;
  }

  async #must(path: string, args: string[], own?: Record<string, string>): Promise<ProgramEnd> {
    const end = await this.#run(path, args, own);
    if (!end.ok) throw new SetupError([`${path}: ${lastOutput(end)}`]);
    return end;
  }
}

function textIn(path: string): string {
  return existsSync(path) ? readFileSync(path, "utf8") : "";
}

function told(text: string): string[] {
  const lines = text.split("\n").map((line) => line.replace(/^.*?\[\d+] /, "").trimEnd());
  return lines.filter(Boolean).slice(0, MAX_TOLD_LINES).map(withoutPasswords);
}
