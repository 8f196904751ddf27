/** What an operator types without Interrex. Each script gets the variables of `test/tools/bench/backups.ts`. */
import type { EngineName } from "#shared/domain/position.ts";

export interface BareTools {
  /** Runs its input on the member, as an administrator. */
  client: string;
  /** Into `$BACKUP`, or pgBackRest's repository. */
  backup: string;
  /** Leaves a server in `$INTO/data` that answers. */
  restore: string;
  /** Reads every table of that server. */
  check: string;
}

/** The script ends with its process group, which the server must not be in. */
const mysqlRestore = (server: string, client: string) => `
  cp -RT "$BACKUP" "$INTO/data"
  setsid ${server} --defaults-file="$OPTION_FILE" --datadir="$INTO/data" --socket="$INTO/socket" --pid-file="$INTO/pid" \\
    --log-error="$INTO/log" --tmpdir="$INTO" --skip-networking --skip-slave-start >/dev/null 2>&1 &
  until ${client} --no-defaults -u "$AGENT" -S "$INTO/socket" -e 'DO 1'; do kill -0 $!; sleep 0.1; done`;

const SYNC = 'find "$BACKUP" -exec sync {} +';

/** A restore is done when a crash of the host would not damage it. */
export const SYNC_COPY = 'find "$INTO/data" ! -type l -exec sync {} + 2>/dev/null || sync -f "$INTO"';

export const BARE: Record<EngineName, BareTools> = {
  postgres: {
    client: "psql -Xq -v ON_ERROR_STOP=1 -U postgres",
    backup: "pgbackrest --stanza=alpha --type=full --start-fast backup",
    restore: `
      pgbackrest --stanza=alpha --pg1-path="$INTO/data" --archive-mode=off restore
      pg_ctl -D "$INTO/data" -l "$INTO/log" -t 86400 -o "-k $INTO -p 5432 -c listen_addresses=" start
      until [ "$(psql -XAt -h "$INTO" -p 5432 -U postgres -c 'SELECT pg_is_in_recovery()' || echo f)" = f ]; do sleep 0.1; done
      psql -X -h "$INTO" -p 5432 -U postgres -c SELECT`,
    check: 'pg_amcheck -h "$INTO" -p 5432 -U postgres --all --install-missing',
  },
  mariadb: {
    client: 'mariadb --no-defaults -u "$AGENT" -S "$SOCKET" app',
    backup: `
      mariadb-backup --defaults-file="$OPTION_FILE" --backup --user="$AGENT" --socket="$SOCKET" --target-dir="$BACKUP"
      mariadb-backup --no-defaults --prepare --target-dir="$BACKUP"; ${SYNC}`,
    restore: mysqlRestore("mariadbd", "mariadb"),
    check: 'mariadb-check --no-defaults -u "$AGENT" -S "$INTO/socket" --all-databases',
  },
  mysql: {
    client: 'mysql --no-defaults -u "$AGENT" -S "$SOCKET" app',
    backup: `mysql --no-defaults -u "$AGENT" -S "$SOCKET" -e "CLONE LOCAL DATA DIRECTORY '$BACKUP'"; ${SYNC}`,
    restore: mysqlRestore("mysqld", "mysql"),
    check: 'mysqlcheck --no-defaults -u "$AGENT" -S "$INTO/socket" --all-databases',
  },
};
