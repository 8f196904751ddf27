/** MySQL on test hosts. Debian has none, so conda-forge's build is laid out like Ubuntu's package. */
import { existsSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { createConnection } from "mysql2/promise";
import { MYSQL_VARIABLE, mysqlDirectory } from "../binaries.ts";
import { copyFiles } from "../copy.ts";
import type { Hosts } from "./hosts.ts";
import type { Machine } from "./machine.ts";

/** `.ci/install` puts Oracle's client programs there. */
const CLIENTS = "/opt/interrex-mysql-client";
const LINK_CLIENTS = "ln -s /share/mysql-client/bin/mysql* /usr/local/bin/";

const INSTALL = `useradd --system mysql
install -d -o mysql -g mysql -m 750 /var/lib/mysql /var/lib/mysql-keyring /var/log/mysql
install -o mysql -g mysql -m 600 /dev/null /var/lib/mysql-keyring/keys
mkdir -p /etc/mysql/mysql.conf.d
echo '!includedir /etc/mysql/mysql.conf.d/' > /etc/mysql/my.cnf
printf '[client]\\nsocket = /run/mysqld/mysqld.sock\\n' > /etc/mysql/mysql.conf.d/client.cnf
cat > /etc/mysql/mysql.conf.d/mysqld.cnf <<END
[mysqld]
user = mysql
basedir = /share/mysql
datadir = /var/lib/mysql
socket = /run/mysqld/mysqld.sock
pid-file = /run/mysqld/mysqld.pid
log-error = /var/log/mysql/error.log
bind-address = 127.0.0.1
mysqlx-socket = /run/mysqld/mysqlx.sock
mysqlx-bind-address = 127.0.0.1
innodb-redo-log-capacity = 16M
END
cat > /usr/lib/systemd/system/mysql.service <<'END'
[Unit]
After=network.target
[Service]
User=mysql
RuntimeDirectory=mysqld
ExecStart=/share/mysql/bin/mysqld
ExecStartPost=sh -c 'until [ -s /run/mysqld/mysqld.pid ]; do sleep 0.2; done'
Restart=on-failure
[Install]
WantedBy=multi-user.target
END
/share/mysql/bin/mysqld --initialize-insecure
systemctl enable --now mysql`;

/** Each host has its own keyring. */
const KEYRING = {
  "bin/mysqld.my": { components: "file://component_keyring_file" },
  "lib/plugin/component_keyring_file.cnf": { path: "/var/lib/mysql-keyring/keys", read_only: false },
};

/** Starts an empty server on each database host. */
export async function installMysql({ share, all }: Hosts): Promise<void> {
  const prefix = dirname(mysqlDirectory());
  if (!existsSync(join(prefix, "conda-meta")))
    throw new Error(`the MySQL in ${prefix} is not conda-forge's, which brings its libraries: set ${MYSQL_VARIABLE}`);
  await copyFiles([prefix], join(share, "mysql"));
  for (const [file, json] of Object.entries(KEYRING)) writeFileSync(join(share, "mysql", file), JSON.stringify(json));
  await Promise.all(all.filter(({ name }) => name.startsWith("db")).map(startMysql));
}

/** Gives every host `mysql` and `mysqldump`. */
export async function installMysqlClients({ share, all }: Hosts): Promise<void> {
  await copyFiles([CLIENTS], join(share, "mysql-client"));
  await Promise.all(all.map((host) => host.type(LINK_CLIENTS)));
}

/** Installs and starts MySQL on a host that was added after `installMysql`. */
export async function startMysql(host: Machine): Promise<void> {
  await host.type(INSTALL);
}

/** Runs statements as root. The host needs no client. */
export async function queryAsRoot(host: Machine, sql: string): Promise<void> {
  const socketPath = host.pathOf("/run/mysqld/mysqld.sock");
  const connection = await createConnection({ socketPath, user: "root", multipleStatements: true });
  await connection.query({ sql, timeout: 60_000 }).finally(() => connection.destroy());
}
