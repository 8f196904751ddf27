/**
 * Tries out a configuration document on a scratch cluster that also has the host's own settings. Sizes and paths are
 * tested only later, on the first replica. Spec: APPLY-3
 */
import { chmodSync, mkdirSync, readdirSync, symlinkSync } from "node:fs";
import { freemem } from "node:os";
import { basename, dirname, join, resolve } from "node:path";
import type { TaskCode } from "#shared/domain/task-codes.ts";
import { isCommonSetting } from "#shared/domain/host-settings.ts";
import { within } from "../../../os/deadline.ts";
import { signal } from "../../../os/processes.ts";
import { type ConfigTask, rulesOf } from "../../config/configurer.ts";
import { Scratch } from "../../config/scratch.ts";
import { Refusal } from "../../refusal.ts";
import { type ConnectionTarget, ServerConnection } from "../connection/connection.ts";
import { sessionOptions } from "../connection/session-settings.ts";
import { readSettings, type Setting } from "../files/configuration.ts";
import { settingsFiles } from "../files/setting-files.ts";
import { postmasterSeen } from "../host/postmaster.ts";
import { commandOf } from "../host/programs.ts";
import type { PostgresOptions } from "../options.ts";
import { majorOfCluster } from "../server/version.ts";
import { linesOf, pathsOf, settingsOf } from "./files.ts";
import { withRules } from "./rules.ts";
import { ANSWER_MS } from "./values.ts";

/** The port only determines the socket's name, because the scratch server does not listen on TCP. */
const PORT = 5_432;
const STOP_TIMEOUT_MS = 10_000;
const MIN_MEMORY_BYTES = 2 ** 31;
/** The cap on `shared_buffers`, in 8 kB pages: 128 MB. */
const MAX_BUFFERS = 16_384;
const TRUST = "local all all trust\nlocal replication all trust\n";

/** The host-specific settings that the scratch cluster needs all the same. */
const NEEDED = /^ssl_|^(?:dynamic_library|extension_control)_path$/;
/** These settings name objects that only the real databases have. */
const OF_CATALOGS = /^default_table_access_method$/;

/**
 * Command-line overrides for the scratch server. It still validates the values that its files have for these settings.
 */
const OVERRIDES = {
  port: String(PORT),
  listen_addresses: "",
  external_pid_file: "",
  archive_mode: "off",
  logging_collector: "off",
  log_destination: "stderr",
  log_min_messages: "warning",
  log_line_prefix: "",
  lc_messages: "C",
  fsync: "off",
  huge_pages: "off",
  wal_buffers: "-1",
};

/** Typical work of an application, run with the defaults that it would get. */
const SESSION_SQL = [
  "CREATE TABLE public.tried (id int PRIMARY KEY, at timestamptz DEFAULT now(), note text)",
  "INSERT INTO public.tried (id, note) SELECT n, repeat('x', 100) FROM generate_series(1, 1000) n",
  "UPDATE public.tried SET note = at::text WHERE id < 100",
  "SELECT count(*) FROM (SELECT * FROM public.tried a JOIN public.tried b USING (id) ORDER BY a.note OFFSET 0) joined",
];

export interface Trial {
  /**
   * Returns the value that a setting would have after a start, in its own unit, or null if the server does not know the
   * setting.
   */
  valueOf: (name: string) => Promise<string | null>;
  /**
   * Starts the server, and logs in as an application, an agent and a replica would. Returns a session that sees the new
   * pg_hba.conf.
   */
  start: () => Promise<ServerConnection>;
}

