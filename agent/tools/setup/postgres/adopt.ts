/**
 * Copies the primary's `postgresql.conf`, `pg_hba.conf` and `pg_ident.conf` to a joining host, except for host-specific
 * settings.
 */
import { chownSync, existsSync, mkdtempDisposableSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, isAbsolute, join } from "node:path";
import { isCommonSetting, settingKind } from "#shared/domain/host-settings.ts";
import { redactPasswords } from "#shared/domain/secret-text.ts";
import { commandAs } from "../../../os/account.ts";
import { runQuick } from "../../../os/programs.ts";
import { chooseKeyFiles, checkLibraries, checkVersionSeries, formatSetting, checkMemory } from "../adoption.ts";
import type { AdoptionInput, Adoption } from "../adoption.ts";
import { withBlock } from "../../../os/file-blocks.ts";
import type { Host } from "../host.ts";
import type { FoundServer } from "../server.ts";
import { SETTINGS_FILE } from "../../../engine/postgres/files/configuration.ts";
import { findLibraryFile } from "../../../engine/postgres/files/libraries.ts";
import { quoteSettingValue } from "../../../engine/postgres/files/references.ts";
import { readSettingsFiles } from "../../../engine/postgres/files/setting-files.ts";
import {
  adoptedFiles,
  backUpFiles,
  MAIN_FILE,
  OWN_SETTINGS_TITLE,
  putFiles,
  commentOutSettings,
  type AdoptedFiles,
} from "./adopted-files.ts";
import { putFile, readIfExistsForSetup, hostPath } from "../../../os/file-changes.ts";
import type { Task } from "../tasks.ts";
import { CERTIFICATE_FILE } from "../../../engine/server-key.ts";

type SettingValues = Map<string, string>;

const TRIAL_TIMEOUT_MS = 30_000;
/**
 * A standby does not start if one of these settings is lower than on its primary. The values are PostgreSQL's defaults.
 */
const LIMITS = {
  max_connections: 100,
  max_worker_processes: 8,
  max_wal_senders: 10,
  max_prepared_transactions: 0,
  max_locks_per_transaction: 64,
};
/**
 * The only shell commands that are copied from the primary's settings. They are harmless, because they can do only what
 * this host's `pgbackrest.conf` says.
 */
const PGBACKREST = /^(?:\/usr\/bin\/)?pgbackrest --stanza=[\w-]+ (?:archive-push "?%p"?|archive-get %f "?%p"?)$/;

const SERIALIZABLE: Task = {
  why: "Transactions are serializable by default, which a replica refuses. Applications that read from replicas need",
  lines: ["SET default_transaction_isolation = 'repeatable read'"],
  isAdvice: true,
};

