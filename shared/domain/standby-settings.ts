/** The settings of PostgreSQL that may not be lower on a standby than on its primary: it would stop applying the log. */
export const NOT_LOWER_ON_STANDBYS: readonly string[] = [
  "max_connections",
  "max_worker_processes",
  "max_wal_senders",
  "max_prepared_transactions",
  "max_locks_per_transaction",
];
