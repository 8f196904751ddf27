#!/bin/bash
# The entry point of the stand-ins for the images `postgres`, `mariadb` and `mysql`: it does what their manuals promise.
set -eo pipefail
shopt -s nullglob

for server in postgres mariadbd mysqld; do command -v $server >/dev/null && break; done
[[ $1 == -* ]] && set -- $server "$@"
[[ $1 == "$server" ]] || exec "$@"

for name in $(compgen -e | grep -E '^(POSTGRES|MARIADB|MYSQL)_.*_FILE$'); do
  export "${name%_FILE}=$(<"${!name}")"
  unset "$name"
done

if [[ $server == postgres ]]; then
  account=postgres data=$PGDATA
else
  account=mysql data=$("$@" --verbose --help 2>/dev/null | awk '$1 == "datadir" && NF == 2 { print $2 }')
fi
mkdir -p "$data"
if ((EUID == 0)); then
  chown -R $account: "$data"
  exec setpriv --reuid $account --regid $account --init-groups "$0" "$@"
fi

refuse() {
  echo "Error: the database is uninitialized, and $1 is not set" >&2
  exit 1
}

run_scripts() {
  for script in /docker-entrypoint-initdb.d/*; do
    echo "running $script"
    case $script in
      *.sh) . "$script" ;;
      *.sql) "$@" <"$script" ;;
    esac
  done
}

if [[ $server == postgres && ! -s $data/PG_VERSION ]]; then
  [[ $POSTGRES_PASSWORD || $POSTGRES_HOST_AUTH_METHOD == trust ]] || refuse POSTGRES_PASSWORD
  export POSTGRES_USER=${POSTGRES_USER:-postgres}
  export POSTGRES_DB=${POSTGRES_DB:-$POSTGRES_USER}
  initdb -U "$POSTGRES_USER" --pwfile <(echo "$POSTGRES_PASSWORD") $POSTGRES_INITDB_ARGS
  echo "host all all all ${POSTGRES_HOST_AUTH_METHOD:-scram-sha-256}" >>"$data/pg_hba.conf"
  pg_ctl start -o "${*:2} -c listen_addresses="
  sql=(env PGPASSWORD="$POSTGRES_PASSWORD" psql -X -v ON_ERROR_STOP=1 -U "$POSTGRES_USER")
  [[ $POSTGRES_DB == postgres ]] || "${sql[@]}" postgres -c "CREATE DATABASE \"$POSTGRES_DB\""
  run_scripts "${sql[@]}" "$POSTGRES_DB"
  pg_ctl stop
elif [[ $server != postgres && ! -d $data/mysql ]]; then
  password=${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD}
  database=${MARIADB_DATABASE:-$MYSQL_DATABASE} user=${MARIADB_USER:-$MYSQL_USER}
  [[ $password ]] || refuse "the root password"
  if [[ $server == mariadbd ]]; then
    client=mariadb
    mariadb-install-db --datadir="$data" --auth-root-authentication-method=normal --skip-test-db --skip-name-resolve "${@:2}" >/dev/null
  else
    client=mysql
    "$@" --initialize-insecure
  fi
  "$@" --skip-networking &
  until $client -u root -e '' 2>/dev/null; do kill -0 $! && sleep 0.2 || exit 1; done
  {
    echo "SET sql_log_bin = 0; DROP USER IF EXISTS root@'127.0.0.1', root@'::1';"
    echo "CREATE USER root@'%' IDENTIFIED BY '$password'; GRANT ALL ON *.* TO root@'%' WITH GRANT OPTION;"
    echo "ALTER USER root@localhost IDENTIFIED BY '$password'; SET sql_log_bin = 1;"
    [[ -z $database ]] || echo "CREATE DATABASE \`$database\`;"
    [[ -z $user ]] || echo "CREATE USER '$user'@'%' IDENTIFIED BY '${MARIADB_PASSWORD:-$MYSQL_PASSWORD}';"
    [[ -z $user || -z $database ]] || echo "GRANT ALL ON \`$database\`.* TO '$user'@'%';"
  } | $client -u root
  run_scripts env MYSQL_PWD="$password" $client -u root ${database:+"$database"}
  kill $! && wait $!
fi
exec "$@"
