/** Three PostgreSQL servers that replicate without Interrex, with the application's account. */
import type { Company } from "./company.ts";

const CONFIGURE = `apt-get install postgresql
printf "listen_addresses = '*'\\nwal_log_hints = on\\n" > /etc/postgresql/17/main/conf.d/replication.conf
printf 'host all all 10.77.0.0/24 scram-sha-256\\nhost replication replicator 10.77.0.0/24 scram-sha-256\\n' >> /etc/postgresql/17/main/pg_hba.conf
systemctl restart postgresql@17-main`;

const COPY = `systemctl stop postgresql@17-main; rm -r /var/lib/postgresql/17/main; cd /
runuser -u postgres -- pg_basebackup -d "host=10.77.0.11 user=replicator password=secret" -D /var/lib/postgresql/17/main -R -X stream -c fast
systemctl start postgresql@17-main`;

export async function replicateByHand({ at: { db1, db2, db3, app1 } }: Company): Promise<void> {
  await Promise.all([
    app1.type("apt-get install postgresql-client"),
    ...[db1, db2, db3].map((host) => host.type(CONFIGURE)),
  ]);
  await db1.type(`cd /; runuser -u postgres -- psql -c "CREATE ROLE replicator REPLICATION LOGIN PASSWORD 'secret'" \\
    -c "CREATE ROLE app LOGIN PASSWORD 'secret'" -c "CREATE DATABASE app OWNER app" -c "ALTER SYSTEM SET wal_keep_size = '200MB'" -c "SELECT pg_reload_conf()"`);
  for (const host of [db2, db3]) await host.type(COPY);
}
