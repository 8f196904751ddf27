/** Gives the dataservice of a run its keys, its backups and its archive, as docs/operate/backups.md has it. */
import { STORAGE } from "../../harness/hosts/storage.ts";
import { OUTSIDE } from "./database.ts";
import type { Dataservice } from "./dataservice.ts";

/** The shortest that there is. A longer run deletes backups and archive. */
export const RETENTION_MS = 3_600_000;
const DIRECTORY = `${STORAGE}/alpha`;

const CHECKSUMS = `mkdir -p /etc/postgresql-common/createcluster.d
echo "initdb_options = '--data-checksums'" > /etc/postgresql-common/createcluster.d/checksums.conf`;

const MARIADB_KEYS = `mkdir -p /etc/mysql/mariadb.conf.d
echo '1;${"a".repeat(64)}' > /etc/mysql/keys
cat > /etc/mysql/mariadb.conf.d/70-awkward.cnf <<END
[mariadbd]
plugin-load-add = file_key_management
plugin-load-add = ha_archive
plugin-load-add = ha_blackhole
file-key-management-filename = /etc/mysql/keys
innodb-encrypt-log = 1
END`;

const PGBACKREST = `apt-get install pgbackrest </dev/null
cat > /etc/pgbackrest.conf <<END
[global]
repo1-path=${DIRECTORY}
repo1-retention-full=99
repo1-bundle=y
compress-type=zst
[alpha]
pg1-path=/var/lib/postgresql/17/main
END
cat >> /etc/postgresql/17/main/postgresql.conf <<END
archive_mode = on
archive_command = 'pgbackrest --stanza=alpha archive-push %p'
restore_command = 'pgbackrest --stanza=alpha archive-get %f %p'
archive_timeout = 1min
wal_keep_size = 128MB
END
sed -i 's/^rebuild = .*/rebuild = "clone"/' /etc/interrex/agent.toml`;

const IN_DIRECTORY = [
  `backup_directory = "${DIRECTORY}"`,
  'backup_compression = "zstd"',
  `backup_retention_ms = ${RETENTION_MS}`,
];
const KEYS = {
  postgres: ['backup_tool = "pgbackrest"', 'backup_stanza = "alpha"'],
  mariadb: ['backup_tool = "mariadb-backup"', ...IN_DIRECTORY],
  mysql: ['backup_tool = "clone"', ...IN_DIRECTORY],
};

/** What a server must find at its first start. */
export async function prepareHosts({ engine, hosts }: Dataservice): Promise<void> {
  if (engine === "mysql") return;
  const members = hosts.all.filter(({ name }) => name.startsWith("db"));
  await Promise.all(members.map((host) => host.type(engine === "postgres" ? CHECKSUMS : MARIADB_KEYS)));
}

export async function setUpBackups(service: Dataservice): Promise<void> {
  const { engine, members } = service;
  const account = engine === "postgres" ? "postgres" : "mysql";
  const lines = [
    "apt-get install zstd </dev/null",
    `install -d -o ${account} -g ${account} -m 700 ${DIRECTORY} ${OUTSIDE}`,
    ...(engine === "postgres" ? [PGBACKREST] : []),
    ...KEYS[engine].map((line) => `sed -i '/^\\[server\\]/a ${line}' /etc/interrex/agent.toml`),
    "rex agent setup --apply",
    "systemctl enable --now interrex-backup.timer",
  ];
  await service.rex("set policy maintenance");
  await Promise.all(members.map((host) => host.type(lines.join("\n"))));
  await service.rex("set policy automatic");
  if (engine !== "postgres") return;
  await (await service.primary()).type("runuser -u postgres -- pgbackrest --stanza=alpha stanza-create");
  await service.rex("--yes restart --rolling");
}
