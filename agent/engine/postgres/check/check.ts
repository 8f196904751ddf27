/** What `rex agent --check` says about the server. The checks change nothing. */
import { statSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";
import type { Endpoint } from "#shared/domain/messages.ts";
import type { EngineCheck, OtherMember, Surroundings } from "../../engine.ts";
import { failing, warning, well } from "../../check-result.ts";
import { amongChecks } from "./members.ts";
import { unreadable, tlsChecks } from "./accounts.ts";
import { archiveChecks } from "./archive.ts";
import { conditionChecks, fileChecks, startChecks } from "./files.ts";
import { askFacts, type ServerFacts } from "./facts.ts";
import { loginChecks } from "./logins.ts";
import { checkManagers } from "./managers.ts";
import { rebuildChecks } from "./rebuild.ts";
import { roomChecks, slotChecks } from "./slots.ts";
import { settingChecks } from "./settings.ts";
import { unanswered } from "./unanswered.ts";
import { unitChecks } from "./units.ts";
import { codeOf, ServerConnection, type ConnectionTarget } from "../connection/connection.ts";
import { endpointOfConninfo, operatorsOptions } from "../connection/conninfo.ts";
import { nameFor, type PostgresOptions } from "../options.ts";
import { uselessLines, whyIgnored } from "../files/password-file.ts";
import { isInterruptible } from "../archive/restore-command.ts";
import { sessionOptions } from "../connection/session-settings.ts";
import { loginTo } from "../connection/upstream-login.ts";
import { tlsOf } from "../connection/tls.ts";
import { isWithoutData } from "../rebuild/clone.ts";
import { isKnown, majorOfCluster, NEWEST_MAJOR, OLDEST_MAJOR } from "../server/version.ts";
import { askProgram } from "../../../os/programs.ts";

const COMMAND_TIMEOUT_MS = 2_000;
const FIRST_TO_RELOAD_RESTORE_COMMAND = 14;

/** `among`: the rest of the dataservice, once that is known; null where it is not. Spec: FOUND-5 */
export async function checkServer(
  options: PostgresOptions,
  target: ConnectionTarget,
  among: Promise<Surroundings | null> = Promise.resolve(null),
): Promise<EngineCheck[]> {
  const [program, start, password, units, running] = await Promise.all([
    checkBinaries(options),
    startChecks(options),
    checkPasswordFile(options),
    unitChecks(options.dataDirectory),
    checkRunningServer(options, target, among),
  ]);
  return [
    program,
    checkDataDirectory(options),
    checkSocketDirectory(options),
    ...start,
    ...password,
    checkManagers(options.dataDirectory),
    ...units,
    ...running,
  ];
}

/** Spec: FOUND-7 */
async function checkBinaries({ binDirectory, dataDirectory }: PostgresOptions): Promise<EngineCheck> {
  const name = "server program";
  const program = join(binDirectory, "postgres");
  try {
    const { ok, how, stdout } = await askProgram(
      { file: program, args: ["--version"] },
      { timeoutMs: COMMAND_TIMEOUT_MS },
    );
    if (!ok) throw new Error(how);
    const version = /\(PostgreSQL\) (\S+)/.exec(stdout)?.[1] ?? stdout.trim();
    const major = Number.parseInt(version, 10);
    if (!isKnown(major)) {
      return failing(name, `${program} is version ${version}`, `use one of ${OLDEST_MAJOR} to ${NEWEST_MAJOR}`);
    }
    const cluster = majorOfCluster(dataDirectory);
    if (cluster !== null && cluster !== major) {
      const found = `${program} is version ${version}, the data directory is of ${cluster}`;
      return failing(name, found, `set bin_directory to that of ${cluster}`);
    }
    return well(name, `${program}, version ${version}`);
  } catch (error) {
    const found = `${program} does not run: ${(error as Error).message}`;
    return failing(name, found, "set bin_directory to the server's own bin directory");
  }
}

function checkDataDirectory({ applicationName, dataDirectory, runAs }: PostgresOptions): EngineCheck {
  const name = "data directory";
  if (isWithoutData(dataDirectory)) {
    const remedy = `when the agent runs: rex datasource ${applicationName} provision`;
    return failing(name, `${dataDirectory} is empty, and is filled by a copy of another member`, remedy);
  }
  if (majorOfCluster(dataDirectory) === null) {
    const found = `${dataDirectory} holds no readable PG_VERSION`;
    return failing(name, found, "set data_directory to an initialised cluster");
  }
  const { uid, mode } = statSync(dataDirectory);
  const account = runAs?.uid ?? process.getuid?.();
  if (uid !== account) {
    const found = `${dataDirectory} belongs to uid ${uid}, the server runs as ${account}`;
    return failing(name, found, "set run_as to the owner's account");
  }
  if ((mode & 0o027) !== 0) {
    const found = `${dataDirectory} has mode ${(mode & 0o777).toString(8)}, and the server refuses to start`;
    return failing(name, found, `chmod 700 ${dataDirectory}`);
  }
  return well(name, `${dataDirectory}, owned by uid ${uid}`);
}

/** A directory that others may enter is no fault by itself. The check of the lease firewall says what it costs. */
function checkSocketDirectory({ socketDirectory, dataDirectory }: PostgresOptions): EngineCheck {
  const name = "socket directory";
  try {
    const { uid, mode } = statSync(socketDirectory);
    const isPrivate = (mode & 0o077) === 0 && uid === statSync(dataDirectory).uid;
    const found = isPrivate ? "is private" : "can be entered by others";
    return well(name, `${socketDirectory} ${found}`);
  } catch (error) {
    const found = `${socketDirectory} cannot be read (${codeOf(error)})`;
    return failing(name, found, "create it with mode 700 for the server's account");
  }
}

/** Replicas stream with it, and do not report a file that they ignore. */
async function checkPasswordFile({ passwordFile, runAs, dataDirectory }: PostgresOptions): Promise<EngineCheck[]> {
  if (passwordFile === null) return [];
  const name = "password file";
  const ignored = whyIgnored(passwordFile, runAs?.uid ?? process.getuid?.() ?? 0);
  if (ignored !== null) return [failing(name, `${passwordFile} ${ignored.found}`, ignored.remedy)];
  if ((await unreadable({ dataDirectory, runAs }, [passwordFile])).length > 0) {
    const found = `the server's account cannot get to ${passwordFile}, and libpq continues without`;
    return [failing(name, found, "move it into that account's home, and name that in server.password_file")];
  }
  const useless = uselessLines(passwordFile);
  if (useless.length === 0) return [well(name, passwordFile)];
  const found = `${passwordFile}: libpq finds nothing in line ${useless.join(", ")}`;
  return [warning(name, found, "write HOST:PORT:DATABASE:USER:PASSWORD, without a byte-order mark before the first")];
}

async function checkRunningServer(
  options: PostgresOptions,
  target: ConnectionTarget,
  among: Promise<Surroundings | null>,
): Promise<EngineCheck[]> {
  // There is no server yet.
  if (isWithoutData(options.dataDirectory)) return [];
  const connection = new ServerConnection(target);
  try {
    const facts = await askFacts(connection);
    return [...(await judge(facts, options, await among)), ...(await conditionChecks(options, target, await among))];
  } catch (error) {
    return [await unanswered(error, options)];
  } finally {
    connection.discard();
  }
}

/** A check that fails gets a line of its own, and the others count all the same. */
async function judge(facts: ServerFacts, options: PostgresOptions, among: Surroundings | null): Promise<EngineCheck[]> {
  const others = membersFor(facts, among);
  // The other members stream with the same role as this server.
  const words = operatorsOptions(options.dataDirectory, facts.settings["primary_conninfo"] ?? "");
  const replicationUser = words.get("user") ?? options.replicationUser;
  const targetOf = (server: Endpoint) => streamTarget(facts, options, server);
  const parts: Record<string, () => EngineCheck[] | Promise<EngineCheck[]>> = {
    "configuration of the server": () => fileChecks(facts),
    settings: () => settingChecks(facts, options, among),
    restore_command: () => restoreCommandChecks(facts),
    rebuild: () => rebuildChecks(facts, options),
    archiving: () => archiveChecks(facts, options),
    "replication slots": () => slotChecks(facts, options, among),
    "room for WAL": () => roomChecks(facts, options),
    "TLS files": () => tlsChecks(facts, options),
    "pg_hba.conf": () => loginChecks(facts, { ...options, replicationUser }, others),
    "other members": () => amongChecks({ facts, options, others, targetOf, user: replicationUser }),
  };
  const judged = Object.entries(parts).map(async ([name, part]) => {
    try {
      return await part();
    } catch (error) {
      return [warning(name, `not known: ${error instanceof Error ? error.message : String(error)}`)];
    }
  });
  return (await Promise.all(judged)).flat();
}

/** Before the other agents were heard, a replica still knows its primary from its own configuration. */
function membersFor({ settings, isInRecovery }: ServerFacts, among: Surroundings | null): OtherMember[] {
  const others = among?.others ?? [];
  const server = isInRecovery ? endpointOfConninfo(settings["primary_conninfo"] ?? "") : null;
  if (server === null || others.some((other) => other.server !== null)) return others;
  const { name } = others.find(({ role }) => role === "primary") ?? { name: "its primary" };
  return [{ name, role: "primary", server }, ...others.filter((other) => other.name !== name)];
}

/** How this server's own stream, and its agent's questions, connect to another server. */
function streamTarget({ settings }: ServerFacts, options: PostgresOptions, server: Endpoint): ConnectionTarget {
  const { dataDirectory, runAs, applicationName } = options;
  const words = operatorsOptions(dataDirectory, settings["primary_conninfo"] ?? "");
  const { user, password, passwordFile, others } = loginTo(server, options, words);
  return {
    ...server,
    user,
    database: "replication",
    passwordFile,
    password,
    tls: tlsOf(others, runAs === null ? homedir() : (runAs.home ?? null)),
    applicationName: nameFor(applicationName, "check"),
    options: () => [others.get("options"), sessionOptions(majorOfCluster(dataDirectory))].filter(Boolean).join(" "),
    replication: "true",
  };
}

/**
 * A freeze must be able to remove the command while the server runs. Otherwise only the failover of a dead server can
 * be decided.
 * Spec: FREEZE-2
 */
function restoreCommandChecks({ major, settings }: ServerFacts): EngineCheck[] {
  const name = "restore_command";
  if (major >= FIRST_TO_RELOAD_RESTORE_COMMAND) return [];
  const command = settings[name] ?? "";
  if (command === "") return [well(name, "none")];
  // The agent's own wrapper around the operator's command gives up the archive without a restart.
  if (isInterruptible(command)) return [well(name, "it can be kept from its archive")];
  const remedy = "this version changes it only at a restart, so that the member cannot be frozen: take it out, restart";
  // The command may hold a secret.
  return [failing(name, "there is one", remedy)];
}
