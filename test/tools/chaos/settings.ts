/** What the application relies on. Only the first primary is given it, before the other hosts join. */
import type { EngineName } from "#shared/domain/position.ts";

/** The application's own rule. No other lets it in. */
export const OWN_RULE = "host app app 10.77.0.14/32 scram-sha-256";

/** On MariaDB and MySQL the rule is part of the account. The second account is for recovered servers, which have only a socket. */
export const APPLICATION = {
  postgres: "CREATE ROLE app LOGIN PASSWORD 'secret'; CREATE DATABASE app OWNER app;",
  binlog: `CREATE DATABASE app; CREATE USER app@'10.77.0.14' IDENTIFIED BY 'secret', app@localhost IDENTIFIED BY 'secret';
    GRANT ALL ON app.* TO app@'10.77.0.14', app@localhost`,
};

const POSTGRES = `cd /etc/postgresql/17/main
cat > conf.d/tuned.conf <<END
timezone = 'Asia/Kolkata'
default_transaction_isolation = 'repeatable read'
default_statistics_target = 101
max_connections = 120
wal_keep_size = 128MB
END
echo '${OWN_RULE}' >> pg_hba.conf
systemctl restart postgresql@17-main`;

const binlog = (directory: string, unit: string) => `cat > /etc/mysql/${directory}/60-tuned.cnf <<END
[mysqld]
default-time-zone = '+05:30'
transaction-isolation = READ-COMMITTED
group-concat-max-len = 2000001
max-connections = 150
END
systemctl restart ${unit}`;

export const TUNING: Record<EngineName, string> = {
  postgres: POSTGRES,
  mariadb: binlog("mariadb.conf.d", "mariadb"),
  mysql: binlog("mysql.conf.d", "mysql"),
};

const ofBinlog = (isolation: string) => ({
  question: `SELECT @@time_zone AS zone, @@${isolation} AS isolation, @@group_concat_max_len AS changing`,
  tuned: { zone: "+05:30", isolation: "READ-COMMITTED", changing: "2000001" },
  changing: "group_concat_max_len",
  atStart: "back_log",
  bad: ["max_connections 1", "read_only ON", "sql_mode NONSENSE", "default_storage_engine none"],
});

/** `changing` is the setting that the run changes, and sessions read. `atStart` needs a restart. */
export const SETTINGS = {
  postgres: {
    question: `SELECT current_setting('timezone') AS zone, current_setting('default_transaction_isolation') AS isolation,
      current_setting('default_statistics_target') AS changing`,
    tuned: { zone: "Asia/Kolkata", isolation: "repeatable read", changing: "101" },
    changing: "default_statistics_target",
    atStart: "max_connections",
    bad: ["max_connections 1 --restart", "default_transaction_read_only on", "timezone Nowhere", "lc_time xx_XX"],
  },
  mariadb: ofBinlog("tx_isolation"),
  mysql: ofBinlog("transaction_isolation"),
} satisfies Record<EngineName, unknown>;
