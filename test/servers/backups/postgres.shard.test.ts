/** Backups by pgBackRest. A distribution's pgBackRest may know no newer server than the distribution's own, so this runs the oldest. */
import { appendFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { isOnPath, NotInstalled } from "../../support/harness/binaries.ts";
import { POSTGRES, withClient } from "../../support/harness/database.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { oldest } from "../../support/servers/servers.ts";
import { example } from "../../support/harness/hosts/page.ts";
import { restoreByThePage, type, typeAsOperator } from "./page.ts";
import { tellStory, untilSo } from "./story.ts";

if (!isOnPath("pgbackrest")) throw new NotInstalled("pgbackrest is not installed: `sudo apt-get install pgbackrest`");

const fileOf = ({ dataDirectory }: RealMember, name: string) => join(dirname(dataDirectory), name);

async function sql({ port }: RealMember, text: string): Promise<Record<string, unknown>[]> {
  return (await withClient(POSTGRES, { port, deadlineMs: 60_000 }, (client) => client.query(text))).rows;
}

function variablesOf(member: RealMember): Record<string, string> {
  return {
    PATH: `${oldest.binDirectory}:${process.env["PATH"]}`,
    PGBACKREST_CONFIG: fileOf(member, "pgbackrest.conf"),
    PGHOST: member.socketDirectory,
    PGPORT: String(member.port),
    PGUSER: "postgres",
  };
}

function configureTool(member: RealMember, storage: string): void {
  const { dataDirectory, socketDirectory, port } = member;
  const server = [
    `pg1-path=${dataDirectory}`,
    `pg1-socket-path=${socketDirectory}`,
    `pg1-port=${port}`,
    "pg1-user=postgres",
  ];
  const places = [
    `repo1-path=${storage}/repository`,
    `lock-path=${fileOf(member, "lock")}`,
    `spool-path=${fileOf(member, "spool")}`,
  ];
  const how = ["log-level-file=off", "compress-type=lz4", "repo1-bundle=y", "archive-timeout=180"];
  const lines = ["[global]", ...places, ...how, "[alpha]", ...server, "[beta]", ...server];
  writeFileSync(fileOf(member, "pgbackrest.conf"), `${lines.join("\n")}\n`);
}

tellStory({
  database: {
    ...POSTGRES,
    prepare: () => oldest,
    settings: (member) => ({ backup_config_file: fileOf(member, "pgbackrest.conf") }),
  },
  checked: "pgBackRest",
  // Differential, and not incremental.
  laterLabel: /F_[\d-]+D$/,
  needsPrimary: true,
  optionsOf: (stanza, storage) => ({
    server: { backup_tool: "pgbackrest", backup_stanza: stanza, backup_full_every_ms: "6d" },
    startServers: async (members, pristine) => {
      for (const member of members) {
        configureTool(member, storage);
        const program = `pgbackrest --config=${fileOf(member, "pgbackrest.conf")} --stanza=${stanza}`;
        const lines = [
          `archive_command = '${program} archive-push %p'`,
          `restore_command = '${program} archive-get %f %p'`,
        ];
        appendFileSync(join(member.dataDirectory, "postgresql.conf"), `archive_mode = on\n${lines.join("\n")}\n`);
      }
      await type([`pgbackrest --stanza=${stanza} --no-online stanza-create`], variablesOf(members[0]!));
      await startReadOnly(members, pristine);
    },
  }),
  // pgBackRest waits until its WAL is archived.
  hold: async (member) => {
    const [row] = await sql(member, "SHOW archive_command");
    const gate = fileOf(member, "gate");
    writeFileSync(gate, "");
    const command = `while [ -e ${gate} ]; do sleep 0.05; done; ${String(row?.["archive_command"])}`;
    for (const text of [`ALTER SYSTEM SET archive_command = '${command}'`, "SELECT pg_reload_conf()"])
      await sql(member, text);
    return () => rmSync(gate);
  },
  hasToolSession: async (member) =>
    (await sql(member, "SELECT FROM pg_stat_activity WHERE application_name = 'pgBackRest [backup]'")).length > 0,
  dropOldLog: async (primary) => {
    const [row] = await sql(primary, "SELECT pg_walfile_name(pg_switch_wal()) AS name");
    for (const text of ["ALTER SYSTEM SET wal_keep_size = 0", "SELECT pg_reload_conf()"]) await sql(primary, text);
    await untilSo("that only the archive has the old WAL", async () => {
      await sql(primary, "CHECKPOINT");
      return !readdirSync(join(primary.dataDirectory, "pg_wal")).includes(String(row?.["name"]));
    });
  },
  archive: (primary) => type([example("switch-wal").text, "pgbackrest --stanza=alpha check"], variablesOf(primary)),
  recover: async (spare, { time, storage, pristine }) => {
    configureTool(spare, storage);
    const flags = ["--stanza", "alpha", "--pgbackrest-config", fileOf(spare, "pgbackrest.conf")];
    const { advice, dataDirectory } = await restoreByThePage(time, join(storage, "recovered"), [
      ...flags,
      "--bin-directory",
      oldest.binDirectory,
    ]);
    await typeAsOperator(advice.newDataservice);
    const program = `pgbackrest --config=${fileOf(spare, "pgbackrest.conf")} --stanza=beta`;
    const ownArchive = `mv -T ${dataDirectory} ${spare.dataDirectory}; cd ${spare.dataDirectory}
      cat ${pristine.members[0]?.dataDirectory}/postgresql.conf - >>postgresql.conf <<EOF
unix_socket_directories = '$PGHOST'
archive_mode = on
archive_command = '${program} archive-push %p'
restore_command = '${program} archive-get %f %p'
EOF
      ${program} --no-online stanza-create; pg_ctl -D ${spare.dataDirectory} -l ${spare.logFile} start`;
    await type([ownArchive], variablesOf(spare));
  },
});
