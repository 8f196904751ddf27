/** Gives the dataservice of a run its keys, its backups and its archive, as docs/operate/backups.md has it. */
import type { EngineName } from "#shared/domain/position.ts";
import { STORAGE } from "../../support/harness/hosts/storage.ts";

/** The shortest that there is. A longer run deletes backups and archive. */
export const RETENTION_MS = 3_600_000;

/** Of a member's agent, for its live heap. */
export const METRICS_PORT = 9_187;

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

/** What a server must find at its first start. */
export function preparation(engine: EngineName): string {
  return { postgres: CHECKSUMS, mariadb: MARIADB_KEYS, mysql: "" }[engine];
}

/** For a member's host. What `--backups` has set up already stays as it is. */
export function backupLines(): string {
  const keys = `s/^backup_retention_ms = .*/backup_retention_ms = ${RETENTION_MS}\\nbackup_compression = "zstd"/`;
  return `rex agent setup --backups ${STORAGE} --apply
grep -q ^backup_compression /etc/interrex/agent.toml || sed -i '${keys}' /etc/interrex/agent.toml
grep -qxF '[monitoring]' /etc/interrex/agent.toml || printf '\\n[monitoring]\\nport = ${METRICS_PORT}\\n' >> /etc/interrex/agent.toml
rex agent setup --apply; sync -f /`;
}