export async function adopt(host: Host, found: FoundServer, input: AdoptionInput): Promise<Adoption> {
  const { primary, keeps, keepsAll } = input;
  const { server, facts } = found;
  const mainFile = hostPath(host, facts.configFile ?? join(server.dataDirectory, MAIN_FILE));
  const readOwn = (): SettingValues =>
    readSettingValues([mainFile, hostPath(host, join(server.dataDirectory, SETTINGS_FILE))]);
  const own = readOwn();
  // Whether this host keeps its own value of a setting. `hot_standby_feedback` is taken from the primary although the
  // agent sets it too: the agent only turns it on where it is needed, and otherwise the operator's value applies.
  const isOwn = (name: string): boolean =>
    keeps(name) || (!isCommonSetting("postgres", name) && name !== "hot_standby_feedback");
  const primaryValues = withStagedFiles(found, adoptedFiles(primary, never), (directory) =>
    readSettingValues([join(directory, MAIN_FILE)]),
  );
  const altered = primary.options.map(([name, value]) => [name, value ?? ""] as const);
  const wanted: SettingValues = new Map([...(await primaryValues), ...altered]);
  const hostSpecific = planHostSettings(input, wanted, own);
  const filesWith = (values: SettingValues): AdoptedFiles => {
    const lines = [
      ...ownLines(found, new Map([...ownValues(values, isOwn), ...hostSpecific.taken])),
      ...hostSpecific.withheld,
    ];
    const files = adoptedFiles(primary, isOwn);
    const { text, mode } = files.texts.get(MAIN_FILE) ?? { text: "", mode: 0o600 };
    const block = {
      title: OWN_SETTINGS_TITLE,
      lines: lines.map((line) => Buffer.from(line).toString("latin1")),
      place: "last",
    } as const;
    files.texts.set(MAIN_FILE, {
      text: withBlock(text, block),
      mode: hostSpecific.withheld.length > 0 ? mode & 0o640 : mode,
    });
    return files;
  };
  const common = [...wanted].filter(([name]) => !isOwn(name));
  // Even a host that keeps its own files gets the primary's `ALTER SYSTEM` settings, because they come with the copy.
  const next: SettingValues = new Map(keepsAll ? [...own, ...altered] : [...ownValues(own, isOwn), ...common]);
  const isInstalled = (name: string) =>
    !!findLibraryFile(name, server.binDirectory ?? "", own.get("dynamic_library_path"));
  const libraries = checkLibraries(host, input, isInstalled);
  const blockers = [
    ...checkVersionSeries(input, await readMajorVersion(host, found)),
    ...(keepsAll ? [] : libraries),
    ...(await checkLocales(host, input, next)),
    ...checkMemory(input, "shared_buffers"),
    ...checkHugePages(input, next),
    ...checkStandbyLimits(input, next, mainFile),
    ...hostSpecific.blockers,
  ];
  if (blockers.length === 0 && !keepsAll) blockers.push(...(await validateWithServer(found, filesWith(own), common)));
  const backupName = `before-join-${new Date().toISOString().replaceAll(/[-:]|\.\d+/g, "")}`;
  const directory = dirname(mainFile);
  const changed = [...common, ...hostSpecific.taken].filter(([name, value]) => own.get(name) !== value);
  const dropped = [...own.keys()].filter((name) => !next.has(name) && !isOwn(name));
  return {
    blockers,
    tasks: keepsAll
      ? libraries
      : [
          ...hostSpecific.tasks,
          ...commandTasks(hostSpecific.withheld, mainFile),
          ...(next.get("default_transaction_isolation")?.toLowerCase() === "serializable" ? [SERIALIZABLE] : []),
        ],
    details: [
      `into ${directory}: ${[...filesWith(own).texts.keys()].join(", ")}`,
      ...(facts.configFile === null ? [] : [`this host's former files stay in ${join(directory, backupName)}`]),
      ...changed.map(([name, value]) => formatSetting("postgres", name, value)),
      ...dropped.map((name) => `${name}: the default`),
    ],
    write: () => {
      if (facts.configFile === null) return;
      // Read this host's files again, because setup has added settings to them since the plan was made.
      const files = filesWith(new Map([...own, ...readOwn()]));
      const read = readSettingsFiles(mainFile).map(({ path }) => path);
      backUpFiles(directory, backupName, files, read);
      putFiles(directory, files, facts.account);
    },
    editCopy: (copy) => {
      const path = join(copy, SETTINGS_FILE);
      const isLeftOut = (name: string) => keeps(name) || settingKind("postgres", name) === "host";
      const text = commentOutSettings(existsSync(path) ? readFileSync(path, "latin1") : "", isLeftOut);
      putFile({ path, content: Buffer.from(text, "latin1"), mode: 0o600, owner: facts.account });
      if (facts.configFile === null) putFiles(copy, filesWith(own.set("wal_log_hints", "on")), facts.account);
    },
  };
}

const never = (): boolean => false;

function readSettingValues(paths: string[]): SettingValues {
  const settings = paths.flatMap((path) => readSettingsFiles(path)).flatMap((file) => file.settings);
  return new Map(settings.map(({ name, value }) => [name, value]));
}

/**
 * Returns the settings for which this host keeps its own value. That includes `wal_log_hints = on`: setup may have
 * enabled it here, but not on the primary, which could not be restarted.
 */
