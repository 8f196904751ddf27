/**
 * Tries out a `rex config` change on a temporary, empty cluster (the scratch cluster) that also has the host's own
 * settings. Memory sizes and paths are tested only later, when the first replica applies the change. Spec: APPLY-3
 */
import { chmodSync, mkdirSync, readdirSync, symlinkSync } from "node:fs";
import { freemem } from "node:os";
import { basename, dirname, join, resolve } from "node:path";
import type { TaskCode } from "#shared/domain/task-codes.ts";
import { isCommonSetting } from "#shared/domain/host-settings.ts";
import { withTimeout } from "../../../os/deadline.ts";
import { signal } from "../../../os/processes.ts";
import { type ConfigTask, listHbaRules } from "../../config/configurer.ts";
import { Scratch } from "../../config/scratch.ts";
import { Refusal } from "../../refusal.ts";
import { type ConnectionTarget, ServerConnection } from "../connection/connection.ts";
import { sessionOptions } from "../connection/session-settings.ts";
import { readSettings, type Setting } from "../files/configuration.ts";
import { readSettingsFiles } from "../files/setting-files.ts";
import { tryFindPostmaster } from "../host/postmaster.ts";
import { buildServerCommand } from "../host/programs.ts";
import type { PostgresOptions } from "../options.ts";
import { readMajorVersion } from "../server/version.ts";
import { renderSettingLines, findConfigPaths, listSettings } from "./files.ts";
import { withRules } from "./rules.ts";
import { CONFIG_QUERY_TIMEOUT_MS } from "./values.ts";

/** The port only determines the socket's name, because the scratch server does not listen on TCP. */
const PORT = 5_432;
const STOP_TIMEOUT_MS = 10_000;
const MIN_MEMORY_BYTES = 2 ** 31;
/** The cap on `shared_buffers`, in 8 kB pages: 128 MB. */
const MAX_BUFFERS = 16_384;
const TRUST = "local all all trust\nlocal replication all trust\n";

/**
 * The host-specific settings that are copied to the scratch cluster because it needs them. Other host-specific settings
 * are left out.
 */
const NEEDED_HOST_SETTINGS = /^ssl_|^(?:dynamic_library|extension_control)_path$/;
/**
 * These settings are not copied to the scratch cluster, because they name objects that only the real databases have.
 */
const CATALOG_SETTINGS = /^default_table_access_method$/;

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

export interface ConfigTrial {
  /**
   * Returns the value that a setting would have after a start, in its own unit, or null if the server does not know the
   * setting.
   */
  readValue: (name: string) => Promise<string | null>;
  /**
   * Starts the server, and logs in as an application, an agent and a replica would. Returns a session that sees the new
   * pg_hba.conf.
   */
  start: () => Promise<ServerConnection>;
}

/**
 * Creates a scratch cluster with the new settings, and calls `use` with it. Throws the Refusal `invalid-setting`,
 * `does-not-start`, `login-fails`, `session-fails` or `trial-failed`.
 */