/** Throws the Refusal `invalid-setting`, `does-not-start`, `login-fails`, `session-fails` or `trial-failed`. */
export function withTrial<T>(
  options: PostgresOptions,
  task: ConfigTask,
  use: (trial: Trial) => Promise<T>,
): Promise<T> {
  const place = { ...options, commandOf: (path: string, args: string[]) => commandOf(options, path, args) };
  return Scratch.with(place, task.signal, async (scratch) => {
    const data = join(scratch.home, "data");
    const initdb = [join(options.binDirectory, "initdb"), "-D", data, "--no-sync", "--auth=trust", "--locale=C"];
    const made = await scratch.run(["env", "LC_ALL=C", ...initdb, "--encoding=UTF8", `--username=${options.user}`]);
    if (!made.ok) throw scratch.failure("trial-failed", "no scratch cluster could be made", made);
    const file = scratch.write("postgresql.conf", `${linesOf(settingsFor(options, task)).join("\n")}\n`);
    const postgres = [join(options.binDirectory, "postgres"), "-D", data, "-c", `config_file=${file}`];
    const ask = (name: string) => scratch.run([...postgres, "-c", "lc_messages=C", "-C", name]);
    const buffers = await ask("shared_buffers");
    if (!buffers.ok) throw scratch.failure("invalid-setting", "the server refuses it", buffers);
    const hba = placeRules(scratch, pathsOf(options).hba);
    const own = {
      ...OVERRIDES,
      shared_buffers: Math.min(Number(buffers.stdout), MAX_BUFFERS),
      unix_socket_directories: scratch.home,
      hba_file: scratch.write(hba, TRUST),
    };
    const target = { host: scratch.home, port: PORT, user: options.user, database: "postgres", passwordFile: null };
    const agent = { ...target, applicationName: "interrex-trial", options: () => sessionOptions(majorOfCluster(data)) };
    const connection = new ServerConnection(agent);
    let life: Promise<unknown> | undefined;
    const start = async (): Promise<ServerConnection> => {
      // The address space is limited, because high connection and lock limits take memory that the host's own server
      // needs.
      const limit = `ulimit -v ${Math.floor(Math.max(MIN_MEMORY_BYTES, freemem()) / 1_024)}; exec "$@"`;
      const words = [...postgres, ...Object.entries(own).flatMap(([name, value]) => ["-c", `${name}=${value}`])];
      const running = scratch.run(["sh", "-c", limit, "sh", ...words], { deathSignal: "QUIT", outlives: true });
      life = running;
      await scratch.untilAnswering(running, () => postmasterSeen(data)?.status === "ready");
      await logIn(agent, { ...target, applicationName: "trial" });
      await connection.askWithin("SELECT 1", ANSWER_MS);
      // The new rules are written only now. `pg_hba_file_rules` reads them, but the server never loads them.
      scratch.write(hba, Buffer.from(withRules(pathsOf(options).hba, rulesOf(task.content)), "latin1"));
      return connection;
    };
    try {
      return await use({ start, valueOf: (name) => ask(name).then((end) => (end.ok ? end.stdout.trimEnd() : null)) });
    } finally {
      connection.discard();
      // The server is stopped with SIGQUIT, because SIGKILL would leave its shared memory behind.
      const postmaster = postmasterSeen(data);
      if (postmaster) signal(postmaster.pid, "SIGQUIT");
      if (postmaster && life) await within(life, STOP_TIMEOUT_MS, "the scratch server").catch(() => {});
    }
  });
}

/** The document's settings come last, so that a value is tested even if something overrides it today. */
function settingsFor(options: PostgresOptions, { content, names }: ConfigTask): Setting[] {
  const { main, managed } = pathsOf(options);
  const files = settingsFiles(main).filter(({ path }) => path !== managed);
  const hosts = [...files.flatMap(({ settings }) => settings), ...readSettings(options.dataDirectory)].filter(
    ({ name, value }) =>
      names.includes(name) ||
      NEEDED.test(name) ||
      (isCommonSetting("postgres", name) && !OF_CATALOGS.test(name) && !(name.includes(".") && value.includes("/"))),
  );
  const usual = [
    { name: "ssl_cert_file", value: "server.crt" },
    { name: "ssl_key_file", value: "server.key" },
  ];
  return [...usual, ...hosts, ...settingsOf(content)].map(({ name, value }) => ({
    name,
    value: /^ssl_\w+_(?:file|dir)$/.test(name) && value !== "" ? resolve(options.dataDirectory, value) : value,
  }));
}

/**
 * Links the neighbours of `pg_hba.conf` into the scratch directory, so that the copy's includes resolve. Returns the
 * copy's name.
 */
function placeRules(scratch: Scratch, hba: string): string {
  mkdirSync(join(scratch.directory, "rules"));
  chmodSync(join(scratch.directory, "rules"), 0o711);
  for (const name of readdirSync(dirname(hba)))
    if (name !== basename(hba)) symlinkSync(join(dirname(hba), name), join(scratch.directory, "rules", name));
  return join("rules", basename(hba));
}

async function logIn(agent: ConnectionTarget, application: ConnectionTarget): Promise<void> {
  const sessions: [who: string, target: ConnectionTarget, statements: string[]][] = [
    ["an application", application, SESSION_SQL],
    ["the agent", agent, ["SELECT pg_is_in_recovery(), count(*) FROM pg_stat_activity", "CHECKPOINT"]],
    ["a replica", { ...agent, replication: "true" }, ["IDENTIFY_SYSTEM", "CREATE_REPLICATION_SLOT tried PHYSICAL"]],
  ];
  for (const [who, target, statements] of sessions) {
    const connection = new ServerConnection(target);
    const failure = (code: TaskCode, what: string) => (error: Error) => {
      throw new Refusal(code, `with it ${who} ${what}: ${error.message}`);
    };
    try {
      await within(connection.connect(), ANSWER_MS, "the login").catch(failure("login-fails", "cannot log in"));
      for (const sql of statements)
        await connection.askWithin(sql, ANSWER_MS).catch(failure("session-fails", "cannot work"));
    } finally {
      connection.discard();
    }
  }
}