function ownValues(values: SettingValues, isOwn: (name: string) => boolean): [string, string][] {
  return [...values].filter(([name, value]) => isOwn(name) || (name === "wal_log_hints" && value === "on"));
}

function ownLines({ facts: { configFile } }: FoundServer, values: SettingValues): string[] {
  for (const [name, file] of Object.entries({ hba_file: "pg_hba.conf", ident_file: "pg_ident.conf" })) {
    if (configFile === null) values.delete(name);
    else values.set(name, join(dirname(configFile), file));
  }
  return [...values].map(([name, value]) => `${name} = ${quoteSettingValue(value)}`);
}

/**
 * Handles the host-specific settings that clients or the archive depend on: key files and shell commands. `withheld`
 * holds the commands that are not adopted, as comment lines.
 */
function planHostSettings(
  input: AdoptionInput,
  wanted: SettingValues,
  own: SettingValues,
): ReturnType<typeof chooseKeyFiles> & { withheld: string[] } {
  const { primary, keeps } = input;
  const set = [...wanted].filter(([name, value]) => value !== "" && !keeps(name));
  const hasOwnTls =
    primary.running["ssl"] === "on" && !primary.files.some(({ text }) => text.includes(CERTIFICATE_FILE));
  const isUsed = (name: string) => name === "krb_server_keyfile" || hasOwnTls;
  const keys = set.filter(([name]) => /^(?:ssl_\w+_(?:file|dir)|krb_server_keyfile)$/.test(name) && isUsed(name));
  const found = chooseKeyFiles(
    input,
    keys.filter(([, path]) => isAbsolute(path)),
    (name) => own.get(name),
  );
  const commands = set.filter(([name]) => /^\w+_command$/.test(name) && !own.get(name));
  const isHarmless = (command: string) => PGBACKREST.test(command) && existsSync("/usr/bin/pgbackrest");
  // A relative path points into the data directory, so the file comes with the copy.
  found.taken.push(
    ...keys.filter(([, path]) => !isAbsolute(path)),
    ...commands.filter(([, value]) => isHarmless(value)),
  );
  const stanzas = new Set(commands.flatMap(([, value]) => /^\S*pgbackrest .*--stanza=([\w-]+)/.exec(value)?.[1] ?? []));
  found.tasks.push(...[...stanzas].flatMap(stanzaTasks));
  const withheld = commands.filter(([, value]) => !isHarmless(value));
  return { ...found, withheld: withheld.map(([name, value]) => `# ${name} = ${quoteSettingValue(value)}`) };
}

function stanzaTasks(stanza: string): Task[] {
  const files = ["/etc/pgbackrest.conf", "/etc/pgbackrest/pgbackrest.conf"];
  if (files.some((path) => readIfExistsForSetup(path)?.includes(`[${stanza}]`))) return [];
  const why = `The primary archives with pgBackRest, and this host lacks its stanza ${stanza}. Set it up as there, or run`;
  return [{ why, lines: ["rex agent setup --backups DIRECTORY --apply"], requirement: "stanza" }];
}

function commandTasks(withheld: string[], file: string): Task[] {
  if (withheld.length === 0) return [];
  const names = withheld.map((line) => line.split(" ")[1]).join(" and ");
  const why = `The primary has ${names}. No host takes a shell command from another: read it at the end of ${file}, remove the # before it, and reload`;
  return [{ why, lines: [] }];
}

async function readMajorVersion(host: Host, { server }: FoundServer): Promise<string | undefined> {
  const { stdout } = await host.run(join(server.binDirectory ?? "", "postgres"), ["--version"]);
  return /\) (\d+)/.exec(stdout)?.[1];
}

