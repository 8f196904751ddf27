/** A primary that serves an application, and that its operator has tuned. The other hosts are bare. */

interface Tuned {
  page: string;
  packages: string;
  /** Typed on db1. */
  tune: string;
  /** Typed there when the others have joined: what db1 would lose at its next start. */
  persist: string;
  /** Prints what the application's session is like, at this address. */
  session: (address: string, port: "direct" | "connector") => string;
  /** Part of that. */
  expected: RegExp;
  /** What a bare host lacks. */
  lacking: RegExp;
  /** What gives it that: the line that setup has printed, where there is one. */
  remedy: (said: string) => string;
}

const POSTGRES = `apt-get install postgresql; cd /etc/postgresql/17/main
echo 'de_DE.UTF-8 UTF-8' >> /etc/locale.gen; locale-gen
cat > conf.d/tuned.conf <<TUNED
listen_addresses = '*'
timezone = 'Asia/Tokyo'
lc_monetary = 'de_DE.UTF-8'
wal_level = logical
shared_preload_libraries = 'pg_stat_statements'
shared_buffers = 64MB
TUNED
sed -i 's/^max_connections = .*/max_connections = 200/' postgresql.conf
echo app > /etc/postgresql/apps
echo 'host app @/etc/postgresql/apps 10.77.0.0/24 scram-sha-256' >> pg_hba.conf
runuser -u postgres -- psql -c "ALTER SYSTEM SET default_transaction_isolation = serializable" \\
  -c "CREATE ROLE app LOGIN PASSWORD 'secret'" -c "CREATE DATABASE app OWNER app"
systemctl restart postgresql@17-main`;

/** A plugin that no package has. */
const OWN_PLUGIN = "cp /usr/lib/mysql/plugin/sql_errlog.so /usr/lib/mysql/plugin/shop_errors.so";

const MARIADB = `mkdir -p /etc/mysql/mariadb.conf.d; cd /etc/mysql/mariadb.conf.d
printf '[mariadbd]\\nlower_case_table_names = 1\\ninnodb_page_size = 8k\\n' > 60-tuned.cnf
apt-get install mariadb-server mariadb-backup
cat >> 60-tuned.cnf <<TUNED
bind-address = 0.0.0.0
log_bin = binlog
log_slave_updates = 1
default_time_zone = '+09:00'
transaction_isolation = SERIALIZABLE
max_connections = 200
init_connect = "SET @shop = 'a # b'"
plugin_load_add = shop_errors
sql_error_log_rotations = 3
TUNED
${OWN_PLUGIN}; systemctl restart mariadb
mariadb -e "SET GLOBAL sql_mode = 'ANSI_QUOTES,STRICT_ALL_TABLES';
  CREATE DATABASE app; CREATE USER app IDENTIFIED BY 'secret'; GRANT ALL ON app.* TO app"`;

export const TUNED: Record<"postgres" | "mariadb", Tuned> = {
  postgres: {
    page: "install/postgresql.md",
    packages: "postgresql",
    tune: POSTGRES,
    persist: "true",
    session: (address, port) =>
      `PGPASSWORD=secret psql -h ${address} -p ${port === "direct" ? 5432 : 6432} -U app app -Atc "SELECT 1::money, to_timestamp(0),
        ARRAY(SELECT current_setting(unnest('{transaction_isolation,wal_level,max_connections,shared_buffers,pg_stat_statements.max}'::text[])))"`,
    expected: /1,00 €.*09:00:00\+09.*serializable,logical,200,64MB,5000/,
    lacking: /the locale de_DE\.UTF-8/,
    remedy: (said) => /^ +(echo .*locale-gen)$/m.exec(said)?.[1] ?? "false",
  },
  mariadb: {
    page: "install/mysql.md",
    packages: "mariadb-server mariadb-backup",
    tune: MARIADB,
    persist: "echo 'sql_mode = ANSI_QUOTES,STRICT_ALL_TABLES' >> /etc/mysql/mariadb.conf.d/60-tuned.cnf",
    session: (address) =>
      `MYSQL_PWD=secret mariadb -h ${address} -P 3306 -u app APP -BNe "SELECT FROM_UNIXTIME(1), @@transaction_isolation, @@max_connections,
        @@innodb_page_size, @@sql_mode, @shop, @@sql_error_log_rotations"`,
    expected: /09:00:01\tSERIALIZABLE\t200\t8192\tANSI_QUOTES,STRICT_ALL_TABLES\ta # b\t3/,
    lacking: /shop_errors\.so, which this host lacks/,
    remedy: () => OWN_PLUGIN,
  },
};
