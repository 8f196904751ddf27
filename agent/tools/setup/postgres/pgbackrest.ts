/** The PostgreSQL part of `rex agent setup --backups`: pgBackRest's stanza, and the server's archive settings. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { getBlockLines, putBlock } from "../../../os/file-blocks.ts";
import { restartOrAsk } from "../changes.ts";
import { buildNotInstalledError, type Host, runAs } from "../host.ts";
import type { FoundServer } from "../server.ts";
import { findSettingValue, readSettingsFiles } from "../../../engine/postgres/files/setting-files.ts";
import { withReload } from "./arrange.ts";
import { connectionTo } from "./facts.ts";
import { type Change, SetupError, readIfExistsForSetup, hostPath } from "../../../os/file-changes.ts";
import type { Task } from "../tasks.ts";

const QUERY_TIMEOUT_MS = 10_000;
const TITLE = "backups and the WAL archive";
/** pgBackRest reads the first that exists. */
const CONFIG_FILES = ["/etc/pgbackrest/pgbackrest.conf", "/etc/pgbackrest.conf"] as const;
/** The first version with `repo1-bundle`. An older one could not restore the other members' backups either. */
const MIN_VERSION = "2.39";

interface Stanza {
  stanza: string;
  directory: string;
  /** For how many days backups are kept. */
  days: number;
  /** If set, `directory` is a path in this bucket. `keys` stores the bucket's address and keys. */
  s3?: { bucket: string; keys: Change[] };
}

/**
 * Plans to configure pgBackRest, to create its stanza, and then to turn archiving on. In this order the stanza exists
 * before the server archives into it.
 */
export async function arrangePgbackrest(host: Host, found: FoundServer, wanted: Stanza): Promise<Change[]> {
  if ((await host.run("pgbackrest", ["version"])).status !== 0)
    throw buildNotInstalledError(host, "pgBackRest", "pgbackrest");
  const settings = settingChanges(host, found, wanted.stanza);
  const config = [...(wanted.s3?.keys ?? []), ...(await configChanges(host, found, wanted))];
  const { directory, stanza, s3 } = wanted;
  // The settings are written after the stanza is created, so they tell of a stanza that cannot be seen from here.
  const hasStanza = s3
    ? config.length + settings.length === 0
    : existsSync(hostPath(host, join(directory, "backup", stanza, "backup.info")));
  return [...config, ...(hasStanza ? [] : [createStanza(host, found, stanza)]), ...settings];
}

export async function configChanges(
  host: Host,
  { server, facts }: FoundServer,
  { stanza, directory, days, s3 }: Stanza,
): Promise<Change[]> {
  const path = hostPath(host, CONFIG_FILES.find((file) => existsSync(hostPath(host, file))) ?? CONFIG_FILES[1]);
  const text = readIfExistsForSetup(path) ?? "";
  const heading = `[${stanza}]`;
  const block = getBlockLines(text, TITLE);
  if (!block.includes(heading) && text.split("\n").some((line) => line.trim() === heading))
    throw new SetupError([`${path} has a stanza ${stanza} of yours: docs/operate/backups.md says how to use it`]);
  const repository = [...(s3 ? ["repo1-type=s3", `repo1-s3-bucket=${s3.bucket}`] : []), `repo1-path=${directory}`];
  // Only the locations are compared, because the operator may have changed the other lines.
  if ([...repository, `pg1-path=${server.dataDirectory}`].every((line) => block.includes(line))) return [];
  const version = /\d+\.\d+/.exec((await host.run("pgbackrest", ["version"])).stdout)?.[0];
  if (version && version.localeCompare(MIN_VERSION, "en", { numeric: true }) < 0) {
    const remedy = `install ${MIN_VERSION} or later from postgresql.org's repository, then run this command again`;
    throw new SetupError([`pgBackRest ${version} is too old: ${remedy}`]);
  }
  const lines = [
    heading,
    `pg1-path=${server.dataDirectory}`,
    `pg1-port=${facts.port}`,
    `pg1-socket-path=${facts.socketDirectory}`,
    ...repository,
    "repo1-retention-full-type=time",
    `repo1-retention-full=${days}`,
    "repo1-bundle=y",
  ];
  return putBlock(path, { title: TITLE, lines, place: "last" });
}

/**
 * Plans to create the stanza. With `--no-online` pgBackRest reads the control file, so this also works on a replica. An
 * existing stanza is not verified here, because the agent's check does that.
 */
function createStanza(host: Host, { facts }: FoundServer, stanza: string): Change {
  const argv = ["pgbackrest", `--stanza=${stanza}`, "--no-online", "stanza-create"];
  const apply = async (): Promise<void> => {
    const { status, stdout, stderr } = await runAs(host, facts.account.name, argv);
    if (status !== 0) throw new SetupError([`${argv.join(" ")}: ${`${stdout}${stderr}`.trim()}`]);
  };
  return { what: `create the stanza ${stanza}`, details: [], apply };
}

function settingChanges(host: Host, found: FoundServer, stanza: string): Change[] {
  const { server, facts } = found;
  const path = hostPath(host, facts.configFile ?? join(server.dataDirectory, "postgresql.conf"));
  const files = [
    ...readSettingsFiles(path),
    ...readSettingsFiles(hostPath(host, join(server.dataDirectory, "postgresql.auto.conf"))),
  ];
  const push = `pgbackrest --stanza=${stanza} archive-push %p`;
  const other = ["archive_command", "archive_library"].find(
    (name) => ![push, ""].includes(findSettingValue(files, name) ?? ""),
  );
  if (other) {
    throw new SetupError([
      `the server has an ${other} of yours, which --backups would replace. Nothing was changed.`,
      "Remove it on every member, or keep it and choose a tool as docs/operate/backups.md says.",
    ]);
  }
  if (findSettingValue(files, "archive_command") === push && findSettingValue(files, "archive_mode") === "on")
    return [];
  const lines = [
    "archive_mode = on",
    `archive_command = '${push}'`,
    `restore_command = 'pgbackrest --stanza=${stanza} archive-get %f %p'`,
    "archive_timeout = 1min",
  ];
  return withReload(found, putBlock(path, { title: TITLE, lines, place: "last" }));
}

const STATE_SQL = `
  SELECT current_setting('archive_mode') <> 'off' AS is_on, NOT EXISTS (SELECT FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND application_name !~ '^interrex(-|$)') AS is_idle`;

/**
 * Plans the restart that `archive_mode` needs. A restart of the server's unit goes through the agent, which first
 * switches the primary to another member.
 */
export async function archiveRestart(
  host: Host,
  found: FoundServer,
  isBootstrapped: boolean,
): Promise<{ changes: Change[]; tasks: Task[] }> {
  const [row] = await connectionTo(found.facts).queryOnce(STATE_SQL, QUERY_TIMEOUT_MS);
  if (row?.["is_on"] === true) return { changes: [], tasks: [] };
  const { changes, tasks } = restartOrAsk(host, found.server, row?.["is_idle"] === true);
  // The clients of a server that is still alone use no connector yet, so a switch would leave them on a replica.
  if (!isBootstrapped && found.facts.role === "primary" && found.facts.replicas.length === 0) return { changes, tasks };
  const details =
    found.facts.role === "primary" ? ["Another member becomes the primary first: `rex ls` shows which."] : [];
  const why =
    "archive_mode needs a restart, which moves the primary. When all members are set up, and it suits their clients, run";
  return {
    changes: changes.map((change) => ({ ...change, details })),
    tasks:
      changes.length > 0 ? [] : [{ why, lines: ["rex restart --rolling", "rex backup"], requirement: "archive-mode" }],
  };
}
