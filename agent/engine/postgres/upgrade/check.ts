/** The jobs `check` and `prepare`: whatever can be found out and done while clients still write. Spec: UPGRADE-2 */
import { accessSync, constants, lstatSync } from "node:fs";
import { dirname, join } from "node:path";
import { listIfExists } from "../../../os/files.ts";
import { readSystemdUnit } from "../../../os/processes.ts";
import { operatorRestoreCommand } from "../files/operator-arguments.ts";
import { isMemberSlot } from "../replication/slots.ts";
import {
  loginVariables,
  makeOwnDirectory,
  query,
  replicationPassword,
  runTool,
  type UpgradeHost,
  type UpgradeFindings,
} from "./host.ts";
import {
  type Layout,
  MANUAL,
  planLayout,
  readLayout,
  refuse,
  stagingDirectory,
  storeLayout,
  workDirectory,
} from "./layout.ts";
import { FACTS_SQL, initdbArguments, type LiveServerFacts, rehearse } from "./rehearsal.ts";
import { removeUnused } from "./sides.ts";
import type { UpgradeOrder } from "#shared/domain/messages.ts";

const OBSTACLES_SQL = `
  SELECT ARRAY(SELECT spcname::text FROM pg_tablespace WHERE oid >= 16384) AS tablespaces,
    ARRAY(SELECT datname::text FROM pg_database WHERE datallowconn = (datname = 'template0') OR datconnlimit = -2) AS closed,
    ARRAY(SELECT slot_name::text FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary) AS physical,
    ARRAY(SELECT gid FROM pg_prepared_xacts) AS prepared,
    ARRAY(SELECT slot_name::text FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT active) AS idle`;

type Facts = LiveServerFacts & Record<"tablespaces" | "closed" | "physical" | "prepared" | "idle", string[]>;

/** `pg_upgrade` needs the libraries. The new cluster's control file must have the others, or it would not start as a standby. */
const KEPT_SETTINGS =
  `max_connections max_wal_senders max_replication_slots max_worker_processes max_prepared_transactions
  max_locks_per_transaction wal_level wal_log_hints track_commit_timestamp shared_preload_libraries output_plugin_libraries`.split(
    /\s+/,
  );

/** Returns how long `pg_upgrade` has taken in the rehearsal. Every host rehearses, because each needs the extensions. */
export async function checkHost(host: UpgradeHost, { job, to }: UpgradeOrder): Promise<UpgradeFindings> {
  const { options, stateDirectory, signal, isPrimary } = host;
  // This host was away when an earlier upgrade was given up.
  if (readLayout(stateDirectory)?.old.data === options.dataDirectory) await removeUnused(host, "new");
  const layout = planLayout(host.server, to);
  const sql = `SELECT row_to_json(facts) FROM (SELECT * FROM (${FACTS_SQL}) a, (${OBSTACLES_SQL}) b) facts`;
  const facts = JSON.parse(await query(host, sql)) as Facts;
  const obstacle = findObstacle(host, layout, facts, isPrimary);
  if (obstacle !== undefined) throw refuse(obstacle);
  if (readSystemdUnit(process.pid) === null)
    host.warn("the agent ends during the upgrade, and its service manager must start it again");
  if (replicationPassword(options) === "")
    host.warn("the replication account has no password in server.password_file, so replicas are cloned");
  const slots = facts.physical.filter((name) => !isMemberSlot(name));
  if (slots.length > 0)
    host.warn(`pg_upgrade drops physical slots (${slots.join(", ")}): create them again afterwards`);
  const live = { ...options, account: options.runAs, environment: loginVariables(options), facts };
  // The layout is stored first, so that whatever is made can be found and deleted.
  storeLayout(stateDirectory, { ...layout, ...(isPrimary && { conversion: planConversion(facts) }) });
  makeOwnDirectory(host, workDirectory(layout));
  const context = { newBin: layout.new.bin, scratchPrefix: `${workDirectory(layout)}/`, signal, onStep: () => {} };
  const { failures, upgradeMs } = await rehearse(live, context);
  if (failures[0])
    throw refuse([failures[0].why, ...failures[0].lines].filter((line) => !line.startsWith("--")).join(" | "));
  if (job === "check") await removeUnused(host, "new");
  else if (isPrimary)
    await runTool(host, [
      join(layout.new.bin, "initdb"),
      "-D",
      stagingDirectory(layout),
      ...initdbArguments(facts, to),
    ]);
  return {
    upgrade: { rehearsedMs: Math.ceil(upgradeMs) },
    detail: `${layout.old.data} becomes ${layout.new.data}, with the programs in ${layout.new.bin}`,
  };
}

function findObstacle(
  { options, server, configPath }: UpgradeHost,
  { old, new: fresh }: Layout,
  facts: Facts,
  isPrimary: boolean,
): string | undefined {
  const list = (what: string, names: string[], remedy: string): string | false =>
    names.length > 0 && `${what} (${names.join(", ")}): ${remedy}`;
  const taken = [fresh.data, fresh.configDirectory].find((path) => path !== null && listIfExists(path).length > 0);
  const drop = fresh.cluster
    ? `\`pg_dropcluster --stop ${fresh.version} ${fresh.cluster}\` deletes it`
    : "move it away";
  const obstacles = [
    process.env["REX_VOLUME"] !== undefined &&
      "a container's programs come with its image: load a dump into a new dataservice",
    list("the server has tablespaces", facts.tablespaces, MANUAL),
    lstatSync(join(old.data, "pg_wal")).isSymbolicLink() && `pg_wal is outside the data directory: ${MANUAL}`,
    old.version < 17 && list("an upgrade from 16 or older drops logical slots", facts.slots, MANUAL),
    old.version < 17 && list("an upgrade from 16 or older resets subscriptions", facts.subscriptions, MANUAL),
    isPrimary &&
      list("pg_upgrade needs logical slots to be read to their end", facts.idle, "start their consumers, or drop them"),
    list(
      "pg_upgrade needs every database but template0 to allow connections",
      facts.closed,
      "change ALLOW_CONNECTIONS with ALTER DATABASE, or drop them",
    ),
    list("pg_upgrade refuses prepared transactions", facts.prepared, "commit them, or roll them back"),
    // Only pgBackRest keeps the WAL of two clusters apart.
    server.backup_tool !== "pgbackrest" &&
      operatorRestoreCommand(options) !== "" &&
      `restore_command would give the new cluster the old one's WAL: ${MANUAL}`,
    taken !== undefined && `${taken} exists already: if it is not needed, ${drop}`,
    !isWritable(dirname(configPath)) && `the agent may not change ${configPath}: ${MANUAL}`,
  ];
  return obstacles.find((each) => each !== false);
}

function isWritable(path: string): boolean {
  try {
    accessSync(path, constants.W_OK);
    return true;
  } catch {
    return false;
  }
}

function planConversion({ settings, owner }: Facts): NonNullable<Layout["conversion"]> {
  const names = KEPT_SETTINGS.filter((name) => settings[name] !== undefined);
  return { owner, options: names.map((name) => `${name}=${settings[name]?.replaceAll(/['"\s]/g, "")}`) };
}