export function withTrial<T>(
  options: PostgresOptions,
  task: ConfigTask,
  use: (trial: ConfigTrial) => Promise<T>,
): Promise<T> {
  const scratchOptions = {
    ...options,
    buildCommand: (path: string, args: string[]) => buildServerCommand(options, path, args),
  };
  return Scratch.with(scratchOptions, task.signal, async (scratch) => {
    const data = join(scratch.home, "data");
    const initdb = [join(options.binDirectory, "initdb"), "-D", data, "--no-sync", "--auth=trust", "--locale=C"];
    const initResult = await scratch.run([
      "env",
      "LC_ALL=C",
      ...initdb,
      "--encoding=UTF8",
      `--username=${options.user}`,
    ]);
    if (!initResult.ok) throw scratch.failure("trial-failed", "no scratch cluster could be made", initResult);
    const file = scratch.write(
      "postgresql.conf",
      `${renderSettingLines(buildTrialSettings(options, task)).join("\n")}\n`,
    );
    const postgres = [join(options.binDirectory, "postgres"), "-D", data, "-c", `config_file=${file}`];
    const showSetting = (name: string) => scratch.run([...postgres, "-c", "lc_messages=C", "-C", name]);
    const buffers = await showSetting("shared_buffers");
    if (!buffers.ok) throw scratch.failure("invalid-setting", "the server refuses it", buffers);
    const hba = prepareRulesDirectory(scratch, findConfigPaths(options).hba);
    const overrides = {
      ...OVERRIDES,
      shared_buffers: Math.min(Number(buffers.stdout), MAX_BUFFERS),
      unix_socket_directories: scratch.home,
      hba_file: scratch.write(hba, TRUST),
    };
    const target = { host: scratch.home, port: PORT, user: options.user, database: "postgres", passwordFile: null };
    const agent = {
      ...target,
      applicationName: "interrex-trial",
      options: () => sessionOptions(readMajorVersion(data)),
    };
    const connection = new ServerConnection(agent);
    let serverExit: Promise<unknown> | undefined;
    const start = async (): Promise<ServerConnection> => {
      // The address space is limited, because high connection and lock limits take memory that the host's own server
      // needs.
      const limit = `ulimit -v ${Math.floor(Math.max(MIN_MEMORY_BYTES, freemem()) / 1_024)}; exec "$@"`;
      const args = [...postgres, ...Object.entries(overrides).flatMap(([name, value]) => ["-c", `${name}=${value}`])];
      const running = scratch.run(["sh", "-c", limit, "sh", ...args], { deathSignal: "QUIT", outlives: true });
      serverExit = running;
      await scratch.waitUntilReady(running, () => tryFindPostmaster(data)?.status === "ready");
      await testSessions(agent, { ...target, applicationName: "trial" });
      await connection.queryWithin("SELECT 1", CONFIG_QUERY_TIMEOUT_MS);
      // The new rules are written only now. `pg_hba_file_rules` reads them, but the server never loads them.
      scratch.write(hba, Buffer.from(withRules(findConfigPaths(options).hba, listHbaRules(task.content)), "latin1"));
      return connection;
    };
    try {
      return await use({
        start,
        readValue: (name) => showSetting(name).then((end) => (end.ok ? end.stdout.trimEnd() : null)),
      });
    } finally {
      connection.discard();
      // The server is stopped with SIGQUIT, because SIGKILL would leave its shared memory behind.
      const postmaster = tryFindPostmaster(data);
      if (postmaster) signal(postmaster.pid, "SIGQUIT");
      if (postmaster && serverExit)
        await withTimeout(serverExit, STOP_TIMEOUT_MS, "the scratch server").catch(() => {});
    }
  });
}

/**
 * Returns the settings for the scratch cluster: those of the host, then the new ones. The new ones come last, so that a
 * value is tested even if something overrides it on the real server.
 */
function buildTrialSettings(options: PostgresOptions, { content, names }: ConfigTask): Setting[] {
  const { main, managed } = findConfigPaths(options);
  const files = readSettingsFiles(main).filter(({ path }) => path !== managed);
  const hostSettings = [...files.flatMap(({ settings }) => settings), ...readSettings(options.dataDirectory)].filter(
    ({ name, value }) =>
      names.includes(name) ||
      NEEDED_HOST_SETTINGS.test(name) ||
      (isCommonSetting("postgres", name) &&
        !CATALOG_SETTINGS.test(name) &&
        !(name.includes(".") && value.includes("/"))),
  );
  const defaults = [
    { name: "ssl_cert_file", value: "server.crt" },
    { name: "ssl_key_file", value: "server.key" },
  ];
  return [...defaults, ...hostSettings, ...listSettings(content)].map(({ name, value }) => ({
    name,
    value: /^ssl_\w+_(?:file|dir)$/.test(name) && value !== "" ? resolve(options.dataDirectory, value) : value,
  }));
}

/**
 * Links the neighbours of `pg_hba.conf` into the scratch directory, so that the copy's includes resolve. Returns the
 * copy's name.
 */
function prepareRulesDirectory(scratch: Scratch, hba: string): string {
  mkdirSync(join(scratch.directory, "rules"));
  chmodSync(join(scratch.directory, "rules"), 0o711);
  for (const name of readdirSync(dirname(hba)))
    if (name !== basename(hba)) symlinkSync(join(dirname(hba), name), join(scratch.directory, "rules", name));
  return join("rules", basename(hba));
}

async function testSessions(agent: ConnectionTarget, application: ConnectionTarget): Promise<void> {
  const sessions: [who: string, target: ConnectionTarget, statements: string[]][] = [
    ["an application", application, SESSION_SQL],
    ["the agent", agent, ["SELECT pg_is_in_recovery(), count(*) FROM pg_stat_activity", "CHECKPOINT"]],
    ["a replica", { ...agent, replication: "true" }, ["IDENTIFY_SYSTEM", "CREATE_REPLICATION_SLOT tried PHYSICAL"]],
  ];
  for (const [who, target, statements] of sessions) {
    using connection = new ServerConnection(target);
    const failure = (code: TaskCode, what: string) => (error: Error) => {
      throw new Refusal(code, `with it ${who} ${what}: ${error.message}`);
    };
    await withTimeout(connection.connect(), CONFIG_QUERY_TIMEOUT_MS, "the login").catch(
      failure("login-fails", "cannot log in"),
    );
    for (const sql of statements)
      await connection.queryWithin(sql, CONFIG_QUERY_TIMEOUT_MS).catch(failure("session-fails", "cannot work"));
  }
}