async function checkLocales(host: Host, { primary, keeps }: AdoptionInput, next: SettingValues): Promise<Task[]> {
  const { status, stdout } = await host.run("locale", ["-a"]);
  const normalize = (name: string) => name.replace(/\.[^@]*/, (codeset) => codeset.toLowerCase().replaceAll("-", ""));
  const installed = new Set(stdout.split("\n").map(normalize));
  const set = [...next].filter(([name]) => name.startsWith("lc_") && !keeps(name)).map(([, value]) => value);
  const missing = [...new Set([...primary.locales, ...set])].filter((name) => !installed.has(normalize(name)));
  return (status === 0 ? missing : []).map((name) => {
    const [, codeset] = /^[\w@]+\.([\w-]+)$/.exec(name.replace(/\.utf8$/, ".UTF-8")) ?? [];
    const debian = codeset !== undefined && existsSync(hostPath(host, "/etc/locale.gen"));
    const lines = debian ? [`echo '${name.split(".")[0]}.${codeset} ${codeset}' >> /etc/locale.gen && locale-gen`] : [];
    return { why: `The primary uses the locale ${name}, which this host lacks. Install it`, lines };
  });
}

function checkHugePages({ primary, keeps }: AdoptionInput, next: SettingValues): Task[] {
  if (!/^(?:on|true|yes|1)$/i.test(next.get("huge_pages") ?? "") || keeps("shared_buffers")) return [];
  const reservedKib = Number(/^Hugetlb:\s+(\d+)/m.exec(readIfExistsForSetup("/proc/meminfo") ?? "")?.[1] ?? Infinity);
  if (reservedKib * 1_024 >= primary.bufferBytes) return [];
  const why = "The primary has huge_pages = on, and this host has too few. Set vm.nr_hugepages as it is there, or add";
  return [{ why, lines: ["--own-settings huge_pages"] }];
}

function checkStandbyLimits({ primary, keeps }: AdoptionInput, next: SettingValues, file: string): Task[] {
  const lower = Object.entries(LIMITS).filter(
    ([name, defaultValue]) => keeps(name) && Number(next.get(name) ?? defaultValue) < Number(primary.running[name]),
  );
  const lines = lower.map(([name]) => `${name} = ${Number(primary.running[name])}`);
  return lines.length === 0
    ? []
    : [{ why: `A replica needs at least the primary's values. Write into ${file}`, lines }];
}

/**
 * Tests the configuration by having this host's `postgres` parse the files, together with the values that will be in
 * effect.
 */
function validateWithServer(found: FoundServer, files: AdoptedFiles, values: [string, string][]): Promise<Task[]> {
  const { server, facts } = found;
  const { uid, gid } = facts.account;
  const text = Buffer.from(values.map(([name, value]) => `${name} = ${quoteSettingValue(value)}\n`).join("")).toString(
    "latin1",
  );
  files.texts.set(SETTINGS_FILE, { text, mode: 0o600 });
  return withStagedFiles(found, files, async (directory) => {
    const args = ["-D", directory, "-c", `data_directory=${directory}`, "-C", "port"];
    const call = {
      path: join(server.binDirectory ?? "", "postgres"),
      args,
      defaultEnv: {},
      fileEnv: {},
      forcedEnv: { LC_ALL: "C" },
    };
    const { ok, stderr } = await runQuick(commandAs({ uid, gid }, call), { timeoutMs: TRIAL_TIMEOUT_MS, cwd: "/" });
    if (ok) return [];
    const messages = stderr.split("\n").map((line) => line.replace(/^.*?\b(?:LOG|FATAL|DETAIL|HINT): +/, ""));
    const why =
      "This host's PostgreSQL refuses the primary's settings. Correct that on this host or on the primary, or name the setting after --own-settings";
    return [
      {
        why,
        lines: [...new Set(messages)]
          .filter(Boolean)
          .map((line) => redactPasswords(line.replaceAll(`${directory}/`, ""))),
      },
    ];
  });
}

/**
 * Writes the files to a temporary directory that only the server's account can enter, calls `use`, and removes the
 * directory.
 */
async function withStagedFiles<T>(
  { facts }: FoundServer,
  files: AdoptedFiles,
  use: (directory: string) => T | Promise<T>,
): Promise<T> {
  using temporary = mkdtempDisposableSync(join(tmpdir(), "interrex-setup-"));
  const directory = temporary.path;
  putFiles(directory, files, facts.account);
  chownSync(directory, facts.account.uid, facts.account.gid);
  return await use(directory);
}
