/**
 * `rex agent inspect`: opens a data directory that a rebuild has kept, with the database's own client. The server that
 * it starts there has no port, no replication and no binary log, and reads none of the member's option files.
 */
import { once } from "node:events";
import { existsSync, realpathSync } from "node:fs";
import { join } from "node:path";
import { isServerError, ServerConnection } from "../../engine/binlog/connection/connection.ts";
import { isWithoutTables } from "../../engine/binlog/server/metadata.ts";
import type { Option } from "../../engine/binlog/server/needed-options.ts";
import { type Job, makeJob, writePrivately } from "../../os/job.ts";
import { serverProcesses } from "../../os/processes.ts";
import { startProcess } from "../../os/programs.ts";
import { until } from "../../os/wait.ts";
import type { RecoveryDialect, ServerInstallation } from "../binlog/recovery/dialect.ts";
import { findInstallation, formatOptionGroup, loose } from "../binlog/recovery/options.ts";
import { MARIADB_RECOVERY } from "../mariadb/recovery.ts";
import { MYSQL_RECOVERY } from "../mysql/recovery.ts";
import { RecoveryFailure } from "./driver.ts";
import { findMemberSource } from "./source.ts";

const POLL_EVERY_MS = 100;

/** Returns the client's exit status. Throws a RecoveryFailure. */
export async function inspectOldData(agentConfig: string, directory: string): Promise<number> {
  const source = findMemberSource(agentConfig);
  if (source.engine === "postgres")
    throw new RecoveryFailure("invalid-configuration", "this command is for MariaDB and MySQL", "");
  assertOldData(directory, source.member?.data_directory ?? "");
  const dialect = source.engine === "mariadb" ? MARIADB_RECOVERY : MYSQL_RECOVERY;
  const job = makeJob(source.runAs, new AbortController().signal, { isBackground: true });
  const software = await findInstallation(dialect, source, job, []);
  // The server checks no password, so its socket is in a directory that only its account and root can enter.
  const home = (await job.run(["mktemp", "-d", "/var/tmp/interrex-inspect-XXXXXX"])).trim();
  const socketPath = join(home, "socket");
  const connection = new ServerConnection({ at: { socketPath }, user: "root", password: () => "" });
  try {
    const { ended } = await startServer(job, connection, { dialect, software, directory, home });
    try {
      return await runClient(dialect, software, socketPath);
    } finally {
      await job.run(["sh", "-c", 'kill "$(cat "$1")"', "sh", join(home, "pid")]).catch(String);
      await ended;
    }
  } finally {
    await job.run(["rm", "-rf", home]);
  }
}

function assertOldData(directory: string, dataDirectory: string): void {
  const remedy = "give a directory that `rex ls` names";
  if (!existsSync(directory) || isWithoutTables(directory))
    throw new RecoveryFailure("wrong-directory", `${directory} is no data directory, or cannot be read`, remedy);
  if (existsSync(dataDirectory) && realpathSync(directory) === realpathSync(dataDirectory))
    throw new RecoveryFailure("wrong-directory", `${directory} is the member's present data directory`, remedy);
  if (serverProcesses(directory).length > 0)
    throw new RecoveryFailure("wrong-directory", `a server runs in ${directory} already`, "stop it first");
}

interface Inspection {
  dialect: RecoveryDialect;
  software: ServerInstallation;
  directory: string;
  home: string;
}

/** Returns once the server accepts `connection`. `ended` resolves when it has exited. */
async function startServer(job: Job, connection: ServerConnection, inspection: Inspection) {
  const { dialect, software, home } = inspection;
  const file = join(home, "server.cnf");
  await writePrivately(job, file, `${formatOptionGroup("mysqld", listOptions(inspection))}skip-log-bin\n`);
  let exit: string | null = null;
  const ended = job
    .run([join(software.binDirectory, dialect.programs.server), `--defaults-file=${file}`])
    .catch(({ message }: Error) => message)
    .then((how) => (exit = how));
  await until({ everyMs: POLL_EVERY_MS }, () => {
    const remedy = "under AppArmor, copy the directory to /var/tmp with `cp -a`, and give that copy";
    if (exit !== null) throw new RecoveryFailure("tool-failed", `the server does not start (${exit})`, remedy);
    return connection.connect().then(() => true, isServerError);
  });
  connection.discard();
  return { ended };
}

function listOptions({ dialect, software, directory, home }: Inspection): Option[] {
  const own = Object.entries({
    datadir: directory,
    socket: join(home, "socket"),
    "pid-file": join(home, "pid"),
    tmpdir: home,
    "secure-file-priv": home,
    "relay-log": join(home, "relay"),
    "loose-master-info-file": join(home, "master.info"),
    "skip-networking": "1",
    "skip-grant-tables": "1",
    "transaction-read-only": "1",
    "event-scheduler": "OFF",
    "performance-schema": "0",
    "innodb-buffer-pool-load-at-startup": "0",
    "myisam-recover-options": "OFF",
  });
  // The links to tables with a DATA DIRECTORY are followed, because the rebuild has put their files aside too.
  const ofEngine = dialect.options.filter(([name]) => name !== "symbolic-links");
  return [...loose(software.needed), ...own, ...ofEngine, ...software.overrides];
}

async function runClient(
  { programs, clientOptions }: RecoveryDialect,
  { binDirectory }: ServerInstallation,
  socketPath: string,
): Promise<number> {
  const beside = join(binDirectory, programs.client);
  const options = [["socket", socketPath], ["user", "root"], ...clientOptions];
  const args = ["--no-defaults", ...options.map(([name, value]) => `--${name}=${value}`)];
  const client = startProcess({ file: existsSync(beside) ? beside : programs.client, args }, { stdio: "inherit" });
  const [status] = (await once(client, "exit").catch(({ message }: Error) => {
    throw new RecoveryFailure("not-installed", `the client cannot be started (${message})`, "install it");
  })) as [number | null];
  return status ?? 1;
}
