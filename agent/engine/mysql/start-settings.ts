/** What every start needs. The command line outweighs option files, and not persisted variables. Spec: OPEN-4 */
export const START_SETTINGS: Readonly<Record<string, string>> = {
  "read-only": "1",
  "super-read-only": "1",
  "skip-replica-start": "1",
  "gtid-mode": "ON",
  "enforce-gtid-consistency": "ON",
  "log-replica-updates": "1",
  "binlog-format": "ROW",
  "sync-binlog": "1",
  // Otherwise a server that cannot write its log would serve on without one.
  "binlog-error-action": "ABORT_SERVER",
  "innodb-flush-log-at-trx-commit": "1",
  // It would discard what a replica has received and not applied yet.
  "relay-log-recovery": "0",
  // How many transactions a server has says how far its log reaches only if all come in one order.
  "replica-preserve-commit-order": "1",
  // A server that was restored from a backup would skip what it has lost of its own writes.
  "replicate-same-server-id": "1",
  // It has a Unix socket of its own, which would bypass the lease firewall.
  mysqlx: "0",
  // Any member may be copied.
  "plugin-load-add": "mysql_clone.so",
};
